//! The settings of topics and consumer groups: how users type them, change them, and see them.

use std::str::FromStr;

use anyhow::Context;
use kafka_protocol::messages::IncrementalAlterConfigsRequest;
use kafka_protocol::messages::describe_configs_response::DescribeConfigsResourceResult;
use kafka_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use serde_json::{Value, json};

use crate::cli::output::table;
use hutong_client::cluster::{Cluster, text};
use hutong_client::connection::check;
use hutong_client::topic::settings::{source, value};
use hutong_protocol::model::text::printable;

/// The operations of `IncrementalAlterConfigs` that are used here.
const OPERATION_SET: i8 = 0;
const OPERATION_DELETE: i8 = 1;

/// A setting as the user types it, such as `retention.ms=60000`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Setting {
    pub key: String,
    pub value: String,
}

impl FromStr for Setting {
    type Err = String;

    fn from_str(text: &str) -> Result<Setting, String> {
        match text.split_once('=') {
            Some((key, value)) if !key.is_empty() => {
                Ok(Setting { key: key.to_owned(), value: value.to_owned() })
            }
            _ => Err(format!("'{text}' is not of the form KEY=VALUE")),
        }
    }
}

/// Sets and deletes settings of the resource of this kind and name, all or none.
pub fn alter(
    cluster: &mut Cluster,
    kind: i8,
    name: &str,
    set: &[Setting],
    delete: &[String],
) -> anyhow::Result<()> {
    let change = |operation, key: &str, value: Option<&str>| {
        AlterableConfig::default()
            .with_name(text(key))
            .with_config_operation(operation)
            .with_value(value.map(text))
    };
    let set = set.iter().map(|it| change(OPERATION_SET, &it.key, Some(&it.value)));
    let delete = delete.iter().map(|key| change(OPERATION_DELETE, key, None));
    let resource = AlterConfigsResource::default()
        .with_resource_type(kind)
        .with_resource_name(text(name))
        .with_configs(set.chain(delete).collect());
    let request = IncrementalAlterConfigsRequest::default().with_resources(vec![resource]);
    let answer = cluster.ask_controller(&request, |answer| {
        answer.responses.iter().map(|resource| resource.error_code).collect()
    })?;
    let result = answer.responses.first().context("the answer is empty")?;
    check(result.error_code, result.error_message.as_ref())
}

/// A table of the settings, or nothing if there are none.
pub fn to_text(set: &[DescribeConfigsResourceResult]) -> String {
    if set.is_empty() {
        return String::new();
    }
    let rows = set.iter().map(|it| [printable(&it.name), printable(&value(it)), source(it).into()]);
    table(2, &["SETTING", "VALUE", "SET BY"], rows)
}

/// An object with a field for each setting.
pub fn to_json(set: &[DescribeConfigsResourceResult]) -> Value {
    let fields = set.iter().map(|it| {
        (it.name.to_string(), json!({ "value": it.value.as_deref(), "source": source(it) }))
    });
    Value::Object(fields.collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_are_read() {
        let read = |text: &str| text.parse::<Setting>();
        let setting = read("a.b=c=d").unwrap();
        assert_eq!((setting.key.as_str(), setting.value.as_str()), ("a.b", "c=d"));
        assert_eq!(read("a=").unwrap().value, "");
        assert!(read("=a").is_err());
        assert!(read("a").is_err());
    }
}

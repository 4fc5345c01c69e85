//! Changes the settings of a topic, a group or the cluster.

use anyhow::{Context, Result};
use kafka_protocol::messages::IncrementalAlterConfigsRequest;
use kafka_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};

use crate::cluster::{Cluster, text};
use crate::connection::check;

/// The operations of `IncrementalAlterConfigs` that are used here.
const OPERATION_SET: i8 = 0;
const OPERATION_DELETE: i8 = 1;

/// What has settings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Of<'a> {
    Topic(&'a str),
    Group(&'a str),
    /// All brokers.
    Cluster,
}

impl<'a> Of<'a> {
    /// Kafka's resource type and name.
    fn resource(self) -> (i8, &'a str) {
        match self {
            Of::Topic(name) => (2, name),
            Of::Cluster => (4, ""),
            Of::Group(id) => (32, id),
        }
    }
}

/// Makes all the changes, or none. A setting without a value goes back to its default.
pub fn alter<'a>(
    cluster: &mut Cluster,
    of: Of<'_>,
    changes: impl IntoIterator<Item = (&'a str, Option<&'a str>)>,
) -> Result<()> {
    let configs = changes.into_iter().map(|(name, value)| {
        let operation = if value.is_some() { OPERATION_SET } else { OPERATION_DELETE };
        let config = AlterableConfig::default().with_name(text(name));
        config.with_config_operation(operation).with_value(value.map(text))
    });
    let (kind, name) = of.resource();
    let resource = AlterConfigsResource::default().with_resource_type(kind);
    let resource = resource.with_resource_name(text(name)).with_configs(configs.collect());
    let request = IncrementalAlterConfigsRequest::default().with_resources(vec![resource]);
    let answer = cluster.ask_controller(&request, |answer| {
        answer.responses.iter().map(|resource| resource.error_code).collect()
    })?;
    let result = answer.responses.first().context("the answer is empty")?;
    check(result.error_code, result.error_message.as_ref())
}

//! The settings that are in effect for topics.

use std::collections::BTreeMap;

use anyhow::Result;
use kafka_protocol::messages::DescribeConfigsRequest;
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;

use crate::cluster::{Cluster, text};
use crate::connection::code_of;
use crate::settings::{Described, Of, SOURCE_TOPIC, describe};
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::model::text::printable;

/// Kafka's number for a topic among the resources that have settings.
const RESOURCE_TOPIC: i8 = 2;

/// The settings of each topic. `None` if the user may not see them, as most producers and consumers
/// may not.
pub type SettingsByTopic = BTreeMap<String, Option<Vec<Described>>>;

/// The settings of those of these topics that exist.
pub fn settings(cluster: &mut Cluster, names: &[String]) -> Result<SettingsByTopic> {
    by_topic(describe(cluster, &Vec::from_iter(names.iter().map(|name| Of::Topic(name))))?)
}

/// Like [`settings`], but only those that somebody has set.
pub fn settings_without_defaults(
    cluster: &mut Cluster,
    names: &[String],
) -> Result<SettingsByTopic> {
    let topics = Vec::from_iter(names.iter().map(|name| Of::Topic(name)));
    by_topic(crate::settings::describe_set(cluster, &topics)?)
}

fn by_topic(described: Vec<(String, Result<Vec<Described>>)>) -> Result<SettingsByTopic> {
    let mut found = SettingsByTopic::new();
    for (name, told) in described {
        let topic = printable(&name);
        match told.as_ref().err().and_then(code_of) {
            Some(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION) => None,
            Some(ErrorCode::TOPIC_AUTHORIZATION_FAILED) => found.insert(topic, None),
            _ => {
                let failed = |why: anyhow::Error| {
                    why.context(format!("can't read the settings of topic {topic}"))
                };
                found.insert(topic.clone(), Some(told.map_err(failed)?))
            }
        };
    }
    Ok(found)
}

/// The value of a topic's setting, unless the topic inherits it.
pub(crate) fn own_value<'a>(settings: &'a [Described], name: &str) -> Option<&'a str> {
    let found = settings.iter().find(|setting| setting.name.as_str() == name)?;
    found.value.as_deref().filter(|_| found.config_source == SOURCE_TOPIC)
}

/// Finds the settings among `keys` that each of these topics has of its own, although it would
/// inherit the same value.
pub(crate) fn equal_to_defaults(
    cluster: &mut Cluster,
    names: &[String],
    keys: &[&str],
) -> Result<BTreeMap<String, Vec<String>>> {
    let resources = names.iter().map(|name| {
        DescribeConfigsResource::default()
            .with_resource_type(RESOURCE_TOPIC)
            .with_resource_name(text(name))
            .with_configuration_keys(Some(keys.iter().map(|key| text(key)).collect()))
    });
    let request = DescribeConfigsRequest::default().with_include_synonyms(true);
    let answer = cluster.controller()?.send(&request.with_resources(resources.collect()))?;
    // The synonyms are the value in effect, and then those that it hides.
    let is_equal = |setting: &&Described| {
        setting.config_source == SOURCE_TOPIC
            && setting.synonyms.get(1).is_some_and(|hidden| hidden.value == setting.value)
    };
    let each = answer.results.iter().map(|told| {
        let equal = told.configs.iter().filter(is_equal).map(|setting| setting.name.to_string());
        (told.resource_name.to_string(), equal.collect())
    });
    Ok(each.collect())
}

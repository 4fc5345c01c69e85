//! The settings of topics that aren't the default.

use std::collections::BTreeMap;

use anyhow::Context;
use kafka_protocol::messages::DescribeConfigsRequest;
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::describe_configs_response::DescribeConfigsResourceResult;
use kafka_protocol::messages::metadata_response::MetadataResponseTopic;

use crate::cluster::Cluster;
use crate::connection::server_error;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::model::text::printable;

/// The resource type of topics in requests about configs.
pub const RESOURCE_TOPIC: i8 = 2;

/// The source of a setting that nobody has set.
const SOURCE_DEFAULT: i8 = 5;
/// The source of a setting that was made for one consumer group.
pub(crate) const SOURCE_GROUP: i8 = 8;

/// The settings of each topic. `None` if the user may not see them, as most producers and consumers
/// may not.
pub type Settings = BTreeMap<String, Option<Vec<DescribeConfigsResourceResult>>>;

/// The settings that somebody has set, for each topic by its name.
pub fn settings(
    cluster: &mut Cluster,
    topics: &[MetadataResponseTopic],
) -> anyhow::Result<Settings> {
    let resource = |topic: &MetadataResponseTopic| {
        let name = topic.name.as_ref().map(|name| name.0.clone()).unwrap_or_default();
        DescribeConfigsResource::default()
            .with_resource_type(RESOURCE_TOPIC)
            .with_resource_name(name)
            .with_configuration_keys(None)
    };
    let mut found = Settings::new();
    if topics.is_empty() {
        return Ok(found);
    }
    let request =
        DescribeConfigsRequest::default().with_resources(topics.iter().map(resource).collect());
    for result in cluster.any().send(&request)?.results {
        let topic = printable(&result.resource_name);
        // Somebody may have deleted the topic since the metadata was read.
        if ErrorCode(result.error_code) == ErrorCode::UNKNOWN_TOPIC_OR_PARTITION {
            continue;
        }
        if ErrorCode(result.error_code) == ErrorCode::TOPIC_AUTHORIZATION_FAILED {
            found.insert(topic, None);
            continue;
        }
        if result.error_code != 0 {
            let why = server_error(result.error_code, result.error_message.as_ref());
            return Err(anyhow::anyhow!(why))
                .with_context(|| format!("can't read the settings of topic {topic}"));
        }
        let set = result.configs.into_iter().filter(|c| c.config_source != SOURCE_DEFAULT);
        let mut set: Vec<_> = set.collect();
        set.sort_by(|a, b| a.name.cmp(&b.name));
        found.insert(topic, Some(set));
    }
    Ok(found)
}

/// A setting's value as it is shown.
pub fn value(setting: &DescribeConfigsResourceResult) -> String {
    match &setting.value {
        Some(value) => value.to_string(),
        None if setting.is_sensitive => "(hidden)".to_owned(),
        None => "(none)".to_owned(),
    }
}

/// Where the setting was made. The numbers are those of Kafka's `ConfigSource`.
pub fn source(setting: &DescribeConfigsResourceResult) -> &'static str {
    match setting.config_source {
        1 => "topic",
        2 => "broker, at run time",
        3 => "all brokers, at run time",
        4 => "broker, at start",
        SOURCE_GROUP => "group",
        _ => "unknown",
    }
}

//! The settings that a consumer group has of its own.

use kafka_protocol::messages::DescribeConfigsRequest;
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::describe_configs_response::DescribeConfigsResourceResult;

use crate::cluster::{Cluster, text};
use crate::topic::settings::SOURCE_GROUP;

/// The resource type of groups in requests about configs.
pub const RESOURCE_GROUP: i8 = 32;

/// The settings that somebody has set for this group, by their names. `None` if the broker doesn't
/// tell: most consumers lack the right, and Kafka before 4.0 has no such settings.
pub fn settings(
    cluster: &mut Cluster,
    id: &str,
) -> anyhow::Result<Option<Vec<DescribeConfigsResourceResult>>> {
    let resource = DescribeConfigsResource::default()
        .with_resource_type(RESOURCE_GROUP)
        .with_resource_name(text(id))
        .with_configuration_keys(None);
    let request = DescribeConfigsRequest::default().with_resources(vec![resource]);
    let told = cluster.any().send(&request)?.results.pop().filter(|it| it.error_code == 0);
    Ok(told.map(|mut told| {
        told.configs.retain(|setting| setting.config_source == SOURCE_GROUP);
        told.configs.sort_by(|a, b| a.name.cmp(&b.name));
        told.configs
    }))
}

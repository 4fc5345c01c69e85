//! Lists the consumer groups of all brokers.

use anyhow::bail;
use kafka_protocol::messages::ListGroupsRequest;
use kafka_protocol::messages::list_groups_response::ListedGroup;
use kafka_protocol::protocol::StrBytes;

use super::coordinator::retry_while;
use crate::cluster::Cluster;
use crate::connection::in_words;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::kafka::idle_groups;

/// The first version of ListGroups in which groups can be filtered by their state.
const STATES_FROM: i16 = 4;
/// The first version of ListGroups in which groups can be filtered by their protocol.
const TYPES_FROM: i16 = 5;

/// The states and protocols of the wanted groups, as brokers spell them. An empty list means all.
#[derive(Clone, Copy, Debug, Default)]
pub struct Filter<'a> {
    pub states: &'a [String],
    pub kinds: &'a [String],
    /// Whether the brokers should tell for how long each group has been idle.
    pub with_idle_times: bool,
}

/// The groups that pass the filter, each with the id of its coordinator.
pub fn groups_of_all(
    cluster: &mut Cluster,
    filter: Filter<'_>,
) -> anyhow::Result<Vec<(i32, ListedGroup)>> {
    let mut found = Vec::new();
    let brokers = cluster.metadata(Some(&[]))?.brokers;
    for broker in brokers.iter().map(|broker| *broker.node_id) {
        let connection = cluster.broker(broker)?;
        let mut request = ListGroupsRequest::default();
        let version = connection.version::<ListGroupsRequest>()?;
        let texts = |words: &[String]| words.iter().cloned().map(StrBytes::from_string).collect();
        if !filter.states.is_empty() {
            if version < STATES_FROM {
                bail!("broker {broker} is too old to tell consumer groups by their states");
            }
            request.states_filter = texts(filter.states);
        }
        if !filter.kinds.is_empty() {
            if version < TYPES_FROM {
                bail!("broker {broker} is too old to tell consumer groups by their protocols");
            }
            request.types_filter = texts(filter.kinds);
        }
        if filter.with_idle_times {
            idle_groups::ask(&mut request);
        }
        // The broker may just have become the coordinator of some groups, and still be loading
        // them.
        let ask = || Ok(connection.send(&request)?);
        let answer = retry_while(ask, |answer| {
            ErrorCode(answer.error_code) == ErrorCode::COORDINATOR_LOAD_IN_PROGRESS
        })?;
        if answer.error_code != 0 {
            bail!(
                "broker {broker} can't list its consumer groups: {}",
                in_words(answer.error_code)
            );
        }
        found.extend(answer.groups.into_iter().map(|group| (broker, group)));
    }
    Ok(found)
}

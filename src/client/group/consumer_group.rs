//! A group and its members, whichever protocol it uses.

use std::collections::BTreeMap;

use anyhow::Context;
use kafka_protocol::messages::{
    ConsumerGroupDescribeRequest, DescribeGroupsRequest, TopicName,
    consumer_group_describe_response as modern, describe_groups_response as classic,
};

use super::super::cluster::Cluster;
use super::coordinator::{Subject, group_id};
use super::member_data::assigned;
use crate::connection::check;
use crate::queue::describe::share_group;
use hutong_protocol::kafka::error_code::ErrorCode;

/// The protocol type of consumers. Other clients may use any other word.
pub(super) const CONSUMER: &str = "consumer";
const CLASSIC: &str = "classic";

/// The state of a group that doesn't exist. Older brokers respond with it instead of an error.
const DEAD: &str = "Dead";
/// The MemberType of a member that speaks the classic protocol.
const CLASSIC_MEMBER: i8 = 0;

/// A consumer group, as its coordinator describes it.
pub struct ConsumerGroup {
    pub id: String,
    pub state: String,
    /// The group's type: classic, consumer or share.
    pub kind: &'static str,
    pub protocol_type: String,
    /// The assignor's name in the group's protocol.
    pub assignor: String,
    /// The group epoch. Classic groups have none.
    pub epoch: Option<i32>,
    pub members: Vec<MemberDescription>,
}

/// A member of a group.
pub struct MemberDescription {
    pub id: String,
    pub instance: Option<String>,
    pub client: String,
    pub host: String,
    /// The member epoch. Members of classic groups have none.
    pub epoch: Option<i32>,
    /// The protocol that the member speaks.
    pub kind: &'static str,
    /// The partitions that are assigned to the member.
    pub partitions: Vec<(TopicName, i32)>,
}

/// Which member owns each partition.
pub(crate) type Owners<'a> = BTreeMap<(TopicName, i32), &'a MemberDescription>;

impl ConsumerGroup {
    /// Which member owns each partition.
    pub fn owners(&self) -> Owners<'_> {
        let each = self.members.iter().flat_map(|member| {
            member.partitions.iter().map(move |partition| (partition.clone(), member))
        });
        each.collect()
    }
}

/// Asks a group's coordinator to describe it. It fails if there is no such group.
pub fn group(cluster: &mut Cluster, id: &str) -> anyhow::Result<ConsumerGroup> {
    find(cluster, id)?.context("there is no such group")
}

/// Asks a group's coordinator to describe it, if it exists. The request for groups of the consumer
/// protocol comes first, if the broker knows it, and the one for share groups last.
pub fn find(cluster: &mut Cluster, id: &str) -> anyhow::Result<Option<ConsumerGroup>> {
    let broker = Subject::Group(id).coordinator(cluster)?;
    if cluster.broker(broker)?.version::<ConsumerGroupDescribeRequest>().is_ok() {
        let request = ConsumerGroupDescribeRequest::default().with_group_ids(vec![group_id(id)]);
        let answer = Subject::Group(id).ask(cluster, &request, |answer| {
            answer.groups.iter().map(|group| group.error_code).collect()
        })?;
        let group = answer.groups.into_iter().next().context("the answer names no group")?;
        match ErrorCode(group.error_code) {
            ErrorCode::NONE => return Ok(Some(of_modern(group))),
            // After these errors the classic DescribeGroups request is tried, since the group may
            // use the classic protocol. An empty group id is invalid for members, but may have
            // offsets.
            ErrorCode::GROUP_ID_NOT_FOUND | ErrorCode::INVALID_GROUP_ID => {}
            ErrorCode(code) => check(code, None)?,
        }
    }
    let request = DescribeGroupsRequest::default().with_groups(vec![group_id(id)]);
    let answer = Subject::Group(id).ask(cluster, &request, |answer| {
        answer.groups.iter().map(|group| group.error_code).collect()
    })?;
    let group = answer.groups.into_iter().next().context("the answer names no group")?;
    if group.group_state.as_str() == DEAD
        || ErrorCode(group.error_code) == ErrorCode::GROUP_ID_NOT_FOUND
    {
        return share_group(cluster, id);
    }
    check(group.error_code, None)?;
    Ok(Some(of_classic(group)))
}

pub(super) fn of_modern(group: modern::DescribedGroup) -> ConsumerGroup {
    let members = group.members.into_iter().map(|member| MemberDescription {
        id: member.member_id.to_string(),
        instance: member.instance_id.map(|instance| instance.to_string()),
        client: member.client_id.to_string(),
        host: member.client_host.to_string(),
        epoch: Some(member.member_epoch),
        kind: if member.member_type == CLASSIC_MEMBER { CLASSIC } else { CONSUMER },
        partitions: {
            let topics = member.assignment.topic_partitions.into_iter();
            let named = topics.map(|topic| (topic.topic_name, topic.partitions));
            named
                .flat_map(|(name, all)| all.into_iter().map(move |number| (name.clone(), number)))
                .collect()
        },
    });
    ConsumerGroup {
        members: members.collect(),
        id: group.group_id.to_string(),
        state: group.group_state.to_string(),
        kind: CONSUMER,
        protocol_type: CONSUMER.to_owned(),
        assignor: group.assignor_name.to_string(),
        epoch: Some(group.group_epoch),
    }
}

pub(super) fn of_classic(group: classic::DescribedGroup) -> ConsumerGroup {
    let consumers = group.protocol_type.as_str() == CONSUMER;
    let members = group.members.into_iter().map(|member| MemberDescription {
        id: member.member_id.to_string(),
        instance: member.group_instance_id.map(|instance| instance.to_string()),
        client: member.client_id.to_string(),
        host: member.client_host.to_string(),
        epoch: None,
        kind: CLASSIC,
        partitions: if consumers { assigned(&member.member_assignment) } else { Vec::new() },
    });
    ConsumerGroup {
        members: members.collect(),
        id: group.group_id.to_string(),
        state: group.group_state.to_string(),
        kind: CLASSIC,
        protocol_type: group.protocol_type.to_string(),
        assignor: group.protocol_data.to_string(),
        epoch: None,
    }
}

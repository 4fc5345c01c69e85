//! Sets the offsets of a consumer group or a share group without members.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, bail};
use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kafka_protocol::messages::{OffsetCommitRequest, TopicName};

use super::coordinator::{Commit, Committed, Subject, committed, group_id};
use crate::cluster::{Cluster, Key, text};
use crate::connection::check;
use crate::queue::describe::{alter_starts, queues, share_group, starts};
use crate::rights;
use crate::topic::offsets::{Offsets, at_time, offsets};
use hutong_protocol::kafka::admin_fields::RESET_TAG;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::kafka::mirror_fields::MIRROR_TAG;
use hutong_protocol::model::text::printable;
use hutong_protocol::security::acl::Operation;

/// The new offsets of a group that is reset. An offset outside its partition is moved to the nearer
/// end.
#[derive(Debug)]
pub enum ResetTarget {
    Offset(i64),
    /// The first record with this timestamp or a later one.
    Time(i64),
    /// The old offset plus this number, which may be negative.
    Shift(i64),
    Each(Committed),
}

/// A group whose offsets are about to be set.
#[derive(Debug)]
pub struct Reset<'a> {
    group: &'a str,
    is_share: bool,
    pub old: Committed,
}

impl<'a> Reset<'a> {
    /// Reads the group's offsets. With `is_share`, a missing group will become a share group.
    pub fn new(cluster: &mut Cluster, group: &'a str, is_share: bool) -> anyhow::Result<Reset<'a>> {
        let is_share = is_share || share_group(cluster, group)?.is_some();
        let old =
            if is_share { starts(&queues(cluster, group)?) } else { committed(cluster, group)? };
        Ok(Reset { group, is_share, old })
    }

    /// The new offsets of these partitions.
    pub fn plan(
        &self,
        cluster: &mut Cluster,
        chosen: &BTreeSet<Key>,
        target: &ResetTarget,
    ) -> anyhow::Result<Committed> {
        let topics = cluster.metadata(Some(&topic_names(chosen.iter())))?.topics;
        let ends = offsets(cluster, &topics);
        let at = if let ResetTarget::Time(ms) = target {
            at_time(cluster, &topics, *ms)
        } else {
            [].into()
        };
        let wanted = |key: &Key| match (target, at.get(key)) {
            (ResetTarget::Offset(offset), _) => Ok(*offset),
            (ResetTarget::Each(offsets), _) => {
                offsets.get(key).copied().context("it has no new offset")
            }
            (ResetTarget::Shift(shift), _) => {
                let shifted = self.old.get(key).map(|old| old.saturating_add(*shift));
                shifted.with_context(|| {
                    format!(
                        "{} has no committed offset that could be shifted",
                        describe_partition(key)
                    )
                })
            }
            // No record is that late, so the offset is the partition's end.
            (_, Some(Ok(offset))) => Ok(offset.unwrap_or(i64::MAX)),
            (_, Some(Err(why))) => {
                bail!("can't look for a time in {}: {why}", describe_partition(key))
            }
            (_, None) => bail!("there is no {}", describe_partition(key)),
        };
        chosen.iter().map(|key| Ok((key.clone(), within(key, wanted(key)?, &ends)?))).collect()
    }

    /// Sets the group's offsets to `new`. If the user may not read one of their topics, none is
    /// set.
    pub fn execute(&self, cluster: &mut Cluster, new: &Committed) -> anyhow::Result<()> {
        let set = if self.is_share { alter_starts } else { commit };
        check_rights(cluster, new)
            .and_then(|()| set(cluster, self.group, new))
            .with_context(|| format!("can't set the offsets of group {}", printable(self.group)))
    }
}

fn check_rights(cluster: &mut Cluster, new: &Committed) -> anyhow::Result<()> {
    let names = topic_names(new.keys());
    if names.len() > 1 {
        for (name, allowed) in rights::on_topics(cluster, &names, Operation::Read)? {
            allowed.with_context(|| format!("topic {}", printable(&name)))?;
        }
    }
    Ok(())
}

/// The topics of these partitions, each once and in order.
pub fn topic_names<'a>(partitions: impl Iterator<Item = &'a Key>) -> Vec<String> {
    Vec::from_iter(partitions.map(|(topic, _)| topic.0.to_string()).collect::<BTreeSet<_>>())
}

/// The readable offset that is nearest to the wanted one.
fn within(key: &Key, wanted: i64, ends: &Offsets) -> anyhow::Result<i64> {
    match ends.get(key) {
        Some(Ok(ends)) => Ok(wanted.min(ends.latest).max(ends.earliest)),
        Some(Err(why)) => bail!("can't find the ends of {}: {why}", describe_partition(key)),
        None => bail!("there is no {}", describe_partition(key)),
    }
}

fn describe_partition((topic, partition): &Key) -> String {
    format!("partition {partition} of topic {}", printable(topic))
}

fn commit(cluster: &mut Cluster, group: &str, new: &BTreeMap<Key, i64>) -> anyhow::Result<()> {
    commit_all(cluster, group, new.iter().map(|(key, offset)| (key, Commit::at(*offset))).collect())
}

/// Commits offsets for a group without members. No leader epoch is committed with them, because
/// Java's consumer would wait for ever for an epoch that comes from another cluster.
pub(crate) fn commit_all(
    cluster: &mut Cluster,
    group: &str,
    new: Vec<(&Key, Commit)>,
) -> anyhow::Result<()> {
    let mut topics: BTreeMap<&TopicName, Vec<OffsetCommitRequestPartition>> = BTreeMap::new();
    let is_copy = new.iter().any(|(_, commit)| commit.copied.is_some());
    for ((topic, partition), Commit { offset, metadata, .. }) in new {
        let partition = OffsetCommitRequestPartition::default()
            .with_partition_index(*partition)
            .with_committed_offset(offset)
            .with_committed_metadata(Some(metadata))
            .with_committed_leader_epoch(-1);
        topics.entry(topic).or_default().push(partition);
    }
    let topics = topics.into_iter().map(|(name, partitions)| {
        OffsetCommitRequestTopic::default().with_name(name.clone()).with_partitions(partitions)
    });
    let request = OffsetCommitRequest::default()
        .with_group_id(group_id(group))
        .with_generation_id_or_member_epoch(-1)
        .with_unknown_tagged_field(
            if is_copy { MIRROR_TAG } else { RESET_TAG },
            bytes::Bytes::new(),
        )
        .with_topics(topics.collect());
    let codes = |answer: &kafka_protocol::messages::OffsetCommitResponse| -> Vec<i16> {
        let partitions = answer.topics.iter().flat_map(|topic| &topic.partitions);
        partitions.map(|partition| partition.error_code).collect()
    };
    let answer = Subject::Group(group).ask(cluster, &request, codes)?;
    match codes(&answer).into_iter().map(ErrorCode).find(|code| !code.is_none()) {
        None => Ok(()),
        Some(ErrorCode::UNKNOWN_MEMBER_ID) => {
            let why = text("it has members: stop them before its offsets are set");
            check(ErrorCode::NON_EMPTY_GROUP.0, Some(&why))
        }
        Some(ErrorCode(code)) => check(code, None),
    }
}

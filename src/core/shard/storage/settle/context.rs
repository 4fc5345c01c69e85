//! One group, and the parts of the shard that the work on its dense files needs.

use std::collections::VecDeque;
use std::ops::Range;

use crate::dense::Class;
use crate::metadata::Catalog;
use crate::metadata::settings::topic_config::{Compaction, TopicConfig};
use crate::shard::boundary::bucket::{BucketRequest, BucketState};
use crate::shard::boundary::config::ShardConfig;
use crate::shard::boundary::output::{LogLevel, Output};
use crate::shard::log::partitions::Partitions;
use crate::shard::log::read_barrier::BarrierProof;
use crate::shard::peers::Peers;
use crate::shard::repair::Repairs;
use crate::shard::replication::RaftGroup;
use hutong_protocol::model::ids::{NodeId, PartitionKey};
use hutong_protocol::model::position::{Offset, Position};
use hutong_protocol::model::time::{Now, Time};

/// Records that are kept longer than this belong to [`Class::Lasting`]. It is a day more than the
/// default retention.
const PASSING_MS_MAX: i64 = 8 * 24 * 3600 * 1000;

/// Which work the shard allows now. Each value includes the ones before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Allowed {
    /// Only the work that installing a snapshot needs. The shard doesn't serve, or the cluster's
    /// feature level is too low.
    Installing,
    /// All work that deletes no record.
    Settling,
    /// All work: a majority has confirmed the topics' settings and the clock.
    Compaction,
}

/// The Raft group and the parts of the shard that the work on dense files borrows for one call.
pub(crate) struct Context<'a> {
    pub now: Now,
    pub allowed: Allowed,
    /// The shard's last barrier proof, if a majority's clocks agreed with it. Nothing is compacted
    /// or freed without it.
    pub proof: Option<BarrierProof<'a>>,
    pub config: &'a ShardConfig,
    /// How many groups share the shard's journal bytes and memory.
    pub group_count: usize,
    /// Whether this group may rewrite a pack. Only one group of a shard does so at a time, since
    /// the old pack is held in memory.
    pub may_repack: bool,
    pub catalog: &'a Catalog,
    pub group: &'a mut RaftGroup,
    pub peers: &'a mut Peers,
    pub repairs: &'a mut Repairs,
    pub outputs: &'a mut VecDeque<Output>,
}

impl<'a> Context<'a> {
    /// The journal's target size in bytes: the group's share of `--journal-bytes`, and at least one
    /// segment.
    pub fn journal_size(&self) -> u64 {
        let of_shard = self.config.journal_bytes;
        let share = match self.catalog.journals_in_use(self.config.node) {
            None => of_shard / self.group_count as u64,
            Some(_) if self.group.log.partitions.iter().next().is_none() => 0,
            Some(used) => of_shard.saturating_mul(self.config.shards.into()) / used.max(1) as u64,
        };
        share.max(self.config.segment_bytes)
    }

    /// The end of the entries that are both applied and on this disk.
    pub(super) fn applied_on_disk(&self) -> Position {
        let log = &self.group.log;
        log.applied().end.min(log.journal.flush_position())
    }

    /// The range of all indexes (*slots*) in the Raft group's table of partitions.
    pub(super) fn slots(&self) -> Range<usize> {
        0..self.group.log.partitions.slot_count()
    }

    /// The partitions of the snapshot that is arriving, or else the group's own.
    pub(super) fn partitions(&self) -> &Partitions {
        self.group.snapshot().map_or(&self.group.log.partitions, |snapshot| &snapshot.partitions)
    }

    /// The offsets of a partition whose aborted transactions are no longer listed. An aborted
    /// record there would pass for a committed one.
    pub(super) fn forgotten(&self, key: PartitionKey) -> Range<Offset> {
        let partition = self.partitions().by_key(key);
        partition.map(|partition| partition.log_start()..partition.forgotten()).unwrap_or_default()
    }

    /// Whether `time` has come. If not, a timer is set to plan the work on dense files again then.
    pub(super) fn has_come(&mut self, time: Time) -> bool {
        if time > self.now.time {
            self.group.log.settled.plan_by(time);
        }
        time <= self.now.time
    }

    pub(super) fn is_disk_full(&self) -> bool {
        self.group.log.space_deadline().is_some() || self.group.log.space.refused.is_some()
    }

    /// The group's other voters and learners.
    pub(super) fn other_members(&self) -> Vec<NodeId> {
        let members = match self.group.snapshot() {
            Some(checkpoint) => &checkpoint.members,
            None => self.group.log.replica.group_members(),
        };
        let all = members.voters.iter().chain(&members.learners).copied();
        all.filter(|node| *node != self.config.node).collect()
    }

    /// Whether this node has the group's only replica.
    pub(super) fn is_only_member(&self) -> bool {
        self.other_members().is_empty()
    }

    /// The id under which this cluster owns its objects in the bucket, if this node may upload.
    pub(super) fn bucket_owner(&self) -> Option<u64> {
        if let BucketState::Ready { owner } = self.config.bucket { Some(owner) } else { None }
    }

    /// Sends a request to the bucket.
    pub(super) fn ask_bucket(&mut self, request: BucketRequest) {
        self.outputs.push_back(Output::Bucket(Box::new(request)));
    }

    /// The settings of a partition's topic, if the catalog knows the partition.
    pub(super) fn settings(&self, key: PartitionKey) -> Option<&'a TopicConfig> {
        self.catalog.stored_partition(key).map(|(topic, _)| &topic.config)
    }

    /// The settings that decide how a partition's records are stored. Unlike
    /// [`Context::settings`], it also knows the copy of a moving partition, of which nothing
    /// may be deleted.
    pub(super) fn storage_settings(&self, key: PartitionKey) -> Option<&'a TopicConfig> {
        self.settings(self.catalog.move_to(key).map_or(key, |moving| moving.from))
    }

    /// The offset before which a partition's records belong in the bucket.
    pub(super) fn upload_end(&self, key: PartitionKey) -> Offset {
        let packed_at_source = self.group.log.stores.moves.source_ends(key).packed;
        self.storage_settings(key).map_or(Offset(0), |topic| topic.upload_end(packed_at_source))
    }

    /// The rules of a partition's compaction, if its topic is compacted.
    pub(super) fn compaction(&self, key: PartitionKey) -> Option<Compaction> {
        self.settings(key)?.compaction
    }

    /// The class of the dense files into which a partition's records are copied.
    pub(super) fn class_of(&self, key: PartitionKey) -> Class {
        match self.storage_settings(key) {
            Some(topic) if topic.compaction.is_some() => Class::Compacted,
            Some(topic) if topic.retention_ms.is_some_and(|ms| ms <= PASSING_MS_MAX) => {
                Class::Passing
            }
            _ => Class::Lasting,
        }
    }

    /// A partition in words, for the log.
    pub(super) fn describe(&self, key: PartitionKey) -> String {
        match self.catalog.stored_partition(key) {
            Some((topic, number)) => format!("partition {number} of topic {}", topic.name),
            None => format!("partition key {key}"),
        }
    }

    /// Logs a line about the group.
    pub(super) fn log(&mut self, level: LogLevel, line: &str) {
        let line = format!("Raft group {}: {line}", self.group.log.id);
        self.outputs.push_back(Output::Log { level, line });
    }
}

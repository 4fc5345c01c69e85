//! A Raft group as this node sees it: its log, and the work with the group's other members.
//!
//! One member leads, and the others follow (`follow`). The leader brings up a follower that is
//! behind. It sends entries from its journal (`catch_up`), or a snapshot if the journal no longer
//! has them (`snapshot_transfer`).
//!
//! - `groups`: the groups of a shard, and which of them take part in a turn
//! - `follow`: handles the leader's messages, and carries out what Raft asks for
//! - `lineage`: tells the entries of the log from stale ones that the disk returns
//! - `feed`: reads the journal for a member that is behind
//! - `catch_up`: the leader sends entries to a follower that needs more than the recent ones
//! - `member_lags`, `gains`: how far each follower is behind, and what the leader does if one
//!   loses ground
//! - `snapshot_transfer/`: the leader sends a snapshot to a follower that needs trimmed entries.
//!   `send` is the leader's side and `transfers` its state, `fill` is the follower's side,
//!   and `relief` decides when a snapshot helps a follower with a full disk
//! - `counting`: whether this node's replica counts for the majority, and how far it lags
//! - `fitness`: whether the disks of the members can be written to. A member whose disk can't must
//!   not lead
//! - `in_sync`: which followers have caught up, for Kafka's metadata
//! - `readers`: which followers consumers may read from
//! - `slow_disk`: whether this node's disk is so much slower than the others that it must not lead

use std::collections::BTreeMap;

use crate::shard::boundary::input::IoFailure;
use crate::shard::log::{Log, LogParts, retention};
use crate::shard::replication::catch_up::CatchUps;
use crate::shard::replication::counting::Lag;
use crate::shard::replication::fitness::Fitness;
use crate::shard::replication::follow::Following;
use crate::shard::replication::gains::Gains;
use crate::shard::replication::lineage::{Judge, Lineage};
use crate::shard::replication::snapshot_transfer::fill::Filling;
use crate::shard::replication::snapshot_transfer::transfers::Snapshots;
use hutong_protocol::model::ids::{NodeId, SegmentId, WriteId};
use hutong_protocol::model::position::LogIndex;
use hutong_protocol::model::time::Time;

pub mod catch_up;
pub mod counting;
mod feed;
pub mod fitness;
pub mod follow;
mod gains;
pub mod groups;
mod in_sync;
pub(crate) mod lineage;
mod member_lags;
mod readers;
mod slow_disk;
pub mod snapshot_transfer;

/// A member's state for consumers that read from a follower in their rack.
#[derive(Debug, Default)]
struct Readers {
    /// Whether this node is a follower that serves consumers.
    may_read: bool,
    /// The commit index at the last two times it was sampled, the older first.
    committed: [LogIndex; 2],
    next_note: Time,
    /// Until when the leader takes each follower for alive.
    heard_until: BTreeMap<NodeId, Time>,
}

/// Whether a group needs its part of a turn.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Activity {
    /// It may have changed since its last part.
    Changed,
    /// It has had its part. The other phases still look at the result, and at responses that wait.
    Turned,
    /// Nothing has changed, and no request waits in it.
    Idle,
}

/// One group of this shard.
pub struct RaftGroup {
    pub log: Log,
    pub following: Following,
    pub catch_ups: CatchUps,
    pub(crate) gains: Gains,
    /// The old entries that are proven to belong to the log by the chain of checksums.
    pub(crate) lineage: Lineage,
    pub snapshots: Snapshots,
    /// Which nodes have disks too slow to lead this group. This node may be one of them.
    pub fitness: Fitness,
    lag: Lag,
    followers: in_sync::Followers,
    /// Since when this member has had no link to these voters, although they run.
    unlinked_since: BTreeMap<NodeId, Time>,
    readers: Readers,
    /// Set while the group is being filled from a snapshot.
    pub filling: Option<Box<Filling>>,
    /// At how many checks in a row records were found to lie in segments that don't exist.
    pub lacked_segments: u8,
    activity: Activity,
}

impl RaftGroup {
    /// A group that continues from what is on disk.
    pub fn new(parts: LogParts) -> RaftGroup {
        RaftGroup {
            log: Log::new(parts),
            following: Following::default(),
            catch_ups: CatchUps::default(),
            gains: Gains::default(),
            lineage: Lineage::default(),
            snapshots: Snapshots::default(),
            fitness: Fitness::default(),
            lag: Lag::default(),
            followers: Default::default(),
            unlinked_since: BTreeMap::new(),
            readers: Readers::default(),
            filling: None,
            lacked_segments: 0,
            activity: Activity::Changed,
        }
    }

    /// Tells whether entries that are read from the disk belong to the group's log.
    pub(crate) fn judge(&self) -> Judge<'_> {
        Judge { log: &self.log, traced: &self.lineage }
    }

    /// A write of the journal is on disk.
    pub fn on_written(&mut self, write: WriteId, now: Time) {
        match self.is_filling() {
            // A group that is being filled from a snapshot has no Raft.
            true => {
                self.log.journal.on_written(write);
            }
            false => self.log.on_written(write, now),
        }
    }

    /// Notes that a segment was created, or that it couldn't be.
    ///
    /// # Errors
    /// An error that has nothing to do with disk space.
    pub fn on_segment_created(
        &mut self,
        segment: SegmentId,
        result: Result<(), IoFailure>,
        now: Time,
    ) -> Result<(), String> {
        let may_be_part = !self.is_filling();
        self.log.on_segment_created(segment, result, may_be_part, now)
    }

    /// Asks again for a segment that the disk had no space for, and does what frees space.
    pub(crate) fn retry_space(&mut self, now: Time) {
        if self.log.retry_space(now) && !self.is_filling() {
            self.log.hurry_checkpoint(now);
        }
    }

    /// Whether this node may keep the group from having a leader, as its disk is full.
    pub(crate) fn has_nothing_left(&self) -> bool {
        !self.is_filling() && self.log.has_nothing_left()
    }

    /// Frees the segments that no partition and no other member needs. Returns how many were freed.
    pub fn trim(&mut self) -> usize {
        match self.is_filling() || self.log.settled.pinned_until.is_some() {
            true => 0,
            false => retention::trim(&mut self.log, self.snapshots.pin()),
        }
    }

    /// Whether the group has other members, or keeps its journal for a snapshot.
    pub(crate) fn minds_others(&self) -> bool {
        let members = self.log.replica.group_members();
        let mut all = members.voters.iter().chain(&members.learners);
        all.any(|node| *node != self.log.replica.node()) || !self.snapshots.is_idle()
    }

    /// Whether all that was appended has been applied, and is on disk.
    pub fn is_drained(&self) -> bool {
        self.log.is_drained() && !self.following.is_blocked()
    }

    /// Whether turns may skip this group until it changes.
    pub(crate) fn is_idle(&self) -> bool {
        self.activity == Activity::Idle
    }

    /// Whether work waits that the passing of time, or a change outside the group, may let go on.
    fn has_work_left(&self) -> bool {
        let log = &self.log;
        !log.queue.is_empty()
            || !log.control.is_empty()
            || log.space_deadline().is_some()
            || self.following.is_blocked()
            || self.is_filling()
    }

    /// Whether this node leads, or has heard the leader lately.
    pub fn hears_leader(&self) -> bool {
        !self.is_filling() && self.log.replica.hears_leader()
    }

    /// Whether this node knows the leader and has applied an entry of the leader's term. Then it
    /// has applied everything that was committed when the leader was elected.
    pub fn is_current(&self) -> bool {
        !self.is_filling() && self.log.is_current()
    }
}

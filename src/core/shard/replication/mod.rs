//! A Raft group as this node sees it: its log, and the work with the group's other members.
//!
//! One member leads, and the others follow (`follow`). The leader brings a lagging follower up to
//! date. It sends entries from its journal (`catch_up`), or a snapshot if the journal no longer has
//! them (`snapshot_transfer`).
//!
//! The owner of this state, and of that in `log/`, is `groups::RaftGroups`. Its code may also
//! change the peers.
//!
//! - `groups`: the groups of a shard, and which of them take part in a turn
//! - `closed_loop`: whether the next entries should wait for the producers that were just answered
//! - `follow`: handles the leader's messages, and carries out what Raft asks for
//! - `entry_bytes`: the bytes of the entries in a leader's message
//! - `messages`: passes Raft's messages between the groups and the connections to other nodes
//! - `checksum_chain`: the checksum chain, which tells the log's entries from truncated ones that
//!   are still on disk
//! - `feed`: reads the journal for a member that is behind
//! - `catch_up`: the leader sends entries to a follower that needs older ones than Raft has in
//!   memory
//! - `member_lags`, `catch_up_rates`: each follower's lag and catch-up rate, and what the leader
//!   does if one keeps falling behind
//! - `snapshot_transfer/`: the leader sends a snapshot to a follower that needs trimmed entries.
//!   `send` is the leader's side and `transfers` its state, `install` installs the snapshot on the
//!   follower, and `relief` decides when a snapshot helps a follower with a full disk
//! - `counting`: whether this node's replica counts for the majority, and how far it lags
//! - `disk_health`: the health of the members' disks. A member that can't write to its disk must
//!   not lead
//! - `in_sync`: which followers have caught up, for Kafka's metadata
//! - `readers`: which followers consumers may read from
//! - `slow_disk`: whether this node's disk is so much slower than the others that it must not lead

use std::collections::BTreeMap;

use crate::shard::boundary::input::IoFailure;
use crate::shard::log::{Log, LogParts, retention};
use crate::shard::replication::catch_up::CatchUps;
use crate::shard::replication::catch_up_rates::CatchUpRates;
use crate::shard::replication::checksum_chain::{ChecksumChain, Judge};
use crate::shard::replication::counting::Lag;
use crate::shard::replication::disk_health::DiskHealth;
use crate::shard::replication::follow::Following;
use crate::shard::replication::snapshot_transfer::install::SnapshotInstall;
use crate::shard::replication::snapshot_transfer::transfers::Snapshots;
use hutong_protocol::model::ids::{NodeId, SegmentId, WriteId};
use hutong_protocol::model::position::LogIndex;
use hutong_protocol::model::time::Time;

pub mod catch_up;
mod catch_up_rates;
pub(crate) mod checksum_chain;
mod closed_loop;
pub mod counting;
pub mod disk_health;
mod entry_bytes;
mod feed;
pub mod follow;
pub mod groups;
mod in_sync;
mod member_lags;
pub(crate) mod messages;
mod readers;
mod slow_disk;
pub mod snapshot_transfer;

/// A member's state for consumers that read from a follower in their rack.
#[derive(Debug, Default)]
struct RackReaders {
    /// Whether this node is a follower that serves consumers.
    may_read: bool,
    /// The commit index at the last two times it was sampled, the older first.
    committed: [LogIndex; 2],
    next_note: Time,
    /// For each follower, the time until which the leader considers it alive.
    heard_until: BTreeMap<NodeId, Time>,
}

/// Whether a turn of the shard must process a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Activity {
    /// The group may have changed since it was last processed.
    Changed,
    /// The group has been processed. The turn's other phases still look at the result, and at its
    /// waiting responses.
    Turned,
    /// Nothing has changed, and no request waits in the group.
    Idle,
}

/// One group of this shard.
pub struct RaftGroup {
    pub log: Log,
    pub following: Following,
    pub catch_ups: CatchUps,
    pub(crate) catch_up_rates: CatchUpRates,
    /// The old entries that are proven to belong to the log by the chain of checksums.
    pub(crate) checksum_chain: ChecksumChain,
    pub snapshots: Snapshots,
    /// The health of the members' disks: which nodes have disks too slow to lead this group. This
    /// node may be one of them.
    pub disk_health: DiskHealth,
    lag: Lag,
    /// Since when this member has been catching up with its leader.
    behind_since: Option<Time>,
    followers: in_sync::Followers,
    /// The voters that are running but have no link to this member, each with the time since when.
    unlinked_since: BTreeMap<NodeId, Time>,
    readers: RackReaders,
    /// Set while this member installs a snapshot.
    pub install: Option<Box<SnapshotInstall>>,
    /// The number of consecutive checks that found records in segments that don't exist.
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
            catch_up_rates: CatchUpRates::default(),
            checksum_chain: ChecksumChain::default(),
            snapshots: Snapshots::default(),
            disk_health: DiskHealth::default(),
            lag: Lag::default(),
            behind_since: None,
            followers: Default::default(),
            unlinked_since: BTreeMap::new(),
            readers: RackReaders::default(),
            install: None,
            lacked_segments: 0,
            activity: Activity::Changed,
        }
    }

    /// A checker that says whether entries read from the disk belong to the group's log.
    pub(crate) fn judge(&self) -> Judge<'_> {
        Judge { log: &self.log, traced: &self.checksum_chain }
    }

    /// Notes that a write of the journal has reached the disk.
    pub fn on_written(&mut self, write: WriteId, now: Time) {
        match self.is_installing() {
            // Raft doesn't run while a snapshot is installed, so only the journal is told.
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
        let may_be_part = !self.is_installing();
        self.log.on_segment_created(segment, result, may_be_part, now)
    }

    /// Asks again for a segment that the disk had no space for, and takes a checkpoint if that
    /// frees a segment.
    pub(crate) fn retry_space(&mut self, now: Time) {
        if self.log.retry_space(now) && !self.is_installing() {
            self.log.hurry_checkpoint(now);
        }
    }

    /// Whether this node's journal is so full that it may keep the group from getting a leader.
    pub(crate) fn has_nothing_left(&self) -> bool {
        !self.is_installing() && self.log.has_nothing_left()
    }

    /// Frees the segments that no partition and no other member needs. Returns how many were freed.
    pub fn trim(&mut self) -> usize {
        match self.is_installing() || self.log.settled.pinned_until.is_some() {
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

    /// Whether every appended entry has been applied and is on disk, and no entry from the leader
    /// waits for room.
    pub fn is_drained(&self) -> bool {
        self.log.is_drained() && !self.following.is_blocked()
    }

    /// Whether turns may skip this group until it changes.
    pub(crate) fn is_idle(&self) -> bool {
        self.activity == Activity::Idle
    }

    /// Whether the group has pending work besides its queued requests that may become possible
    /// without a change to the group, as when time passes.
    fn has_work_left(&self) -> bool {
        let log = &self.log;
        !log.control.is_empty()
            || log.space_deadline().is_some()
            || self.following.is_blocked()
            || self.is_installing()
    }

    /// Whether this node leads, or has heard the leader lately.
    pub fn hears_leader(&self) -> bool {
        !self.is_installing() && self.log.replica.hears_leader()
    }

    /// Whether this node knows the leader and has applied an entry of the leader's term. Then it
    /// has applied everything that was committed when the leader was elected.
    pub fn is_current(&self) -> bool {
        !self.is_installing() && self.log.is_current()
    }
}

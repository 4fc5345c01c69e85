//! A leader offers a snapshot to a member whose disk is full, once the group has freed some space.
//!
//! Such a member can't append the entries that delete records, or is stuck installing a snapshot
//! from before those entries. A new checkpoint tells it which files it can remove. The member
//! accepts the offer by the same rules as any other.
//!
//! The member's disk may still be too small. So each further snapshot needs another deletion, and
//! waits for a backoff unless the group has shrunk by half.

use std::time::Duration;

use crate::shard::boundary::output::LogLevel;
use crate::shard::peers::wire::snapshot::ReplicaStatus;
use crate::shard::replication::RaftGroup;
use crate::shard::replication::catch_up::CatchUpWork;
use crate::shard::replication::snapshot_transfer::helps;
use crate::shard::replication::snapshot_transfer::transfers::Snapshots;
use hutong_protocol::model::ids::NodeId;
use hutong_protocol::model::position::LogIndex;
use hutong_protocol::model::time::Time;

/// How long a member may try to free space by itself.
const STANDSTILL: Duration = Duration::from_secs(4);
/// The exponential backoff between two snapshots for a member with a full disk doubles from
/// `BACKOFF_MIN` to `BACKOFF_MAX`.
const BACKOFF_MIN: Duration = Duration::from_secs(10);
const BACKOFF_MAX: Duration = Duration::from_secs(300);

/// A leader's state for a member that has reported a full disk.
#[derive(Debug, Default)]
pub(super) struct FullMember {
    /// Set while the member's journal hasn't grown although the group has freed space.
    stands: Option<Standstill>,
    /// The group's progress in deleting and compacting records, as of the last snapshot that the
    /// follower with the full disk has taken.
    known: Freed,
    /// The group's progress in deleting and compacting records, as of the snapshot that is now
    /// offered to the follower with the full disk.
    offered: Option<Freed>,
    backoff: Duration,
    not_before: Time,
    /// The group's largest size since the last snapshot.
    peak_bytes: u64,
}

/// The last entry of a member whose journal doesn't grow, and since when that has been its last
/// entry.
#[derive(Clone, Copy, Debug)]
struct Standstill {
    last: LogIndex,
    since: Time,
}

/// How far a group has come in freeing space.
#[derive(Clone, Copy, Debug, Default)]
struct Freed {
    entry: LogIndex,
    compacted_bytes: u64,
}

impl FullMember {
    /// Whether the member has waited long enough for a snapshot of a group with `bytes` bytes.
    fn is_due(&mut self, last: LogIndex, bytes: u64, now: Time) -> bool {
        self.stands.take_if(|standstill| standstill.last != last);
        let since = self.stands.get_or_insert(Standstill { last, since: now }).since;
        let has_halved = bytes < self.peak_bytes / 2;
        if now.since(since) < STANDSTILL || (now < self.not_before && !has_halved) {
            return false;
        }
        let is_afresh = has_halved || now >= self.not_before + BACKOFF_MAX;
        let doubled = if is_afresh { Duration::ZERO } else { 2 * self.backoff };
        self.backoff = doubled.clamp(BACKOFF_MIN, BACKOFF_MAX);
        self.stands = None;
        self.not_before = now + self.backoff;
        self.peak_bytes = bytes;
        true
    }
}

impl Snapshots {
    /// Whether this member waits for a snapshot that replaces the one it is stuck in.
    pub(super) fn relieves(&self, node: NodeId) -> bool {
        self.is_wanted_by(node)
            && self.full.get(&node).is_some_and(|member| member.offered.is_some())
    }

    /// Notes that a member has accepted an offer, and so learns of the space that the group has
    /// freed until then.
    pub(super) fn on_taken(&mut self, node: NodeId) {
        if let Some(member) = self.full.get_mut(&node) {
            member.known = member.offered.take().unwrap_or(member.known);
        }
    }
}

impl RaftGroup {
    /// Prepares a snapshot for a member that has reported this status, if the member is stuck on a
    /// full disk and a newer snapshot may free space there. Returns a line for the log in that
    /// case.
    pub(super) fn relieve(
        &mut self,
        node: NodeId,
        status: ReplicaStatus,
        now: Time,
    ) -> Option<CatchUpWork> {
        if !self.disk_health.is_full(node, now) || !self.log.is_serving() {
            return None;
        }
        let own = self.log.applied();
        let (last, knows, compaction_helps) = match status {
            // The member lacks a committed entry, so a majority without it has all entries that it
            // discards for a snapshot.
            ReplicaStatus::Reaches(reach)
                if reach.last != own
                    && helps(&own, &reach)
                    && !self.snapshots.needs(node)
                    && self.contradict(node, &reach).is_none() =>
            {
                (reach.last.index, reach.applied.index, true)
            }
            // A follower that is already receiving a snapshot gets no new one just because
            // compaction has freed space. It fetches the compacted records with any snapshot.
            ReplicaStatus::Installing(progress) if !self.snapshots.is_wanted_by(node) => {
                (progress.last.index, progress.offer.until.index, false)
            }
            _ => return None,
        };
        let compacted_bytes = self.log.settled.metrics.compacted_bytes;
        let freed = Freed { entry: self.log.space.freed, compacted_bytes };
        let bytes = self.log.live_bytes();
        let member = self.snapshots.full.entry(node).or_default();
        member.peak_bytes = member.peak_bytes.max(bytes);
        let is_new = freed.entry > knows.max(member.known.entry)
            || (compaction_helps && compacted_bytes > member.known.compacted_bytes);
        if !is_new {
            member.stands = None;
            return None;
        }
        if !member.is_due(last, bytes, now) {
            return None;
        }
        member.offered = Some(freed);
        self.snapshots.kept = None;
        match status {
            ReplicaStatus::Reaches(reach) => self.snapshots.want(node, reach, now),
            // The member accepted its current snapshot, so it has discarded no later entry that
            // anybody relies on.
            _ => self.want_anew(node, Some(knows), now),
        }
        self.snapshots.members.get_mut(&node)?.is_told = true;
        let line = format!(
            "the disk of node {node} is too full for it to learn what was deleted: it is offered a \
             snapshot, with which it can free that space"
        );
        Some(CatchUpWork::Note(LogLevel::Info, line))
    }
}

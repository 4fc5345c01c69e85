//! Checks the health of the disks of a group's members. A member whose disk is full or hangs must
//! not lead.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::shard::boundary::output::LogLevel;
use crate::shard::log::entry::ControlItem;
use crate::shard::replication::RaftGroup;
use crate::shard::replication::slow_disk::SlowDisk;
use hutong_protocol::model::ids::NodeId;
use hutong_protocol::model::position::Position;
use hutong_protocol::model::time::Time;

/// How often leaders and disks are checked.
pub(crate) const BALANCE_INTERVAL: Duration = Duration::from_secs(3);
/// A disk counts as stuck if writes were waiting at this many checks in a row and none of them
/// finished. The same holds for the reads of consumers.
const STUCK_CHECKS: u32 = 2;
/// How long a node counts as unable to lead after it has reported a problem with its disk. It
/// repeats the report at each check.
const BAD_DISK_FOR: Duration = Duration::from_secs(10);
/// How often a node reports that its disk is full. `FULL_FOR` is how long such a report stays
/// valid, since nodes of some releases only report it at each check of their disks.
const FULL_INTERVAL: Duration = Duration::from_secs(1);
const FULL_FOR: Duration = Duration::from_secs(4);
/// If the leader has committed nothing for this long, it assumes that the majority's disks hang,
/// rather than that they are full.
const STANDS_STILL: Duration = Duration::from_secs(3);

/// The disk health of the nodes that could lead a group.
#[derive(Debug, Default)]
pub struct DiskHealth {
    /// How far this node's journal was flushed at the last check.
    flushed: Position,
    /// How many writes of the vote file were done at the last check.
    votes_written: u64,
    /// At how many checks in a row writes were waiting and none had finished.
    stuck: u32,
    /// The problem of this node's disk at the last check, if there was one.
    trouble: Option<DiskFault>,
    pub pace: SlowDisk,
    /// The other nodes that have reported a problem with their disks, and when they last did.
    others: BTreeMap<NodeId, Time>,
    /// The other nodes that have reported a full disk, and when they last did.
    full: BTreeMap<NodeId, Time>,
    /// When this node next reports that its disk is full.
    next_notice: Time,
}

/// Why a disk can't serve a leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum DiskFault {
    Full,
    Stuck,
    StuckReading,
}

/// Notices that the disk finishes none of the reads that a shard's consumers wait for.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ReadWatch {
    /// How many reads were done at the last check, if others were waiting.
    done: Option<u64>,
    /// At how many checks in a row reads were waiting and none had finished.
    stuck: u32,
}

impl ReadWatch {
    /// Takes the number of finished reads, or `None` if no read waits. Returns whether reads hang.
    pub(crate) fn check(&mut self, done: Option<u64>) -> bool {
        let stands_still = done.is_some() && done == self.done;
        self.done = done;
        self.stuck = if stands_still { self.stuck + 1 } else { 0 };
        self.stuck >= STUCK_CHECKS
    }
}

impl DiskHealth {
    /// Notes that another node has reported a problem with its disk.
    pub(crate) fn heard_of(&mut self, node: NodeId, is_full: bool, now: Time) {
        self.others.insert(node, now);
        if is_full {
            self.full.insert(node, now);
        }
    }

    /// Whether this node's disk took no writes at the last check, or too few.
    pub(crate) fn has_trouble(&self) -> bool {
        self.trouble.is_some() || self.pace.is_slow() || self.pace.is_recovering()
    }

    /// Whether another node's disk takes writes, as far as this node knows.
    pub(crate) fn is_healthy(&self, node: NodeId, now: Time) -> bool {
        self.others.get(&node).is_none_or(|heard| *heard + BAD_DISK_FOR <= now)
    }

    /// Whether another node has just reported a full disk.
    pub(crate) fn is_full(&self, node: NodeId, now: Time) -> bool {
        self.full.get(&node).is_some_and(|heard| *heard + FULL_FOR > now)
    }
}

impl RaftGroup {
    /// Whether the disk hangs: writes were waiting at the last checks and none has finished since,
    /// or the same is true of reads.
    pub(crate) fn disk_hangs(&self) -> bool {
        let hangs = match self.disk_health.trouble {
            Some(DiskFault::Stuck) => self.writes_stand_still(),
            Some(DiskFault::StuckReading) => true,
            Some(DiskFault::Full) | None => false,
        };
        hangs && !self.is_installing()
    }

    /// Whether writes of the journal or of the vote file are waiting, and none of them has finished
    /// since the last check.
    fn writes_stand_still(&self) -> bool {
        let log = &self.log;
        let flushed = self.log.journal.flush_position();
        let vote_waits =
            !log.is_vote_on_disk() && log.votes_written() == self.disk_health.votes_written;
        flushed == self.disk_health.flushed
            && (flushed < log.journal.append_position() || vote_waits)
    }

    /// Checks whether this node's disk works. Returns a line for the log if that has changed.
    pub(crate) fn check_disk(&mut self, reads_hang: bool) -> Option<(LogLevel, String)> {
        let waits = self.writes_stand_still();
        let disk_health = &mut self.disk_health;
        disk_health.stuck = if waits { disk_health.stuck + 1 } else { 0 };
        disk_health.flushed = self.log.journal.flush_position();
        disk_health.votes_written = self.log.votes_written();
        let is_stuck = disk_health.stuck >= STUCK_CHECKS;
        let trouble = match self.log.is_disk_full() {
            true => Some(DiskFault::Full),
            false if is_stuck => Some(DiskFault::Stuck),
            false => reads_hang.then_some(DiskFault::StuckReading),
        };
        let before = std::mem::replace(&mut self.disk_health.trouble, trouble);
        let id = self.log.id;
        let hangs = |request| {
            let seconds = (STUCK_CHECKS * BALANCE_INTERVAL).as_secs();
            let line = format!(
                "Raft group {id}: the disk has finished no {request} for {seconds} s; another node \
                 leads the group meanwhile, if one can"
            );
            Some((LogLevel::Error, line))
        };
        // A full disk was already logged when there was no space for a segment.
        match (before, trouble) {
            (Some(DiskFault::Stuck), None) => {
                Some((LogLevel::Info, format!("Raft group {id}: the disk takes writes again")))
            }
            (Some(DiskFault::StuckReading), None) => {
                Some((LogLevel::Info, format!("Raft group {id}: the disk finishes reads again")))
            }
            (None | Some(DiskFault::StuckReading), Some(DiskFault::Stuck)) => hangs("write"),
            (None | Some(DiskFault::Stuck), Some(DiskFault::StuckReading)) => hangs("read"),
            _ => None,
        }
    }

    /// Checks whether this node's disk is too slow. Returns a line for the log if that has changed.
    pub(crate) fn check_pace(&mut self, now: Time) -> Option<(LogLevel, String)> {
        let is_stuck = self.disk_health.trouble == Some(DiskFault::Stuck);
        self.disk_health.pace.check(&self.log, is_stuck, self.following.is_blocked(), now)
    }

    /// Closes the journal's current segment early, if all members have room for the next one. The
    /// next entry then begins a new segment. If no control item is queued, `filler` is queued so
    /// that there is a next entry.
    pub(crate) fn close_segment(&mut self, filler: ControlItem, now: Time) {
        let log = &mut self.log;
        let is_full = log.space_deadline().is_some() || log.space.refused.is_some();
        let members = log.replica.group_members();
        let mut all = members.voters.iter().chain(&members.learners);
        let are_healthy = all.all(|node| self.disk_health.is_healthy(*node, now));
        // Closing a segment early wastes its unused space, so a full disk normally forbids it. But
        // on a small disk, closing a segment that is due is the only way to free space.
        let is_wasteful = is_full && !log.journal.is_due_to_close();
        if are_healthy && !is_wasteful && log.journal.is_ready_to_close() {
            log.journal.close_segment();
            if log.control.is_empty() {
                log.control.push(filler);
            }
        }
    }

    /// Whether the other members must be told now that this node's disk is full.
    pub(crate) fn must_tell_of_full_disk(&mut self, now: Time) -> bool {
        // If the disk had no space for a file of an arriving snapshot, it only counts as full for a
        // moment. A lasting report of a full disk would make a leader without another follower
        // refuse records.
        let was_refused = self.log.space.refused.is_some_and(|at| now.since(at) < FULL_INTERVAL);
        let is_full = match self.is_installing() {
            true => self.snapshot_lacks_segment() || was_refused,
            false => self.log.is_disk_filling_up(),
        };
        let is_due = is_full && self.disk_health.next_notice <= now;
        if is_due {
            self.disk_health.next_notice = now + FULL_INTERVAL;
        }
        is_due
    }

    /// Whether this node leads and so many disks are full that no majority has room for more
    /// records. New records would wait here forever. Entries that free space would have to wait
    /// behind them.
    pub(crate) fn lacks_majority(&self, now: Time, is_up: impl Fn(NodeId) -> bool) -> bool {
        let own = self.log.replica.node();
        let voters = self.log.replica.voters();
        let is_full = |node: &NodeId| match *node == own {
            true => self.log.is_disk_filling_up(),
            false => self.disk_health.is_full(*node, now),
        };
        if !self.log.replica.is_leader()
            || self.log.replica.is_alone()
            || !voters.iter().any(is_full)
        {
            return false;
        }
        let has_room = |node: &&NodeId| !is_full(node) && (**node == own || is_up(**node));
        let stands_still =
            self.log.unapplied_since().is_some_and(|since| since + STANDS_STILL <= now);
        2 * voters.iter().filter(has_room).count() <= voters.len()
            && (self.log.space.lacks_majority || !stands_still)
    }
}

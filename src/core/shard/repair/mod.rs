//! Finds journal entries that are damaged on this node's disk, as by bit rot, and fetches them
//! again from other nodes.
//!
//! The journals of a group are the same on all its nodes, byte for byte. So an entry that is
//! damaged here lies undamaged at the same position of another node.
//!
//! The state here belongs to `storage::Storage`, so this code may also change the Raft groups and
//! the peers.
//!
//! - `scrub`: reads all journals slowly, to find damaged entries
//! - `trace`: verifies old entries by following the checksum chain to later ones, and finds stale
//!   entries
//! - `replace`: asks other nodes for a damaged entry, and writes it again
//! - `given`: accepts an entry from a node that doesn't know whether it is committed
//! - `questions`: answers questions of other nodes and tools about the journals of this shard
//! - `entry_scan`: reads entries from disk for all of these
//! - `at_start`: repairs the entries without which a node can't start
//!
//! Only entries that are committed and on this disk are repaired. Nothing else is written to their
//! place any more, and no leader can have a different entry there. A fetched entry must name the
//! checksum of the entry before it, so a node whose journal differs can't change this one.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;

use crate::shard::boundary::disk_user::DiskUser;
use crate::shard::boundary::files::FileQuestion;
use crate::shard::boundary::output::Output;
use crate::shard::boundary::request_ids::ReplyTo;
use crate::shard::peers::Peers;
use crate::shard::repair::entry_scan::EntryScan;
use crate::shard::repair::questions::QuestionKind;
use crate::shard::repair::scrub::Scrub;
use crate::shard::repair::trace::{Trace, TraceId};
use crate::shard::replication::RaftGroup;
use crate::shard::replication::groups::RaftGroups;
use hutong_protocol::model::ids::{NodeId, PartitionKey, RaftGroupId, ReadFor, ReadId, WriteId};
use hutong_protocol::model::position::{Offset, Position};
use hutong_protocol::model::time::Time;

pub mod at_start;
mod entry_scan;
mod given;
pub mod questions;
mod replace;
pub mod scrub;
mod trace;

/// How long a node may take to answer before the next one is asked.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);

/// How long to remember that an entry reported as damaged turned out to be intact.
const WHOLE_PAUSE: Duration = Duration::from_secs(10);

/// If no node has a damaged entry, all nodes are asked again after this pause. It doubles each
/// time.
const PAUSE_MIN: Duration = Duration::from_secs(10);
/// The longest pause before all nodes are asked again for a damaged entry.
const PAUSE_MAX: Duration = Duration::from_secs(600);

/// The damage known on this shard, and the state of each repair.
#[derive(Debug)]
pub struct Repairs {
    /// Whether there are other nodes, which may have what is damaged here.
    has_others: bool,
    /// The damaged places, keyed by their group and by the end of the entry before the damaged one.
    places: BTreeMap<(RaftGroupId, Position), Damage>,
    reads: BTreeMap<ReadId, RepairRead>,
    next_read: u64,
    traces: BTreeMap<TraceId, Trace>,
    /// The reads for backups that are under way. One that fails shows where to look for damage.
    pub(crate) backup_reads: Vec<BackupRead>,
    /// The repairs that have ended since the waiting readers were last told, and whether each one
    /// succeeded.
    outcomes: Vec<RepairOutcome>,
    /// When a repair must be continued next.
    due: Option<Time>,
    pub scrub: Scrub,
    pub metrics: RepairMetrics,
}

/// A backup's request for a group's files that the runtime is answering.
#[derive(Debug)]
pub(crate) struct BackupRead {
    pub reply: ReplyTo,
    pub group: RaftGroupId,
    pub question: FileQuestion,
}

/// The parts of the shard that repairs change.
pub struct Repair<'a> {
    pub repairs: &'a mut Repairs,
    pub groups: &'a mut RaftGroups,
    pub peers: &'a mut Peers,
    pub outputs: &'a mut VecDeque<Output>,
}

/// The counters of damaged and repaired entries since the process began.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RepairMetrics {
    /// Entries found damaged or missing.
    pub damaged: u64,
    /// How many of the damaged entries were repaired.
    pub repaired: u64,
}

/// How the repair of a damaged entry ended.
#[derive(Clone, Copy, Debug)]
pub struct RepairOutcome {
    pub group: RaftGroupId,
    /// The end of the entry before the damaged one.
    pub at: Position,
    pub repaired: bool,
}

/// A place in a journal where an entry is damaged or missing.
#[derive(Debug)]
struct Damage {
    /// The checksum of the entry before the damaged one, if known.
    previous_crc: Option<u32>,
    state: RepairStage,
    /// Nodes already asked in this round.
    asked: Vec<NodeId>,
    /// How many rounds ended without an answer from any node.
    rounds: u32,
    /// Whether the disk has the header of another entry in the place of the damaged one.
    is_stale: bool,
}

#[derive(Debug)]
enum RepairStage {
    /// The next node is yet to be asked for the damaged entry.
    New,
    Asked {
        node: NodeId,
        until: Time,
    },
    /// The entry that arrived is being compared with what lies in its place.
    Comparing {
        came: FetchedEntry,
    },
    /// The damaged bytes don't prove that the fetched entry is the one that lay there. The next
    /// entry may prove it by naming its checksum, and is being read.
    Proving {
        came: FetchedEntry,
    },
    Writing {
        write: WriteId,
        position: Position,
        node: NodeId,
    },
    /// The disk already holds the same entry as the other node. Most likely it was repaired after
    /// the reader had read it. If a reader reports it again, something else is wrong.
    Whole {
        node: NodeId,
        until: Time,
    },
    /// No node has the damaged entry. Readers get an error until the nodes are asked again.
    Hopeless {
        until: Time,
    },
}

/// An entry from another node that may be the one that is damaged here.
#[derive(Clone, Debug)]
struct FetchedEntry {
    position: Position,
    bytes: Bytes,
    node: NodeId,
    /// Set if the sender doesn't know whether the entry is committed. Then it must first be proven
    /// that this is the entry that lay here. If that fails, the nodes are asked again at this time.
    unproven: Option<Time>,
}

/// The purpose of a read.
#[derive(Debug)]
enum RepairRead {
    Question {
        scan: EntryScan,
        reply: ReplyTo,
        wanted: QuestionKind,
    },
    Scrub(EntryScan),
    Trace {
        scan: EntryScan,
        id: TraceId,
    },
    Compare {
        group: RaftGroupId,
        at: Position,
    },
    /// A read of the entry after a fetched one, to prove that the fetched entry belongs at `at`.
    Behind {
        scan: EntryScan,
        at: Position,
    },
}

/// The reader that has found a damaged entry.
#[derive(Clone, Copy, Debug)]
pub enum FoundBy {
    /// A consumer that reads a partition, at this offset.
    Consumer {
        offset: Offset,
        key: PartitionKey,
    },
    /// The leader has found the damage while it read for a member that lacks entries.
    CatchUp,
    Scrub,
    /// A job that moves records to a dense file.
    Settling,
    /// Another node or a tool that compares journals.
    Comparison,
    /// A backup, for which the disk could not read the entry.
    Disk,
    /// A check of the chain of checksums (`trace`), which has found that another node has a
    /// different entry there.
    Trace,
}

impl Repairs {
    /// Starts without known damage. The scrub reads this many bytes of the shard's journals a
    /// second; 0 turns it off.
    pub fn new(scrub_bytes_per_second: u64, seed: u64, now: Time) -> Repairs {
        Repairs {
            has_others: false,
            places: BTreeMap::new(),
            reads: BTreeMap::new(),
            next_read: 0,
            traces: BTreeMap::new(),
            backup_reads: Vec::new(),
            outcomes: Vec::new(),
            due: None,
            scrub: Scrub::new(scrub_bytes_per_second, seed, now),
            metrics: RepairMetrics::default(),
        }
    }

    /// Sets whether there are other nodes. When the first one joins, it is asked for the damaged
    /// entries that couldn't be repaired because there was nobody to ask.
    pub fn has_others(&mut self, has_others: bool) {
        if std::mem::replace(&mut self.has_others, has_others) || !has_others {
            return;
        }
        for damage in self.places.values_mut() {
            if matches!(damage.state, RepairStage::Hopeless { until: Time::NEVER }) {
                damage.state = RepairStage::New;
                self.due = Some(Time(0));
            }
        }
    }

    /// Whether an entry at these positions is known to be damaged.
    pub(crate) fn knows_damage(&self, group: RaftGroupId, positions: Range<Position>) -> bool {
        self.places.range((group, positions.start)..(group, positions.end)).next().is_some()
    }

    /// When to take a turn even if nothing happens.
    pub fn next_deadline(&self) -> Option<Time> {
        let scrub = self.scrub.next();
        Some(self.due.map_or(scrub, |due| due.min(scrub))).filter(|at| *at < Time::NEVER)
    }

    /// Whether there is something to do now.
    pub fn is_due(&self, now: Time) -> bool {
        self.due.is_some_and(|due| due <= now)
    }

    /// Builds the request to read a group's journal from a position on, and remembers the read's
    /// purpose until it is done.
    fn read(
        &mut self,
        own: &RaftGroup,
        from: Position,
        bytes: usize,
        reading: RepairRead,
    ) -> Output {
        self.next_read += 1;
        let read = ReadId { purpose: ReadFor::Repair, number: self.next_read };
        let user =
            if let RepairRead::Scrub(_) = reading { DiskUser::Scrub } else { DiskUser::Repairs };
        self.reads.insert(read, reading);
        let (segment, at) = own.log.journal.locate(from);
        Output::ReadJournal { group: own.log.id, read, segment, at, bytes, user }
    }
}

/// The end of what can be read and repaired: everything before it is committed and on this disk.
fn limit(group: &RaftGroup) -> Position {
    group.log.applied().end.min(group.log.journal.flush_position())
}

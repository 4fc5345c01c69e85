//! The log of one Raft group: its journal, its Raft replica and its partitions, which change
//! together. `replication` adds the work with the group's other members.
//!
//! Every entry goes the same way: queue -> append -> (flush and replicate, side by side) -> commit
//! -> apply. This file keeps the order; `append` turns the queue into entries.
//!
//! - `request_queue`: checked batches that wait to be appended
//! - `gaps`: decides about a batch that skips sequence numbers of its producer
//! - `duplicates`: a batch that repeats sequence numbers, on its way to the comparison
//! - `restored_ends`: the gaps in producers' sequences that a restore from the trash explains
//! - `append/`: turns the queue into entries. `control` adds control items, `transactions` the
//!   transaction markers, `own` the broker's own batches, `mirror` and `moves` copied ranges, and
//!   `arrival_times` the arrival marks of late records. `padding` gives the runs of compacted
//!   topics disk blocks of their own
//! - `erasures`: the compacted partitions, whose old values must be erased from the disk
//! - `states`: the replicated state of consumer groups, transactions and queues
//! - `state_budget`, `limits`: how much memory each kind of that state may take
//! - `producer_eviction`: forgets the longest idle producers when their memory is used up
//! - `moves`: the partitions that a move has fenced, their state snapshots, and the adoption of
//!   their copies in the target group
//! - `transactions`: the counts of transactions, and what applied entries do to stable offsets
//! - `replay`: puts an entry that was read from disk or came from the leader into its partitions
//! - `entry`, `outcome`: what an entry does when it is applied, and what happens to a producer's
//!   batch
//! - `partitions`: the partitions of a group, by slot and by key
//! - `cache`: evicts entries of the journal cache, and says which records may be read from it
//! - `pending_responses`: produce requests that wait until their acknowledgement level is reached
//! - `checkpoint/`: the checkpoint file, and when the next one is due
//! - `votes`, `vote_queue`: when the vote file is written, and the writes that wait
//! - `in_progress`: the in-progress file, which replaces the checkpoint while a snapshot is
//!   installed
//! - `read_barrier`: the read barrier, which every deletion that a setting causes must pass
//! - `retention`: deletes old records, and forgets silent producers
//! - `unfinished`: the limits that queues put on retention
//! - `arrival_times`: the arrival times of records whose timestamps were already old when they
//!   arrived
//! - `age_clock`: measures ages so that a jump of the clock adds nothing to them
//! - `settled`: the group's dense files, and the parts of the journal that settling still needs
//! - `packed`: the group's records in the bucket, as this member knows them
//! - `write_throttle`: slows producers so that settling, or a lagging member, can keep up
//! - `clocks`: compares this node's clock with those of other nodes. If it may be wrong, no record
//!   is deleted for its age
//! - `disk_space`: what a group may still write when the disk is full

use std::collections::{BTreeMap, VecDeque};

use crate::journal::{EntryStamp, Journal, JournalOutput};
use crate::metadata::Command;
use crate::replica::vote::VoteFile;
use crate::replica::{Descriptor, Members, Replica};
use crate::shard::boundary::output::Output;
use crate::shard::counters::GroupMetrics;
use crate::shard::log::checkpoint::CheckpointState;
use crate::shard::log::disk_space::DiskSpace;
use crate::shard::log::entry::{
    AppendedEntry, ControlItem, EntryTimes, LogEvent, Undecodable, bytes_grown,
};
use crate::shard::log::outcome::PendingProduce;
use crate::shard::log::partitions::Partitions;
use crate::shard::log::pending_responses::{JournalPositions, PendingResponses};
use crate::shard::log::producer_eviction::ProducerEviction;
use crate::shard::log::request_queue::RequestQueue;
use crate::shard::log::settled::Settled;
use crate::shard::log::state_budget::StateBudget;
use crate::shard::log::states::{LeaderStates, Stores};
use crate::shard::log::transactions::TransactionCounts;
use crate::shard::log::vote_queue::Votes;
use hutong_protocol::limits::{
    JOURNAL_ENTRIES_IN_FLIGHT_MAX, JOURNAL_WRITE_BYTES_ENOUGH, JOURNAL_WRITES_IN_FLIGHT_MAX,
    MemorySizes,
};
use hutong_protocol::model::ids::{NodeId, PartitionKey, RaftGroupId, WriteId};
use hutong_protocol::model::position::{Chain, LogIndex, Offset, Position, Term};
use hutong_protocol::model::release::FeatureLevel;
use hutong_protocol::model::time::{Now, Time, Wallclock};

mod age_clock;
pub mod append;
pub mod arrival_times;
mod cache;
pub mod checkpoint;
pub mod clocks;
pub mod disk_space;
pub mod duplicates;
pub mod entry;
pub mod erasures;
pub mod gaps;
pub mod in_progress;
mod limits;
pub mod moves;
pub mod outcome;
pub mod packed;
pub mod partitions;
pub mod pending_responses;
mod producer_eviction;
pub mod read_barrier;
pub mod replay;
pub mod request_queue;
mod restored_ends;
pub mod retention;
pub mod settled;
pub(crate) mod state_budget;
pub mod states;
pub mod transactions;
pub mod unfinished;
mod vote_queue;
mod votes;
pub mod write_throttle;

/// The log of a group.
pub struct Log {
    pub id: RaftGroupId,
    pub memory: MemorySizes,
    pub journal: Journal,
    pub replica: Replica,
    pub partitions: Partitions,
    pub settled: Settled,
    pub stores: Stores,
    pub leaders: LeaderStates,
    budget: StateBudget,
    eviction: ProducerEviction,
    transaction_counts: TransactionCounts,
    pub queue: RequestQueue,
    pub pending: PendingResponses<PendingProduce>,
    pub checkpoint: CheckpointState,
    pub metrics: GroupMetrics,
    /// Items to append besides the queue, such as changes of the catalog and of log starts.
    pub control: Vec<ControlItem>,
    vote_file: VoteFile,
    /// Control items that will never be applied, because their entries were truncated or a full
    /// disk had no room for them. A client's request may still wait for one of them.
    pub lost: Vec<ControlItem>,
    /// The log end of each partition that was promoted or undeleted while this node led the group.
    /// The partition's earlier leader epochs end there.
    pub comeback_ends: BTreeMap<PartitionKey, Offset>,
    /// The term in which this node led the group when `has_lost_leadership` was last called.
    led: Option<Term>,
    serves: bool,
    /// Entries that were appended but not applied yet, oldest first.
    entries: VecDeque<AppendedEntry>,
    applied: Chain,
    /// How long the last applied entry took.
    pub(crate) applied_times: EntryTimes,
    /// Whether the entry after `applied` is committed and can't be decoded.
    is_stuck: bool,
    progress: JournalPositions,
    /// The state of the disk space for the group's journal.
    pub space: DiskSpace,
    /// Whether requests found no room in the journal in the last turn.
    pub waits_for_room: bool,
    /// Votes that Raft has asked to write to the vote file, and that aren't there yet.
    votes: Votes,
    /// The latest wall-clock time stored in an entry that came from the disk or from another
    /// leader.
    pub(crate) replayed_date: Wallclock,
}

/// The parts from which a log is made when its group is opened.
pub struct LogParts {
    pub memory: MemorySizes,
    pub id: RaftGroupId,
    pub journal: Journal,
    pub replica: Replica,
    pub partitions: Partitions,
    pub stores: Stores,
    pub vote_file: VoteFile,
    pub applied: Chain,
    pub checkpoint: CheckpointState,
    pub entries: VecDeque<AppendedEntry>,
}

impl Log {
    /// A log that continues from what is on disk.
    pub fn new(parts: LogParts) -> Log {
        let append = parts.journal.append_position();
        let mut space = DiskSpace::default();
        space.go_on_from(parts.applied.index);
        Log {
            id: parts.id,
            memory: parts.memory,
            progress: JournalPositions {
                append,
                flush: append,
                received: append,
                commit: parts.applied.end,
            },
            journal: parts.journal.with_unwritten_max(parts.memory.unwritten),
            replica: parts.replica,
            partitions: parts.partitions,
            settled: Settled::default(),
            stores: parts.stores,
            leaders: LeaderStates::default(),
            budget: StateBudget::of_share(parts.memory.state),
            eviction: ProducerEviction::default(),
            transaction_counts: TransactionCounts::default(),
            queue: RequestQueue::default(),
            pending: PendingResponses::default(),
            checkpoint: parts.checkpoint,
            metrics: GroupMetrics::default(),
            control: Vec::new(),
            vote_file: parts.vote_file,
            lost: Vec::new(),
            comeback_ends: BTreeMap::new(),
            led: None,
            serves: false,
            entries: parts.entries,
            applied: parts.applied,
            applied_times: EntryTimes::default(),
            is_stuck: false,
            space,
            waits_for_room: false,
            votes: Votes::default(),
            replayed_date: Wallclock(0),
        }
    }

    /// Appends an empty entry that Raft itself has created, as after an election. Returns false if
    /// the journal has no room.
    pub(crate) fn append_empty(&mut self, term: Term, index: LogIndex, now: Now) -> bool {
        if self.journal.room(hutong_protocol::limits::ENTRY_ALIGN_BYTES).is_err() {
            return false;
        }
        let stamp = self.stamp(term, index, now.wallclock);
        let appended = self.journal.append(stamp, &[], |_| {});
        let bytes = (appended.end.0 - appended.position.0) as u32;
        let entry = AppendedEntry {
            index,
            term,
            crc: appended.crc,
            end: appended.end,
            appended_at: now.time,
            ..AppendedEntry::default()
        };
        let descriptor = Descriptor { position: appended.position, bytes, crc: appended.crc };
        self.replica.placed(index, descriptor);
        self.took(entry, appended.end);
        true
    }

    /// Notes a new entry that is in the journal and in Raft's log, and waits to be applied.
    pub fn took(&mut self, entry: AppendedEntry, end: Position) {
        self.progress.append = end;
        self.entries.push_back(entry);
    }

    /// Truncates the unapplied entries from index `from` on. Returns the removed entries, and the
    /// checksum of the last entry that is left.
    pub(crate) fn cut_entries(&mut self, from: LogIndex) -> (VecDeque<AppendedEntry>, u32) {
        assert!(from > self.applied.index, "what is applied is committed");
        let keep = self.entries.partition_point(|entry| entry.index < from);
        let cut = self.entries.split_off(keep);
        let last_crc = self.entries.back().map_or(self.applied.crc, |entry| entry.crc);
        (cut, last_crc)
    }

    /// Whether a change of members was begun and isn't applied yet.
    pub(crate) fn changes_members(&self) -> bool {
        self.unapplied_items()
            .chain(&self.control)
            .any(|item| matches!(item, ControlItem::Members(_)))
    }

    /// The last list of members in the journal, even if it isn't applied yet.
    pub(crate) fn newest_members(&self) -> &Members {
        let unapplied = self.unapplied_items().filter_map(|item| match item {
            ControlItem::Members(next) => Some(next),
            _ => None,
        });
        unapplied.last().unwrap_or(self.replica.group_members())
    }

    /// Whether a node is a member, or becomes one by a change that isn't applied yet.
    pub(crate) fn may_have_member(&self, node: NodeId) -> bool {
        let adds =
            |item: &ControlItem| matches!(item, ControlItem::Members(next) if next.has(node));
        self.replica.group_members().has(node)
            || self.unapplied_items().chain(&self.control).any(adds)
    }

    /// Whether a change of the layout was begun and isn't applied yet.
    pub(crate) fn changes_layout(&self) -> bool {
        self.unapplied_items().chain(&self.control).any(|item| {
            matches!(item, ControlItem::Command { command: Command::SetLayout { .. }, .. })
        })
    }

    /// The highest feature level that an unapplied entry raises the cluster to.
    pub(crate) fn level_appended(&self) -> Option<FeatureLevel> {
        let levels = self.unapplied_items().filter_map(|item| match item {
            ControlItem::Command { command: Command::RaiseLevel { to, .. }, .. } => Some(*to),
            _ => None,
        });
        levels.max()
    }

    /// The broker's own items, such as moved log starts, in the entries that were appended but not
    /// applied.
    pub(crate) fn unapplied_items(&self) -> impl Iterator<Item = &ControlItem> {
        self.entries.iter().flat_map(|entry| &entry.control)
    }

    /// The end offset of a partition after its last unapplied entry. `None` if no unapplied entry
    /// has records for it.
    pub(crate) fn end_of_appended(&self, key: PartitionKey) -> Option<Offset> {
        let grown = self.entries.iter().rev().flat_map(|entry| &entry.grown);
        grown.filter(|grown| grown.key == key).map(|grown| grown.end).next()
    }

    /// Moves the positions of the acknowledgement levels back, because the journal was truncated at
    /// `cut`.
    pub(crate) fn cut_progress(&mut self, cut: Position) {
        self.progress.append = cut;
        self.progress.flush = self.progress.flush.min(cut);
        self.progress.received = self.progress.received.min(cut);
    }

    /// The term, index, leader and time for the header of a new entry.
    pub fn stamp(&self, term: Term, index: LogIndex, appended_at: Wallclock) -> EntryStamp {
        EntryStamp { term, index, leader: self.replica.node(), appended_at }
    }

    /// Group commit: whether the queued requests must wait, because enough entries are neither on
    /// this node's disk nor committed yet. If the requests are small and need the disk anyway, one
    /// such entry is enough. The requests that arrive meanwhile form the next entry together
    /// (`journal/writes`).
    pub(crate) fn has_enough_under_way(&self) -> bool {
        self.under_way(self.under_way_max()).is_some()
    }

    /// How many entries may be under way before the queued requests must wait.
    fn under_way_max(&self) -> usize {
        if self.queue.hurries() {
            JOURNAL_ENTRIES_IN_FLIGHT_MAX
        } else if self.queue.bytes() >= JOURNAL_WRITE_BYTES_ENOUGH {
            JOURNAL_WRITES_IN_FLIGHT_MAX
        } else {
            1
        }
    }

    /// The newest entry, if producers wait for their answers.
    pub(crate) fn unanswered(&self) -> Option<&AppendedEntry> {
        self.entries.back().filter(|_| !self.pending.is_empty())
    }

    /// The `nth` newest entry, counted from 1, if it is neither on this node's disk nor committed.
    pub(crate) fn under_way(&self, nth: usize) -> Option<&AppendedEntry> {
        // A committed entry doesn't count among those that still wait for a disk, although it stays
        // in `entries` until it is applied later in this turn.
        self.entries.get(self.entries.len().checked_sub(nth)?).filter(|entry| {
            entry.end > self.progress.flush && entry.index > self.replica.committed_index()
        })
    }

    /// Whether the next entry is due now, even if other groups have entries under way.
    pub(crate) fn has_urgent_entry(&self) -> bool {
        (self.under_way_max() > 1 || !self.control.is_empty()) && !self.has_enough_under_way()
    }

    /// Whether producers must wait for the followers, because the entries that aren't committed
    /// take too much memory.
    pub(crate) fn is_too_far_ahead(&self) -> bool {
        let Some(last) = self.entries.back() else { return false };
        let is_far = |from: Position| last.end.0 - from.0 >= self.memory.uncommitted as u64;
        is_far(self.applied.end) && {
            // Entries that were committed in this turn aren't applied yet.
            let committed = self.replica.committed_index();
            let first = self.entries.partition_point(|entry| entry.index <= committed);
            self.entries.get(first).is_some_and(|entry| is_far(entry.end))
        }
    }

    /// When the oldest entry that isn't applied was appended.
    pub(crate) fn unapplied_since(&self) -> Option<Time> {
        self.entries.front().map(|entry| entry.appended_at)
    }

    /// Proposes an entry to Raft that was just appended to the journal.
    pub fn appended(&mut self, entry: AppendedEntry, descriptor: Descriptor) {
        let hurried = entry.control.iter().any(ControlItem::is_for_all);
        self.replica.propose(entry.index, descriptor, hurried);
        let end = entry.end;
        self.took(entry, end);
    }

    /// Notes that a write of the journal has reached the disk, and advances the flush position.
    pub fn on_written(&mut self, write: WriteId, now: Time) {
        let Some(flushed) = self.journal.on_written(write) else { return };
        self.progress.flush = flushed;
        let newly = self
            .entries
            .iter_mut()
            .filter(|entry| entry.end <= flushed && entry.flushed_at.is_none());
        for entry in newly {
            entry.flushed_at = Some(now);
            self.metrics.flush_stage(now.since(entry.appended_at), entry.requests);
        }
        self.replica.on_flushed(flushed);
    }

    /// Whether no write of this group is under way, not even a repair.
    pub(crate) fn is_quiet(&self) -> bool {
        let files = self.checkpoint.is_writing() || self.settled.is_keeping;
        self.journal.is_at_rest() && self.is_vote_on_disk() && !files
    }

    /// Whether this node led the group at the last check. Then clients may still wait for answers
    /// from it.
    pub fn led(&self) -> bool {
        self.led.is_some()
    }

    /// Resets the group's state after its journal was discarded for a snapshot. The log begins anew
    /// at the journal's current end.
    pub(crate) fn forget_all(&mut self) {
        let nothing = Chain { end: self.journal.append_position(), ..Chain::default() };
        self.go_on_from(nothing, Partitions::default(), Stores::default());
    }

    /// Resets the log to the state of a checkpoint, with no later entries in the journal.
    pub fn go_on_from(&mut self, applied: Chain, partitions: Partitions, stores: Stores) {
        let end = applied.end;
        self.partitions = partitions;
        self.stores = stores;
        self.settled.packed.list = None;
        self.leaders.resign();
        self.checkpoint = CheckpointState::new(end);
        self.progress = JournalPositions { append: end, flush: end, received: end, commit: end };
        self.entries.clear();
        self.lost.clear();
        self.space.go_on_from(applied.index);
        self.applied = applied;
        self.led = None;
        self.serves = false;
    }

    /// Advances the commit position and applies the entries before it. A node that is alone is its
    /// own majority.
    ///
    /// # Errors
    /// Once, if a committed entry can't be decoded. Nothing is applied from then on.
    pub fn apply(&mut self, now: Time, mut event: impl FnMut(LogEvent)) -> Result<(), Undecodable> {
        let (index, commit) = self.replica.committed();
        // Raft may know of a commit before the entry has found room in the journal.
        self.progress.commit = commit.min(self.progress.append).max(self.progress.commit);
        let received = self.replica.received().unwrap_or(self.progress.commit);
        self.progress.received = received.max(self.progress.commit).min(self.progress.append);
        // An entry may be applied before it is on this node's disk. A majority has it, and a client
        // that knows that its record is durable may read it.
        while self.entries.front().is_some_and(|entry| entry.index <= index) && !self.is_stuck {
            let entry = self.entries.pop_front().expect("it was just seen");
            let index = entry.index;
            if let Err(why) = self.apply_entry(entry, now, &mut event) {
                self.is_stuck = true;
                self.serves = false;
                return Err(Undecodable { index, why });
            }
        }
        assert!(self.progress.commit <= self.progress.append);
        assert!(self.progress.flush <= self.progress.append);
        self.serves = self.replica.is_leader() && self.applied.term == self.replica.term();
        Ok(())
    }

    /// Whether an entry couldn't be decoded. A part of it may be applied, so the group's state must
    /// not go into a checkpoint.
    pub fn is_stuck(&self) -> bool {
        self.is_stuck
    }

    fn apply_entry(
        &mut self,
        entry: AppendedEntry,
        now: Time,
        event: &mut impl FnMut(LogEvent),
    ) -> Result<(), String> {
        if let Some(why) = entry.undecodable {
            return Err(why);
        }
        self.outline(entry.end);
        let flushed_at = entry.flushed_at.unwrap_or(now);
        self.metrics.commit_stage(now.since(flushed_at), entry.requests);
        self.applied_times = EntryTimes {
            flush: flushed_at.since(entry.appended_at),
            commit: now.since(entry.appended_at),
        };
        transactions::apply_edges(&entry.edges, &mut self.partitions);
        for grown in entry.grown {
            let Some(partition) = self.partitions.get_live(grown.partition, grown.key) else {
                continue;
            };
            partition.commit(grown.end);
            event(LogEvent::Committed { partition: grown.key, bytes: grown.bytes });
        }
        for item in entry.control {
            match item {
                ControlItem::Command { command, request_id } => {
                    self.space.note_command(&command, entry.index);
                    event(LogEvent::Command { command: Box::new(command), request_id });
                }
                ControlItem::LogStart { partition, offset, request } => {
                    if let Some(partition) = self.partitions.by_key_mut(partition) {
                        if offset > partition.log_start() {
                            self.space.freed = entry.index;
                        }
                        partition.trim(offset);
                    }
                    event(LogEvent::LogStart { partition, request });
                }
                ControlItem::State(decided) if decided.kind == states::StateKind::Packs => {
                    self.settled.packed.apply(&decided.batch.records, &mut self.stores.packs)?;
                    self.settled.plan_now();
                }
                ControlItem::State(decided) => {
                    self.stores.apply(&decided, &mut self.partitions)?;
                    if self.leaders.has(decided.kind, entry.term) {
                        event(LogEvent::State { kind: decided.kind, batch: decided.batch.number });
                    }
                }
                ControlItem::Members(members) => {
                    self.replica.change_members(&members);
                    // After a restart, only a checkpoint can tell that this change was committed.
                    self.checkpoint.hurry(entry.end);
                }
            }
        }
        self.applied =
            Chain { index: entry.index, term: entry.term, crc: entry.crc, end: entry.end };
        Ok(())
    }

    /// Passes the journal's pending writes and segment changes on to `outputs`.
    pub(crate) fn give_out(&mut self, outputs: &mut VecDeque<Output>) {
        let group = self.id;
        while let Some(output) = self.journal.poll_output() {
            let output = match output {
                JournalOutput::Write { write, segment, at, buffer } => {
                    Output::WriteJournal { group, write, segment, at, buffer }
                }
                JournalOutput::CreateSegment { segment, header } => {
                    Output::CreateSegment { group, segment, header }
                }
                JournalOutput::GrowSegment { segment, bytes, header } => {
                    Output::GrowSegment { group, segment, bytes, header }
                }
                JournalOutput::ShrinkSegment { segment, bytes } => {
                    Output::ShrinkSegment { group, segment, bytes }
                }
                JournalOutput::RemoveSegment { segment } => {
                    self.doubt_recycling(outputs);
                    Output::RemoveSegment { group, segment }
                }
            };
            outputs.push_back(output);
        }
    }

    /// How many bytes of each partition aren't applied yet.
    pub(crate) fn unapplied_bytes(&self) -> BTreeMap<PartitionKey, u64> {
        bytes_grown(&self.entries)
    }

    /// How far each acknowledgement level has come.
    pub fn progress(&self) -> &JournalPositions {
        &self.progress
    }

    /// The last entry that was applied.
    pub fn applied(&self) -> Chain {
        self.applied
    }

    /// The last entry in the journal.
    pub fn last_entry(&self) -> Chain {
        self.entries.back().map_or(self.applied, |entry| Chain {
            index: entry.index,
            term: entry.term,
            crc: entry.crc,
            end: entry.end,
        })
    }

    /// Whether every appended entry has been applied, and is on disk.
    pub fn is_drained(&self) -> bool {
        self.entries.is_empty() && self.journal.writes_in_flight() == 0
    }

    /// Whether this node leads the group and has applied an entry of its own term. Then it has
    /// applied all recovered entries as well.
    pub fn is_serving(&self) -> bool {
        self.serves
    }

    /// Whether this node knows the leader and has applied an entry of the leader's term. Then it
    /// has applied everything that was committed when the leader was elected.
    pub fn is_current(&self) -> bool {
        self.replica.leader().is_some() && self.applied.term == self.replica.term()
    }

    /// Whether this node has lost its leadership since the last call.
    pub(crate) fn has_lost_leadership(&mut self) -> bool {
        let led = self.led;
        self.led = self.replica.is_leader().then(|| self.replica.term());
        led.is_some() && led != self.led
    }
}

//! One Raft group over one journal.
//!
//! The crate raft-rs implements the consensus, and its types stay within this module. Its log holds
//! small descriptors (position, size, checksum). The entries' bytes are in the journal, and one
//! disk write stores them together with their header. An entry holds many requests, so the cost of
//! Raft for a single request is negligible.
//!
//! raft-rs leaves some rules to its user. They are kept in this way:
//! - Raft isn't called between taking a `Ready` and handing it back. Both happen inside
//!   `poll_work`.
//! - Completed disk writes are reported in order and without gaps. `Persisting` holds them, and
//!   with them the messages that say that something is on disk.
//! - The messages of a leader leave at once, so that its followers' disks work at the same time as
//!   its own.
//! - Clients are answered by the commit index. The list of committed entries isn't used for that,
//!   since this release of raft-rs only lists entries that are on the local disk.
//! - A message that would break Raft's assumptions never reaches it (`guard`).
//! - The only randomness in raft-rs, the election timeout, is replaced after each call.
//!
//! The files of this module:
//!
//! - `log_store`: the Raft log, as raft-rs reads it
//! - `guard`: checks the messages of other members before raft-rs sees them
//! - `old_copies`, `held_by_all`: keeps a member with an old copy of its data from voting
//! - `message`, `wire`: Raft's messages for other members, and their bytes
//! - `members`: which nodes belong to the group, and how that changes
//! - `read_index`: read index checks, by which a leader confirms that it hasn't been replaced
//! - `received`: up to where a majority has the log in memory
//! - `vote`: the file with Raft's term and vote. It has two slots, which are written in turn
//! - `ballot`: the vote of a member that is installing a snapshot
//! - `status`: how far each member is, for metrics and tools

use std::collections::{BTreeMap, VecDeque};

use raft::eraftpb::{Entry as RaftEntry, HardState, Message, MessageType};
use raft::{Config, RawNode, StateRole};

use crate::replica::held_by_all::HeldByAll;
use crate::replica::log_store::LogStore;
use crate::replica::read_index::ReadIndexChecks;
use crate::replica::status::Leaderships;
use hutong_protocol::limits::{RAFT_MESSAGE_BYTES_MAX, RAFT_MESSAGES_IN_FLIGHT_MAX};
use hutong_protocol::model::ids::NodeId;
use hutong_protocol::model::position::{Chain, LogIndex, Position, Term};

pub(crate) mod ballot;
mod guard;
mod held_by_all;
pub mod log_store;
pub mod members;
pub mod message;
mod old_copies;
pub(crate) mod read_index;
pub mod received;
pub mod status;
pub mod vote;
pub mod wire;

pub use crate::replica::guard::LostEntries;
pub use crate::replica::log_store::Descriptor;
pub use crate::replica::members::Members;
pub use crate::replica::message::{Incoming, Outgoing, ReadEntry};
pub use crate::replica::vote::Vote;

/// How many Raft ticks a follower hears nothing before it becomes a candidate. The actual number is
/// drawn for each group and term, from this to twice as many.
const ELECTION_TICKS: usize = 10;

// After a restart, a replica gives no vote for `SILENT_TICKS`, and doesn't become a candidate for
// `ASIDE_TICKS`. See `Replica::silent` and `Replica::aside`.
const SILENT_TICKS: usize = 2 * ELECTION_TICKS;
const ASIDE_TICKS: usize = 2 * SILENT_TICKS;

/// How many ticks a replica without any Raft state waits for other nodes to report that its node
/// has lost its data directory. See `Replica::listening`. Running nodes connect to a node that was
/// away at least once a second.
const LISTENING_TICKS: usize = 10 * ELECTION_TICKS;

/// The state on disk from which a replica is made.
#[derive(Clone, Debug)]
pub struct ReplicaStart {
    pub node: NodeId,
    /// The members of the group. See [`Members::at_start`].
    pub members: Members,
    pub vote: Vote,
    /// See [`VoteFile::held_by_all`](vote::VoteFile::held_by_all).
    pub held_by_all: LogIndex,
    /// The last entry that is applied and covered by the checkpoint.
    pub applied: Chain,
    /// The entries that were recovered after the checkpoint, in order.
    pub entries: Vec<(Term, Descriptor)>,
    /// Whether this node may have lost an earlier data directory, which other members would
    /// remember.
    pub may_be_lost: bool,
    pub seed: u64,
}

/// Work that Raft needs done. It must be done in the order in which it is returned.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RaftWork {
    /// Raft has made an entry of its own, for example at an election. Append an entry without runs
    /// to the journal, and report its place with `placed`.
    AppendEmpty { term: Term, index: LogIndex },
    /// Append an entry from the leader. Its bytes came with the message.
    Append { term: Term, index: LogIndex, place: Descriptor },
    /// The leader's log differs from the entry `from` on. Truncate the journal at `to`.
    Truncate { from: LogIndex, to: Position },
    /// Write this vote to disk before anything that follows takes effect.
    WriteVote(Vote),
}

/// A member of a Raft group, as its own node sees it.
pub struct Replica {
    raw: RawNode<LogStore>,
    node: NodeId,
    persisting: VecDeque<Persisting>,
    work: VecDeque<RaftWork>,
    outbox: VecDeque<Message>,
    vote_writes: u64,
    votes_written: u64,
    flushed: Position,
    seed: u64,
    /// Until this entry is committed, each new commit index is sent to the other members at once,
    /// and not with the next message.
    hurried: LogIndex,
    /// The term in which this leader tells its followers of each new commit index at once, and not
    /// with its next message.
    hurried_term: u64,
    /// The term for which `election_ticks` was drawn.
    drawn_for: u64,
    election_ticks: usize,
    members: Members,
    /// The entry that a learner needs for a vote. It isn't before the last applied change of
    /// members, nor before the entries of earlier terms.
    promotable_from: LogIndex,
    /// Whether this replica is the only voter.
    alone: bool,
    /// For how many more ticks this replica gives no vote. This applies after a restart. Entries
    /// that were only in memory are lost, and the replica doesn't know which. A member that still
    /// has them must get the chance to lead first.
    silent: usize,
    /// For how many more ticks this replica doesn't become a candidate. After a restart this lasts
    /// longer than `silent`, so that every other candidate asks for votes at least once more in
    /// between.
    aside: usize,
    /// For how many more ticks a replica neither votes nor becomes a candidate, because its data
    /// directory may have been lost. Nodes that know of the lost directory must get the chance to
    /// report it first.
    listening: usize,
    /// The term and index of the last entry in the longest log among the candidates that asked for
    /// a vote while `silent` ran. Candidates with a shorter log get no vote until this replica may
    /// become a candidate itself.
    longest_asked: TermAndIndex,
    /// The term and commit index of the leader's last heartbeat whose commit index this follower
    /// ignored, since its own entries might differ. See `doubt_commit`.
    doubted: TermAndIndex,
    held: HeldByAll,
    /// The last entry that each other member has in memory, as it has reported in this term.
    received: BTreeMap<u64, u64>,
    leaderships: Leaderships,
    read_index_checks: ReadIndexChecks,
}

/// A term and a log index in Raft's own numbers. They are ordered by term first, as Raft compares
/// logs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
struct TermAndIndex {
    term: u64,
    index: u64,
}

/// A `Ready`, which is raft-rs's batch of state to persist and messages to send, whose writes are
/// under way.
struct Persisting {
    number: u64,
    /// The journal must be on disk up to this position before the `Ready` is persisted.
    position: Option<Position>,
    /// This many votes must have been written before the `Ready` is persisted.
    votes: u64,
    /// The index of an entry in the `Ready` that Raft has made itself, such as a new leader's empty
    /// entry, and that has no position in the journal yet.
    unplaced: Option<u64>,
    /// The messages that may leave once the `Ready` is persisted.
    held: Vec<Message>,
}

impl Replica {
    /// A replica that continues from what is on disk. It is a follower until it wins an election.
    pub fn new(start: ReplicaStart) -> Replica {
        let Chain { index: applied, term: applied_term, end: applied_end, .. } = start.applied;
        let last_term = start.entries.last().map_or(applied_term, |(term, _)| *term);
        // An entry may reach the disk before the vote file of its term. Then the term is known and
        // the vote isn't. It is safe to start without one: a vote is only sent once it is on disk,
        // so none can have gone to another node (Raft thesis, 3.8).
        let term = start.vote.term.0.max(last_term.0);
        let voted_for = if term == start.vote.term.0 { start.vote.voted_for } else { None };
        let vote = voted_for.map_or(0, raft_id);
        let hard_state = HardState { term, vote, commit: applied.0, ..HardState::default() };
        let conf_state = start.members.conf_state();
        let flushed = start.entries.last().map_or(applied_end, |(_, entry)| entry.end());
        let store = LogStore::new(hard_state, conf_state, start.applied, start.entries);
        let config = Config {
            id: raft_id(start.node),
            election_tick: ELECTION_TICKS,
            min_election_tick: ELECTION_TICKS,
            max_election_tick: ASIDE_TICKS + ELECTION_TICKS,
            heartbeat_tick: 1,
            applied: applied.0,
            check_quorum: true,
            pre_vote: true,
            max_inflight_msgs: RAFT_MESSAGES_IN_FLIGHT_MAX,
            max_size_per_msg: RAFT_MESSAGE_BYTES_MAX,
            ..Config::default()
        };
        let logger = slog::Logger::root(slog::Discard, slog::o!());
        let raw = RawNode::new(&config, store, &logger).expect("the configuration is ours");
        let is_new = start.vote == Vote::default() && last_term == Term::default();
        let alone = start.members.is_only_voter(start.node);
        let mut replica = Replica {
            raw,
            node: start.node,
            persisting: VecDeque::new(),
            work: VecDeque::new(),
            outbox: VecDeque::new(),
            vote_writes: 0,
            votes_written: 0,
            flushed,
            seed: start.seed,
            hurried: LogIndex(0),
            hurried_term: 0,
            drawn_for: u64::MAX,
            election_ticks: ELECTION_TICKS,
            members: start.members,
            promotable_from: applied,
            alone,
            silent: if is_new { 0 } else { SILENT_TICKS },
            aside: if is_new { 0 } else { ASIDE_TICKS },
            listening: if is_new && start.may_be_lost && !alone { LISTENING_TICKS } else { 0 },
            longest_asked: TermAndIndex::default(),
            doubted: TermAndIndex::default(),
            held: HeldByAll::new(start.held_by_all),
            received: BTreeMap::new(),
            leaderships: Leaderships::default(),
            read_index_checks: ReadIndexChecks::default(),
        };
        replica.after_call();
        replica
    }

    /// Becomes a candidate. The only voter of a group wins at once.
    pub(crate) fn campaign(&mut self) {
        if self.is_alone() {
            // raft-rs requires that everything is persisted when the only voter becomes leader.
            assert!(self.persisting.is_empty(), "a lone voter campaigns once, at the start");
        }
        self.raw.campaign().expect("a voter may campaign");
        self.after_call();
    }

    /// Whether this replica is the only voter of its group.
    pub fn is_alone(&self) -> bool {
        self.alone
    }

    /// Whether this replica still waits to hear if other nodes know this node's id with another
    /// data directory, which would mean that the node has lost its data.
    pub(crate) fn is_listening(&self) -> bool {
        self.listening > 0
    }

    /// Ends the wait of `is_listening`: all other nodes were heard, and none knows this node with
    /// another data directory.
    pub(crate) fn has_heard_all(&mut self) {
        self.listening = 0;
    }

    /// Advances Raft's clock by one tick.
    pub fn tick(&mut self) {
        if self.is_alone() && !self.is_leader() {
            return;
        }
        if self.is_listening() {
            self.listening -= 1;
            return;
        }
        self.silent = self.silent.saturating_sub(1);
        self.aside = self.aside.saturating_sub(1);
        self.tell_without_leader();
        if self.may_lead_with_own_log() || self.is_leader() {
            self.raw.tick();
        } else if self.leader().is_some() {
            // Without ticks, Raft would believe in that leader for good, and ignore all candidates.
            self.step_down(self.term());
        }
        self.after_call();
    }

    /// The term and index of the next proposal, if this replica leads.
    pub(crate) fn next_entry(&self) -> Option<(Term, LogIndex)> {
        let raft = &self.raw.raft;
        let leads = self.is_leader() && raft.lead_transferee.is_none();
        leads.then(|| (Term(raft.term), LogIndex(raft.raft_log.last_index() + 1)))
    }

    /// Proposes an entry that was just appended to the journal, with the term and index that
    /// `next_entry` returned in this turn. Once it is committed, the other members are told with
    /// the next message or tick, or at once if it is `hurried`.
    pub fn propose(&mut self, index: LogIndex, descriptor: Descriptor, hurried: bool) {
        self.raw.propose(descriptor.encode(), Vec::new()).expect("only a leader proposes");
        assert_eq!(self.raw.raft.raft_log.last_index(), index.0, "nothing came between");
        if hurried || self.hurried_term == self.raw.raft.term {
            self.hurried = index;
        }
        self.after_call();
    }

    /// For the rest of this term, tells the followers of each new commit index at once, because
    /// consumers read from followers.
    pub(crate) fn hurry_term(&mut self) {
        self.hurried_term = self.raw.raft.term;
    }

    /// Reports where the journal has stored an entry that Raft has made itself
    /// (`RaftWork::AppendEmpty`).
    pub fn placed(&mut self, index: LogIndex, descriptor: Descriptor) {
        self.raw.mut_store().place(index, descriptor);
        let waiting =
            self.persisting.iter_mut().find(|persisting| persisting.unplaced == Some(index.0));
        if let Some(waiting) = waiting {
            waiting.unplaced = None;
            waiting.position = waiting.position.max(Some(descriptor.end()));
        }
        self.report_persisted();
    }

    /// Everything before `position` is on disk.
    pub(crate) fn on_flushed(&mut self, position: Position) {
        self.flushed = position;
        self.report_persisted();
    }

    /// Reports that the oldest pending `RaftWork::WriteVote` is on disk.
    pub(crate) fn on_vote_written(&mut self) {
        self.votes_written += 1;
        self.report_persisted();
    }

    /// Returns the next work that Raft needs done. It must be done before the next call, so that
    /// the journal has each entry before the next one.
    pub(crate) fn poll_work(&mut self) -> Option<RaftWork> {
        while self.raw.has_ready() {
            self.take_ready();
        }
        self.work.pop_front()
    }

    fn take_ready(&mut self) {
        let mut ready = self.raw.ready();
        let mut persisting = Persisting {
            number: ready.number(),
            position: None,
            votes: self.vote_writes,
            unplaced: None,
            held: Vec::new(),
        };
        if let Some(hard_state) = ready.hs() {
            if ready.must_sync() && self.raw.store().vote_differs(hard_state) {
                self.vote_writes += 1;
                persisting.votes = self.vote_writes;
                self.work.push_back(RaftWork::WriteVote(vote_of(hard_state)));
            }
            self.raw.mut_store().set_hard_state(hard_state.clone());
        }
        for entry in ready.take_entries() {
            self.take_entry(entry, &mut persisting);
        }
        if let Some(state) = ready.read_states().last() {
            self.read_index_checks.on_passed(state);
        }
        self.outbox.extend(ready.take_messages());
        for message in ready.take_persisted_messages() {
            // A heartbeat response only confirms the term. If that term is on disk, the response
            // needn't wait for the journal, so that a node with a slow disk doesn't seem dead.
            let early = message.msg_type == MessageType::MsgHeartbeatResponse
                && self.votes_written == self.vote_writes;
            if early {
                self.outbox.push_back(message);
            } else {
                persisting.held.push(message);
            }
        }
        self.persisting.push_back(persisting);
        let committed = ready.committed_entries().last().map(|last| last.index);
        self.raw.advance_append_async(ready);
        if let Some(index) = committed {
            self.raw.advance_apply_to(index);
        }
        self.after_call();
        self.report_persisted();
    }

    fn take_entry(&mut self, entry: RaftEntry, persisting: &mut Persisting) {
        let index = LogIndex(entry.index);
        let store = self.raw.store();
        if entry.index <= store.last() {
            let to = store.end_of(LogIndex(entry.index - 1));
            self.work.push_back(RaftWork::Truncate { from: index, to });
            self.give_up_behind(to);
        }
        let term = Term(entry.term);
        match Descriptor::decode(&entry.context) {
            Some(place) => {
                persisting.position = Some(place.end());
                if !self.is_leader() {
                    self.work.push_back(RaftWork::Append { term, index, place });
                }
            }
            None => {
                // Raft has made this entry itself, so it has no journal position yet. It isn't
                // persisted until `placed` has said where it ends.
                persisting.unplaced = Some(entry.index);
                self.work.push_back(RaftWork::AppendEmpty { term, index });
            }
        }
        self.raw.mut_store().append(entry);
    }

    /// Handles a truncation at `cut`. The entries after it will never be on disk, so the held
    /// messages that would acknowledge them are dropped.
    fn give_up_behind(&mut self, cut: Position) {
        self.flushed = self.flushed.min(cut);
        for persisting in &mut self.persisting {
            let behind = persisting.position.is_some_and(|position| position > cut);
            if behind || persisting.unplaced.is_some() {
                persisting.position = None;
                persisting.unplaced = None;
                persisting.held.clear();
            }
        }
    }

    fn report_persisted(&mut self) {
        let mut number = None;
        while let Some(front) = self.persisting.front() {
            let flushed = front.position.is_none_or(|position| position <= self.flushed);
            if !flushed || front.unplaced.is_some() || front.votes > self.votes_written {
                break;
            }
            number = Some(front.number);
            let persisted = self.persisting.pop_front().expect("it was just seen");
            self.outbox.extend(persisted.held);
        }
        if let Some(number) = number {
            self.raw.on_persist_ready(number);
            self.after_call();
        }
    }

    /// Must follow each call into raft-rs, which now and then draws a new election timeout from the
    /// system's random numbers. This replaces the timeout with one that depends only on the seed
    /// and the term.
    fn after_call(&mut self) {
        let term = self.raw.raft.term;
        if self.drawn_for != term {
            self.drawn_for = term;
            self.received.clear();
            self.held.forget_leadership();
            self.promotable_from = self.last_index();
            let drawn = mix(self.seed, term) % ELECTION_TICKS as u64;
            self.election_ticks = ELECTION_TICKS + drawn as usize;
        }
        let stands_aside = self.aside > 0 && !self.alone;
        let ticks = if stands_aside { ASIDE_TICKS } else { self.election_ticks };
        self.raw.raft.set_randomized_election_timeout(ticks);
        let hurried = self.hurried.0 > self.raw.raft.raft_log.committed;
        self.raw.raft.skip_bcast_commit(!hurried);
        self.leaderships.note(self.is_leader().then_some(term));
    }

    /// Drops the entries up to `index` from Raft's log in memory, as far as they are applied.
    /// Members that lack them get them from the journal on disk, or by a snapshot.
    pub fn compact(&mut self, index: LogIndex) {
        let applied = self.raw.raft.raft_log.applied;
        self.raw.mut_store().compact(index.0.min(applied));
    }

    /// Whether this replica leads its group.
    pub fn is_leader(&self) -> bool {
        self.raw.raft.state == StateRole::Leader
    }

    /// The leader of the group, as far as this replica knows.
    pub fn leader(&self) -> Option<NodeId> {
        node_of(self.raw.raft.leader_id)
    }

    /// This replica's node.
    pub fn node(&self) -> NodeId {
        self.node
    }

    /// The nodes that vote, in ascending order.
    pub fn voters(&self) -> &[NodeId] {
        &self.members.voters
    }

    /// The current term.
    pub fn term(&self) -> Term {
        Term(self.raw.raft.term)
    }

    /// The last entry on the disks of a majority.
    pub(crate) fn committed_index(&self) -> LogIndex {
        LogIndex(self.raw.raft.raft_log.committed)
    }

    /// The last entry on the disks of a majority, and the first position after it.
    pub fn committed(&self) -> (LogIndex, Position) {
        let index = self.committed_index();
        (index, self.raw.store().end_of(index))
    }
}

/// Mixes two numbers into a random one, with the finisher of splitmix64.
fn mix(seed: u64, number: u64) -> u64 {
    let mut bits = seed ^ number.wrapping_mul(0x9e37_79b9_7f4a_7c15);
    bits = (bits ^ (bits >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    bits = (bits ^ (bits >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    bits ^ (bits >> 31)
}

fn node_of(raft_id: u64) -> Option<NodeId> {
    (raft_id != 0).then(|| NodeId((raft_id - 1) as u32))
}

fn raft_id(node: NodeId) -> u64 {
    // Raft reserves 0 for "nobody".
    u64::from(node.0) + 1
}

fn vote_of(hard_state: &HardState) -> Vote {
    Vote { term: Term(hard_state.term), voted_for: node_of(hard_state.vote) }
}

#[cfg(test)]
mod tests;

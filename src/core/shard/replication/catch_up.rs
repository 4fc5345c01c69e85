//! Brings members up to date that lack older entries than the leader's *recent entries*. Those are
//! the newest part of the journal cache, which Raft's log in memory lists.
//!
//! Raft's own messages only carry recent entries. For earlier ones, the leader asks the member
//! where its journal ends. It reads its own journal from there on, from the cache or else from
//! disk, and sends the entries in messages like Raft's. Once the member reaches the recent entries,
//! Raft's own messages take over.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use crate::journal::Journal;
use crate::journal::buffer::Buffer;
use crate::journal::format::EntryHead;
use crate::replica::{Descriptor, Outgoing, ReadEntry};
use crate::shard::boundary::disk_user::DiskUser;
use crate::shard::boundary::output::{LogLevel, ResponseSlice};
use crate::shard::peers::wire::Reach;
use crate::shard::peers::wire::repair::JournalPlace;
use crate::shard::peers::wire::snapshot::{Offer, PartHead};
use crate::shard::replication::RaftGroup;
use crate::shard::replication::checksum_chain::Judge;
use crate::shard::replication::feed::{Fed, Feed, IN_FLIGHT_MAX, SegmentRange};
use hutong_protocol::model::ids::{NodeId, ReadFor, ReadId, SegmentId};
use hutong_protocol::model::position::{Chain, LogIndex, Position};
use hutong_protocol::model::time::Time;

/// How long a member may be silent before it is asked again.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(2);

/// The members that are being brought up to date.
#[derive(Debug, Default)]
pub struct CatchUps {
    members: BTreeMap<NodeId, CatchUp>,
    /// The members that were asked in this term whether they have the last entry that the leader
    /// has applied.
    probed: BTreeSet<NodeId>,
    next_read: u64,
    /// Bytes sent so far.
    pub bytes: u64,
    /// The position of an uncommitted entry that was found damaged here in this term.
    damaged: Option<Position>,
}

#[derive(Debug, Default)]
struct CatchUp {
    state: CatchUpStage,
    /// The last entry that was sent to the member, or that its journal shares with the leader's.
    sent: Chain,
    /// The last entry that the member has applied. Reading begins there if the member's last entry
    /// isn't in the leader's log.
    applied: Option<Chain>,
    /// The end of the member's journal, as the member has reported it.
    reach: Reach,
    /// The last entry of each message that is on its way.
    in_flight: VecDeque<LogIndex>,
    heard: Time,
}

/// The state of a member that is being brought up to date.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum CatchUpStage {
    /// The member has been asked where its journal ends.
    #[default]
    Asked,
    /// The member must be asked whether it has the last entry that the leader has applied.
    Probe,
    /// The journal is being read for the member.
    Fed(Feed),
    /// The member lacks entries that were trimmed here, so only a snapshot can help it.
    Trimmed,
    /// The next entry that the member needs is being repaired on the leader, or verified by the
    /// checksum chain.
    Damaged,
    /// The entries that the member needs could not be read. It is asked again after a while.
    Resting,
}

impl CatchUps {
    /// Forgets a member that can't be reached. When it returns, it is asked again where its journal
    /// ends.
    pub fn forget(&mut self, member: NodeId) {
        self.members.remove(&member);
    }

    /// The journal position up to which entries were sent to a member, and whether a read for that
    /// member is under way.
    pub(super) fn feeding(&self, member: NodeId) -> Option<(Position, bool)> {
        let up = self.members.get(&member)?;
        let CatchUpStage::Fed(feed) = up.state else { return None };
        Some((up.sent.end, feed.reading().is_some()))
    }
}

/// An action that a group asks of its shard, for members that lag behind.
#[derive(Debug)]
pub enum CatchUpWork {
    Ask {
        to: NodeId,
    },
    Read {
        read: ReadId,
        segment: SegmentId,
        at: u64,
        bytes: usize,
    },
    /// A read that the journal cache has served. It completes in the next turn, like a read from
    /// disk.
    Cached {
        read: ReadId,
        buffer: Buffer,
    },
    Send {
        message: Box<Outgoing>,
        entries: Option<ResponseSlice>,
    },
    Offer {
        to: NodeId,
        offer: Offer,
    },
    Part {
        to: NodeId,
        head: PartHead,
        part: ResponseSlice,
    },
    /// An entry is damaged. With `previous_crc`, it is the entry that follows the one which has
    /// that checksum and ends at `at`. Without it, it is the entry that begins at `at`.
    Damaged {
        at: Position,
        previous_crc: Option<u32>,
    },
    /// The entries from this place on must be verified by the checksum chain. They may be truncated
    /// entries that are still on disk.
    Unproven(JournalPlace),
    /// The leader's entry at this position doesn't chain to the member's last entry, so the
    /// leader's copy may be the wrong one.
    Doubted(Position),
    Note(LogLevel, String),
}

impl CatchUpWork {
    /// Begins the next read for a member, from the journal cache if that reaches back so far.
    pub(super) fn read(feed: &mut Feed, journal: &Journal, read: ReadId) -> CatchUpWork {
        let SegmentRange { segment, at, bytes } = feed.read(journal, read);
        match journal.read_cached(Position(segment.0 * journal.segment_bytes() + at), bytes) {
            Some(buffer) => CatchUpWork::Cached { read, buffer },
            None => CatchUpWork::Read { read, segment, at, bytes },
        }
    }
}

impl RaftGroup {
    /// Finds members that lag behind, and continues with those that are being brought up to date.
    pub fn catch_up(&mut self, now: Time) -> Vec<CatchUpWork> {
        let mut work = Vec::new();
        if !self.log.replica.is_leader() {
            self.catch_ups.members.clear();
            self.snapshots.clear();
            return work;
        }
        self.lead_in_this_term();
        let recent_from = self.recent_from();
        let lagging = self.log.replica.lagging(recent_from);
        for up in self.catch_ups.members.values_mut() {
            // A member doesn't count as silent while its next entries are read from this node's
            // disk, since it has nothing to answer meanwhile.
            if matches!(up.state, CatchUpStage::Fed(feed) if feed.reading().is_some()) {
                up.heard = now;
            }
        }
        let is_in_time = |up: &CatchUp| now.since(up.heard) < SILENCE_TIMEOUT;
        self.catch_ups.members.retain(|node, up| lagging.contains_key(node) && is_in_time(up));
        for (to, is_heard) in lagging {
            if is_heard && let Entry::Vacant(free) = self.catch_ups.members.entry(to) {
                free.insert(CatchUp {
                    state: CatchUpStage::Asked,
                    heard: now,
                    ..CatchUp::default()
                });
                work.push(CatchUpWork::Ask { to });
            }
        }
        work.extend(self.probe(now));
        work.extend(self.read_on(recent_from));
        for (&node, up) in &self.catch_ups.members {
            match up.state {
                CatchUpStage::Trimmed => self.snapshots.want(node, up.reach, now),
                CatchUpStage::Damaged => self.snapshots.on_damage_behind(node),
                _ => {}
            }
        }
        work.extend(self.send_snapshots(now));
        work
    }

    /// Forgets the progress of all members if the term is new. The entries that they were sent may
    /// have been truncated meanwhile.
    pub(super) fn lead_in_this_term(&mut self) {
        if self.snapshots.lead(self.log.replica.term()) {
            self.catch_ups.members.clear();
            self.catch_ups.probed.clear();
            self.catch_ups.damaged = None;
        }
    }

    /// The disk priority for the reads that bring members up to date. It is raised if the
    /// up-to-date voters are no majority, since producers then wait for these reads. It is also
    /// raised for a member that has long failed to catch up.
    pub(crate) fn catch_up_user(&self) -> DiskUser {
        if self.catch_up_rates.outrank_producers() {
            return DiskUser::Repairs;
        }
        let replica = &self.log.replica;
        let lagging = replica.lagging(self.recent_from());
        let keeps_up = |node: &&NodeId| {
            let has_all = replica.matched(**node) >= replica.last_index();
            **node == replica.node()
                || (!lagging.contains_key(node) && (has_all || replica.hears(**node)))
        };
        match 2 * replica.voters().iter().filter(keeps_up).count() > replica.voters().len() {
            true => DiskUser::Replicas,
            false => DiskUser::Repairs,
        }
    }

    /// The index of the first of the cache's recent entries. Raft's own messages can carry the
    /// entries from there on.
    fn recent_from(&self) -> LogIndex {
        let first = self.log.journal.first_recent().map(|entry| entry.index);
        first.unwrap_or(LogIndex(self.log.replica.last_index().0 + 1))
    }

    /// Begins the reads of the journal for those lagging members that have room for more entries.
    fn read_on(&mut self, recent_from: LogIndex) -> Vec<CatchUpWork> {
        let mut work = Vec::new();
        let CatchUps { members, next_read, .. } = &mut self.catch_ups;
        for up in members.values_mut() {
            let CatchUpStage::Fed(feed) = &mut up.state else { continue };
            if feed.reading().is_some()
                || up.in_flight.len() >= IN_FLIGHT_MAX
                || up.sent.index.0 + 1 >= recent_from.0
            {
                continue;
            }
            *next_read += 1;
            let read = ReadId { purpose: ReadFor::CatchUp, number: *next_read };
            work.push(CatchUpWork::read(feed, &self.log.journal, read));
        }
        work
    }

    /// Resumes catching up after damaged entries were repaired. The members that needed them are
    /// asked again where their journals end.
    pub(crate) fn catch_ups_repaired(&mut self) {
        self.catch_ups.members.retain(|_, up| up.state != CatchUpStage::Damaged);
        self.snapshots_repaired();
    }

    /// The last entry, and the last applied one, of this node's journal.
    pub fn reach(&self) -> Reach {
        Reach { last: self.log.last_entry(), applied: self.log.applied() }
    }

    /// Lets a member that needed a snapshot report the end of its journal again, since it has now
    /// installed or refused one.
    pub(crate) fn ask_again(&mut self, member: NodeId) {
        if let Some(up) = self.catch_ups.members.get_mut(&member)
            && up.state == CatchUpStage::Trimmed
        {
            up.state = CatchUpStage::Asked;
        }
    }

    /// Handles a member's report of where its journal ends, and begins to send what it lacks.
    pub(super) fn on_reach(&mut self, from: NodeId, reach: Reach, now: Time) -> Vec<CatchUpWork> {
        let Some(up) = self.catch_ups.members.get_mut(&from) else { return Vec::new() };
        if up.state != CatchUpStage::Asked {
            return Vec::new();
        }
        up.heard = now;
        up.applied = Some(reach.applied);
        up.reach = reach;
        up.sent = reach.last;
        let Reach { last, applied } = reach;
        // The leader only reads on from the end of a follower's last entry if its own log has that
        // entry. Otherwise that position may lie in the unused end of one of the leader's segments,
        // where a truncated entry of the same old term would seem to follow.
        if last == applied || self.log.replica.has_had_entry(last.index, last.term) {
            self.begin_behind(from);
        } else {
            self.begin_in_common(from);
        }
        let Some(message) = self.hand_to_raft(from) else { return self.catch_up(now) };
        if let Some(up) = self.catch_ups.members.get_mut(&from) {
            up.state = CatchUpStage::Asked;
        }
        vec![message]
    }

    /// Lets Raft take over a member that lacks only recent entries. Raft doesn't know that yet,
    /// and might need entries that its log in memory no longer has. An append without entries makes
    /// the member report what it has, and Raft continues from there.
    fn hand_to_raft(&mut self, node: NodeId) -> Option<CatchUpWork> {
        let recent_from = self.recent_from();
        let reaches = |sent: Chain| sent.index.0 + 1 >= recent_from.0;
        let up = self.catch_ups.members.get(&node)?;
        if up.state == CatchUpStage::Probe {
            return None;
        }
        let mut sent = up.sent;
        if reaches(sent) && !self.log.replica.has_entry(sent.index, sent.term) {
            // The last entries of the two journals differ.
            self.begin_in_common(node);
            sent = self.catch_ups.members.get(&node)?.sent;
        }
        if !reaches(sent) || !self.log.replica.has_entry(sent.index, sent.term) {
            return None;
        }
        self.append_nothing(node, sent)
    }

    /// Continues reading after the last entry that a member has, if the leader's journal or its
    /// cache still has that position. Otherwise the member needs a snapshot.
    fn begin_behind(&mut self, node: NodeId) {
        let nothing_applied = self.log.applied().index == LogIndex(0);
        let Some(up) = self.catch_ups.members.get_mut(&node) else { return };
        let end = up.sent.end;
        if end > self.log.journal.append_position() {
            // The member's journal is longer than the leader's, so it has diverged. It will be
            // truncated where it diverges.
            return self.begin_in_common(node);
        }
        let at = self.log.journal.entry_start(end);
        // A group's state can't be rebuilt from its journal alone. If the group was once reduced to
        // a single member, only the checkpoint says so. So a member that has nothing yet gets a
        // snapshot first, unless nothing is committed yet.
        let has_some = up.reach.last.index > LogIndex(0) || nothing_applied;
        // The cache may still have entries whose segments were removed. They aren't sent if they
        // may hold values that must be erased by a deadline, since those must not return to a disk.
        let is_cached = || {
            !self.log.settled.erasures.forbids_recycling
                && self.log.journal.caches_entry_behind(end, up.sent.crc)
        };
        up.state = match has_some && (at >= self.log.journal.start() || is_cached()) {
            true => CatchUpStage::Fed(Feed::new(at)),
            false => CatchUpStage::Trimmed,
        };
    }

    /// Finds a common entry to continue from, for a member whose last entries differ from the
    /// leader's. The best one is the leader's last applied entry, and the member is first asked
    /// whether it has that. Otherwise reading continues after the member's own last applied entry.
    fn begin_in_common(&mut self, node: NodeId) {
        let own = self.log.applied();
        let matched = self.log.replica.matched(node);
        let CatchUps { members, probed, .. } = &mut self.catch_ups;
        let Some(up) = members.get_mut(&node) else { return };
        let Some(applied) = up.applied else { return };
        let may_have = applied.index < own.index && own.index <= up.reach.last.index;
        if may_have && matched < own.index && probed.insert(node) {
            up.state = CatchUpStage::Probe;
            return;
        }
        up.applied = None;
        up.sent = if may_have && matched >= own.index { own } else { applied };
        self.begin_behind(node);
    }

    /// Asks the members in `CatchUpStage::Probe` whether they have the leader's last applied entry.
    /// Raft records their answers. After a timeout they are asked again where their journals end.
    fn probe(&mut self, now: Time) -> Vec<CatchUpWork> {
        let mut nodes = Vec::new();
        for (node, up) in &mut self.catch_ups.members {
            if up.state == CatchUpStage::Probe {
                up.state = CatchUpStage::Asked;
                up.heard = now;
                nodes.push(*node);
            }
        }
        nodes.into_iter().filter_map(|node| self.append_nothing(node, self.log.applied())).collect()
    }

    /// Handles a member that has applied an entry which isn't in this journal. Then one of the two
    /// journals lacks committed entries. The member is sent an empty append that names a
    /// conflicting entry, so that it finds this out. It gets nothing else. Above all it gets no
    /// snapshot, for which it would discard its own journal.
    pub(crate) fn contradict(&self, node: NodeId, reach: &Reach) -> Option<CatchUpWork> {
        let Chain { index, term, .. } = reach.applied;
        let (index, term) = self.log.replica.contradiction(index, term)?;
        self.append_nothing(node, Chain { index, term, ..Chain::default() })
    }

    /// An append without entries, which makes a member report whether it has the entry `behind`.
    fn append_nothing(&self, node: NodeId, behind: Chain) -> Option<CatchUpWork> {
        let message = self.log.replica.append_message(node, behind, &[])?;
        Some(CatchUpWork::Send { message: Box::new(message), entries: None })
    }

    /// Handles a place in the journal where no intact entry follows the last one that was sent to a
    /// member.
    fn missing(
        &mut self,
        node: NodeId,
        at: Position,
        left_over: bool,
        now: Time,
    ) -> Option<CatchUpWork> {
        let applied = self.log.applied().end;
        let flushed = self.log.journal.flush_position();
        let up = self.catch_ups.members.get_mut(&node)?;
        if at >= applied.min(flushed) {
            // The entry isn't both committed and on this disk yet, so it can't be repaired. It may
            // just not be written yet, or it may be damaged. The member is asked again later.
            let is_damaged = at < flushed && !left_over;
            self.try_later(node, now);
            return if is_damaged { self.give_way(at) } else { None };
        }
        up.state = CatchUpStage::Damaged;
        Some(CatchUpWork::Damaged { at, previous_crc: Some(up.sent.crc) })
    }

    /// Steps down if a member needs a damaged entry that isn't known to be committed.
    ///
    /// Other nodes aren't asked for that entry, since they may have a different one in its place.
    /// If a majority has the entry, one of those nodes can lead. If no other node has it, nobody
    /// needs it. So this node steps down when the same position is reported a second time, provided
    /// that the others can elect a leader without it.
    fn give_way(&mut self, at: Position) -> Option<CatchUpWork> {
        if self.catch_ups.damaged.replace(at) != Some(at) || !self.can_elect_another() {
            return None;
        }
        self.log.replica.give_way();
        let line = format!(
            "the entry at position {at}, which isn't known to be committed, is damaged here, and \
             others need it: this node leads the group no more, so that another one can"
        );
        Some(CatchUpWork::Note(LogLevel::Error, line))
    }

    /// Whether the other voters that this node hears from can elect a leader without it. A member
    /// that is getting a snapshot from here doesn't count, since it doesn't vote until it has the
    /// snapshot. Nor does this node count, since it doesn't vote for members that lack its entries.
    fn can_elect_another(&self) -> bool {
        let voters = self.log.replica.voters();
        let can_vote =
            |node: &&NodeId| self.log.replica.hears(**node) && !self.snapshots.needs(**node);
        voters.iter().filter(can_vote).count() > voters.len() / 2
    }

    /// Handles a member's acknowledgement of the entries up to `index`. Returns whether it answers
    /// a catch-up message, rather than one of Raft's own.
    pub(crate) fn on_caught_up(&mut self, from: NodeId, index: LogIndex, now: Time) -> bool {
        let Some(up) = self.catch_ups.members.get_mut(&from) else { return false };
        if index.0 > 0 && up.in_flight.front().is_some_and(|first| *first <= index) {
            up.heard = now;
            self.snapshots.heard(from, now);
            while up.in_flight.front().is_some_and(|first| *first <= index) {
                up.in_flight.pop_front();
            }
            return true;
        }
        false
    }

    /// Handles a finished read of the journal for a lagging member. `buffer` is `None` if the disk
    /// failed.
    pub(crate) fn on_catch_up_read(
        &mut self,
        read: ReadId,
        buffer: Option<Buffer>,
        now: Time,
    ) -> Vec<CatchUpWork> {
        self.lead_in_this_term();
        let mut members = self.catch_ups.members.iter();
        let found = members.find(
            |(_, up)| matches!(up.state, CatchUpStage::Fed(feed) if feed.reading() == Some(read)),
        );
        let Some((&node, _)) = found else { return Vec::new() };
        let mut work: Vec<_> = self.send_read(node, buffer, now).into_iter().collect();
        if let [CatchUpWork::Doubted(at)] = work[..] {
            let line = format!(
                "the journal of node {node} differs from this one before position {at}, in what \
                 it has applied: compare them with 'hutong journal verify'"
            );
            work.push(CatchUpWork::Note(LogLevel::Error, line));
        }
        work.extend(self.catch_up(now));
        work
    }

    fn try_later(&mut self, node: NodeId, now: Time) {
        if let Some(up) = self.catch_ups.members.get_mut(&node) {
            up.state = CatchUpStage::Resting;
            up.heard = now;
        }
    }

    /// Sends the intact entries in a buffer that was read for a member. If there are none, it
    /// decides whether to read again, to repair, or to look for a common entry.
    fn send_read(
        &mut self,
        node: NodeId,
        buffer: Option<Buffer>,
        now: Time,
    ) -> Option<CatchUpWork> {
        let up = self.catch_ups.members.get_mut(&node)?;
        let journal = &self.log.journal;
        let CatchUpStage::Fed(feed) = &mut up.state else { return None };
        let judge = Judge { log: &self.log, traced: &self.checksum_chain };
        match feed.on_read(&judge, buffer.as_ref(), Some(up.sent), journal.flush_position()) {
            Fed::Entries { heads, last, bytes } => {
                let entries: Vec<_> = heads.iter().map(described).collect();
                let sent = std::mem::replace(&mut up.sent, last);
                let message = self.log.replica.append_message(node, sent, &entries)?;
                up.in_flight.push_back(last.index);
                self.catch_ups.bytes += bytes as u64;
                let entries = Some(ResponseSlice::Buffer { buffer: buffer?, start: 0, end: bytes });
                Some(CatchUpWork::Send { message: Box::new(message), entries })
            }
            Fed::Again => None,
            Fed::Unproven(place) => {
                up.state = CatchUpStage::Damaged;
                Some(CatchUpWork::Unproven(place))
            }
            Fed::Missing { at, .. } if at < journal.start() => {
                // The entry's segment was removed during the read.
                self.try_later(node, now);
                None
            }
            Fed::Missing { at, left_over } => self.missing(node, at, left_over, now),
            Fed::Differs if up.applied.is_some() => {
                self.begin_in_common(node);
                None
            }
            Fed::Differs => {
                Some(CatchUpWork::Doubted(self.catch_ups.members.remove(&node)?.sent.end))
            }
        }
    }
}

/// Describes an entry in the form that Raft's log uses.
fn described(head: &EntryHead) -> ReadEntry {
    let position = head.header.position;
    let place = Descriptor { position, bytes: head.entry_bytes() as u32, crc: head.crc };
    ReadEntry { term: head.header.term, index: head.header.index, place }
}

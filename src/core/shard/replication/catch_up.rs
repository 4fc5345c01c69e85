//! Brings members up to date that lack more than the leader's recent entries.
//!
//! Raft's own messages only carry recent entries. For earlier ones, the leader asks the member
//! where its journal ends. It reads its own journal from there on, from the cache or else from
//! disk, and sends the entries in messages like Raft's. Once the member reaches the recent entries,
//! Raft's own messages take over.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use crate::journal::Journal;
use crate::journal::format::EntryHead;
use crate::journal::page::Page;
use crate::replica::{Descriptor, Outgoing, ReadEntry};
use crate::shard::boundary::disk_user::DiskUser;
use crate::shard::boundary::output::{LogLevel, ResponseSlice};
use crate::shard::peers::repair_wire::JournalPlace;
use crate::shard::peers::snapshot_wire::{Offer, PartHead};
use crate::shard::peers::wire::Reach;
use crate::shard::replication::RaftGroup;
use crate::shard::replication::feed::{Fed, Feed, IN_FLIGHT_MAX, SegmentRange};
use crate::shard::replication::lineage::Judge;
use hutong_protocol::model::ids::{NodeId, ReadFor, ReadId, SegmentId};
use hutong_protocol::model::position::{Chain, LogIndex, Position};
use hutong_protocol::model::time::Time;

/// How long a member may be silent before it is asked again.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(2);

/// The members that are being brought up to date.
#[derive(Debug, Default)]
pub struct CatchUps {
    members: BTreeMap<NodeId, CatchUp>,
    /// Members that were asked in this term whether they have the last entry applied here.
    probed: BTreeSet<NodeId>,
    next_read: u64,
    /// Bytes sent so far.
    pub bytes: u64,
    /// The position of an uncommitted entry that was found damaged here in this term.
    damaged: Option<Position>,
}

#[derive(Debug, Default)]
struct CatchUp {
    state: State,
    /// The last entry that was sent, or that the member has in common with this journal.
    sent: Chain,
    /// The last entry that the member has applied. Reading begins there if its last entry isn't
    /// ours.
    applied: Option<Chain>,
    /// The end of the member's journal, as the member has reported it.
    reach: Reach,
    /// The last entry of each message that is on its way.
    in_flight: VecDeque<LogIndex>,
    heard: Time,
}

/// The state of a member that is being brought up to date.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum State {
    /// The member has been asked where its journal ends.
    #[default]
    Asked,
    /// The member must be asked whether it has the last entry applied here.
    Probe,
    /// The journal is being read for the member.
    Fed(Feed),
    /// The member lacks entries that were trimmed here, so only a snapshot can help it.
    Trimmed,
    /// The member's next entry is being repaired, or checked to belong to the log.
    Damaged,
    /// The entries that the member needs could not be read. It is asked again after a while.
    Resting,
}

impl CatchUps {
    /// A member can't be reached. When it returns it is asked anew.
    pub fn forget(&mut self, member: NodeId) {
        self.members.remove(&member);
    }

    /// How far a member has been sent the journal, and whether it waits for a read of it.
    pub(super) fn feeding(&self, member: NodeId) -> Option<(Position, bool)> {
        let up = self.members.get(&member)?;
        let State::Fed(feed) = up.state else { return None };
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
    /// A read that the journal cache has served. It is done in the next turn, like any other.
    Cached {
        read: ReadId,
        page: Page,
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
    /// The entry that follows the one with this checksum, which ends at `at`, is damaged. Without a
    /// checksum, it is the entry at `at` itself.
    Damaged {
        at: Position,
        previous_crc: Option<u32>,
    },
    /// The entries from this place on may be outdated ones that the disk has returned, and must be
    /// checked.
    Unproven(JournalPlace),
    /// The entry at this position doesn't follow the member's last one, and may be the wrong one.
    Doubted(Position),
    Note(LogLevel, String),
}

impl CatchUpWork {
    /// Begins the next read for a member, from the journal cache if that reaches back so far.
    pub(super) fn read(feed: &mut Feed, journal: &Journal, read: ReadId) -> CatchUpWork {
        let SegmentRange { segment, at, bytes } = feed.read(journal, read);
        match journal.read_cached(Position(segment.0 * journal.segment_bytes() + at), bytes) {
            Some(page) => CatchUpWork::Cached { read, page },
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
            if matches!(up.state, State::Fed(feed) if feed.reading().is_some()) {
                up.heard = now;
            }
        }
        let is_in_time = |up: &CatchUp| now.since(up.heard) < SILENCE_TIMEOUT;
        self.catch_ups.members.retain(|node, up| lagging.contains_key(node) && is_in_time(up));
        for (to, is_heard) in lagging {
            if is_heard && let Entry::Vacant(free) = self.catch_ups.members.entry(to) {
                free.insert(CatchUp { state: State::Asked, heard: now, ..CatchUp::default() });
                work.push(CatchUpWork::Ask { to });
            }
        }
        work.extend(self.probe(now));
        work.extend(self.read_on(recent_from));
        for (&node, up) in &self.catch_ups.members {
            match up.state {
                State::Trimmed => self.snapshots.want(node, up.reach, now),
                State::Damaged => self.snapshots.on_damage_behind(node),
                _ => {}
            }
        }
        work.extend(self.send_snapshots(now));
        work
    }

    /// In a new term, forgets all members. What they were sent may have been cut off meanwhile.
    pub(super) fn lead_in_this_term(&mut self) {
        if self.snapshots.lead(self.log.replica.term()) {
            self.catch_ups.members.clear();
            self.catch_ups.probed.clear();
            self.catch_ups.damaged = None;
        }
    }

    /// The priority on the disk for the reads that bring members up to date. It is higher if the
    /// voters that are up to date are no majority, since producers then wait for these reads. It is
    /// also higher for a member that has long lost ground.
    pub(crate) fn catch_up_user(&self) -> DiskUser {
        if self.gains.outrank_producers() {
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

    /// The index of the first recent entry.
    fn recent_from(&self) -> LogIndex {
        let first = self.log.journal.first_recent().map(|entry| entry.index);
        first.unwrap_or(LogIndex(self.log.replica.last_index().0 + 1))
    }

    /// Begins the reads of the journal for those lagging members that have room for more entries.
    fn read_on(&mut self, recent_from: LogIndex) -> Vec<CatchUpWork> {
        let mut work = Vec::new();
        let CatchUps { members, next_read, .. } = &mut self.catch_ups;
        for up in members.values_mut() {
            let State::Fed(feed) = &mut up.state else { continue };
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

    /// Damaged entries were repaired. The members that needed them are asked anew.
    pub(crate) fn catch_ups_repaired(&mut self) {
        self.catch_ups.members.retain(|_, up| up.state != State::Damaged);
        self.snapshots_repaired();
    }

    /// The last entry, and the last applied one, of this node's journal.
    pub fn reach(&self) -> Reach {
        Reach { last: self.log.last_entry(), applied: self.log.applied() }
    }

    /// A member reports again because it has received a snapshot, or refuses one.
    pub(crate) fn ask_again(&mut self, member: NodeId) {
        if let Some(up) = self.catch_ups.members.get_mut(&member)
            && up.state == State::Trimmed
        {
            up.state = State::Asked;
        }
    }

    /// A member reports how far its journal reaches.
    pub(super) fn on_reach(&mut self, from: NodeId, reach: Reach, now: Time) -> Vec<CatchUpWork> {
        let Some(up) = self.catch_ups.members.get_mut(&from) else { return Vec::new() };
        if up.state != State::Asked {
            return Vec::new();
        }
        up.heard = now;
        up.applied = Some(reach.applied);
        up.reach = reach;
        up.sent = reach.last;
        let Reach { last, applied } = reach;
        // The leader only reads on from the end of a follower's last entry if its own log has that
        // entry. Otherwise that position may lie in the unused end of one of the leader's segments,
        // where a cut-off entry of the same old term would seem to follow.
        if last == applied || self.log.replica.has_had_entry(last.index, last.term) {
            self.begin_behind(from);
        } else {
            self.begin_in_common(from);
        }
        let Some(message) = self.hand_to_raft(from) else { return self.catch_up(now) };
        if let Some(up) = self.catch_ups.members.get_mut(&from) {
            up.state = State::Asked;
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
        if up.state == State::Probe {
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

    /// Continues behind the last entry that a member has, if the journal or its cache still has
    /// that place.
    fn begin_behind(&mut self, node: NodeId) {
        let nothing_applied = self.log.applied().index == LogIndex(0);
        let Some(up) = self.catch_ups.members.get_mut(&node) else { return };
        let end = up.sent.end;
        if end > self.log.journal.append_position() {
            // The member's journal is longer, so it differs, and will be cut off where it does.
            return self.begin_in_common(node);
        }
        let at = self.log.journal.entry_start(end);
        // A group's state doesn't follow from its journal alone. If the group was once left with a
        // single member, only the checkpoint says so. So a member that has nothing yet gets a
        // snapshot first, unless nothing is committed yet.
        let has_some = up.reach.last.index > LogIndex(0) || nothing_applied;
        // Values that have a deadline for their erasure must not return to a disk from the cache.
        let is_cached = || {
            !self.log.settled.erasures.forbids_spares
                && self.log.journal.caches_entry_behind(end, up.sent.crc)
        };
        up.state = match has_some && (at >= self.log.journal.start() || is_cached()) {
            true => State::Fed(Feed::new(at)),
            false => State::Trimmed,
        };
    }

    /// The member's last entries differ. Continues behind the last entry applied here if the member
    /// has that one, too. The member is asked for it first. Otherwise continues behind the last
    /// entry that the member itself has applied.
    fn begin_in_common(&mut self, node: NodeId) {
        let own = self.log.applied();
        let matched = self.log.replica.matched(node);
        let CatchUps { members, probed, .. } = &mut self.catch_ups;
        let Some(up) = members.get_mut(&node) else { return };
        let Some(applied) = up.applied else { return };
        let may_have = applied.index < own.index && own.index <= up.reach.last.index;
        if may_have && matched < own.index && probed.insert(node) {
            up.state = State::Probe;
            return;
        }
        up.applied = None;
        up.sent = if may_have && matched >= own.index { own } else { applied };
        self.begin_behind(node);
    }

    /// Asks members whether they have the last entry applied here. Raft keeps their answers, and
    /// after a while they are asked again how far they reach.
    fn probe(&mut self, now: Time) -> Vec<CatchUpWork> {
        let mut nodes = Vec::new();
        for (node, up) in &mut self.catch_ups.members {
            if up.state == State::Probe {
                up.state = State::Asked;
                up.heard = now;
                nodes.push(*node);
            }
        }
        nodes.into_iter().filter_map(|node| self.append_nothing(node, self.log.applied())).collect()
    }

    /// If a member has applied an entry that isn't in this journal, one of the two journals is
    /// older than what was committed. The member is sent an entry of this journal by which it finds
    /// that out. It gets nothing else. Above all it gets no snapshot, as it would give up its own
    /// journal for that.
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
            // Either the entry isn't committed and on this disk yet, or it is damaged. Begin anew.
            let is_damaged = at < flushed && !left_over;
            self.try_later(node, now);
            return if is_damaged { self.give_way(at) } else { None };
        }
        up.state = State::Damaged;
        Some(CatchUpWork::Damaged { at, previous_crc: Some(up.sent.crc) })
    }

    /// An entry that isn't known to be committed is damaged, and a member needs it. Other nodes
    /// aren't asked for it, since they may have a different entry in its place. If a majority has
    /// it, one of those can lead. If no other node has it, nobody needs it. So when the same place
    /// is reported a second time, this node gives up its lead, provided that the others can elect a
    /// leader without it.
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

    /// Whether the other members that this node hears from are a majority. A member that gets a
    /// snapshot from here doesn't vote until it has it. This node doesn't vote for members that
    /// lack its entries.
    fn can_elect_another(&self) -> bool {
        let voters = self.log.replica.voters();
        let can_vote =
            |node: &&NodeId| self.log.replica.hears(**node) && !self.snapshots.needs(**node);
        voters.iter().filter(can_vote).count() > voters.len() / 2
    }

    /// A member has received a message. Returns whether the message was sent from here.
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

    /// A read for a member is done. `page` is `None` if the disk failed.
    pub(crate) fn on_catch_up_read(
        &mut self,
        read: ReadId,
        page: Option<Page>,
        now: Time,
    ) -> Vec<CatchUpWork> {
        self.lead_in_this_term();
        let mut members = self.catch_ups.members.iter();
        let found = members
            .find(|(_, up)| matches!(up.state, State::Fed(feed) if feed.reading() == Some(read)));
        let Some((&node, _)) = found else { return Vec::new() };
        let mut work: Vec<_> = self.send_read(node, page, now).into_iter().collect();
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
            up.state = State::Resting;
            up.heard = now;
        }
    }

    /// Sends the intact entries of a page, or decides what to do instead.
    fn send_read(&mut self, node: NodeId, page: Option<Page>, now: Time) -> Option<CatchUpWork> {
        let up = self.catch_ups.members.get_mut(&node)?;
        let journal = &self.log.journal;
        let State::Fed(feed) = &mut up.state else { return None };
        let judge = Judge { log: &self.log, traced: &self.lineage };
        match feed.on_read(&judge, page.as_ref(), Some(up.sent), journal.flush_position()) {
            Fed::Entries { heads, last, bytes } => {
                let entries: Vec<_> = heads.iter().map(described).collect();
                let sent = std::mem::replace(&mut up.sent, last);
                let message = self.log.replica.append_message(node, sent, &entries)?;
                up.in_flight.push_back(last.index);
                self.catch_ups.bytes += bytes as u64;
                let entries = Some(ResponseSlice::Page { page: page?, start: 0, end: bytes });
                Some(CatchUpWork::Send { message: Box::new(message), entries })
            }
            Fed::Again => None,
            Fed::Unproven(place) => {
                up.state = State::Damaged;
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

/// An entry as Raft's log has it.
fn described(head: &EntryHead) -> ReadEntry {
    let (position, bytes) = (head.header.position, head.entry_bytes() as u32);
    let place = Descriptor { position, bytes, crc: head.crc };
    ReadEntry { term: head.header.term, index: head.header.index, place }
}

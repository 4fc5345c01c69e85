//! The leader's side of a snapshot transfer.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use bytes::Bytes;

use crate::journal::Journal;
use crate::journal::page::Page;
use crate::kafka::snapshot_progress::SnapshotProgress;
use crate::limits::READ_CHUNK_BYTES;
use crate::model::ids::{NodeId, ReadFor, ReadId};
use crate::model::position::{Chain, LogIndex, Position, Term};
use crate::model::time::Time;
use crate::replica::Members;
use crate::shard::boundary::output::{LogLevel, Part};
use crate::shard::log::entry::ControlItem;
use crate::shard::peers::snapshot_wire::{Filled, Offer, PartHead, PartOf, Standing};
use crate::shard::peers::wire::Reach;
use crate::shard::replication::Group;
use crate::shard::replication::catch_up::CatchUpWork;
use crate::shard::replication::feed::{Fed, Feed, IN_FLIGHT_MAX};
use crate::shard::replication::snapshot_transfer::helps;

/// A member that is silent for this long is given up. The journal kept for it may then be trimmed.
const SILENCE_MAX: Duration = Duration::from_secs(10);

/// On a full disk, the journal is only kept this long for transfers that stand still. Their members
/// may have full disks too, and a snapshot of a shorter journal needs less room there.
const STANDSTILL_MAX: Duration = Duration::from_secs(10);

/// How long to wait before taking a checkpoint again, or repeating an offer that got no answer.
const PATIENCE: Duration = Duration::from_secs(2);

/// How long to wait before reading damaged entries again, and reporting them again.
const DAMAGE_PAUSE: Duration = Duration::from_secs(60);

/// The snapshots that this leader is sending.
#[derive(Debug, Default)]
pub struct Snapshots {
    members: BTreeMap<NodeId, Sending>,
    /// The last checkpoint that was taken for a snapshot.
    kept: Option<Kept>,
    /// No other checkpoint is taken for a snapshot before this time.
    next_checkpoint: Option<Time>,
    /// The term in which this node leads. What members said in an earlier one no longer counts.
    term: Term,
    next_read: u64,
    /// Since when this node's disk is full and no member has taken any entries.
    stuck_since: Option<Time>,
    /// Whether that has lasted so long that the transfers keep no journal.
    gives_way: bool,
    pub metrics: SnapshotMetrics,
}

/// Counts of snapshots sent and received.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SnapshotMetrics {
    /// How many members have received a whole snapshot from this node.
    pub sent: u64,
    pub sent_bytes: u64,
    /// How many snapshots this node has received as a whole.
    pub received: u64,
    pub received_bytes: u64,
}

#[derive(Clone, Debug)]
struct Kept {
    offer: Offer,
    checkpoint: Bytes,
}

/// The transfer to one member.
#[derive(Debug)]
struct Sending {
    stage: Stage,
    offer: Offer,
    /// `None` if another leader has already sent all of it.
    checkpoint: Option<Bytes>,
    /// The last entry that was sent. Its index is 0 if there is none yet.
    sent: Chain,
    /// The end of each part that is on its way.
    in_flight: VecDeque<(PartOf, u64)>,
    /// The member has everything before this position. The journal from here on must not be
    /// trimmed.
    has: Position,
    heard: Time,
    began: Time,
    sent_bytes: u64,
    /// The bytes of settled records that the member has fetched from here.
    settled_bytes: u64,
    /// Whether the log already says that the member is offered a snapshot.
    is_told: bool,
    /// The entry that must be committed first, if the member has lost its vote.
    proof: Option<LogIndex>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    /// Waits for a checkpoint that helps a member with this journal.
    Wanting(Reach),
    /// Was offered the snapshot at this time.
    Offered(Time),
    /// The checkpoint is to be sent from this byte on.
    Checkpoint { at: u64 },
    /// The journal is being read for it.
    Fed(Feed),
    /// Everything was sent.
    Sent,
    /// The member has the snapshot, and catches up on the entries that follow.
    Done,
    /// The next part can't be read here.
    Damaged(Time),
}

impl Sending {
    fn new(stage: Stage, offer: Offer, checkpoint: Option<Bytes>, now: Time) -> Sending {
        Sending {
            stage,
            offer,
            checkpoint,
            sent: Chain::default(),
            in_flight: VecDeque::new(),
            has: offer.start,
            heard: now,
            began: now,
            sent_bytes: 0,
            settled_bytes: 0,
            is_told: false,
            proof: None,
        }
    }

    /// Continues behind what the member has.
    fn go_on(&mut self, filled: &Filled, at: Position) {
        self.in_flight.clear();
        self.sent = filled.last;
        self.stage = if filled.checkpoint < self.offer.checkpoint_bytes {
            Stage::Checkpoint { at: filled.checkpoint }
        } else if is_all(&self.offer, &filled.last) {
            Stage::Sent
        } else {
            Stage::Fed(Feed::new(at))
        };
    }

    fn is_over(&self, now: Time) -> bool {
        match self.stage {
            Stage::Damaged(since) => now.since(since) >= DAMAGE_PAUSE,
            _ => now.since(self.heard) >= SILENCE_MAX,
        }
    }
}

/// Whether a member whose last entry is `last` has the whole journal of a snapshot.
fn is_all(offer: &Offer, last: &Chain) -> bool {
    last.index == offer.until.index || offer.until.end <= offer.start
}

impl Snapshots {
    /// This node no longer leads. Another leader continues the transfers.
    pub fn clear(&mut self) {
        self.members.clear();
        self.kept = None;
    }

    /// This node leads in this term. Returns whether the term is new.
    pub fn lead(&mut self, term: Term) -> bool {
        let is_new = self.term != term;
        if is_new {
            self.clear();
            self.term = term;
        }
        is_new
    }

    /// A member with this journal needs a snapshot.
    pub fn want(&mut self, node: NodeId, reach: Reach, now: Time) {
        let stage = Stage::Wanting(reach);
        let known = self.members.get_mut(&node).filter(|it| it.stage != Stage::Done);
        match known {
            Some(Sending { stage: known @ Stage::Wanting(_), heard, .. }) => {
                (*known, *heard) = (stage, now);
            }
            // The member may not have received the offer yet.
            Some(sending) => sending.heard = now,
            None => {
                let (start, until, term) = (Position(0), Chain::default(), self.term);
                let nothing = Offer { start, until, checkpoint_bytes: 0, term };
                self.members.insert(node, Sending::new(stage, nothing, None, now));
            }
        }
    }

    /// A member can't be reached. It may come back with less than it has reported.
    pub fn forget_wish(&mut self, node: NodeId) {
        self.members.retain(|of, it| *of != node || !matches!(it.stage, Stage::Wanting(_)));
    }

    /// Whether to take a checkpoint of the applied entries now. That is so if a member waits for a
    /// snapshot, and this one would help it.
    fn wants_checkpoint(&mut self, applied: &Chain, now: Time) -> bool {
        let is_helped = |stage| matches!(stage, Stage::Wanting(reach) if helps(applied, &reach));
        let wanting = self.members.values().any(|it| is_helped(it.stage));
        if !wanting || self.next_checkpoint.is_some_and(|next| now < next) {
            return false;
        }
        self.next_checkpoint = Some(now + PATIENCE);
        true
    }

    /// A checkpoint was taken while the journal began at `start`. It is kept if a member waits for
    /// one.
    pub fn keep(&mut self, start: Position, until: Chain, checkpoint: &Bytes) {
        if self.members.values().any(|it| matches!(it.stage, Stage::Wanting(_))) {
            let (checkpoint_bytes, term) = (checkpoint.len() as u64, self.term);
            let offer = Offer { start, until, checkpoint_bytes, term };
            self.kept = Some(Kept { offer, checkpoint: checkpoint.clone() });
        }
    }

    /// The journal from this position on must not be trimmed, since a transfer needs it.
    pub fn pin(&self) -> Option<Position> {
        let kept = self.kept.as_ref().map(|kept| kept.offer.start);
        // If damage counted here, entries that all others may have trimmed would stay for ever.
        let pins = |it: &&Sending| !matches!(it.stage, Stage::Wanting(_) | Stage::Damaged(_));
        let members = self.members.values().filter(pins);
        members.map(|it| it.has).chain(kept).min().filter(|_| !self.gives_way)
    }

    /// Whether there is no transfer, and no checkpoint is kept for one.
    pub fn is_idle(&self) -> bool {
        self.members.is_empty() && self.kept.is_none()
    }

    /// Ends the transfers that are over, whose next entries were trimmed, or whose node has left
    /// the group. The members that still need a snapshot then get a new one.
    fn prune<P: Page>(&mut self, journal: &Journal<P>, group: &Members, now: Time) {
        self.members.retain(|node, sending| {
            let needed = match sending.stage {
                Stage::Wanting(_) => journal.start(),
                Stage::Damaged(_) => next_place(journal, sending),
                _ => journal.entry_start(sending.has),
            };
            group.has(*node) && !sending.is_over(now) && needed >= journal.start()
        });
        self.kept.take_if(|kept| self.members.is_empty() || kept.offer.start < journal.start());
    }

    fn watch_disk(&mut self, is_full: bool, now: Time) {
        self.stuck_since = is_full.then_some(self.stuck_since.unwrap_or(now));
        self.gives_way = self.stuck_since.is_some_and(|since| now.since(since) >= STANDSTILL_MAX);
    }

    /// How many members are waiting for a snapshot or receiving one.
    pub fn count(&self) -> usize {
        self.members.values().filter(|it| it.stage != Stage::Done).count()
    }

    /// Whether this member is waiting for a snapshot or receiving one.
    pub fn needs(&self, node: NodeId) -> bool {
        self.members.get(&node).is_some_and(|it| it.stage != Stage::Done)
    }

    /// A member that has its snapshot was heard while it catches up.
    pub fn heard(&mut self, node: NodeId, now: Time) {
        if let Some(sending) = self.members.get_mut(&node) {
            sending.heard = now;
            if sending.stage == Stage::Done {
                self.stuck_since = None;
            }
        }
    }

    /// A member fetches settled records, which may be the rest of its snapshot.
    pub fn gives_settled(&mut self, node: NodeId, bytes: usize) {
        if let Some(sending) = self.members.get_mut(&node) {
            sending.settled_bytes += bytes as u64;
        }
    }

    /// Whether this member is receiving a snapshot from here.
    fn is_filling(&self, node: NodeId) -> bool {
        let member = self.members.get(&node);
        member.is_some_and(|it| !matches!(it.stage, Stage::Wanting(_) | Stage::Done))
    }

    /// Offers the kept checkpoint to the members that it helps.
    fn offer<P>(&mut self, now: Time) -> Vec<CatchUpWork<P>> {
        let mut work = Vec::new();
        let Some(Kept { offer, checkpoint }) = self.kept.clone() else { return work };
        for (node, sending) in &mut self.members {
            let Stage::Wanting(reach) = sending.stage else { continue };
            if !helps(&offer.until, &reach) {
                continue;
            }
            let next = Sending::new(Stage::Offered(now), offer, Some(checkpoint.clone()), now);
            let last = std::mem::replace(sending, Sending { is_told: true, ..next });
            work.push(CatchUpWork::Offer { to: *node, offer });
            if last.is_told {
                continue;
            }
            let line = format!(
                "node {node} lacks what was trimmed here: it is offered a snapshot as of entry {}, \
                 a checkpoint of {} bytes and the journal from position {} to {}",
                offer.until.index, offer.checkpoint_bytes, offer.start, offer.until.end
            );
            work.push(CatchUpWork::Note(LogLevel::Info, line));
        }
        work
    }
}

impl<P: Page> Group<P> {
    /// A member has answered a message. While it is being filled it has no Raft, so Raft would take
    /// it for dead. But it votes for no other candidate either. A leader that has a majority only
    /// with this member must go on leading until the member has its snapshot. Otherwise there may
    /// be no leader at all.
    pub fn on_answer(&mut self, from: NodeId, term: Term) {
        if self.snapshots.is_filling(from) {
            self.log.replica.hear(from, term);
        }
    }

    /// How far a member's snapshot is, if it needs one.
    pub fn snapshot_progress(&self, node: NodeId) -> Option<SnapshotProgress> {
        let sending = self.snapshots.members.get(&node)?;
        let (start, end) = match sending.stage {
            Stage::Done => return None,
            Stage::Wanting(_) => (self.journal.start(), self.applied().end),
            _ => (sending.offer.start, sending.offer.until.end),
        };
        let journal = end.0.saturating_sub(start.0);
        let settled = self.settled.shelf.file_bytes().max(sending.settled_bytes);
        let bytes = sending.has.0.saturating_sub(start.0).min(journal) + sending.settled_bytes;
        Some(SnapshotProgress { bytes, bytes_max: journal + settled })
    }

    /// Continues all snapshot transfers.
    pub fn send_snapshots(&mut self, now: Time) -> Vec<CatchUpWork<P>> {
        self.snapshots.watch_disk(self.log.space_deadline().is_some(), now);
        self.snapshots.prune(&self.log.journal, self.log.replica.group_members(), now);
        if self.snapshots.members.is_empty() {
            return Vec::new();
        }
        let mut work = self.snapshots.offer(now);
        // This also happens before the leader serves, since it may have no majority without this
        // member.
        let applied = self.applied();
        if self.snapshots.wants_checkpoint(&applied, now) {
            self.log.checkpoint.hurry(applied.end);
        }
        work.extend(self.send_checkpoints());
        work.extend(self.read_for_snapshots());
        work
    }

    fn send_checkpoints(&mut self) -> Vec<CatchUpWork<P>> {
        let mut work = Vec::new();
        let Snapshots { members, metrics, .. } = &mut self.snapshots;
        for (to, sending) in members {
            while let Stage::Checkpoint { at } = sending.stage
                && sending.in_flight.len() < IN_FLIGHT_MAX
            {
                let Some(checkpoint) = &sending.checkpoint else { break };
                let end = checkpoint.len().min(at as usize + READ_CHUNK_BYTES);
                let part = Part::Bytes(checkpoint.slice(at as usize..end));
                metrics.sent_bytes += part.len() as u64;
                sending.sent_bytes += part.len() as u64;
                let (snapshot, of) = (sending.offer.until.index, PartOf::Checkpoint);
                let head = PartHead { snapshot, of, at };
                work.push(CatchUpWork::Part { to: *to, head, part });
                sending.in_flight.push_back((of, end as u64));
                sending.stage = match end == checkpoint.len() {
                    false => Stage::Checkpoint { at: end as u64 },
                    true if is_all(&sending.offer, &sending.sent) => Stage::Sent,
                    true => Stage::Fed(Feed::new(sending.offer.start)),
                };
            }
        }
        work
    }

    fn read_for_snapshots(&mut self) -> Vec<CatchUpWork<P>> {
        let mut work = Vec::new();
        let Snapshots { members, next_read, .. } = &mut self.snapshots;
        for sending in members.values_mut() {
            let Stage::Fed(feed) = &mut sending.stage else { continue };
            if feed.reading().is_some() || sending.in_flight.len() >= IN_FLIGHT_MAX {
                continue;
            }
            *next_read += 1;
            let read = ReadId { purpose: ReadFor::Snapshot, number: *next_read };
            let (segment, at, bytes) = feed.read(&self.log.journal, read);
            work.push(CatchUpWork::Read { read, segment, at, bytes });
        }
        work
    }

    /// A member reports what it has, in answer to an offer or a part, or `unasked`.
    pub fn on_standing(
        &mut self,
        from: NodeId,
        standing: Standing,
        unasked: bool,
        now: Time,
    ) -> Vec<CatchUpWork<P>> {
        if !self.log.replica.is_leader() {
            return Vec::new();
        }
        match standing {
            Standing::Absent => Vec::new(),
            Standing::Reaches(reach) => {
                if let Some(contradicted) = self.contradict(from, &reach) {
                    return vec![contradicted];
                }
                let mut work: Vec<_> =
                    self.on_snapshot_done(from, reach, now).into_iter().collect();
                self.ask_again(from);
                work.extend(self.on_reach(from, reach, now));
                work
            }
            Standing::Empty { term, .. } if term > self.log.replica.term() => {
                // A later leader may have counted on entries that this member had. Raft must look
                // into that.
                self.log.replica.hear_of_term(from, term);
                Vec::new()
            }
            Standing::Empty { term, given_up } => {
                let offered = self.snapshots.members.get(&from).map(|sending| sending.stage);
                match offered {
                    // The member is still giving up its own journal.
                    Some(Stage::Offered(since)) if now.since(since) < PATIENCE => {
                        self.snapshots.heard(from, now);
                    }
                    Some(Stage::Damaged(_)) => {}
                    _ if term == Term(0) => self.want_confirmed(from, now),
                    _ => self.want_anew(from, given_up, now),
                }
                self.catch_up(now)
            }
            Standing::Filling(filled) => {
                self.on_filled(from, &filled, unasked, now);
                self.catch_up(now)
            }
        }
    }

    /// Prepares a new snapshot for a member that has nothing. It must cover every entry that the
    /// member had acknowledged and that still counts. Those end at `given_up` or, if that isn't
    /// known, no later than the last entry here.
    fn want_anew(&mut self, from: NodeId, given_up: Option<LogIndex>, now: Time) {
        let own = self.reach().last;
        let last = Chain { index: given_up.unwrap_or(own.index), ..own };
        let reach = Reach { last, applied: Chain::default() };
        let known = self.snapshots.members.get_mut(&from);
        if let Some(wanting) = known.filter(|it| matches!(it.stage, Stage::Wanting(_))) {
            wanting.heard = now;
            if given_up.is_some() {
                wanting.stage = Stage::Wanting(reach);
            }
            return;
        }
        let last = self.snapshots.members.remove(&from);
        self.snapshots.want(from, reach, now);
        // A member with a slow disk may get several offers before it can take one.
        if let Some(wanting) = self.snapshots.members.get_mut(&from) {
            wanting.is_told = last.is_some_and(|last| matches!(last.stage, Stage::Offered(_)));
        }
    }

    /// Prepares a snapshot for a member that has lost its vote. The member may have helped to elect
    /// a later leader, and can't tell. So the snapshot must reach to an entry that is appended from
    /// now on. Its commit without the member proves that no later leader exists.
    fn want_confirmed(&mut self, from: NodeId, now: Time) {
        let last = self.reach().last.index;
        let waits = |it: &&Sending| matches!(it.stage, Stage::Wanting(_));
        let known = self.snapshots.members.get(&from).filter(waits).and_then(|it| it.proof);
        let proof = known.unwrap_or(LogIndex(last.0 + 1));
        self.want_anew(from, Some(proof), now);
        if let Some(wanting) = self.snapshots.members.get_mut(&from) {
            wanting.proof = Some(proof);
        }
        if last < proof && self.is_serving() && !self.changes_members() {
            // The same members once more: nodes of every release apply that as no change.
            let members = self.log.replica.group_members().clone();
            self.log.control.push(ControlItem::Members(members));
        }
    }

    fn on_snapshot_done(
        &mut self,
        from: NodeId,
        reach: Reach,
        now: Time,
    ) -> Option<CatchUpWork<P>> {
        let sending = self.snapshots.members.get_mut(&from)?;
        sending.heard = now;
        match sending.stage {
            Stage::Wanting(_) | Stage::Done => return None,
            _ if reach.applied.index < sending.offer.until.index => {
                // The member doesn't take this snapshot. What it reports from now on counts.
                self.snapshots.members.remove(&from);
                return None;
            }
            _ => {}
        }
        let took = now.since(sending.began);
        sending.stage = Stage::Done;
        sending.has = sending.offer.until.end;
        sending.checkpoint = None;
        self.snapshots.metrics.sent += 1;
        let line = format!(
            "node {from} goes on from the snapshot as of entry {}: {} bytes in {took:.1?}",
            sending.offer.until.index, sending.sent_bytes
        );
        Some(CatchUpWork::Note(LogLevel::Info, line))
    }

    fn on_filled(&mut self, from: NodeId, filled: &Filled, unasked: bool, now: Time) {
        let at = match filled.last.index {
            LogIndex(0) => filled.offer.start,
            _ => self.log.journal.entry_start(filled.last.end),
        };
        let known = self.snapshots.members.get_mut(&from).filter(|sending| {
            let same = sending.offer == filled.offer;
            same && !matches!(sending.stage, Stage::Wanting(_) | Stage::Done)
        });
        let Some(sending) = known else {
            return self.take_over(from, filled, at, now);
        };
        sending.heard = now;
        if at > sending.has {
            self.snapshots.stuck_since = None;
        }
        sending.has = at.max(filled.offer.start);
        let taken = |(of, end): &(PartOf, u64)| match of {
            PartOf::Checkpoint => *end <= filled.checkpoint,
            PartOf::Journal => *end <= filled.flushed.0,
        };
        sending.in_flight.retain(|part| !taken(part));
        match sending.stage {
            Stage::Offered(_) => sending.go_on(filled, at),
            Stage::Fed(feed) if feed.reading().is_some() => {}
            // The member has heard nothing for a while and has nothing to do, so the parts on their
            // way are lost.
            Stage::Checkpoint { .. } | Stage::Fed(_) | Stage::Sent if unasked => {
                sending.go_on(filled, at);
            }
            _ => {}
        }
    }

    /// A member is in the middle of a snapshot that this node didn't begin to send, or has
    /// forgotten. If the member has the checkpoint, any leader can send the rest.
    fn take_over(&mut self, from: NodeId, filled: &Filled, at: Position, now: Time) {
        let offer = filled.offer;
        let has_rest = self.is_serving()
            && filled.checkpoint == offer.checkpoint_bytes
            && at >= self.log.journal.start()
            && offer.until.end <= self.applied().end;
        if !has_rest {
            // The member took the offer, so it has given up nothing that counts behind its last
            // entry.
            return self.want_anew(from, Some(offer.until.index), now);
        }
        let mut sending = Sending::new(Stage::Sent, offer, None, now);
        sending.has = at;
        sending.go_on(filled, at);
        self.snapshots.members.insert(from, sending);
    }

    /// A read for a snapshot is done. `page` is `None` if the disk failed.
    pub fn on_snapshot_read(
        &mut self,
        read: ReadId,
        page: Option<P>,
        now: Time,
    ) -> Vec<CatchUpWork<P>> {
        let mut members = self.snapshots.members.iter();
        let found = members
            .find(|(_, it)| matches!(it.stage, Stage::Fed(feed) if feed.reading() == Some(read)));
        let Some((&node, _)) = found else { return Vec::new() };
        let part = match page {
            Some(page) => self.snapshot_part(node, page, now),
            None => self.damaged(node, now),
        };
        let mut work: Vec<_> = part.into_iter().collect();
        work.extend(self.send_snapshots(now));
        work
    }

    fn snapshot_part(&mut self, node: NodeId, page: P, now: Time) -> Option<CatchUpWork<P>> {
        let sending = self.snapshots.members.get_mut(&node)?;
        let Stage::Fed(feed) = &mut sending.stage else { return None };
        let (until, sent) = (sending.offer.until, Some(sending.sent).filter(|it| it.index.0 > 0));
        match feed.on_read(&self.log.journal, &page, sent, until.end) {
            Fed::Entries { last, bytes, .. } => {
                sending.in_flight.push_back((PartOf::Journal, last.end.0));
                sending.sent = last;
                if is_all(&sending.offer, &last) {
                    sending.stage = Stage::Sent;
                }
                sending.sent_bytes += bytes as u64;
                self.snapshots.metrics.sent_bytes += bytes as u64;
                let (snapshot, of) = (until.index, PartOf::Journal);
                let head = PartHead { snapshot, of, at: last.end.0 - bytes as u64 };
                let part = Part::Page { page, start: 0, end: bytes };
                Some(CatchUpWork::Part { to: node, head, part })
            }
            Fed::Again => None,
            Fed::Missing { .. } | Fed::Differs => self.damaged(node, now),
        }
    }

    /// No intact entry continues what was sent.
    fn damaged(&mut self, node: NodeId, now: Time) -> Option<CatchUpWork<P>> {
        let sending = self.snapshots.members.get_mut(&node)?;
        let at = next_place(&self.log.journal, sending);
        if at < self.log.journal.start()
            || sending.offer.until.end > self.log.journal.flush_position()
        {
            // Either it was trimmed meanwhile, or this node's own disk lags behind. Begin anew.
            self.snapshots.members.remove(&node);
            return None;
        }
        sending.stage = Stage::Damaged(now);
        self.snapshots.kept = None;
        let sending = self.snapshots.members.get(&node)?;
        // The checksum before the first entry of the journal isn't known.
        let previous_crc = (sending.sent.index.0 > 0).then_some(sending.sent.crc);
        Some(CatchUpWork::Damaged { at, previous_crc })
    }

    /// The damage was repaired, so the transfers that met it go on.
    pub fn snapshots_mended(&mut self) {
        for sending in self.snapshots.members.values_mut() {
            if matches!(sending.stage, Stage::Damaged(_)) {
                let at = next_place(&self.log.journal, sending);
                sending.stage = Stage::Fed(Feed::new(at));
            }
        }
    }
}

/// Where the next entry of a snapshot should lie.
fn next_place<P: Page>(journal: &Journal<P>, sending: &Sending) -> Position {
    match sending.sent.index {
        LogIndex(0) => sending.offer.start,
        _ => journal.entry_start(sending.sent.end),
    }
}

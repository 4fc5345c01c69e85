//! The leader's state of its snapshot transfers: how far each has come, and which part of the
//! journal it keeps from being trimmed.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use bytes::Bytes;

use crate::journal::Journal;
use crate::replica::Members;
use crate::shard::boundary::output::LogLevel;
use crate::shard::peers::wire::Reach;
use crate::shard::peers::wire::snapshot::{InstallProgress, Offer, PartOf};
use crate::shard::replication::catch_up::CatchUpWork;
use crate::shard::replication::feed::Feed;
use crate::shard::replication::snapshot_transfer::helps;
use crate::shard::replication::snapshot_transfer::relief::FullMember;
use hutong_protocol::model::ids::NodeId;
use hutong_protocol::model::position::{Chain, LogIndex, Position, Term};
use hutong_protocol::model::time::Time;

/// The transfer to a member that is silent for this long is abandoned. The journal kept for it may
/// then be trimmed.
const SILENCE_MAX: Duration = Duration::from_secs(10);

/// On a full disk, the journal is only kept this long for transfers that stand still. Their members
/// may have full disks too, and a snapshot of a shorter journal needs less room there.
const STANDSTILL_MAX: Duration = Duration::from_secs(10);

/// How long to wait before taking a checkpoint again, or repeating an offer that got no answer.
pub(super) const RETRY_TIMEOUT: Duration = Duration::from_secs(2);

/// How long to wait before reading damaged entries again, and reporting them again.
pub(super) const DAMAGE_PAUSE: Duration = Duration::from_secs(60);

/// The snapshots that this leader is sending.
#[derive(Debug, Default)]
pub struct Snapshots {
    pub(super) members: BTreeMap<NodeId, Sending>,
    pub(super) full: BTreeMap<NodeId, FullMember>,
    /// The last checkpoint that was taken for a snapshot.
    pub(super) kept: Option<Kept>,
    pub(super) verification: Option<Verification>,
    /// No other checkpoint is taken for a snapshot before this time.
    next_checkpoint: Option<Time>,
    /// The term in which this node leads. Reports of members from an earlier term are dropped.
    pub(super) term: Term,
    pub(super) next_read: u64,
    /// Since when this node's disk has been full without any transfer making progress.
    pub(super) stuck_since: Option<Time>,
    /// Whether this node's disk has been full for so long, without progress of any transfer, that
    /// the journal is no longer kept for the transfers.
    gives_way: bool,
    /// The member for which a job reads settled records now.
    pub(crate) reads_settled_for: Option<NodeId>,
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
pub(super) struct Kept {
    pub(super) offer: Offer,
    pub(super) checkpoint: Bytes,
}

/// A part of a snapshot that the member hasn't confirmed yet.
#[derive(Debug)]
pub(super) struct SentPart {
    pub of: PartOf,
    /// Where the part ends: a byte offset in the checkpoint, or a journal position.
    pub end: u64,
}

/// The transfer to one member.
#[derive(Debug)]
pub(super) struct Sending {
    pub(super) stage: Stage,
    pub(super) offer: Offer,
    /// The checkpoint of the snapshot. `None` if another leader has already sent all of it.
    pub(super) checkpoint: Option<Bytes>,
    /// The last entry that was sent. Its index is 0 if there is none yet.
    pub(super) sent: Chain,
    /// The parts of the snapshot that are on their way to the member.
    pub(super) in_flight: VecDeque<SentPart>,
    /// The member has everything before this position. The journal from here on must not be
    /// trimmed.
    pub(super) has: Position,
    pub(super) heard: Time,
    pub(super) began: Time,
    pub(super) sent_bytes: u64,
    /// The bytes of settled records that the member has fetched from here.
    pub(super) settled_bytes: u64,
    /// Whether it was already logged that the member is offered a snapshot.
    pub(super) is_told: bool,
    /// The entry that must be committed before the member gets a snapshot, if the member has lost
    /// its vote file.
    pub(super) proof: Option<LogIndex>,
    /// The position up to which the follower may still have a journal, which it would discard when
    /// it accepts a snapshot.
    pub(super) holds_until: Position,
    /// Whether this node must still verify its own copy of the entries that the member would
    /// discard.
    pub(super) waits_for_reads: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stage {
    /// The leader waits for a checkpoint that helps the member, whose journal ends as given.
    Wanting(Reach),
    /// The member was offered the snapshot at this time.
    Offered(Time),
    /// The checkpoint is to be sent from this byte on.
    Checkpoint { at: u64 },
    /// The journal is being read for the member.
    Fed(Feed),
    /// All parts of the snapshot were sent.
    Sent,
    /// The member has the snapshot, and catches up on the entries that follow.
    Done,
    /// The next part is damaged on the leader's disk, as found at this time.
    Damaged(Time),
}

/// The progress of the leader's verification of its own journal, before it offers a snapshot.
#[derive(Debug)]
pub(super) struct Verification {
    pub feed: Feed,
    pub last: Option<Chain>,
    /// Where the next entry should lie.
    pub at: Position,
    /// If the entry at `at` is damaged, it is read again at this time, or after a repair.
    pub not_before: Time,
}

impl Sending {
    pub(super) fn new(stage: Stage, offer: Offer, checkpoint: Option<Bytes>, now: Time) -> Sending {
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
            holds_until: Position(0),
            waits_for_reads: false,
        }
    }

    /// Resumes the transfer after the last part that the member reports to have.
    pub(super) fn go_on(&mut self, progress: &InstallProgress, at: Position) {
        self.in_flight.clear();
        self.sent = progress.last;
        self.stage = if progress.checkpoint < self.offer.checkpoint_bytes {
            Stage::Checkpoint { at: progress.checkpoint }
        } else if is_all(&self.offer, &progress.last) {
            Stage::Sent
        } else {
            Stage::Fed(Feed::new(at))
        };
    }

    /// Whether the member can be offered a snapshot up to this entry now.
    fn is_helped_by(&self, until: &Chain) -> bool {
        matches!(self.stage, Stage::Wanting(reach) if helps(until, &reach)) && !self.waits_for_reads
    }

    fn is_over(&self, now: Time) -> bool {
        match self.stage {
            Stage::Damaged(since) => now.since(since) >= DAMAGE_PAUSE,
            _ => now.since(self.heard) >= SILENCE_MAX,
        }
    }
}

/// Whether a member whose last entry is `last` has the whole journal of a snapshot.
pub(super) fn is_all(offer: &Offer, last: &Chain) -> bool {
    last.index == offer.until.index || offer.until.end <= offer.start
}

impl Snapshots {
    /// Drops all transfers, because this node's leadership has ended. The next leader continues
    /// them.
    pub fn clear(&mut self) {
        self.members.clear();
        self.full.clear();
        self.kept = None;
        self.verification = None;
    }

    /// Notes that this node leads in `term`. Returns whether the term is new, in which case all
    /// transfers are dropped.
    pub fn lead(&mut self, term: Term) -> bool {
        let is_new = self.term != term;
        if is_new {
            self.clear();
            self.term = term;
        }
        is_new
    }

    /// Notes that a member needs a snapshot. `reach` says where its journal ends.
    pub fn want(&mut self, node: NodeId, reach: Reach, now: Time) {
        let stage = Stage::Wanting(reach);
        let known = self.members.get_mut(&node).filter(|sending| sending.stage != Stage::Done);
        match known {
            Some(Sending { stage: known @ Stage::Wanting(_), heard, .. }) => {
                *known = stage;
                *heard = now;
            }
            // The member may not have received the offer yet.
            Some(sending) => sending.heard = now,
            None => {
                let start = Position(0);
                let until = Chain::default();
                let nothing = Offer { start, until, checkpoint_bytes: 0, term: self.term };
                let sending = Sending::new(stage, nothing, None, now);
                self.members.insert(node, Sending { holds_until: reach.last.end, ..sending });
            }
        }
    }

    /// Forgets that an unreachable member waits for a snapshot. It may come back with fewer entries
    /// than it has reported.
    pub(crate) fn forget_wish(&mut self, node: NodeId) {
        self.members
            .retain(|of, sending| *of != node || !matches!(sending.stage, Stage::Wanting(_)));
    }

    /// Whether to take a checkpoint of the applied entries now. That is so if a member waits for a
    /// snapshot, and this one would help it.
    pub(super) fn wants_checkpoint(&mut self, applied: &Chain, now: Time) -> bool {
        let wanting = self.members.values().any(|sending| sending.is_helped_by(applied));
        if !wanting || self.next_checkpoint.is_some_and(|next| now < next) {
            return false;
        }
        self.next_checkpoint = Some(now + RETRY_TIMEOUT);
        true
    }

    /// Keeps a checkpoint that was just taken, if a member waits for one. The checkpoint needs the
    /// journal from `start` on.
    pub fn keep(&mut self, start: impl FnOnce() -> Position, until: Chain, checkpoint: &Bytes) {
        let wants = |sending: &Sending| {
            matches!(sending.stage, Stage::Wanting(_)) && !sending.waits_for_reads
        };
        if self.members.values().any(wants) {
            let start = start();
            let checkpoint_bytes = checkpoint.len() as u64;
            let offer = Offer { start, until, checkpoint_bytes, term: self.term };
            self.kept = Some(Kept { offer, checkpoint: checkpoint.clone() });
        }
    }

    /// The journal from this position on must not be trimmed, since a transfer needs it.
    pub fn pin(&self) -> Option<Position> {
        let kept = self.kept.as_ref().map(|kept| kept.offer.start);
        // A snapshot transfer that has met a damaged entry doesn't keep the journal from being
        // trimmed. All other nodes may have trimmed that entry, so it might never be repaired, and
        // the journal would stay for ever.
        let pins =
            |sending: &&Sending| !matches!(sending.stage, Stage::Wanting(_) | Stage::Damaged(_));
        let members = self.members.values().filter(pins);
        if self.gives_way { None } else { members.map(|sending| sending.has).chain(kept).min() }
    }

    /// Whether there is no transfer, and no checkpoint is kept for one.
    pub(crate) fn is_idle(&self) -> bool {
        self.members.is_empty() && self.kept.is_none()
    }

    /// Ends the transfers that are over, whose next entries were trimmed, or whose node has left
    /// the group. The members that still need a snapshot then get a new one.
    pub(super) fn prune(&mut self, journal: &Journal, group: &Members, now: Time) {
        self.members.retain(|node, sending| {
            let needed = match sending.stage {
                Stage::Wanting(_) => journal.start(),
                Stage::Damaged(_) => next_place(journal, sending),
                _ => journal.entry_start(sending.has),
            };
            group.has(*node) && !sending.is_over(now) && needed >= journal.start()
        });
        self.kept.take_if(|kept| self.members.is_empty() || kept.offer.start < journal.start());
        if self.members.is_empty() {
            self.verification = None;
        }
    }

    pub(super) fn watch_disk(&mut self, is_full: bool, now: Time) {
        self.stuck_since = is_full.then_some(self.stuck_since.unwrap_or(now));
        self.gives_way = self.stuck_since.is_some_and(|since| now.since(since) >= STANDSTILL_MAX);
    }

    /// How many members are waiting for a snapshot or receiving one.
    pub fn count(&self) -> usize {
        self.members.values().filter(|sending| sending.stage != Stage::Done).count()
    }

    /// Whether this member is waiting for a snapshot or receiving one.
    pub fn needs(&self, node: NodeId) -> bool {
        self.members.get(&node).is_some_and(|sending| sending.stage != Stage::Done)
    }

    /// Notes that a member was heard, so that its transfer doesn't time out. It may already have
    /// its snapshot, and be catching up.
    pub fn heard(&mut self, node: NodeId, now: Time) {
        if let Some(sending) = self.members.get_mut(&node) {
            sending.heard = now;
            if sending.stage == Stage::Done {
                self.stuck_since = None;
            }
        }
    }

    /// Handles damage in the next entry that a member needs. If the member has just installed a
    /// snapshot, the journal is no longer kept for it. The other nodes may have trimmed that entry,
    /// so that it can't be repaired. Then only a newer snapshot helps the member, and it gets one
    /// once this journal is trimmed as well.
    pub(crate) fn on_damage_behind(&mut self, node: NodeId) {
        if self.members.get(&node).is_some_and(|sending| sending.stage == Stage::Done) {
            self.members.remove(&node);
        }
    }

    /// Notes that a member fetches settled records, which count as part of its snapshot if it is
    /// installing one.
    pub(crate) fn gives_settled(&mut self, node: NodeId, bytes: usize) {
        self.reads_settled_for = Some(node);
        if let Some(sending) = self.members.get_mut(&node) {
            sending.settled_bytes += bytes as u64;
        }
    }

    /// Whether this member waits for a checkpoint.
    pub(super) fn is_wanted_by(&self, node: NodeId) -> bool {
        self.members.get(&node).is_some_and(|sending| matches!(sending.stage, Stage::Wanting(_)))
    }

    /// Whether this member is installing a snapshot from this node, or only waits for this node to
    /// verify its journal first.
    pub(super) fn is_installing(&self, node: NodeId) -> bool {
        let member = self.members.get(&node);
        member.is_some_and(|sending| {
            sending.waits_for_reads || !matches!(sending.stage, Stage::Wanting(_) | Stage::Done)
        })
    }

    /// Offers the kept checkpoint to the members that it helps.
    pub(super) fn offer(&mut self, now: Time) -> Vec<CatchUpWork> {
        let mut work = Vec::new();
        let Some(Kept { offer, checkpoint }) = self.kept.clone() else { return work };
        for (node, sending) in &mut self.members {
            if !sending.is_helped_by(&offer.until) {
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

/// Where the next entry of a snapshot should lie.
pub(super) fn next_place(journal: &Journal, sending: &Sending) -> Position {
    match sending.sent.index {
        LogIndex(0) => sending.offer.start,
        _ => journal.entry_start(sending.sent.end),
    }
}

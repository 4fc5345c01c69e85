//! The steps of a move at the leader of its target.
//!
//! The leader appends one offer at a time to its journal. Once that is applied, it answers with the
//! committed state of the copy. An offer that doesn't continue the copy needs no error: the answer
//! shows the source where to continue.

use super::intake::Fitting;
use super::room::RangeRoom;
use super::{Moving, is_led};
use crate::metadata::Move;
use crate::moves::{Adoption, Arrival, Body, Envelope, Header, Holding, Offer};
use crate::shard::log::Log;
use crate::transactions;
use hutong_protocol::model::ids::{PartitionKey, RaftGroupId};
use hutong_protocol::model::moves::Cancellation;
use hutong_protocol::model::position::{LogIndex, Term};
use hutong_protocol::model::time::Time;

/// The latest offer for a copy, until it is answered.
#[derive(Debug)]
pub(super) struct Offered {
    source: RaftGroupId,
    serial: u64,
    target: RaftGroupId,
    term: Term,
    stage: ArrivalStage,
}

#[derive(Debug)]
enum ArrivalStage {
    /// The offer waits until the journal can take it, and the disks have room.
    New { header: Header, offer: Offer },
    /// The offer has passed its checks. A state snapshot waits here until the target has become a
    /// participant of the partition's open transactions.
    Fits(Fitting),
    /// The offer is queued for the journal, or was dropped because it doesn't continue the copy.
    Taken,
    /// The offer's effects are applied as of this entry, so it can be answered.
    Applied(LogIndex),
}

impl Moving<'_> {
    /// Notes an offer for a group that this shard leads. It is dropped if this shard's catalog
    /// doesn't have the move.
    pub(super) fn on_offer(&mut self, target: RaftGroupId, envelope: Envelope) {
        let Envelope { from: source, copy, serial, body } = envelope;
        let is_known = self.catalog.move_to(copy).is_some_and(|moving| moving.target == target);
        let (Body::Offers { header, offer }, Some(log), true) = (body, self.led(target), is_known)
        else {
            return;
        };
        let term = log.replica.term();
        let stage = ArrivalStage::New { header, offer };
        self.state.offers.insert(copy, Offered { source, serial, target, term, stage });
        self.measure_disk();
    }

    /// Plans the jobs on dense files at once in each group that has received a partition which must
    /// be compacted before consumers may read it.
    pub(super) fn hurry_owed_compaction(&mut self) {
        for log in self.groups.iter_mut().map(|group| &mut group.log) {
            let keys = log.stores.moves.with_source_ends();
            let is_owed = keys
                .filter_map(|key| log.partitions.by_key(key))
                .any(|partition| log.owed_compaction(partition, self.catalog).is_some());
            if is_owed {
                log.settled.plan_now();
            }
        }
    }

    /// Answers the offers that are applied, and then lets each group take its next one. Offers
    /// needn't be taken in order of arrival: none starves, since a source pauses after each copied
    /// range.
    pub(super) fn take_offers(&mut self) {
        let mut offers = Vec::from_iter(std::mem::take(&mut self.state.offers));
        offers.sort_by_key(|(_, offered)| matches!(offered.stage, ArrivalStage::New { .. }));
        for (copy, mut offered) in offers {
            let log = self.groups.get(offered.target).map(|group| &group.log);
            let is_current =
                log.is_some_and(|log| is_led(log) && log.replica.term() == offered.term);
            let Some(moving) = self.catalog.move_to(copy).filter(|_| is_current) else { continue };
            match self.step(moving, &mut offered) {
                Some(body) => {
                    let envelope =
                        Envelope { from: offered.target, copy, serial: offered.serial, body };
                    self.send(offered.source, &envelope);
                }
                None => _ = self.state.offers.insert(copy, offered),
            }
        }
    }

    /// Advances an offer through its stages as far as possible. Returns the answer once there is
    /// one.
    fn step(&mut self, moving: &Move, offered: &mut Offered) -> Option<Body> {
        let now = self.now;
        let has_deadline = self.deadline_of(moving).is_some();
        let log = &mut self.groups.get_mut(offered.target)?.log;
        if !matches!(offered.stage, ArrivalStage::Applied(_)) && log.has_unapplied_moves() {
            return None;
        }
        if let ArrivalStage::New { header, offer: Offer::CopiedRange(_) } = &offered.stage {
            if is_busy(log, now.time) {
                return None;
            }
            match self.room_for(moving, header) {
                RangeRoom::Enough => {}
                RangeRoom::Later => return None,
                RangeRoom::Lacking => return Some(Body::Refuses(Cancellation::NoSpace)),
            }
        }
        let log = &mut self.groups.get_mut(offered.target)?.log;
        match std::mem::replace(&mut offered.stage, ArrivalStage::Taken) {
            ArrivalStage::New { header, offer } => {
                match Fitting::of(log, moving, header, offer, has_deadline) {
                    Ok(Some(fitting)) => {
                        for opened in &fitting.open {
                            let caller = self.transactions.waitlist.take_caller();
                            let leader =
                                self.transactions.leader(log, self.cluster, self.connections, now);
                            leader?.ask_to_inherit(caller, opened, now);
                        }
                        offered.stage = ArrivalStage::Fits(fitting);
                    }
                    Ok(None) => {}
                    Err(why) => return Some(Body::Refuses(why)),
                }
                self.step(moving, offered)
            }
            ArrivalStage::Fits(fitting) => {
                if !fitting.open.is_empty() {
                    let leader = log.leaders.transactions.leader.as_mut();
                    if !leader.is_some_and(|leader| leader.inherit_all(&fitting.open, moving.copy))
                    {
                        offered.stage = ArrivalStage::Fits(fitting);
                        return None;
                    }
                    // Queue the records that open these transactions in the target first. They must
                    // precede the copy's adoption in the journal.
                    log.take_decisions::<transactions::TransactionLeader>();
                }
                fitting.queue(log, moving.copy);
                self.step(moving, offered)
            }
            ArrivalStage::Taken => {
                offered.stage = ArrivalStage::Applied(log.applied().index);
                self.step(moving, offered)
            }
            ArrivalStage::Applied(index) => {
                offered.stage = ArrivalStage::Applied(index);
                self.holding(offered.target, moving.copy, index).map(Body::Holds)
            }
        }
    }

    /// The state of a copy as of the entry `index`, for the answer to the source. `None` while the
    /// copy's adoption hasn't reached all voters. Waiting for all of them ensures that a cluster's
    /// last surviving node never has half a partition.
    fn holding(
        &mut self,
        target: RaftGroupId,
        copy: PartitionKey,
        index: LogIndex,
    ) -> Option<Holding> {
        let log = &mut self.groups.get_mut(target)?.log;
        let voters = log.replica.voters();
        let own = log.replica.node();
        let is_in_sync =
            voters.iter().all(|node| *node == own || self.cluster.is_in_sync(target, *node));
        let is_everywhere = voters.iter().all(|node| log.replica.matched(*node) >= index);
        let adoption = match log.stores.moves.arrivals().get(&copy) {
            Some(Arrival::Adopted { .. }) if is_in_sync && !is_everywhere => return None,
            Some(&Arrival::Adopted { attempt, term, .. }) if is_everywhere => {
                Some(Adoption { attempt, term, index })
            }
            _ => None,
        };
        if let Some(leader) = log.leaders.queues.leader.as_mut().filter(|_| adoption.is_some()) {
            leader.on_arrived(&log.stores.queues, copy, self.now.time);
        }
        let draft = log.stores.moves.draft(copy).map(|part| (part.sum, part.bytes.len() as u64));
        let end = log.partitions.by_key(copy)?.high_watermark();
        Some(Holding { end, is_in_sync, draft, adoption })
    }
}

/// Whether this group is throttling its producers. A copied range must then wait like them.
fn is_busy(log: &mut Log, now: Time) -> bool {
    log.settled.write_throttle.holds(now) || log.is_too_far_ahead()
}

//! The steps of a move at the leader of its target.
//!
//! The leader takes one offer at a time into its journal. It answers once that is applied, with the
//! committed state of the copy. So an offer that doesn't fit needs no error of its own.

use super::{Moving, excerpts, is_led};
use crate::journal::format::checksum;
use crate::moves::{
    Adoption, Arrival, Body, Envelope, Excerpt, Holding, Image, ImagePart, Offer, Record,
};
use crate::partition::Partition;
use crate::shard::boundary::input::DiskSpace;
use crate::shard::boundary::output::Output;
use crate::shard::log::entry::ControlItem;
use crate::shard::log::{Log, moves};
use hutong_protocol::limits::QUEUES_MAX;
use hutong_protocol::model::ids::{PartitionKey, RaftGroupId};
use hutong_protocol::model::moves::Cancellation;
use hutong_protocol::model::position::{LogIndex, Offset, Term};
use hutong_protocol::model::time::Time;

/// How often the disk is measured while offers come.
const MEASUREMENT_MS: u32 = 1000;
/// A copy must not fill the disk above this share, since producers need the rest.
const DISK_PERCENT_MAX: u128 = 80;
/// A copy is taken on a fuller disk if it needs at most this share of the free space.
const NEGLIGIBLE_PERCENT: u128 = 1;

/// The latest offer for a copy, until it is answered.
#[derive(Debug)]
pub(super) struct Offered {
    source: RaftGroupId,
    serial: u64,
    target: RaftGroupId,
    term: Term,
    stage: Stage,
}

#[derive(Debug)]
enum Stage {
    /// The offer waits for the journal.
    New { log_start: Offset, bytes_left: u64, offer: Offer },
    /// The journal has all that fits of the offer.
    Taken,
    /// That is applied by this entry.
    Applied(LogIndex),
}

impl Moving<'_> {
    /// Notes an offer for a group that this shard leads. It is dropped if this shard's catalog
    /// doesn't have the move.
    pub(super) fn on_offer(&mut self, target: RaftGroupId, envelope: Envelope) {
        let Envelope { from: source, copy, serial, body } = envelope;
        let is_known = self.catalog.move_to(copy).is_some_and(|moving| moving.target == target);
        let (Body::Offers { log_start, bytes_left, offer }, Some(log), true) =
            (body, self.led(target), is_known)
        else {
            return;
        };
        let (term, stage) = (log.replica.term(), Stage::New { log_start, bytes_left, offer });
        self.state.offers.insert(copy, Offered { source, serial, target, term, stage });
        if self.state.next_measurement <= self.now.time {
            self.state.next_measurement = self.now.time.after_ms(MEASUREMENT_MS);
            self.outputs.push_back(Output::MeasureDisk);
        }
    }

    /// Answers the offers that are applied, and then lets each group take its next one. The offer
    /// that has waited longest has no claim to be first, since a source pauses after each excerpt.
    pub(super) fn take_offers(&mut self) {
        let mut offers = Vec::from_iter(std::mem::take(&mut self.state.offers));
        offers.sort_by_key(|(_, offered)| matches!(offered.stage, Stage::New { .. }));
        for (copy, mut offered) in offers {
            let log = self.groups.get(offered.target).map(|group| &group.log);
            let is_current =
                log.is_some_and(|log| is_led(log) && log.replica.term() == offered.term);
            if !is_current || self.catalog.move_to(copy).is_none() {
                continue;
            }
            match self.step(copy, &mut offered) {
                Some(body) => {
                    let envelope =
                        Envelope { from: offered.target, copy, serial: offered.serial, body };
                    self.send(offered.source, &envelope);
                }
                None => _ = self.state.offers.insert(copy, offered),
            }
        }
    }

    /// Takes an offer as far as it can go now. Returns the answer once there is one.
    fn step(&mut self, copy: PartitionKey, offered: &mut Offered) -> Option<Body> {
        let (now, space) = (self.now.time, self.state.space);
        let log = &mut self.groups.get_mut(offered.target)?.log;
        if !matches!(offered.stage, Stage::Applied(_)) && log.has_unapplied_moves() {
            return None;
        }
        if matches!(offered.stage, Stage::New { offer: Offer::Excerpt(_), .. }) && is_busy(log, now)
        {
            return None;
        }
        match std::mem::replace(&mut offered.stage, Stage::Taken) {
            Stage::New { log_start, bytes_left, offer } => {
                if space.is_some_and(|space| would_fill(space, bytes_left)) {
                    return Some(Body::Refuses(Cancellation::NoSpace));
                }
                if let Err(why) = take(log, copy, log_start, offer) {
                    return Some(Body::Refuses(why));
                }
                self.step(copy, offered)
            }
            Stage::Taken => {
                offered.stage = Stage::Applied(log.applied().index);
                self.step(copy, offered)
            }
            Stage::Applied(index) => {
                offered.stage = Stage::Applied(index);
                self.holding(offered.target, copy, index).map(Body::Holds)
            }
        }
    }

    /// The state of a copy after the entry `index`. `None` while an adoption is on its way to the
    /// last voters. With it on all of them, the last node of a cluster never has half a partition.
    fn holding(
        &mut self,
        target: RaftGroupId,
        copy: PartitionKey,
        index: LogIndex,
    ) -> Option<Holding> {
        let log = &mut self.groups.get_mut(target)?.log;
        let (voters, own) = (log.replica.voters(), log.replica.node());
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
        let draft = log.stores.moves.draft(copy).map(|it| (it.sum, it.bytes.len() as u64));
        let end = log.partitions.by_key(copy)?.high_watermark();
        Some(Holding { end, is_in_sync, draft, adoption })
    }
}

/// Whether producers are held back in this group. An excerpt must not overtake them.
fn is_busy(log: &mut Log, now: Time) -> bool {
    log.settled.write_throttle.holds(now) || log.is_too_far_ahead()
}

fn would_fill(DiskSpace { total, free }: DiskSpace, bytes: u64) -> bool {
    let [total, free, bytes] = [total, free, bytes].map(u128::from);
    let used = total.saturating_sub(free) + bytes;
    100 * used > DISK_PERCENT_MAX * total && 100 * bytes > NEGLIGIBLE_PERCENT * free
}

/// Queues for the journal what fits of an offer.
///
/// # Errors
/// Why the move must be cancelled.
fn take(
    log: &mut Log,
    key: PartitionKey,
    log_start: Offset,
    offer: Offer,
) -> Result<(), Cancellation> {
    let Some(copy) = log.partitions.by_key(key) else { return Ok(()) };
    let (records, excerpt, bytes) = match offer {
        Offer::Excerpt(excerpt) if fits(&excerpt, copy)? => {
            let begins = !log.stores.moves.is_copying(key);
            let bytes = excerpt.batches.len();
            (Vec::from_iter(begins.then_some(Record::Copying(key))), Some((key, excerpt)), bytes)
        }
        Offer::Image(part) if follows(&part, log, copy)? => {
            let bytes = part.bytes.len();
            (vec![Record::Image(key, log.replica.term(), part)], None, bytes)
        }
        _ => return Ok(()),
    };
    if log.refuses_records(bytes) {
        return Err(Cancellation::NoSpace);
    }
    let offset = log_start.min(copy.high_watermark());
    if offset > copy.log_start() {
        log.control.push(ControlItem::LogStart { partition: key, offset, request: None });
    }
    log.record_moves(&records, excerpt);
    Ok(())
}

fn fits(excerpt: &Excerpt, copy: &Partition) -> Result<bool, Cancellation> {
    match excerpt.from == copy.log_end() {
        true if !excerpts::is_intact(excerpt) => Err(Cancellation::Misfit),
        fits => Ok(fits),
    }
}

/// Whether a part of an image is the next one. The last part must make an image that fits the copy,
/// since no replica can refuse it once it is committed.
fn follows(part: &ImagePart, log: &Log, copy: &Partition) -> Result<bool, Cancellation> {
    let draft = log.stores.moves.draft(copy.key).filter(|draft| draft.is_followed_by(part));
    let earlier = match (log.stores.moves.arrivals().get(&copy.key), draft) {
        // This attempt may have finished by now, so no late image may replace its state.
        (Some(Arrival::Adopted { attempt, .. }), _) if *attempt >= part.attempt => {
            return Ok(false);
        }
        _ if part.at == 0 => &[][..],
        (_, Some(draft)) => &draft.bytes,
        (_, None) => return Ok(false),
    };
    if !part.is_last {
        return Ok(true);
    }
    let bytes = [earlier, &part.bytes].concat();
    let image = Image::decode(&bytes).ok().filter(|_| checksum(&bytes) == part.sum);
    let image = image.ok_or(Cancellation::Misfit)?;
    if image.epochs.end != copy.log_end() {
        return Ok(false);
    }
    let (_, queues) = moves::contents(&image).or(Err(Cancellation::Misfit))?;
    // A transaction whose marker was deleted before it was copied has no records either.
    let has_open = copy.open_transactions().any(|(_, first)| first >= image.log_start);
    if has_open || queues.iter().any(|(id, _)| id.partition != copy.key) {
        return Err(Cancellation::Misfit);
    }
    let others = log.stores.queues.iter().len() - log.stores.queues.ids_of(copy.key).count();
    match queues.iter().len() {
        count @ 1.. if others + count > QUEUES_MAX => Err(Cancellation::TooManyQueues),
        _ => Ok(true),
    }
}

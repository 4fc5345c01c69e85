//! A mirror's requests to move a log start, while they wait for a read barrier on the catalog.
//!
//! A promoted topic no longer follows the deletions of its source. But a leader may not have heard
//! of the promotion yet. So it only deletes records for a mirror if the topic is still mirrored in
//! a catalog that was confirmed to be current after the request arrived.

use bytes::Bytes;

use super::checks::Checked;
use super::mirror::IS_OPEN;
use super::{Produce, ProduceOptions, ProduceState};
use crate::shard::log::outcome::ProduceOutcome;
use crate::shard::log::request_queue::ProduceAnswer;
use hutong_protocol::kafka::mirror::MIRROR_ACKS;
use hutong_protocol::limits::PENDING_RESPONSES_MAX;
use hutong_protocol::model::ids::{PartitionKey, TopicId};
use hutong_protocol::model::time::Time;

/// A mirror's request to delete the first records of a partition.
pub(super) struct MirrorTrim {
    pub topic: TopicId,
    pub partition: usize,
    pub key: PartitionKey,
    /// The mirror's data for the partition. It has no batches, and only names the new log start.
    pub copied_range: Bytes,
    pub arrived: Time,
    pub deadline: Time,
    pub answer: ProduceAnswer,
}

impl ProduceState {
    /// Whether any deletion of a mirror waits until the catalog is confirmed to be current.
    #[inline(always)]
    pub(crate) fn has_mirror_trims(&self) -> bool {
        !self.mirror_trims.is_empty()
    }

    /// When the next waiting deletion of a mirror times out.
    #[inline(always)]
    pub(crate) fn next_deadline(&self) -> Option<Time> {
        self.mirror_trims.iter().map(|trim| trim.deadline).min()
    }
}

impl Produce<'_> {
    #[cold]
    pub(super) fn hold_mirror_trim(&mut self, trim: MirrorTrim) {
        if self.state.mirror_trims.len() >= PENDING_RESPONSES_MAX {
            return self.answer(trim.answer, ProduceOutcome::TimedOut);
        }
        self.state.mirror_trims.push(trim);
        self.state.has_waiters = true;
    }

    /// Queues or refuses the deletions that arrived by `confirmed`, the latest time at which the
    /// shard's catalog is proven to have been current. Fails those whose deadline has passed.
    /// Returns whether any deletion has stopped waiting.
    #[cold]
    pub(crate) fn release_mirror_trims(&mut self, confirmed: Option<Time>, now: Time) -> bool {
        let is_confirmed = |trim: &MirrorTrim| confirmed.is_some_and(|at| trim.arrived <= at);
        let is_due = |trim: &mut MirrorTrim| is_confirmed(trim) || trim.deadline <= now;
        let due = Vec::from_iter(self.state.mirror_trims.extract_if(.., is_due));
        let has_any = !due.is_empty();
        for trim in due {
            let place = if is_confirmed(&trim) {
                self.place_of(&trim)
            } else {
                Err(ProduceOutcome::TimedOut)
            };
            let MirrorTrim { copied_range, deadline, answer, .. } = trim;
            match place {
                Ok(checked) => {
                    let wait_ms = deadline.since(now).as_millis() as u32;
                    let wanted = ProduceOptions { acks: MIRROR_ACKS, wait_ms };
                    let records = 0..copied_range.len();
                    self.enqueue(now, wanted, &copied_range, records, checked, answer);
                }
                Err(outcome) => self.answer(answer, outcome),
            }
        }
        has_any
    }

    /// Finds the partition of a deletion again. Meanwhile its topic may have been promoted or
    /// deleted, and the partition may have moved or got another leader.
    fn place_of(&self, trim: &MirrorTrim) -> Result<Checked, ProduceOutcome> {
        let topic =
            self.catalog.topic_by_id(&trim.topic).ok_or(ProduceOutcome::UnknownPartition)?;
        if !topic.config.is_mirror {
            return Err(IS_OPEN);
        }
        let find = || {
            let placement = topic.partitions.get(trim.partition)?;
            let group = self.groups.index(placement.group)?;
            let log = &self.groups.at(group).log;
            let slot = log.partitions.slot(trim.key).filter(|_| placement.key == trim.key)?;
            log.is_serving().then(|| Checked::at(group, slot, placement))
        };
        Ok(Checked { is_mirrored: true, ..find().ok_or(ProduceOutcome::Elsewhere)? })
    }
}

//! The read barrier that retention, compaction and each kind of expiry must pass before they
//! delete.
//!
//! A write waits for a majority, but a single node decides on a deletion. That node may have old
//! settings or a wrong clock. So code that deletes takes a barrier proof ([`BarrierProof`]), which
//! only this file can create.
//!
//! A *barrier proof* shows that the shard's catalog was current at some moment. It works like
//! Raft's read index. A shard first notes where its partitions end. Then it asks for a
//! *confirmation* that its catalog has every change which was committed until then
//! (`control/confirmations`). Deletions are judged as of that moment. So a record that was
//! acknowledged after a change of settings is never deleted by the old settings, and an old proof
//! only delays a deletion. No lease is needed.
//!
//! Clocks that agree may still be wrong together, and a single node has no other clock to compare
//! with. So ages are also measured by `age_clock`, which leaves out the jumps of the confirmed
//! time.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::metadata::Trashed;
use crate::metadata::settings::retention_rules::{Limit, RetentionRules};
use crate::partition::Partition;
use crate::partition::index::Retention;
use crate::shard::boundary::config::ShardConfig;
use crate::shard::log::Log;
use crate::shard::log::age_clock::AgeClock;
use crate::shard::log::partitions::PartitionSlot;
use crate::shard::log::retention::Retained;
use hutong_protocol::model::ids::{FirstKey, PartitionKey, RaftGroupId};
use hutong_protocol::model::position::Offset;
use hutong_protocol::model::time::{Now, Time, Wallclock};

/// A shard warns the operator after it has waited this long for a majority to confirm its catalog
/// and its clock.
pub(crate) const PROOF_OVERDUE: Duration = Duration::from_secs(60);

/// The end of a partition at the moment when the shard asked for a confirmation of its catalog.
#[derive(Clone, Copy, Debug)]
struct BarrierEnd {
    key: PartitionKey,
    high_watermark: Offset,
    bytes_appended: u64,
}

/// The ends of all partitions, by group and slot.
type BarrierEnds = BTreeMap<RaftGroupId, Vec<Option<BarrierEnd>>>;

/// The ends of a shard's partitions at the moment when it asked for a confirmation of its catalog.
#[derive(Debug)]
struct Noted {
    at: Time,
    ends: BarrierEnds,
}

/// The read barrier of one shard. It keeps the confirmations of the shard's catalog, and turns them
/// into the proofs that deletions need.
#[derive(Debug)]
pub(crate) struct ReadBarrier {
    /// Whether this node is the only one in the cluster. Its catalog is then always current, and
    /// needs no confirmation.
    is_alone: bool,
    /// Whether the node was started with options that keep records longer, and the catalog doesn't
    /// have these options yet. Nothing is deleted meanwhile.
    pub lacks_options: bool,
    /// Whether the node serves a backup, in which nothing may be deleted.
    is_frozen: bool,
    asked: Option<Noted>,
    confirmed: Option<Noted>,
    /// The time of the last confirmation, if a majority's clocks agreed with it.
    agreed: Option<Now>,
    /// Since when the shard has waited for a confirmation of both its catalog and its clock.
    lacks_since: Option<Time>,
    /// Measures ages. It is only given times that a majority has confirmed, unless this node is the
    /// only one.
    pub clock: AgeClock,
}

/// Proof that the shard's catalog was current at some moment.
#[derive(Clone, Copy, Debug)]
pub struct BarrierProof<'a> {
    at: Time,
    agreed: Option<Now>,
    clock: &'a AgeClock,
    /// The ends of the partitions at the moment for which the catalog was confirmed to be current.
    /// `None` if this node is the only one, since its catalog is always current.
    ends: Option<&'a BarrierEnds>,
}

impl ReadBarrier {
    /// The read barrier of a shard that has just started.
    pub fn new(config: &ShardConfig, now: Time) -> ReadBarrier {
        ReadBarrier {
            is_alone: false,
            lacks_options: false,
            is_frozen: config.is_frozen,
            asked: None,
            confirmed: None,
            agreed: None,
            lacks_since: None,
            clock: AgeClock::new(config.ages.clone(), config.is_alone(), now),
        }
    }

    /// Notes whether this node is the only one that can change the catalog.
    pub fn set_alone(&mut self, is_alone: bool) {
        self.is_alone = is_alone;
        if is_alone {
            self.lacks_since = None;
        }
    }

    /// Whether this node is the only one in the cluster, so that its catalog needs no
    /// confirmations.
    pub fn is_alone(&self) -> bool {
        self.is_alone
    }

    /// Notes the ends of the partitions. Returns whether the shard must ask for a confirmation now.
    /// It does nothing and returns false if one is pending, or if this node is the only one.
    pub fn note<'a>(&mut self, logs: impl Iterator<Item = &'a Log>, now: Time) -> bool {
        if self.is_alone || self.asked.is_some() {
            return false;
        }
        let ends = logs.map(|log| {
            let slots = (0..log.partitions.slot_count() as u32).map(PartitionSlot);
            (log.id, slots.map(|slot| log.partitions.get(slot).map(BarrierEnd::of)).collect())
        });
        self.asked = Some(Noted { at: now, ends: ends.collect() });
        self.lacks_since.get_or_insert(now);
        true
    }

    /// Notes that the catalog is confirmed. The shard must have applied all changes of the catalog
    /// that the confirmation covers. `agreed` is the confirmed time, if a majority's clocks
    /// agreed.
    pub fn confirm(&mut self, agreed: Option<Now>) {
        self.confirmed = self.asked.take();
        self.agreed = agreed;
        if agreed.is_some() {
            self.lacks_since = None;
        }
    }

    /// The newest proof that the shard's catalog was current, if there has been any.
    pub fn proof(&self, now: Now) -> Option<BarrierProof<'_>> {
        if self.lacks_options || self.is_frozen {
            return None;
        }
        let clock = &self.clock;
        if self.is_alone {
            return Some(BarrierProof { at: now.time, agreed: Some(now), clock, ends: None });
        }
        let noted = self.confirmed.as_ref()?;
        Some(BarrierProof { at: noted.at, agreed: self.agreed, clock, ends: Some(&noted.ends) })
    }

    /// For how long the shard has waited for a confirmation, or for clocks that agree.
    pub fn waited(&self, now: Time) -> Duration {
        self.lacks_since.map_or(Duration::ZERO, |since| now.since(since))
    }
}

impl BarrierEnd {
    fn of(partition: &Partition) -> BarrierEnd {
        BarrierEnd {
            key: partition.key,
            high_watermark: partition.high_watermark(),
            bytes_appended: partition.index.bytes_appended(),
        }
    }
}

impl BarrierProof<'_> {
    /// The moment at which the catalog was current, by the steady clock.
    pub fn at(&self) -> Time {
        self.at
    }

    /// The time of day at which the catalog was current. `None` if no majority's clocks agreed, and
    /// then nothing may be deleted because of its age. This time may have jumped, so use
    /// [`BarrierProof::ago`] for ages.
    pub fn wallclock(&self) -> Option<Wallclock> {
        self.agreed.map(|agreed| agreed.wallclock)
    }

    /// Whether nothing of a partition may be deleted because of its age, since it was restored
    /// lately.
    pub fn spares(&self, key: FirstKey) -> bool {
        self.clock.spares(key)
    }

    /// Whether a deleted topic's time in the trash had run out at the moment of this proof.
    pub(crate) fn has_expired(&self, trashed: &Trashed) -> bool {
        self.agreed.is_some_and(|now| self.clock.has_expired(now, trashed))
    }

    /// The offset from which on a partition's records were committed after its catalog was
    /// confirmed. Those records must not be deleted yet.
    pub fn end(&self, log: &Log, partition: &Partition) -> Offset {
        self.noted(log, partition).map_or(Offset(0), |end| end.high_watermark)
    }

    /// Turns a partition's limits of age (`ms`) and size (`bytes`) into the rule for what it must
    /// keep. Bytes that were appended after the moment of this proof don't count towards the size,
    /// so they push no older ones out.
    pub(crate) fn retention(
        &self,
        log: &Log,
        stored: &Retained<'_>,
        rules: RetentionRules,
        Limit { ms, bytes }: Limit,
    ) -> Retention {
        let partition = stored.partition;
        let with_newer = |bytes: u64| {
            let then = self.noted(log, partition)?.bytes_appended;
            Some(bytes.saturating_add(partition.index.bytes_appended().saturating_sub(then)))
        };
        let before = |(now, ms)| self.clock.expired_before(now, ms, stored, rules);
        let timestamp = self.agreed.zip(ms).and_then(before);
        Retention { timestamp, bytes: bytes.and_then(with_newer) }
    }

    /// The timestamp before which something was `ms` milliseconds old at the moment of this proof.
    /// Jumps of the clock don't count. `None` without `ms`, or if the clocks disagreed.
    pub fn ago(&self, ms: Option<i64>) -> Option<i64> {
        Some(self.clock.ago(self.agreed?, ms?))
    }

    /// Like [`BarrierProof::ago`], but clock jumps add to the age. It is for work that must be done
    /// by a deadline, where late is worse than early.
    pub fn ago_with_jumps(&self, ms: i64) -> Option<i64> {
        Some(self.wallclock()?.0.saturating_sub(ms))
    }

    fn noted(&self, log: &Log, partition: &Partition) -> Option<BarrierEnd> {
        let Some(ends) = self.ends else { return Some(BarrierEnd::of(partition)) };
        let PartitionSlot(slot) = log.partitions.slot(partition.key)?;
        ends.get(&log.id)?.get(slot as usize)?.filter(|end| end.key == partition.key)
    }
}

//! The gate through which retention, compaction and each kind of expiry must go.
//!
//! A write waits for a majority, but one node decides on a deletion. That node may have old
//! settings or a wrong clock. So code that deletes takes [`Evidence`], which only this file makes.
//!
//! A shard first notes where its partitions end. Then it asks for a *confirmation*: that its
//! catalog has every change which was committed until then (`cluster/confirmations`). Deletions are
//! judged as of that moment. So a record that was acknowledged after a change of settings is never
//! deleted by the old ones, and old evidence only makes a deletion late. No lease is needed.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::partition::Partition;
use crate::partition::index::Retention;
use crate::shard::log::Log;
use crate::shard::log::partitions::PartitionSlot;
use hutong_protocol::model::ids::{PartitionKey, RaftGroupId};
use hutong_protocol::model::position::Offset;
use hutong_protocol::model::time::{Now, Time, Wallclock};

/// After a shard has lacked evidence for this long, it tells the operator.
pub(crate) const EVIDENCE_OVERDUE: Duration = Duration::from_secs(60);

/// Where a partition ended when the shard asked.
#[derive(Clone, Copy, Debug)]
struct End {
    key: PartitionKey,
    high_watermark: Offset,
    bytes_appended: u64,
}

/// The ends of all partitions, by group and slot.
type Ends = BTreeMap<RaftGroupId, Vec<Option<End>>>;

/// The notes that a shard took before it asked for a confirmation.
#[derive(Debug)]
struct Noted {
    at: Time,
    ends: Ends,
}

/// The confirmations of one shard.
#[derive(Debug, Default)]
pub(crate) struct Gate {
    /// A node without others confirms itself at every moment.
    is_alone: bool,
    asked: Option<Noted>,
    confirmed: Option<Noted>,
    /// The time of day of the last confirmation, if a majority's clocks agreed with it.
    agreed: Option<Wallclock>,
    /// When the shard first asked for evidence that hasn't come in full.
    lacks_since: Option<Time>,
}

/// Proof that the shard's catalog was current at some moment.
#[derive(Clone, Copy, Debug)]
pub struct Evidence<'a> {
    at: Time,
    agreed: Option<Wallclock>,
    /// `None` if the moment is now.
    ends: Option<&'a Ends>,
}

impl Gate {
    /// Notes whether this node is the only one that can change the catalog.
    pub fn set_alone(&mut self, is_alone: bool) {
        self.is_alone = is_alone;
        if is_alone {
            self.lacks_since = None;
        }
    }

    /// Whether the shard needs no confirmations.
    pub fn is_alone(&self) -> bool {
        self.is_alone
    }

    /// Notes the ends of the partitions. Returns whether the shard must ask for a confirmation
    /// now, which it needn't while it waits for one.
    pub fn note<'a>(&mut self, logs: impl Iterator<Item = &'a Log>, now: Time) -> bool {
        if self.is_alone || self.asked.is_some() {
            return false;
        }
        let ends = logs.map(|log| {
            let slots = (0..log.partitions.slot_count() as u32).map(PartitionSlot);
            (log.id, slots.map(|slot| log.partitions.get(slot).map(End::of)).collect())
        });
        self.asked = Some(Noted { at: now, ends: ends.collect() });
        self.lacks_since.get_or_insert(now);
        true
    }

    /// The confirmation has come, after all changes of the catalog that it covers.
    pub fn confirm(&mut self, agreed: Option<Wallclock>) {
        (self.confirmed, self.agreed) = (self.asked.take(), agreed);
        self.lacks_since.take_if(|_| agreed.is_some());
    }

    /// The newest evidence, if there has been any.
    pub fn evidence(&self, now: Now) -> Option<Evidence<'_>> {
        if self.is_alone {
            return Some(Evidence { at: now.time, agreed: Some(now.wallclock), ends: None });
        }
        let noted = self.confirmed.as_ref()?;
        Some(Evidence { at: noted.at, agreed: self.agreed, ends: Some(&noted.ends) })
    }

    /// For how long the shard has waited for a confirmation, or for clocks that agree.
    pub fn waited(&self, now: Time) -> Duration {
        self.lacks_since.map_or(Duration::ZERO, |since| now.since(since))
    }
}

impl End {
    fn of(partition: &Partition) -> End {
        End {
            key: partition.key,
            high_watermark: partition.high_watermark(),
            bytes_appended: partition.index.bytes_appended(),
        }
    }
}

impl Evidence<'_> {
    /// Its moment by the steady clock.
    pub fn at(&self) -> Time {
        self.at
    }

    /// Its time of day. Without one, the clocks didn't agree, and nothing goes because of its age.
    pub fn wallclock(&self) -> Option<Wallclock> {
        self.agreed
    }

    /// The offset from which on a partition's records are newer than this evidence, and must stay.
    pub fn end(&self, log: &Log, partition: &Partition) -> Offset {
        self.noted(log, partition).map_or(Offset(0), |end| end.high_watermark)
    }

    /// What a partition must keep under limits of its age and its size. Bytes that are newer than
    /// this evidence push no older ones out.
    pub(crate) fn retention(
        &self,
        log: &Log,
        partition: &Partition,
        ms: Option<i64>,
        bytes: Option<u64>,
    ) -> Retention {
        let with_newer = |bytes: u64| {
            let then = self.noted(log, partition)?.bytes_appended;
            Some(bytes.saturating_add(partition.index.bytes_appended().saturating_sub(then)))
        };
        Retention { timestamp: self.ago(ms), bytes: bytes.and_then(with_newer) }
    }

    /// The timestamp before which records were older than this.
    pub fn ago(&self, ms: Option<i64>) -> Option<i64> {
        Some(self.agreed?.0.saturating_sub(ms?))
    }

    fn noted(&self, log: &Log, partition: &Partition) -> Option<End> {
        let Some(ends) = self.ends else { return Some(End::of(partition)) };
        let PartitionSlot(slot) = log.partitions.slot(partition.key)?;
        ends.get(&log.id)?.get(slot as usize)?.filter(|end| end.key == partition.key)
    }
}

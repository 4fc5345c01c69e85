//! What a look at a group's partitions has found for its plan.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::dense::jobs::rewrite::Round;
use crate::dense::jobs::settler::Settler;
use crate::shard::log::settled::Waits;
use crate::shard::peers::settled_wire::CleanedAsked;
use hutong_protocol::model::ids::PartitionKey;
use hutong_protocol::model::position::Position;

/// A review that is under way.
#[derive(Debug, Default)]
pub(super) struct Review {
    /// The slot with which it goes on.
    pub next: usize,
    /// `None` once the pass is planned.
    pub unsettled: Option<Unsettled>,
    /// The partitions whose tombstones only wait for other members.
    pub ripe: Vec<CleanedAsked>,
    /// The most pressing rounds.
    pub due: Vec<Due>,
    pub waits: Vec<(PartitionKey, Waits)>,
    pub bucket: ForBucket,
}

/// The leader's notes about the bucket.
#[derive(Debug, Default)]
pub(super) struct ForBucket {
    /// The partitions that take part in the next packs, by the class of their retention.
    pub classes: BTreeMap<Option<u32>, Unpacked>,
    /// The settled bytes that aren't in the bucket, also those of the other partitions.
    pub bytes: u64,
    /// The partitions whose packed records are all deleted.
    pub emptied: Vec<PartitionKey>,
}

/// Partitions that may share a pack.
#[derive(Debug, Default)]
pub(super) struct Unpacked {
    pub keys: Vec<PartitionKey>,
    /// Their bytes that aren't on their way yet.
    pub bytes: u64,
    /// The longest time that one has waited, since it takes part.
    pub waited: Duration,
}

/// The notes for the next pass.
#[derive(Debug, Default)]
pub(super) struct Unsettled {
    /// The first entry that a partition needs.
    pub oldest: Position,
    /// The journal was committed and on disk up to here when the review began.
    pub limit: Position,
    /// Whether a checkpoint would let tombstones go.
    pub merits_checkpoint: bool,
    /// The partitions of a pass over a whole segment, and those that must not wait for one.
    pub all: Vec<Settler>,
    pub early: Vec<Settler>,
}

/// A partition whose compaction is due.
#[derive(Debug)]
pub(super) struct Due {
    /// Whether it is late, and its dirty ratio.
    pub rank: (bool, u32),
    pub key: PartitionKey,
    pub round: Round,
}

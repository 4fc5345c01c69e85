//! What a look at a group's partitions has found for its plan.

use crate::dense::jobs::rewrite::Round;
use crate::dense::jobs::settle::Settler;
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

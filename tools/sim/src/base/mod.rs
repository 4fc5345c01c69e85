//! Plain types that all other parts use.
//!
//! `options` has the options of a run, and `plan` what its seed decides with the help of `random`.
//! `events` is the queue of future events, and `trace` records past ones. `ids` names shards and
//! partitions. `lie` lists the planted bugs, and `move_lies` and `trash_lies` plant those of moves
//! and of the trash. `report` has the results of a run. `tiers` is the part of a plan that concerns
//! tiered storage. `lasting` names the faults that don't pass by themselves. `peer_frames` reads
//! what nodes send each other.

mod events;
mod ids;
mod lasting;
pub mod lie;
pub mod move_lies;
mod options;
pub mod peer_frames;
mod plan;
mod random;
mod report;
mod tiers;
mod trace;
pub mod trash_lies;

pub use events::{BucketStep, Event, Events, Fault, ShardEvent};
pub use ids::{PartitionId, ShardAddress, name};
pub use lasting::Lasting;
pub use lie::Lie;
pub use options::Options;
pub use plan::{Applications, MS, Plan, RACKS, RARE, SECOND, SEGMENT_BYTES_TINY};
pub use random::Random;
pub use report::Report;
pub use tiers::Tiers;
pub use trace::Trace;

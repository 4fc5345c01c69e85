//! Plain types that all other parts use.
//!
//! `plan` has the options of a run and what its seed decides, and `random` makes these decisions.
//! `events` is the queue of future events, and `trace` records past ones. `ids` names shards and
//! partitions. `lie` lists the planted bugs, and `report` has the results of a run.
//! `tiers` is the part of a plan that concerns tiered storage. `lasting` names the faults that
//! don't pass by themselves.

mod events;
mod ids;
mod lasting;
pub mod lie;
mod plan;
mod random;
mod report;
mod tiers;
mod trace;

pub use events::{BucketStep, Event, Events, Fault, ShardEvent};
pub use ids::{PartitionId, ShardAddress, name};
pub use lasting::Lasting;
pub use lie::Lie;
pub use plan::{MS, Options, Plan, RACKS, RARE, SECOND, SEGMENT_BYTES_TINY};
pub use random::Random;
pub use report::Report;
pub use tiers::Tiers;
pub use trace::Trace;

//! The reports of a shard about itself.
//!
//! `numbers` has the values for the metrics, `topics` the sizes of topics, `lag` the data for the
//! lag of consumer groups, `queues` that of share groups, `stats` the numbers for the web UI,
//! `readiness` those for `/ready`, and `bucket` the facts that the maintenance of the bucket needs.
//! `limits` has the use of limits, `backup` what backups ask for, and `facts` the rest that the
//! node and the simulator ask.

mod backup;
pub mod bucket;
mod facts;
pub mod lag;
mod limits;
pub mod numbers;
pub mod queues;
pub mod readiness;
pub mod stats;
pub mod topics;

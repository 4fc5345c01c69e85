//! What a shard tells about itself.
//!
//! `numbers` has the values for the metrics, `topics` the sizes of topics, `lag` the data for the
//! lag of consumer groups, `queues` that of share groups, `pulse` the numbers for the page,
//! `readiness` those for `/ready`, and `bucket` what the upkeep of the bucket needs.

pub mod bucket;
pub mod lag;
pub mod numbers;
pub mod pulse;
pub mod queues;
pub mod readiness;
pub mod topics;

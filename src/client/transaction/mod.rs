//! Questions about transactions, and their abort.
//!
//! - `ids`: asks coordinators about transactional ids
//! - `partitions`: asks leaders about the transactions that are open in their partitions
//! - `abort`: aborts one, by its id or by its place

pub mod abort;
pub mod ids;
pub mod partitions;

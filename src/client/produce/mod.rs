//! An idempotent producer.
//!
//! - `entry`: a record that is to be sent
//! - `backlog`: the records that wait for one partition
//! - `sender`: sends them to the leaders, and tells its caller of each acknowledgement

mod backlog;
mod entry;
mod sender;

pub use entry::OutgoingRecord;
pub use sender::{Receipts, SendOptions, Sender, new_producer};

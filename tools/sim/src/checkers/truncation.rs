//! Checks that a leader epoch never ends below an offset that a consumer has read in it, and that
//! a leader knows each such epoch. Otherwise, the consumer takes the log for truncated, and rewinds
//! or resets its position.

use crate::base::{PartitionId, name};
use crate::kafka::LastRead;

/// A leader has answered OffsetForLeaderEpoch with this epoch and its end.
///
/// # Errors
/// If the answer contradicts what the consumer has read.
pub fn told(partition: &PartitionId, read: LastRead, epoch: i32, end: i64) -> Result<(), String> {
    if (0..=read.epoch).contains(&epoch) && end >= read.end {
        return Ok(());
    }
    Err(format!(
        "truncation: a consumer of {} has {read:?}, and is told that epoch {epoch} ends at {end}",
        name(partition)
    ))
}

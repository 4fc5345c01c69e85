//! Keeps the records of a request small enough to be written together.

use super::group::ConsumerGroup;
use super::request::{CallOutcome, Env, ErrorKind, GroupError};
use crate::coordinator::record::Record;
use hutong_protocol::limits::{CONSUMER_GROUP_BATCH_BYTES_MAX, MEMBER_STRING_BYTES_MAX};

impl ConsumerGroup {
    /// Makes a request to the group. If the resulting records are too large to be written together,
    /// undoes them and returns an error.
    pub fn ask<T>(
        &mut self,
        id: &str,
        env: &Env<'_>,
        ask: impl FnOnce(&mut ConsumerGroup) -> CallOutcome<Result<T, GroupError>>,
    ) -> CallOutcome<Result<T, GroupError>> {
        if batch_bytes_bound(self, env) <= CONSUMER_GROUP_BATCH_BYTES_MAX {
            return ask(self);
        }
        let before = self.clone();
        let outcome = ask(self);
        if fits(id, &outcome) {
            return outcome;
        }
        *self = before;
        CallOutcome { records: Vec::new(), answer: Err(too_large()) }
    }
}

/// Whether the records of a call are small enough to be written together.
pub fn fits<T>(id: &str, outcome: &CallOutcome<T>) -> bool {
    let mut bytes = Vec::new();
    let record = Record::Modern { group: id.to_owned(), records: outcome.records.clone() };
    record.encode(&mut bytes);
    bytes.len() <= CONSUMER_GROUP_BATCH_BYTES_MAX
}

/// The error for a request whose records are too large to be written together.
pub fn too_large() -> GroupError {
    let message = format!(
        "What the group's members are assigned would take more than the \
         {CONSUMER_GROUP_BATCH_BYTES_MAX} bytes that can be written at once. Use several groups."
    );
    GroupError::new(ErrorKind::GroupMaxSizeReached, message)
}

/// An upper bound for the size of a call's records. It includes what a member may state in one
/// frame, and a target for every member. It also includes the partitions of one member, at worst of
/// topics with a single partition each.
fn batch_bytes_bound(group: &ConsumerGroup, env: &Env<'_>) -> usize {
    const PARTITION_BYTES: usize = 16 + 4 + 4;
    let members = group.state().members().len() + 1;
    (4 << 20)
        + 3 * PARTITION_BYTES * env.topics.partitions()
        + members * (MEMBER_STRING_BYTES_MAX + 64)
}

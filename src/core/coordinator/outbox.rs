//! The answers and records that a coordinator has decided.

use std::rc::Rc;

use super::classic::Answer;
use super::record::Record;
use crate::replicated;

/// The step that follows once the assignment of the classic group with this id is applied.
#[derive(Debug)]
pub(crate) struct Assigned(pub Rc<str>);

pub(crate) type GroupFollowUp = replicated::FollowUp<Answer, Assigned>;
pub(crate) type GroupOutbox = replicated::Outbox<Answer, Assigned>;

impl GroupOutbox {
    /// Adds a record to be appended, and returns the number of its batch.
    pub(super) fn propose(&mut self, record: Record, then: GroupFollowUp) -> u64 {
        let batch = self.batch();
        record.encode(&mut batch.records);
        let number = batch.number;
        self.then(then);
        number
    }
}

//! Raft's read index protocol, by which a leader confirms that it hasn't been replaced.
//!
//! A *read index check* is a numbered heartbeat. It has passed once a majority has answered it in
//! the leader's term. It needs no clock and no room on a disk.

use raft::ReadState;

use crate::replica::Replica;

/// The number of a read index check. When a check passes, all earlier ones count as passed, too.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ReadIndexCheck(u64);

/// The last read index checks that a replica has begun and passed.
#[derive(Debug, Default)]
pub(super) struct ReadIndexChecks {
    begun: ReadIndexCheck,
    passed: ReadIndexCheck,
}

impl ReadIndexChecks {
    /// Notes that a majority has answered a check.
    #[cold]
    pub fn on_passed(&mut self, state: &ReadState) {
        let number =
            state.request_ctx[..].try_into().expect("it comes from `begin_read_index_check`");
        self.passed = ReadIndexCheck(u64::from_le_bytes(number));
    }
}

impl Replica {
    /// The first check that hasn't begun yet. A caller must wait for this one, since an earlier
    /// check may have been answered before the caller's request arrived.
    pub(crate) fn next_read_index_check(&self) -> ReadIndexCheck {
        ReadIndexCheck(self.read_index_checks.begun.0 + 1)
    }

    /// Begins a check, and returns false if it had begun already. This replica must lead, and must
    /// have committed an entry of its term. Raft repeats the check with each heartbeat.
    pub(crate) fn begin_read_index_check(&mut self, check: ReadIndexCheck) -> bool {
        let is_new = check > self.read_index_checks.begun;
        if is_new {
            self.read_index_checks.begun = check;
            self.raw.read_index(check.0.to_le_bytes().to_vec());
            self.after_call();
        }
        is_new
    }

    /// Whether a majority still followed this replica after the check had begun.
    pub(crate) fn has_passed(&self, check: ReadIndexCheck) -> bool {
        check <= self.read_index_checks.passed
    }
}

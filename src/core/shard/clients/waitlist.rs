//! The requests that wait for the leaders of one kind of replicated state.

use std::collections::BTreeMap;

use crate::replicated::Caller;
use crate::shard::boundary::request_ids::Ticket;
use hutong_protocol::model::ids::RaftGroupId;
use hutong_protocol::model::time::Time;

/// A request that waits for the leaders of one or more groups.
#[derive(Debug)]
pub(crate) struct Waiting<Reply> {
    pub ticket: Ticket,
    /// The response that is sent once nothing is missing.
    pub reply: Reply,
    /// The groups that it waits for. A group is listed once for each missing answer.
    pub missing: Vec<RaftGroupId>,
    /// The request's deadline, or `Time::NEVER` if the leaders answer in time by themselves.
    pub until: Time,
}

/// The waiting requests, in the order in which they came.
#[derive(Debug)]
pub(crate) struct Waitlist<Reply> {
    pub requests: BTreeMap<Caller, Waiting<Reply>>,
    next_caller: u64,
    /// No request has an earlier deadline.
    next_check: Time,
    /// The groups whose leaders have gone, each with the first caller that came after that.
    deposed: Vec<(RaftGroupId, Caller)>,
}

impl<Reply> Default for Waitlist<Reply> {
    fn default() -> Self {
        let (requests, deposed) = (BTreeMap::new(), Vec::new());
        Waitlist { requests, next_caller: 0, next_check: Time::NEVER, deposed }
    }
}

impl<Reply> Waitlist<Reply> {
    /// The caller that the next call of `add` is for.
    pub(super) fn next_caller(&self) -> Caller {
        Caller(self.next_caller)
    }

    /// Takes a caller that no later request will be. Its answers are dropped unless it is added.
    pub(crate) fn take_caller(&mut self) -> Caller {
        let caller = self.next_caller();
        self.next_caller += 1;
        caller
    }

    pub(super) fn add(&mut self, waiting: Waiting<Reply>) -> Caller {
        let caller = self.take_caller();
        self.next_check = self.next_check.min(waiting.until);
        self.requests.insert(caller, waiting);
        caller
    }

    /// A group's leader has answered. Returns the request, if it waited for that.
    pub(super) fn answered(
        &mut self,
        group: RaftGroupId,
        caller: Caller,
    ) -> Option<&mut Waiting<Reply>> {
        let waiting = self.requests.get_mut(&caller)?;
        let at = waiting.missing.iter().position(|missing| *missing == group)?;
        waiting.missing.swap_remove(at);
        Some(waiting)
    }

    /// The requests that wait for a group now will get no answer from it.
    pub(crate) fn on_leader_gone(&mut self, group: RaftGroupId) {
        if !self.requests.is_empty() {
            self.deposed.push((group, self.next_caller()));
        }
    }

    /// Removes the requests whose leader has gone. Nobody here knows what becomes of them, so their
    /// clients must ask the new leader.
    #[inline]
    pub(super) fn take_orphans(&mut self) -> Vec<Waiting<Reply>> {
        let mut orphans = Vec::new();
        for (group, before) in self.deposed.drain(..) {
            let lost =
                self.requests.extract_if(..before, |_, waiting| waiting.missing.contains(&group));
            orphans.extend(lost.map(|(_, waiting)| waiting));
        }
        orphans
    }

    /// Removes the requests whose time is up.
    pub(super) fn take_late(&mut self, now: Time) -> Vec<Waiting<Reply>> {
        if self.next_check > now {
            return Vec::new();
        }
        let late = self.requests.extract_if(.., |_, waiting| waiting.until <= now);
        let late = late.map(|(_, waiting)| waiting).collect();
        self.next_check =
            self.requests.values().map(|waiting| waiting.until).fold(Time::NEVER, Time::min);
        late
    }

    /// When to call `take_late`.
    pub(super) fn next_deadline(&self) -> Option<Time> {
        Some(self.next_check).filter(|at| *at != Time::NEVER)
    }
}

//! The requests that wait for answers from the leaders of Raft groups. Consumer groups and
//! transactions each have one such list.

use std::collections::BTreeMap;

use crate::replicated::Caller;
use crate::shard::boundary::request_ids::RequestContext;
use hutong_protocol::model::ids::RaftGroupId;
use hutong_protocol::model::time::Time;

/// A request that waits for the leaders of one or more groups.
#[derive(Debug)]
pub(crate) struct WaitingRequest<Reply> {
    pub request_context: RequestContext,
    /// The response that is sent once all answers have come.
    pub reply: Reply,
    /// The Raft groups that the request waits for. A group is listed once for each missing answer.
    pub missing: Vec<RaftGroupId>,
    /// The request's deadline, or `Time::NEVER` if the leaders answer in time by themselves.
    pub until: Time,
}

/// The waiting requests, in the order in which they came.
#[derive(Debug)]
pub(crate) struct Waitlist<Reply> {
    pub requests: BTreeMap<Caller, WaitingRequest<Reply>>,
    next_caller: u64,
    /// A lower bound on the deadlines of all waiting requests.
    next_check: Time,
    /// The Raft groups that this shard has stopped leading, each with the next request id at that
    /// moment. Only requests with lower ids have waited for the old leader.
    deposed: Vec<(RaftGroupId, Caller)>,
}

impl<Reply> Default for Waitlist<Reply> {
    fn default() -> Self {
        let requests = BTreeMap::new();
        Waitlist { requests, next_caller: 0, next_check: Time::NEVER, deposed: Vec::new() }
    }
}

impl<Reply> Waitlist<Reply> {
    /// The id that the next added request will get.
    pub(super) fn next_caller(&self) -> Caller {
        Caller(self.next_caller)
    }

    /// Reserves an id that no later request will get. Answers for it are dropped unless a request
    /// is stored under it.
    pub(crate) fn take_caller(&mut self) -> Caller {
        let caller = self.next_caller();
        self.next_caller += 1;
        caller
    }

    pub(super) fn add(&mut self, waiting: WaitingRequest<Reply>) -> Caller {
        let caller = self.take_caller();
        self.next_check = self.next_check.min(waiting.until);
        self.requests.insert(caller, waiting);
        caller
    }

    /// Notes that a Raft group's leader has answered the request `caller`. Returns the request, if
    /// it waited for that answer.
    pub(super) fn answered(
        &mut self,
        group: RaftGroupId,
        caller: Caller,
    ) -> Option<&mut WaitingRequest<Reply>> {
        let waiting = self.requests.get_mut(&caller)?;
        let at = waiting.missing.iter().position(|missing| *missing == group)?;
        waiting.missing.swap_remove(at);
        Some(waiting)
    }

    /// Notes that this shard no longer leads a Raft group. The requests that wait for it now will
    /// get no answer, and `take_orphans` returns them.
    pub(crate) fn on_leader_gone(&mut self, group: RaftGroupId) {
        if !self.requests.is_empty() {
            self.deposed.push((group, self.next_caller()));
        }
    }

    /// Removes the requests that wait for a Raft group which this shard no longer leads. Their
    /// outcome is unknown here, so their clients must ask the new leader.
    #[inline]
    pub(super) fn take_orphans(&mut self) -> Vec<WaitingRequest<Reply>> {
        let mut orphans = Vec::new();
        for (group, before) in self.deposed.drain(..) {
            let lost =
                self.requests.extract_if(..before, |_, waiting| waiting.missing.contains(&group));
            orphans.extend(lost.map(|(_, waiting)| waiting));
        }
        orphans
    }

    /// Removes the requests whose time is up.
    pub(super) fn take_late(&mut self, now: Time) -> Vec<WaitingRequest<Reply>> {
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

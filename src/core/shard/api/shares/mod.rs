//! Share groups. This module translates between Kafka's protocol and `queues`.
//!
//! A ShareFetch or ShareAcknowledge request in progress is a *call*. Its acknowledgements are
//! carried out at once. A ShareFetch then acquires records. If there are none, it waits as a long
//! poll in the *line* (the FIFO wait list) of each of its queues. The response is sent when the
//! wait is over and the acknowledgements are committed.
//!
//! - `spot`: finds a queue with its settings, and says at which offset it begins
//! - `sessions`, `lines`: the share sessions, and the requests that wait at each queue
//! - `requests`: checks the two requests, and carries out their acknowledgements
//! - `calls`: a request from its start to its response
//! - `gather`, `taken`, `opened`: read and acquire records, and make slices of large batches
//! - `maintenance`, `letters`: expired locks, deleted subscriptions, and dead letters
//! - `survey`: samples each queue for the metrics and the log
//! - `members`: ShareGroupHeartbeat and ShareGroupDescribe
//! - `offsets`: DescribeShareGroupOffsets
//! - `jobs`: lists unfinished jobs for operators, and records which dead letters were sent back
//! - `snapshots`: exports snapshots of queues to a mirror, and imports them from one

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use crate::metadata::{Catalog, Command};
use crate::queues::QueueLeader;
use crate::queues::members::{CoordinatorStart, Members};
use crate::replicated::Caller;
use crate::shard::api::fetch::{FetchContext, Fetches, ReadFor};
use crate::shard::api::random::Random;
use crate::shard::boundary::config::ShardConfig;
use crate::shard::boundary::output::Output;
use crate::shard::clients::access::Sessions;
use crate::shard::clients::access::quotas::Quotas;
use crate::shard::clients::access::rights::Rights;
use crate::shard::clients::connections::Connections;
use crate::shard::cluster::view::ClusterView;
use crate::shard::peers::Peers;
use crate::shard::repair::Repairs;
use crate::shard::replication::groups::RaftGroups;
use calls::Call;
use hutong_protocol::model::ids::{ConnectionId, PartitionKey, RaftGroupId, TopicId};
use hutong_protocol::model::time::{Now, Time};
use lines::Lines;
use maintenance::Maintenance;
use offsets::Questions;
use opened::Opened;
use sessions::ShareSessions;
use survey::QueueSurvey;

mod calls;
mod gather;
mod jobs;
mod letters;
mod lines;
mod maintenance;
mod members;
mod offsets;
mod opened;
mod requests;
mod sessions;
mod snapshots;
mod spot;
mod survey;
mod taken;

pub(crate) use members::{check_empty, is_share_group};
pub(crate) use spot::Spot;

/// A shard's state between the requests of share groups.
#[derive(Debug, Default)]
pub(crate) struct Shares {
    /// Whether share groups have been used on this shard. Until then, a turn skips all their work.
    pub is_used: bool,
    /// Changes of the catalog to propose, for which no client waits.
    pub proposals: Vec<Command>,
    sessions: ShareSessions,
    lines: Lines,
    calls: BTreeMap<Caller, Box<Call>>,
    next_caller: u64,
    /// When each waiting share request times out.
    timers: BTreeSet<(Time, Caller)>,
    /// The share requests that have used up their work budget for this turn, and go on in the next.
    runnable: Vec<Caller>,
    opened: Opened,
    /// The Raft groups that this shard led at the last check.
    led: Vec<RaftGroupId>,
    /// The partitions that have got new records since the last turn.
    grown: Vec<PartitionKey>,
    /// The connections with share sessions that have closed since the last turn.
    closed: Vec<ConnectionId>,
    /// The share groups whose new subscription was proposed to the catalog and isn't applied yet,
    /// each with the time at which it may be proposed again.
    subscribing: BTreeMap<String, Time>,
    /// The subscriptions whose dead-letter topic needs a change of the catalog, each with the time
    /// at which that change may be proposed again.
    preparing: BTreeMap<(TopicId, u64), Time>,
    questions: Questions,
    maintenance: Maintenance,
    survey: QueueSurvey,
}

/// The parts of the shard that the handlers need.
pub(crate) struct Sharing<'a> {
    pub now: Now,
    pub config: &'a ShardConfig,
    pub catalog: &'a Catalog,
    pub cluster: &'a ClusterView,
    pub groups: &'a mut RaftGroups,
    pub connections: &'a mut Connections,
    pub sessions: &'a Sessions,
    pub quotas: &'a mut Quotas,
    pub fetches: &'a mut Fetches,
    pub repairs: &'a mut Repairs,
    pub peers: &'a mut Peers,
    pub random: &'a mut Random,
    pub outputs: &'a mut VecDeque<Output>,
    pub state: &'a mut Shares,
}

impl Shares {
    /// Notes that a partition has new records, or a new log start.
    #[inline]
    pub(crate) fn on_committed(&mut self, key: PartitionKey) {
        if !self.calls.is_empty() {
            self.grown.push(key);
        }
    }

    /// How many share sessions the shard has.
    pub(crate) fn session_count(&self) -> usize {
        self.sessions.count()
    }

    /// Notes that a connection has closed. That ends the sessions that it has opened.
    pub(crate) fn on_connection_closed(&mut self, connection: ConnectionId) {
        if self.sessions.of_connection(connection).is_some() {
            self.closed.push(connection);
        }
    }

    /// The earliest time at which a timer of share groups is due.
    #[inline(never)]
    pub(crate) fn next_deadline(&self, groups: &RaftGroups) -> Time {
        let of_leaders = groups.iter().filter_map(|group| {
            let leader = group.log.leaders.queues.leader.as_deref()?;
            let append =
                if group.log.refuses_decisions() { Time::NEVER } else { leader.append_at() };
            let locks = leader.next_expiry().map_or(Time::NEVER, |(at, _)| at);
            Some(append.min(locks).min(leader.members.next_expiry()))
        });
        let calls = self.timers.first().map(|(at, _)| *at);
        let own = [
            calls,
            self.lines.next_deadline(),
            self.questions.next_deadline(),
            self.survey.next_deadline(),
        ];
        of_leaders.chain(own.into_iter().flatten()).fold(self.maintenance.next_sweep, Time::min)
    }
}

/// Appends the queue changes that are due by this time to their journals. Returns whether there
/// were any.
#[inline(never)]
pub(crate) fn append(groups: &mut RaftGroups, by: Time) -> bool {
    let mut any = false;
    for log in groups.iter_mut().map(|group| &mut group.log) {
        let is_due =
            log.leaders.queues.leader.as_ref().is_some_and(|leader| leader.append_at() <= by);
        any |= is_due && !log.refuses_decisions() && log.take_decisions::<QueueLeader>();
    }
    any
}

impl<'a> Sharing<'a> {
    /// Creates the leader's state of the queues for each Raft group that this shard leads now, and
    /// drops it for the others.
    pub(crate) fn follow_leadership(&mut self) {
        self.state.is_used = true;
        let since = CoordinatorStart { time: self.now.time, catalog_version: self.catalog.version };
        let mut gone: Vec<_> =
            self.state.led.extract_if(.., |id| self.groups.get(*id).is_none()).collect();
        self.state.led.clear();
        for log in self.groups.iter_mut().map(|group| &mut group.log) {
            if log.lead(|log, _| {
                QueueLeader::recover(&log.stores.queues, Members::new(since), log.queue_bounds())
            }) {
                gone.push(log.id);
            }
            if log.leaders.queues.leader.is_some() {
                self.state.led.push(log.id);
            }
        }
        gone.into_iter().for_each(|raft_group| self.on_leader_gone(raft_group));
    }

    /// Keeps connections from being closed as idle while their sessions hold locks.
    #[inline(never)]
    pub(crate) fn keep_workers_connected(&mut self) {
        let leaders =
            self.groups.iter().filter_map(|group| group.log.leaders.queues.leader.as_deref());
        for owner in leaders.flat_map(QueueLeader::owners) {
            if let Some(session) = self.state.sessions.get_mut(owner) {
                self.connections.note_busy(session.connection);
            }
        }
    }

    /// Does the work for share groups that is due. Returns whether there is more for the next turn.
    pub(crate) fn advance(&mut self) -> bool {
        for connection in std::mem::take(&mut self.state.closed) {
            while let Some(owner) = self.state.sessions.of_connection(connection) {
                self.close_session(owner, true);
            }
        }
        for (reader, found) in self.fetches.take_found() {
            match reader {
                ReadFor::Call(caller, _) => self.on_found(caller, found),
                ReadFor::Survey => _ = self.on_surveyed(found),
                ReadFor::Letters(raft_group, id) => self.on_dying_found(raft_group, id, found),
                ReadFor::Move(_) | ReadFor::Schemas(_) | ReadFor::Duplicate(_) => {
                    unreachable!("they take their own")
                }
            }
        }
        std::mem::take(&mut self.state.runnable).into_iter().for_each(|caller| self.run(caller));
        let has_more = self.keep_up() | self.survey();
        for key in self.state.grown.drain(..) {
            if let Some((topic, number)) = self.catalog.live_partition(key) {
                self.state.lines.wake_all((topic.id, number));
            }
        }
        self.state.lines.wake_due(self.now.time);
        self.serve_lines();
        self.expire_calls();
        self.exchange();
        has_more || !self.state.runnable.is_empty() || self.state.lines.is_woken()
    }

    fn leader(&mut self, raft_group: RaftGroupId) -> Option<&mut QueueLeader> {
        self.groups.get_mut(raft_group)?.log.leaders.queues.leader.as_deref_mut()
    }

    /// The rights of the request that is being handled.
    fn rights(&self) -> Rights<'a> {
        self.sessions.rights(self.catalog)
    }

    fn fetching(&mut self) -> (&mut Fetches, FetchContext<'_>) {
        let context = FetchContext {
            memory: &self.config.memory,
            catalog: self.catalog,
            cluster: self.cluster,
            groups: self.groups,
            connections: self.connections,
            sessions: self.sessions,
            quotas: self.quotas,
            repairs: self.repairs,
            outputs: self.outputs,
        };
        (self.fetches, context)
    }
}

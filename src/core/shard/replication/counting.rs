//! Whether this node's replica counts for its group's majority, so that another node may stop.
//!
//! Raft's messages don't tell a follower how far behind it is. So the follower asks its leader
//! where the leader's journal ends, and measures how long its own disk takes to get there.

use std::time::Duration;

use crate::shard::peers::wire::snapshot::ReplicaStatus;
use crate::shard::replication::RaftGroup;
use hutong_protocol::model::ids::{CATALOG_GROUP, NodeId};
use hutong_protocol::model::position::{Chain, Term};
use hutong_protocol::model::time::Time;

/// How often a follower asks its leader where the leader's journal ends.
const ASK_INTERVAL: Duration = Duration::from_secs(1);
/// A follower is in sync once it lags by no more than this.
const LAG_CLOSE: Duration = Duration::from_secs(3);
/// A follower stays in sync until it lags by this much, as in Kafka (`replica.lag.time.max.ms`).
/// So a burst of records doesn't take all nodes out of a load balancer.
pub(super) const LAG_MAX: Duration = Duration::from_secs(30);
/// How long a follower waits for a leader to compare itself with. Names of restarted nodes may
/// resolve to their old addresses for half a minute. Later, the group is taken to have no majority,
/// which must not keep clients from the other groups.
const LEADER_WAIT: Duration = Duration::from_secs(60);
/// A node that hears no leader of group 0 for this long counts as isolated from the cluster.
/// Elections take less time.
const CUT_OFF_AFTER: Duration = Duration::from_secs(5);
/// A voter only counts as unreachable once the link to it has been missing for this long. Shorter
/// gaps are normal when its node has just started or died.
const UNLINKED_AFTER: Duration = Duration::from_secs(3);
/// A replica that catches up has the scrub's share of the disk for at most this long. One that
/// never catches up must still find its damaged records.
const SCRUB_WAIT_MAX: Duration = Duration::from_secs(15 * 60);

/// Why a replica doesn't count for its group's majority.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Uncounted {
    /// The cluster's layout assigns the group to this node, which hasn't created it yet.
    #[error("isn't created yet")]
    Missing,
    #[error("waits for a snapshot, or is being filled from one")]
    Installing,
    #[error("takes no part in its Raft group; the log says why")]
    Withdrawn,
    #[error("has no vote yet")]
    Learner,
    #[error("hears no leader")]
    Leaderless,
    #[error("is catching up with its leader")]
    Behind,
    #[error("has no link to another replica that runs")]
    Unlinked,
    #[error("is on a disk that finishes no write or no read")]
    DiskHangs,
    #[error("lacks changes that other nodes have")]
    OutOfDate,
    #[error("waits for the cluster's level to rise; the log says why")]
    BelowFloor,
}

/// How far a follower lags behind its leader.
#[derive(Debug, Default)]
pub(crate) struct Lag {
    is_in_sync: bool,
    /// This node's disk has everything that the leader had at this time.
    reached: Time,
    question: Option<CountingQuestion>,
    next_question: Time,
    leaderless_since: Option<Time>,
}

#[derive(Clone, Copy, Debug)]
struct CountingQuestion {
    term: Term,
    /// When the leader was first asked where its journal ends.
    at: Time,
    /// The leader's last entry, once it has answered.
    goal: Option<Chain>,
}

impl RaftGroup {
    /// Why this replica doesn't count for its group's majority. `None` if it does.
    pub fn uncounted(&self) -> Option<Uncounted> {
        if self.is_installing() {
            Some(Uncounted::Installing)
        } else if self.following.is_withdrawn() {
            Some(Uncounted::Withdrawn)
        } else if !self.log.replica.voters().contains(&self.log.replica.node()) {
            Some(Uncounted::Learner)
        } else if self.log.replica.is_leader() || self.lag.is_in_sync {
            None
        } else if self.hears_leader() {
            Some(Uncounted::Behind)
        } else {
            Some(Uncounted::Leaderless)
        }
    }

    /// Whether the scrub waits for this replica to catch up. A slow disk has little time left
    /// beside the new records, and until the replica is in sync, no other node may fail.
    pub(crate) fn holds_up_scrub(&self, now: Time) -> bool {
        self.behind_since.is_some_and(|since| now.since(since) < SCRUB_WAIT_MAX)
    }

    /// The voters that are running, but to which this member has had no link for `UNLINKED_AFTER`.
    pub(crate) fn unlinked(&self, now: Time) -> impl Iterator<Item = NodeId> {
        self.log.replica.voters().iter().copied().filter(move |node| {
            self.unlinked_since.get(node).is_some_and(|since| now.since(*since) >= UNLINKED_AFTER)
        })
    }

    /// Notes which voters are running but can't be reached from this member, and since when.
    pub(crate) fn check_links(&mut self, now: Time, is_unreached: impl Fn(NodeId) -> bool) {
        self.unlinked_since.retain(|node, _| is_unreached(*node));
        for node in self.log.replica.voters().iter().filter(|node| is_unreached(**node)) {
            self.unlinked_since.entry(*node).or_insert(now);
        }
    }

    /// Measures the lag, with each tick. Returns the leader if it must be asked now where its
    /// journal ends.
    pub(crate) fn measure_lag(&mut self, now: Time) -> Option<NodeId> {
        let is_behind = matches!(
            self.uncounted(),
            Some(Uncounted::Installing | Uncounted::Learner | Uncounted::Behind)
        );
        self.behind_since = is_behind.then(|| self.behind_since.unwrap_or(now));
        if self.is_installing() {
            self.lag = Lag::default();
            return None;
        }
        if self.log.replica.is_leader() {
            // A new leader only counts as in sync once it has committed an entry, since a link that
            // only passes small messages is enough to win an election.
            if self.log.is_serving() {
                self.lag = Lag { is_in_sync: true, reached: now, ..Lag::default() };
            }
            return None;
        }
        let heard_leader = if self.hears_leader() { self.log.replica.leader() } else { None };
        let Some(leader) = heard_leader else {
            let waited = now.since(*self.lag.leaderless_since.get_or_insert(now));
            match self.log.id {
                // A node that doesn't hear the leader of the catalog's group is isolated from the
                // cluster.
                CATALOG_GROUP => self.lag.is_in_sync &= waited < CUT_OFF_AFTER,
                _ => self.lag.is_in_sync |= waited >= LEADER_WAIT,
            }
            return None;
        };
        let term = self.log.replica.term();
        let last = self.log.last_entry();
        let flushed = self.log.journal.flush_position();
        // `goal` is the last entry that the leader has reported. A follower has reached it once its
        // own last entry has the same term, and its journal is on disk up to the goal's end
        // position. Both journals are then equal up to there.
        let is_reached = |goal: Chain| last.term == goal.term && flushed >= goal.end;
        let lag = &mut self.lag;
        lag.leaderless_since = None;
        lag.question.take_if(|question| question.term != term);
        if let Some(question) =
            lag.question.take_if(|question| question.goal.is_some_and(is_reached))
        {
            lag.reached = question.at;
            lag.is_in_sync |= now.since(question.at) <= LAG_CLOSE;
        }
        lag.is_in_sync &= now.since(lag.reached) < LAG_MAX;
        if now < lag.next_question {
            return None;
        }
        let question = lag.question.get_or_insert(CountingQuestion { term, at: now, goal: None });
        if question.goal.is_some() {
            return None;
        }
        lag.next_question = now + ASK_INTERVAL;
        Some(leader)
    }

    /// Takes another node's report of its journal. If that node leads the group, the end of its
    /// journal is the goal by which this follower's lag is measured.
    pub(crate) fn on_leaders_status(&mut self, from: NodeId, status: ReplicaStatus) {
        if let ReplicaStatus::Reaches(reach) = status
            && self.log.replica.leader() == Some(from)
            && let Some(question) = &mut self.lag.question
            && reach.last.term == question.term
        {
            question.goal.get_or_insert(reach.last);
        }
    }
}

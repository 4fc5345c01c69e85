//! The health of a Hutong cluster's Raft groups: who leads each, and how far its replicas are.
//!
//! It comes from Kafka's request DescribeQuorum, in which partition g of `__cluster_metadata`
//! stands for group g. A broker describes the groups that it leads, and names the other leaders.

use std::collections::{BTreeMap, BTreeSet};

use kafka_protocol::messages::describe_quorum_request::TopicData;
use kafka_protocol::messages::describe_quorum_response::{PartitionData, ReplicaState};
use kafka_protocol::messages::{DescribeQuorumRequest, DescribeQuorumResponse};

use crate::cluster::topic;
use hutong_protocol::kafka::replica_lag::{NodeLag, ReplicaLag};
use hutong_protocol::kafka::snapshot_progress::SnapshotProgress;
use hutong_protocol::model::ids::BROKERS_PER_NODE;

/// The name of the topic whose partitions represent the groups.
const GROUPS_TOPIC: &str = "__cluster_metadata";

/// A replica that its leader hasn't heard from for this many milliseconds is down or hangs. A
/// working replica is heard from several times a second.
const HEARD_MS: i64 = 2000;

/// The state of one Raft group.
#[derive(Debug)]
pub struct Group {
    pub group: i32,
    /// The group's state according to its leader. `None` if no leader answers.
    pub led: Option<Led>,
}

/// The state of a group according to its leader.
#[derive(Debug)]
pub struct Led {
    /// The id of the broker that leads the group.
    pub leader: i32,
    /// The id of the node that the leading broker belongs to.
    pub node: i32,
    pub epoch: i32,
    /// The index of the last entry that a majority of the replicas has on disk.
    pub committed: i64,
    /// The index of the last entry in the leader's journal.
    pub last: i64,
    /// The group's replicas, in the order of their nodes.
    pub replicas: Vec<QuorumReplica>,
}

/// One replica of a Raft group, as the group's leader sees it.
#[derive(Debug)]
pub struct QuorumReplica {
    pub node: i32,
    pub broker: i32,
    /// Whether the replica is a voter, and not a learner.
    pub votes: bool,
    /// The index of the last entry on the replica's disk, if the leader knows it.
    pub end: Option<i64>,
    /// Whether the leader has recently heard from the replica. It is also true for the leader
    /// itself.
    pub heard: bool,
    /// How much of a snapshot the replica has received, if it needs one.
    pub snapshot: Option<SnapshotProgress>,
    /// The replica's lag in bytes, if the leader tells it.
    pub behind: Option<ReplicaLag>,
}

impl Led {
    /// How many entries a replica lacks compared to the leader, if that is known.
    pub fn lag(&self, replica: &QuorumReplica) -> Option<i64> {
        // A replica that needs a snapshot may have lost entries that it once had.
        let end = replica.end.filter(|end| replica.snapshot.is_none() || *end < self.last);
        end.map(|end| (self.last - end).max(0))
    }

    /// Whether the leader hears from more than half of the voters, including itself. A voter that
    /// needs a snapshot acknowledges nothing, and doesn't count.
    pub fn has_majority(&self) -> bool {
        let voters = self.replicas.iter().filter(|replica| replica.votes);
        let heard =
            voters.clone().filter(|replica| replica.heard && replica.snapshot.is_none()).count();
        2 * heard > voters.count()
    }
}

impl QuorumReplica {
    /// Whether the replica is still being copied: it is a learner, or needs a snapshot.
    pub fn is_installing(&self) -> bool {
        !self.votes || self.snapshot.is_some()
    }
}

/// The replicas of the groups that have a leader.
pub fn replicas(groups: &[Group]) -> impl Iterator<Item = &QuorumReplica> {
    groups.iter().filter_map(|group| group.led.as_ref()).flat_map(|led| &led.replicas)
}

/// The lags of a node's replicas together. `None` if no leader tells one.
pub fn lag_of(groups: &[Group], node: i32) -> Option<NodeLag> {
    let own = replicas(groups).filter(|replica| replica.node == node);
    let mut lags = own.filter_map(|replica| replica.behind).peekable();
    lags.peek()?;
    Some(lags.collect())
}

/// The progress of these replicas' snapshots together.
pub fn snapshots_of<'a>(replicas: impl Iterator<Item = &'a QuorumReplica>) -> SnapshotProgress {
    let mut sum = SnapshotProgress { bytes: 0, bytes_max: 0 };
    for snapshot in replicas.filter_map(|replica| replica.snapshot) {
        sum.bytes = sum.bytes.saturating_add(snapshot.bytes);
        sum.bytes_max = sum.bytes_max.saturating_add(snapshot.bytes_max);
    }
    sum
}

/// The id of the node that a broker belongs to.
pub fn node_of(broker: i32) -> i32 {
    broker / BROKERS_PER_NODE
}

/// The request that asks a broker about all groups.
pub fn request() -> DescribeQuorumRequest {
    // A request without partitions asks for all of them.
    let topics = vec![TopicData::default().with_topic_name(topic(GROUPS_TOPIC))];
    DescribeQuorumRequest::default().with_topics(topics)
}

/// The best description of each group among the answers of several brokers.
#[derive(Debug, Default)]
pub struct Quorums(BTreeMap<i32, PartitionData>);

impl Quorums {
    /// Adds a broker's answer to [`request`].
    pub fn learn(&mut self, answer: DescribeQuorumResponse) {
        for told in answer.topics.into_iter().flat_map(|topic| topic.partitions) {
            self.learn_group(told);
        }
    }

    /// Stores the description of a group, unless a better one is known. One with a later leader
    /// epoch is better, and within an epoch the leader's own is.
    fn learn_group(&mut self, told: PartitionData) {
        let rank = |group: &PartitionData| (group.leader_epoch, group.error_code == 0);
        if self.0.get(&told.partition_index).is_none_or(|known| rank(known) <= rank(&told)) {
            self.0.insert(told.partition_index, told);
        }
    }

    /// Whether no broker has told of any group.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether the leader of each group has answered.
    pub fn is_complete(&self) -> bool {
        self.unanswered().next().is_none()
    }

    /// For each group whose leader hasn't answered: the broker that others name as its leader.
    pub fn unanswered(&self) -> impl Iterator<Item = Option<i32>> {
        let silent = self.0.values().filter(|group| group.error_code != 0);
        silent.map(|group| Some(*group.leader_id).filter(|leader| *leader >= 0))
    }

    /// The brokers that others name as leaders, and that haven't answered for these groups yet.
    pub fn leaders_to_ask(&self) -> BTreeSet<i32> {
        self.unanswered().flatten().collect()
    }

    /// The groups in ascending order, with the answers of their leaders.
    pub fn groups(&self) -> Vec<Group> {
        let led = |told: &PartitionData| (told.error_code == 0).then(|| led(told));
        let group = |told: &PartitionData| Group { group: told.partition_index, led: led(told) };
        self.0.values().map(group).collect()
    }
}

fn led(told: &PartitionData) -> Led {
    let leader = *told.leader_id;
    let voters = told.current_voters.iter().map(|state| (state, true));
    let states = voters.chain(told.observers.iter().map(|state| (state, false)));
    let own = states.clone().find(|(state, _)| *state.replica_id == leader).map(|(own, _)| own);
    // The current time, according to the leader.
    let now = own.map_or(0, |own| own.last_caught_up_timestamp);
    let heard = |state: &ReplicaState| {
        *state.replica_id == leader || state.last_fetch_timestamp >= (now - HEARD_MS).max(0)
    };
    let replica = |(state, votes): (&ReplicaState, bool)| QuorumReplica {
        node: node_of(*state.replica_id),
        broker: *state.replica_id,
        votes,
        end: (state.log_end_offset >= 0).then_some(state.log_end_offset),
        heard: heard(state),
        snapshot: SnapshotProgress::of(state),
        behind: ReplicaLag::of(state),
    };
    let mut replicas: Vec<QuorumReplica> = states.map(replica).collect();
    replicas.sort_by_key(|replica| replica.broker);
    Led {
        leader,
        node: node_of(leader),
        epoch: told.leader_epoch,
        committed: told.high_watermark,
        last: own.map_or(told.high_watermark, |own| own.log_end_offset),
        replicas,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn told(epoch: i32, error: i16, leader: i32) -> PartitionData {
        PartitionData::default()
            .with_leader_epoch(epoch)
            .with_error_code(error)
            .with_leader_id(leader.into())
    }

    #[test]
    fn the_latest_epoch_counts_and_in_it_the_leader_itself() {
        let mut known = Quorums::default();
        let leader = |known: &Quorums| known.groups()[0].led.as_ref().map(|led| led.leader);
        known.learn_group(told(-1, 6, -1));
        assert_eq!((leader(&known), known.leaders_to_ask()), (None, [].into()));
        known.learn_group(told(4, 6, 1000));
        assert_eq!((leader(&known), known.leaders_to_ask()), (None, [1000].into()));
        known.learn_group(told(4, 0, 1000));
        known.learn_group(told(4, 6, 1000));
        assert_eq!((leader(&known), known.leaders_to_ask()), (Some(1000), [].into()));
        // A former leader that doesn't know yet that it was replaced doesn't count.
        known.learn_group(told(5, 6, 2000));
        known.learn_group(told(4, 0, 1000));
        assert_eq!((leader(&known), known.leaders_to_ask()), (None, [2000].into()));
    }

    #[test]
    fn who_was_not_heard_lately_is_told_apart() {
        let state = |id: i32, end, fetched, caught_up| {
            ReplicaState::default()
                .with_replica_id(id.into())
                .with_log_end_offset(end)
                .with_last_fetch_timestamp(fetched)
                .with_last_caught_up_timestamp(caught_up)
        };
        let group = told(4, 0, 2001).with_high_watermark(7).with_current_voters(vec![
            state(3001, -1, -1, -1),
            state(2001, 9, -1, 10_000),
            state(1001, 8, 9_990, -1),
        ]);
        let led = led(&group.with_observers(vec![state(4001, 2, 7_000, -1)]));
        assert_eq!((led.node, led.epoch, led.committed, led.last), (2, 4, 7, 9));
        let seen = led
            .replicas
            .iter()
            .map(|replica| (replica.node, led.lag(replica), replica.heard, replica.votes));
        assert_eq!(
            Vec::from_iter(seen),
            [
                (1, Some(1), true, true),
                (2, Some(0), true, true),
                (3, None, false, true),
                (4, Some(7), false, false)
            ]
        );
        assert!(led.has_majority());
    }
}

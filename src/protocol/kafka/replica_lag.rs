//! How far a replica is behind, in bytes. DescribeQuorum has no field for that, so it is a tagged
//! field of the replica's state. Kafka's clients skip tags that they don't know.

use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::messages::describe_quorum_response::ReplicaState;

/// Kafka numbers its own tags from 0.
const TAG: i32 = 10_001;

/// The lag of a replica, as its leader sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplicaLag {
    /// How many bytes the replica lacks, including the rest of a snapshot.
    pub bytes: u64,
    /// By how many bytes a second the lag has lately shrunk. It is negative if the replica loses
    /// ground, and `None` unless the leader has been bringing it up to date for some seconds.
    pub catch_up_per_second: Option<i64>,
}

impl ReplicaLag {
    /// How long the replica needs to catch up. `None` unless it is known to get closer.
    pub fn time_left(self) -> Option<Duration> {
        let rate = u64::try_from(self.catch_up_per_second?).ok().filter(|rate| *rate > 0)?;
        Some(Duration::from_secs(self.bytes.div_ceil(rate)))
    }

    /// Whether the lag has lately grown, although the leader is bringing the replica up to date.
    pub fn loses_ground(self) -> bool {
        self.catch_up_per_second.is_some_and(|rate| rate < 0)
    }

    /// Adds the field to a replica's state.
    pub fn add_to(self, state: &mut ReplicaState) {
        let mut field = self.bytes.to_be_bytes().to_vec();
        field.extend(self.catch_up_per_second.into_iter().flat_map(i64::to_be_bytes));
        state.unknown_tagged_fields.insert(TAG, Bytes::from(field));
    }

    /// Reads the field. `None` if the leader doesn't know the lag, or doesn't tell it.
    pub fn of(state: &ReplicaState) -> Option<ReplicaLag> {
        let (bytes, rest) = state.unknown_tagged_fields.get(&TAG)?.split_first_chunk()?;
        let catch_up_per_second = rest.first_chunk().copied().map(i64::from_be_bytes);
        Some(ReplicaLag { bytes: u64::from_be_bytes(*bytes), catch_up_per_second })
    }
}

/// The lags of all replicas of one node together.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct NodeLag {
    pub bytes: u64,
    /// Whether a leader has been bringing one of the replicas up to date for some seconds.
    pub is_catching_up: bool,
    /// Whether one of the replicas loses ground.
    pub loses_ground: bool,
    /// The longest time that a replica needs. `None` unless all that are catching up get closer.
    pub time_left: Option<Duration>,
}

impl FromIterator<ReplicaLag> for NodeLag {
    fn from_iter<I: IntoIterator<Item = ReplicaLag>>(lags: I) -> NodeLag {
        let mut node = NodeLag::default();
        for lag in lags.into_iter().filter(|lag| lag.bytes > 0) {
            node.bytes = node.bytes.saturating_add(lag.bytes);
            if lag.catch_up_per_second.is_some() {
                let so_far = if node.is_catching_up { node.time_left } else { lag.time_left() };
                node.time_left = so_far.zip(lag.time_left()).map(|(one, other)| one.max(other));
                node.is_catching_up = true;
                node.loses_ground |= lag.loses_ground();
            }
        }
        node
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_needs_as_long_as_its_slowest_replica() {
        let of = |lags: &[(u64, Option<i64>)]| {
            let lag = |&(bytes, catch_up_per_second): &_| ReplicaLag { bytes, catch_up_per_second };
            let node = NodeLag::from_iter(lags.iter().map(lag));
            (node.bytes, node.time_left.map(|left| left.as_secs()), node.loses_ground)
        };
        assert_eq!(of(&[(90, Some(30)), (7, None), (50, Some(10))]), (147, Some(5), false));
        assert_eq!(of(&[(90, Some(-1)), (50, Some(10))]), (140, None, true));
        assert_eq!(of(&[(50, Some(10)), (90, Some(0))]), (140, None, false));
        assert_eq!(of(&[(0, Some(-1)), (7, None)]), (7, None, false));
    }
}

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
    pub gain_per_second: Option<i64>,
}

impl ReplicaLag {
    /// How long the replica needs to catch up. `None` unless it is known to gain.
    pub fn time_left(self) -> Option<Duration> {
        let gain = u64::try_from(self.gain_per_second?).ok().filter(|gain| *gain > 0)?;
        Some(Duration::from_secs(self.bytes.div_ceil(gain)))
    }

    /// Adds the field to a replica's state.
    pub fn add_to(self, state: &mut ReplicaState) {
        let mut field = self.bytes.to_be_bytes().to_vec();
        field.extend(self.gain_per_second.into_iter().flat_map(i64::to_be_bytes));
        state.unknown_tagged_fields.insert(TAG, Bytes::from(field));
    }

    /// Reads the field. `None` if the leader doesn't know the lag, or doesn't tell it.
    pub fn of(state: &ReplicaState) -> Option<ReplicaLag> {
        let (bytes, rest) = state.unknown_tagged_fields.get(&TAG)?.split_first_chunk()?;
        let gain_per_second = rest.first_chunk().copied().map(i64::from_be_bytes);
        Some(ReplicaLag { bytes: u64::from_be_bytes(*bytes), gain_per_second })
    }
}

//! How far a replica's snapshot is. DescribeQuorum has no field for that, so it is a tagged field
//! of the replica's state. Kafka's clients skip tags that they don't know.

use bytes::Bytes;
use kafka_protocol::messages::describe_quorum_response::ReplicaState;

/// Kafka numbers its own tags from 0.
const TAG: i32 = 10_000;

/// The bytes of a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SnapshotProgress {
    /// How many the replica has received.
    pub bytes: u64,
    /// How many bytes the follower needs in all, unless it already has some of the settled records.
    pub bytes_max: u64,
}

impl SnapshotProgress {
    /// Adds the field to a replica's state.
    pub fn add_to(self, state: &mut ReplicaState) {
        let field = [self.bytes.to_be_bytes(), self.bytes_max.to_be_bytes()].concat();
        state.unknown_tagged_fields.insert(TAG, Bytes::from(field));
    }

    /// Reads the field. `None` if the replica needs no snapshot.
    pub fn of(state: &ReplicaState) -> Option<SnapshotProgress> {
        let (bytes, rest) = state.unknown_tagged_fields.get(&TAG)?.split_first_chunk()?;
        let bytes_max = u64::from_be_bytes(*rest.first_chunk()?);
        Some(SnapshotProgress { bytes: u64::from_be_bytes(*bytes), bytes_max })
    }
}

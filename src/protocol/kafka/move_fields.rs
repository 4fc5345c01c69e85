//! The tagged fields by which `hutong topic move` and `hutong cluster balance` use Kafka's requests
//! about reassignments. Kafka's clients skip tags that they don't know.

use bytes::Bytes;
use kafka_protocol::messages::ListPartitionReassignmentsRequest;
use kafka_protocol::messages::alter_partition_reassignments_request::ReassignablePartition;
use kafka_protocol::messages::list_partition_reassignments_response::OngoingPartitionReassignment;

use crate::model::codec::{DecodeError, Reader, put_option};
use crate::model::ids::RaftGroupId;
use crate::model::moves::{Cancellation, Motive, Obstacle, Stay};

/// Kafka numbers its own tags from 0.
const TAG: i32 = 10_000;

/// Where a partition is to move, in place of a list of brokers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MoveGoal {
    /// This Raft group. The partition is pinned there, as it is by a list of brokers.
    Group(RaftGroupId),
    /// This Raft group, which a plan has chosen. The partition isn't pinned.
    Planned(RaftGroupId),
    /// The Raft group in which the partition is, or to which it is moving. It is no longer pinned.
    Unpinned,
    /// Any Raft group with this many replicas.
    Replicas(i16),
}

/// The partitions that ListPartitionReassignments lists in place of the moving ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Listing {
    /// The moving partitions, and those whose last move was cancelled.
    WithCancelled = 1,
    /// The partitions that should move, so that all topics use all shards, and those that must
    /// stay.
    Proposed = 2,
}

/// The state of a listed partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ListedMove {
    /// The partition is moving. Only its leader tells the progress.
    Moving { from: RaftGroupId, to: RaftGroupId, progress: Option<MoveProgress> },
    /// The partition's last move was cancelled.
    Cancelled(Cancellation),
    /// The partition should move.
    Proposed { from: RaftGroupId, to: RaftGroupId, motive: Motive },
    /// No plan moves the partition.
    Stays(Stay),
}

/// How far a move is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MoveProgress {
    /// About how many bytes the partition has.
    pub bytes: u64,
    /// About how many of them the copy lacks.
    pub bytes_left: u64,
    /// Why the move makes no progress, if it doesn't.
    pub obstacle: Option<Obstacle>,
}

impl MoveGoal {
    /// The part of a request that moves a partition there. Its list of brokers is empty, so a
    /// broker that doesn't know the field refuses it.
    pub fn for_partition(self, number: i32) -> ReassignablePartition {
        let field = match self {
            MoveGoal::Group(group) => [&[1][..], &group.0.to_le_bytes()].concat(),
            MoveGoal::Replicas(count) => [&[2][..], &count.to_le_bytes()].concat(),
            MoveGoal::Planned(group) => [&[3][..], &group.0.to_le_bytes()].concat(),
            MoveGoal::Unpinned => vec![4],
        };
        ReassignablePartition::default()
            .with_partition_index(number)
            .with_replicas(Some(Vec::new()))
            .with_unknown_tagged_field(TAG, field.into())
    }

    /// The goal that a part of a request names.
    pub fn of(partition: &ReassignablePartition) -> Option<MoveGoal> {
        let mut reader = Reader::new(partition.unknown_tagged_fields.get(&TAG)?);
        match reader.u8().ok()? {
            1 => Some(MoveGoal::Group(RaftGroupId(reader.u32().ok()?))),
            2 => Some(MoveGoal::Replicas(reader.i16().ok()?)),
            3 => Some(MoveGoal::Planned(RaftGroupId(reader.u32().ok()?))),
            4 => Some(MoveGoal::Unpinned),
            _ => None,
        }
    }
}

impl Listing {
    /// The request for this list, about all topics.
    pub fn request(self) -> ListPartitionReassignmentsRequest {
        ListPartitionReassignmentsRequest::default()
            .with_topics(None)
            .with_unknown_tagged_field(TAG, Bytes::copy_from_slice(&[self as u8]))
    }

    /// The list that a request asks for.
    pub fn of(request: &ListPartitionReassignmentsRequest) -> Option<Listing> {
        let number = *request.unknown_tagged_fields.get(&TAG)?.first()?;
        [Listing::WithCancelled, Listing::Proposed]
            .into_iter()
            .find(|listing| *listing as u8 == number)
    }
}

impl ListedMove {
    /// The state in one word, and the reason for it.
    pub fn in_words(&self) -> (&'static str, Option<String>) {
        match self {
            ListedMove::Moving { progress: None, .. } => {
                let why = "its leader hasn't reported on it: see 'hutong cluster status'";
                ("unknown", Some(why.to_owned()))
            }
            ListedMove::Moving { progress: Some(progress), .. } => match progress.obstacle {
                Some(obstacle) => ("waits", Some(obstacle.to_string())),
                None => ("moving", None),
            },
            ListedMove::Cancelled(why) => ("cancelled", Some(why.to_string())),
            ListedMove::Proposed { motive, .. } => ("proposed", Some(motive.to_string())),
            ListedMove::Stays(why) => ("stays", Some(why.to_string())),
        }
    }

    /// Adds the state to a listed partition.
    pub fn tag(self, partition: OngoingPartitionReassignment) -> OngoingPartitionReassignment {
        let between = |kind: u8, from: RaftGroupId, to: RaftGroupId| {
            [&[kind][..], &from.0.to_le_bytes(), &to.0.to_le_bytes()].concat()
        };
        let field = match self {
            ListedMove::Moving { from, to, progress } => {
                let mut out = between(1, from, to);
                put_option(
                    &mut out,
                    progress,
                    |out, MoveProgress { bytes, bytes_left, obstacle }| {
                        out.extend([bytes, bytes_left].map(u64::to_le_bytes).as_flattened());
                        put_option(out, obstacle, |out, obstacle| out.push(obstacle as u8));
                    },
                );
                out
            }
            ListedMove::Cancelled(why) => vec![2, why as u8],
            ListedMove::Stays(why) => vec![4, why as u8],
            ListedMove::Proposed { from, to, motive } => {
                [between(3, from, to), vec![motive as u8]].concat()
            }
        };
        partition.with_unknown_tagged_field(TAG, field.into())
    }

    /// The state of a listed partition, if its broker has told it.
    pub fn of(partition: &OngoingPartitionReassignment) -> Option<ListedMove> {
        ListedMove::decode(&mut Reader::new(partition.unknown_tagged_fields.get(&TAG)?)).ok()
    }

    fn decode(reader: &mut Reader<'_>) -> Result<ListedMove, DecodeError> {
        let group = |reader: &mut Reader<'_>| reader.u32().map(RaftGroupId);
        let progress = |reader: &mut Reader<'_>| {
            let bytes = reader.u64()?;
            let bytes_left = reader.u64()?;
            Ok(MoveProgress { bytes, bytes_left, obstacle: reader.option(Obstacle::decode)? })
        };
        Ok(match reader.u8()? {
            1 => ListedMove::Moving {
                from: group(reader)?,
                to: group(reader)?,
                progress: reader.option(progress)?,
            },
            2 => ListedMove::Cancelled(Cancellation::decode(reader)?),
            3 => ListedMove::Proposed {
                from: group(reader)?,
                to: group(reader)?,
                motive: Motive::decode(reader)?,
            },
            4 => ListedMove::Stays(Stay::decode(reader)?),
            tag => return Err(DecodeError::UnknownTag { what: "state of a move", tag }),
        })
    }
}

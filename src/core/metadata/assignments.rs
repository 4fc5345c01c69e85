//! The *assignment* of a partition: the list of brokers that an operator has named for it.
//!
//! The brokers of a node share its disk, and a Raft group decides on which of them its replicas
//! run. But Kafka's tools only consider a reassignment complete if they get their own list back. So
//! the catalog keeps the list, and `shard/cluster/view/replicas` names and orders the real replicas
//! by it.

use std::collections::BTreeMap;

use super::catalog::Catalog;
use hutong_protocol::limits::{NODES_MAX, PARTITIONS_MAX};
use hutong_protocol::model::codec::{DecodeError, Reader, put_list, read_list};
use hutong_protocol::model::ids::{NodeId, PartitionKey, ShardId, node_and_shard_of};

/// A list of at least one broker. The first one should lead.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Assignment {
    brokers: Vec<i32>,
}

/// The assignments by the keys of their partitions. The assignment that an unfinished move aims at
/// is under the key of the copy, so it comes into force when the move finishes.
pub(super) type Assignments = BTreeMap<PartitionKey, Assignment>;

impl Assignment {
    /// `None` if there is no broker, or a negative id.
    pub fn new(brokers: Vec<i32>) -> Option<Assignment> {
        let is_valid = !brokers.is_empty() && brokers.iter().all(|broker| *broker >= 0);
        is_valid.then_some(Assignment { brokers })
    }

    /// The node and the shard of each broker.
    pub(crate) fn shards(&self) -> impl Iterator<Item = (NodeId, ShardId)> {
        self.brokers.iter().filter_map(|broker| node_and_shard_of(*broker))
    }

    /// The node of each broker.
    pub(crate) fn nodes(&self) -> Vec<NodeId> {
        self.shards().map(|(node, _)| node).collect()
    }

    /// The shard of the first broker.
    pub(crate) fn leading_shard(&self) -> ShardId {
        self.shards().next().expect("an assignment has a broker").1
    }

    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        put_list(out, &self.brokers, |out, broker| out.extend(broker.to_le_bytes()));
    }

    pub(super) fn decode(reader: &mut Reader<'_>) -> Result<Assignment, DecodeError> {
        Assignment::new(read_list(reader, NODES_MAX, |reader| reader.i32())?)
            .ok_or_else(|| DecodeError::Inconsistent("an assignment has no brokers".to_owned()))
    }
}

impl Catalog {
    /// The assignment of the partition or the copy with this key.
    pub fn assignment(&self, key: PartitionKey) -> Option<&Assignment> {
        self.assignments.get(&key)
    }

    /// Appends the section with the assignments. `snapshot` shows its format.
    pub(super) fn encode_assignments(&self, out: &mut Vec<u8>) {
        put_list(out, &self.assignments, |out, (key, assignment)| {
            out.extend(key.0.to_le_bytes());
            assignment.encode(out);
        });
    }

    /// Reads the section with the assignments. `rest` reads the catalog from the bytes that follow.
    pub(super) fn decode_assignments(
        bytes: &[u8],
        rest: impl FnOnce(&[u8]) -> Result<Catalog, DecodeError>,
    ) -> Result<Catalog, DecodeError> {
        let reader = &mut Reader::new(bytes);
        // A moving partition may have two assignments: its own, and that of its copy.
        let all: Vec<_> = read_list(reader, 2 * PARTITIONS_MAX, |reader| {
            Ok((PartitionKey(reader.u32()?), Assignment::decode(reader)?))
        })?;
        let mut catalog = rest(reader.rest)?;
        let exists =
            |key| catalog.stored_partition(key).is_some() || catalog.move_to(key).is_some();
        let fits = !all.is_empty()
            && all.is_sorted_by(|(one, _), (next, _)| one < next)
            && all.iter().all(|(key, _)| exists(*key))
            && super::legacy::has_assignments(catalog.level);
        if !fits {
            return Err(DecodeError::Inconsistent("no commands lead to its assignments".into()));
        }
        catalog.assignments = all.into_iter().collect();
        Ok(catalog)
    }
}

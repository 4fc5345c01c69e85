//! What Hutong's commands must know to read the replicas and racks that are told for Kafka's tools.

use std::collections::BTreeMap;

use bytes::Bytes;

use crate::model::ids::NodeId;

/// A partition that is being reassigned lists the brokers from before and after. Its description
/// then has this tag, with its replication factor as an int16. A Metadata response only has it if
/// the request has an empty field with this tag, since some clients can't skip unknown tags.
pub const REASSIGNMENT_TAG: i32 = 10_003;

/// The start of the rack that DescribeCluster gives a node without one.
const NODE_RACK: &str = "hutong-node-";

/// The tagged fields of a partition that is being reassigned.
pub fn reassignment_fields(replication_factor: usize) -> BTreeMap<i32, Bytes> {
    let factor = (replication_factor as i16).to_be_bytes();
    BTreeMap::from([(REASSIGNMENT_TAG, Bytes::copy_from_slice(&factor))])
}

/// The replication factor in a partition's tagged fields. `None` unless it is being reassigned.
pub fn factor_while_reassigned(fields: &BTreeMap<i32, Bytes>) -> Option<usize> {
    usize::try_from(i16::from_be_bytes(*fields.get(&REASSIGNMENT_TAG)?.first_chunk()?)).ok()
}

/// A rack that has just the brokers of one node. Kafka's tools plan the replicas of a partition in
/// different racks, and so on different disks.
pub fn rack_of_node(node: NodeId) -> String {
    format!("{NODE_RACK}{node}")
}

/// A broker's rack from DescribeCluster, unless that only stands for its node.
pub fn real_rack(told: Option<&str>) -> Option<&str> {
    told.filter(|rack| !rack.starts_with(NODE_RACK))
}

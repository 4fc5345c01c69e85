//! The Kafka protocol. It turns bytes into types and back, and does nothing else.
//!
//! There is no I/O or clock here, and no knowledge of journals or shards. Whatever bytes arrive,
//! nothing here panics, and nothing allocates more than a small multiple of their size.
//!
//! A request passes `frame`, then `header`. A Produce request then goes to `produce`, which reads
//! it by hand, since it is the hot path. All others go to `api`, where `bounds` checks the bytes
//! before the `kafka_protocol` crate decodes them.
//!
//! - `api`: the table of all APIs and versions that this broker supports
//! - `frame`, `header`: the length in front of a request, and the request's header
//! - `produce`, `produce_response`, `fetch`, `metadata_response`: the messages that are written by
//!   hand
//! - `bounds`, `request_schemas`: check the bytes of all other requests before the crate decodes
//!   them
//! - `unpack`, `partitioner`: the whole records of a batch, and Java's partition of a key, for
//!   tools
//! - `control_batch`: the marker that ends a transaction
//! - `mirror`: batches that keep the offsets of another cluster
//! - `mirror_fields`: the tagged fields by which a mirror copies offsets, queues and ACLs
//! - `move_fields`: the tagged fields by which commands move partitions, and watch their moves
//! - `trash_fields`: the tagged fields by which commands list, restore and purge deleted topics
//! - `client_fields`: the tagged field by which DescribeCluster lists a broker's clients
//! - `replica_fields`: the tagged field of a partition that is being reassigned, and the rack that
//!   stands for a node
//! - `snapshot_progress`, `replica_lag`: the tagged fields in which DescribeQuorum says how far a
//!   snapshot is, and how far a replica is behind
//! - `bucket_fields`: the tagged fields in which DescribeLogDirs tells of the bucket
//! - `node_health`: the tagged field that tells of a hung disk, a failed link or an old catalog
//! - `admin_fields`: the tagged fields by which commands get current data, and prepare ACLs
//! - `rights_fields`: the tagged field by which a client asks for its rights on any names
//! - `silent_nodes`: the tagged field that names the nodes which may not know of a change
//! - `records_end`: the tagged field in which ListOffsets says where the last record is
//! - `varint`: reads and writes numbers of variable length
//! - `compact`: rebuilds a batch without some of its records
//! - `share`, `share_offsets`: the messages of share groups that are written by hand
//! - `idle_groups`: the tagged field that tells for how long a group has been idle
//! - `job_fields`: the tagged fields by which commands list jobs, and find dead letters
//! - `queue_headers`: the headers of records that mean something to a queue
//! - `slice`: makes a small batch of some records of a large one
//! - `record_batch`, `record_check`, `compression`: read the header of a batch, count its records,
//!   and decompress them

pub mod admin_fields;
pub mod api;
pub mod authorized_operations;
mod batch_builder;
pub mod bounds;
pub mod bucket_fields;
pub mod client_fields;
pub mod compact;
mod compression;
pub mod control_batch;
pub mod crc;
pub mod decode_error;
pub mod error_code;
pub mod fetch;
pub mod frame;
pub mod header;
pub mod idle_groups;
pub mod job_fields;
pub mod leader_hint;
pub mod metadata_response;
pub mod mirror;
pub mod mirror_fields;
pub mod move_fields;
pub mod node_health;
pub mod partition_group;
pub mod partitioner;
pub mod produce;
mod produce_response;
pub mod queue_headers;
pub mod record_batch;
mod record_check;
mod record_search;
mod records;
pub mod records_end;
pub mod replica_fields;
pub mod replica_lag;
mod request_schemas;
pub mod response_errors;
pub mod rights_fields;
pub mod share;
pub mod share_offsets;
pub mod silent_nodes;
pub mod slice;
pub mod snapshot_progress;
pub mod topic_id_requests;
pub mod trash_fields;
pub mod unpack;
pub mod varint;
mod wire;

#[cfg(test)]
mod tests;

use kafka_protocol::protocol::StrBytes;

/// A text in the type that the protocol's messages use.
#[inline]
pub fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}

//! A shard's requests to the bucket, and the events from there. The core never deletes an object.

use std::ops::Range;

use bytes::Bytes;

use crate::packs::Name;
use hutong_protocol::kafka::bucket_fields::BucketHealth;

/// A request to the bucket. Each gets exactly one event with its result. A request that hangs fails
/// within minutes.
#[derive(Debug)]
pub enum BucketRequest {
    /// Upload an object, in one attempt.
    Put { name: Name, bytes: Bytes },
    /// Read a whole object.
    Get { name: Name },
    /// Read a part of a pack, for consumers.
    Read { name: Name, range: Range<u64>, read: u64 },
    /// Read the last byte of a pack that should be `length` bytes long, to see that the pack exists
    /// and can be read. A thorough check also reads the rest, unless the bucket has checksums of
    /// its own.
    Check { name: Name, length: u64, is_thorough: bool },
}

/// The result of a request, or a notification from the node's thread that monitors the bucket.
#[derive(Debug)]
pub enum BucketEvent {
    /// An upload is done. After a failure, the object may exist all the same, now or later.
    Put {
        name: Name,
        result: Result<(), ObjectFailure>,
    },
    Got {
        name: Name,
        result: Result<Bytes, ObjectFailure>,
    },
    Read {
        read: u64,
        result: Result<Bytes, ObjectFailure>,
    },
    Checked {
        name: Name,
        result: Result<(), ObjectFailure>,
    },
    State(BucketState),
    Health(BucketHealth),
    /// The disk is 80 % full. This is repeated every few seconds while it is.
    DiskIsShort,
    /// The first claim object of a new owner, with this id, was written to the bucket. The leader
    /// of group 0 records the id as the cluster's owner id.
    NewOwner(u64),
    /// The garbage collector waits for a confirmation that the shard's settings are current.
    WantsBarrierProof,
    /// An encoded request (`AdminCall`) from the node's automatic backup, which needs no connection
    /// and no login.
    AdminCall(Vec<u8>),
}

/// Why a request has failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ObjectFailure {
    /// The bucket says that it doesn't have the object.
    Missing,
    /// A timeout or a refusal, which says nothing about the object.
    Away(String),
}

/// The state of the node's bucket.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum BucketState {
    /// The node has no bucket.
    #[default]
    None,
    /// The bucket refuses the node's requests, or has no claim object which shows that it belongs
    /// to this cluster. The node uploads nothing, and keeps its records on disk.
    Unproven,
    /// The bucket has a claim object of the cluster's owner id, so the node may use it.
    Ready { owner: u64 },
    /// The bucket was ready, and doesn't answer now.
    Away,
}

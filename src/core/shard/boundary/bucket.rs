//! A shard's requests to the bucket, and the events from there. The core never deletes an object.

use std::ops::Range;

use bytes::Bytes;

use crate::packs::Name;
use hutong_protocol::kafka::bucket_fields::BucketHealth;

/// A request. Each gets exactly one event with its result, within minutes.
#[derive(Debug)]
pub enum BucketRequest {
    /// Upload an object, in one attempt.
    Put { name: Name, bytes: Bytes },
    /// Read a whole object.
    Get { name: Name },
    /// Read a part of a pack, for consumers.
    Read { name: Name, range: Range<u64>, read: u64 },
}

/// The result of a request, or news from the node's thread that looks after the bucket.
#[derive(Debug)]
pub enum BucketEvent {
    /// After a failure, the object may exist all the same, now or later.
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
    State(BucketState),
    Health(BucketHealth),
    /// The disk is 80 % full. This is repeated every few seconds while it is.
    DiskIsShort,
    /// The bucket has a first claim of this owner. The leader of group 0 makes it the cluster's.
    NewOwner(u64),
    /// The bytes of a visit from the node's own backup, which needs no connection and no login.
    Visit(Vec<u8>),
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
    /// It has none.
    #[default]
    None,
    /// It has seen no claim of its cluster there. So it packs nothing, and keeps its blocks.
    Unproven,
    /// The bucket has a claim of the cluster's owner.
    Ready { owner: u64 },
    /// It had one, and doesn't answer now.
    Away,
}

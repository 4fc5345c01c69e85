//! Writes Fetch responses without copying the records.
//!
//! The encoder writes all bytes of the frame except the records, and notes where those belong. The
//! frame's length includes them. So the sender must insert exactly the announced number of bytes at
//! each place, in order:
//!
//! ```text
//! bytes:    [length header topic partition|rest of partition, partition|rest, ...]
//! splices:                                ^ at, bytes                  ^ at, bytes
//! ```

use super::error_code::ErrorCode;
use super::leader_hint::{NodeEndpoint, put_current_leader, put_endpoints};
use super::varint::put_unsigned;
use super::wire::{begin_frame, end_frame, put_count, put_string};
use crate::model::time::Wallclock;

/// The API key of Fetch.
pub const FETCH_KEY: i16 = 1;
/// The first version in the flexible encoding.
const FETCH_FLEXIBLE_FROM: i16 = 12;
/// The first version that names topics by id.
pub const FETCH_TOPIC_IDS_FROM: i16 = 13;
/// The isolation level of readers of committed records, in Fetch and ListOffsets.
pub const READ_COMMITTED: i8 = 1;
/// A request with this tagged field also gets the batches that a topic's delay keeps from
/// consumers. It is for tools that copy or show records. Kafka numbers its own tags from 0.
pub const UNDELAYED_TAG: i32 = 10_000;
/// In the response to such a request, a partition with records that came long after their
/// timestamps has this tagged field. It is the time by which these have arrived, as i64.
pub const ARRIVAL_TAG: i32 = 10_000;
/// The first version that can carry endpoints (KIP-951).
const ENDPOINTS_FROM: i16 = 16;
/// The session id of requests and responses without a fetch session (KIP-227).
pub const NO_SESSION: i32 = 0;
/// The epoch of a request that closes the session that it names, and asks for a new one.
pub const FIRST_SESSION_EPOCH: i32 = 0;
/// The epoch of a request that closes the session that it names, and asks for none.
pub const NO_SESSION_EPOCH: i32 = -1;

/// The epoch of a session's next request. The largest one is followed by 1.
pub fn next_session_epoch(epoch: i32) -> i32 {
    epoch.checked_add(1).unwrap_or(1)
}

/// A place in a frame where records must be inserted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Splice {
    /// The records belong before the byte at this index of [`FetchFrame::bytes`].
    pub at: usize,
    /// The size of the records. Never zero.
    pub bytes: usize,
    /// The index of the partition in the response, counted over all topics.
    pub partition_index: usize,
}

/// A response frame that is complete except for its records.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FetchFrame {
    /// Length prefix, header and body without records.
    pub bytes: Vec<u8>,
    /// The places for records, in ascending order. Partitions without records have none.
    pub splices: Vec<Splice>,
}

/// An item of the list for readers of committed records. They drop the producer's batches from this
/// offset up to its next abort marker. Items are ordered by that offset first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct AbortedTransaction {
    /// Where the transaction begins.
    pub first_offset: i64,
    /// The transaction's producer.
    pub producer_id: i64,
}

/// The fields of a partition in a response.
#[derive(Clone, Copy, Debug)]
pub struct FetchPartitionHeader {
    /// The partition's number.
    pub partition: i32,
    /// `NONE` on success.
    pub error: ErrorCode,
    /// The end of what consumers may read, or -1 if unknown.
    pub high_watermark: i64,
    /// The end of what consumers of committed transactions may read, or -1 if unknown.
    pub last_stable_offset: i64,
    /// The first offset that still exists, or -1 if unknown. Sent from version 5 on.
    pub log_start_offset: i64,
    /// The new leader, as broker id and leader epoch. Sent from version 12 on.
    pub current_leader: Option<(i32, i32)>,
    /// The broker that the consumer should read from instead (KIP-392), or -1. Sent from version 11
    /// on.
    pub preferred_replica: i32,
    /// The size of the records that will be inserted. 0 means none, which isn't the same as null.
    pub records_bytes: usize,
}

impl FetchPartitionHeader {
    /// The header for a failed partition.
    pub fn failed(partition: i32, error: ErrorCode) -> FetchPartitionHeader {
        FetchPartitionHeader {
            partition,
            error,
            high_watermark: -1,
            last_stable_offset: -1,
            log_start_offset: -1,
            current_leader: None,
            preferred_replica: -1,
            records_bytes: 0,
        }
    }
}

/// Writes a response piece by piece. The calls must come in this order: `begin`, then `topic` with
/// its `partition`s for each topic, then `finish`. Their numbers must match the announced ones.
#[derive(Debug)]
pub struct FetchResponseEncoder {
    frame: FetchFrame,
    version: i16,
    topics_left: usize,
    partitions_left: usize,
    partitions_written: usize,
    spliced_bytes: usize,
    leader_named: bool,
}

impl FetchResponseEncoder {
    /// Begins a frame. Versions 4 to 16. `error` and `session_id` are sent from version 7 on.
    pub fn begin(
        version: i16,
        correlation_id: i32,
        throttle_time_ms: i32,
        error: ErrorCode,
        session_id: i32,
        topic_count: usize,
    ) -> FetchResponseEncoder {
        let flexible = version >= FETCH_FLEXIBLE_FROM;
        let mut bytes = Vec::with_capacity(256);
        begin_frame(&mut bytes, correlation_id, flexible);
        bytes.extend_from_slice(&throttle_time_ms.to_be_bytes());
        if version >= 7 {
            bytes.extend_from_slice(&error.code().to_be_bytes());
            bytes.extend_from_slice(&session_id.to_be_bytes());
        }
        put_count(&mut bytes, flexible, topic_count);
        FetchResponseEncoder {
            frame: FetchFrame { bytes, splices: Vec::new() },
            version,
            topics_left: topic_count,
            partitions_left: 0,
            partitions_written: 0,
            spliced_bytes: 0,
            leader_named: false,
        }
    }

    fn flexible(&self) -> bool {
        self.version >= FETCH_FLEXIBLE_FROM
    }

    /// Begins a topic. Up to version 12 its name is sent, and from version 13 on its id.
    ///
    /// # Panics
    /// If the number of calls doesn't match the announced one.
    pub fn topic(&mut self, name: &str, id: [u8; 16], partition_count: usize) {
        assert!(self.partitions_left == 0 && self.topics_left > 0, "topics as announced");
        let flexible = self.flexible();
        self.topics_left -= 1;
        self.partitions_left = partition_count;
        if self.version >= FETCH_TOPIC_IDS_FROM {
            self.frame.bytes.extend_from_slice(&id);
        } else {
            put_string(&mut self.frame.bytes, flexible, name.as_bytes());
        }
        put_count(&mut self.frame.bytes, flexible, partition_count);
        if partition_count == 0 {
            self.end_struct();
        }
    }

    /// Adds a partition to the current topic, and a splice if it has records.
    ///
    /// # Panics
    /// If the topic already has all its partitions.
    pub fn partition(&mut self, header: &FetchPartitionHeader) {
        self.partition_with(header, None);
    }

    /// Adds a partition with its list of aborted transactions. Readers of uncommitted records get
    /// no list.
    pub fn partition_with(
        &mut self,
        header: &FetchPartitionHeader,
        aborted: Option<&[AbortedTransaction]>,
    ) {
        self.partition_with_arrival(header, aborted, None);
    }

    /// Adds a partition that may also have the field [`ARRIVAL_TAG`], unless it names a new leader.
    #[inline]
    pub fn partition_with_arrival(
        &mut self,
        header: &FetchPartitionHeader,
        aborted: Option<&[AbortedTransaction]>,
        arrived_by: Option<Wallclock>,
    ) {
        assert!(self.partitions_left > 0, "partitions as announced");
        self.partitions_left -= 1;
        self.put_fields(header, aborted);
        self.put_records(header.records_bytes);
        if self.flexible() {
            let out = &mut self.frame.bytes;
            match (header.current_leader, arrived_by) {
                (None, Some(Wallclock(ms))) => {
                    out.push(1);
                    put_unsigned(out, ARRIVAL_TAG as u32);
                    out.push(size_of::<i64>() as u8);
                    out.extend_from_slice(&ms.to_be_bytes());
                }
                (leader, _) => put_current_leader(out, 1, leader),
            }
            self.leader_named |= header.current_leader.is_some();
        }
        self.partitions_written += 1;
        if self.partitions_left == 0 {
            self.end_struct();
        }
    }

    /// Ends the frame. The endpoints are only sent from version 16 on, and only if a partition has
    /// named its leader.
    ///
    /// # Panics
    /// If the number of calls doesn't match the announced one, or the frame has 2 GiB or more.
    pub fn finish(mut self, endpoints: &[NodeEndpoint<'_>]) -> FetchFrame {
        assert!(self.partitions_left == 0 && self.topics_left == 0, "all that was announced");
        if self.version >= ENDPOINTS_FROM && self.leader_named {
            put_endpoints(&mut self.frame.bytes, endpoints);
        } else {
            self.end_struct();
        }
        end_frame(&mut self.frame.bytes, 0, self.spliced_bytes);
        self.frame
    }

    fn put_fields(
        &mut self,
        header: &FetchPartitionHeader,
        aborted: Option<&[AbortedTransaction]>,
    ) {
        let flexible = self.flexible();
        let out = &mut self.frame.bytes;
        out.extend_from_slice(&header.partition.to_be_bytes());
        out.extend_from_slice(&header.error.code().to_be_bytes());
        out.extend_from_slice(&header.high_watermark.to_be_bytes());
        out.extend_from_slice(&header.last_stable_offset.to_be_bytes());
        if self.version >= 5 {
            out.extend_from_slice(&header.log_start_offset.to_be_bytes());
        }
        match aborted {
            Some(aborted) => put_count(out, flexible, aborted.len()),
            None if flexible => out.push(0),
            None => out.extend_from_slice(&(-1i32).to_be_bytes()),
        }
        for transaction in aborted.unwrap_or_default() {
            out.extend_from_slice(&transaction.producer_id.to_be_bytes());
            out.extend_from_slice(&transaction.first_offset.to_be_bytes());
            if flexible {
                out.push(0);
            }
        }
        if self.version >= 11 {
            out.extend_from_slice(&header.preferred_replica.to_be_bytes());
        }
    }

    fn put_records(&mut self, records_bytes: usize) {
        // `finish` checks that a frame is shorter than 2 GiB.
        let length = records_bytes.min(i32::MAX as usize - 1) as u32;
        if self.flexible() {
            put_unsigned(&mut self.frame.bytes, length + 1);
        } else {
            self.frame.bytes.extend_from_slice(&length.to_be_bytes());
        }
        if records_bytes > 0 {
            let at = self.frame.bytes.len();
            let partition_index = self.partitions_written;
            self.frame.splices.push(Splice { at, bytes: records_bytes, partition_index });
            self.spliced_bytes += records_bytes;
        }
    }

    fn end_struct(&mut self) {
        if self.flexible() {
            self.frame.bytes.push(0);
        }
    }
}

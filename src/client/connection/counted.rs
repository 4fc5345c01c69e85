//! Decodes a response without trusting its counts.
//!
//! `kafka-protocol` allocates as many elements as an array's count says, so five wrong bytes could
//! abort the process. It reads all numbers through a buffer, and the buffer in this file lowers
//! each number that could be a count to at most [`COUNT_MAX`]. That works without a schema of each
//! response.

use std::ops::Range;

use anyhow::{Result, ensure};
use bytes::{Buf, Bytes, TryGetError};
use kafka_protocol::protocol::Decodable;
use kafka_protocol::protocol::buf::{ByteBuf, NotEnoughBytesError};

/// The largest varint of three bytes.
const COUNT_MAX: usize = (1 << 21) - 1;

struct Counted {
    bytes: Bytes,
    /// Whether counts and lengths are varints. Otherwise they look like any other `i32`.
    is_flexible: bool,
    lowers_i32: bool,
    /// How many bytes of a varint were read.
    varint_bytes: u8,
    /// By how much the last number read from the response was lowered, to cap it at `COUNT_MAX`. If
    /// it turns out to be the length of a string or of bytes, the excess is added back.
    excess: usize,
    /// How many more reads of the response are allowed after an `i32` in it was capped at
    /// `COUNT_MAX`. If that number was an array's count, its elements need more reads, so decoding
    /// fails.
    reads_left: Option<usize>,
}

/// Decodes the body of a response.
pub(super) fn decode<M: Decodable>(body: Bytes, version: i16, is_flexible: bool) -> Result<M> {
    let read = |lowers_i32| {
        let bytes = body.clone();
        let reads_left = None;
        let mut counted =
            Counted { bytes, is_flexible, lowers_i32, varint_bytes: 0, excess: 0, reads_left };
        let message = M::decode(&mut counted, version)?;
        ensure!(counted.reads_left != Some(0), "it has too many elements");
        Ok((message, counted.reads_left.is_some()))
    };
    match read(!is_flexible)? {
        (message, false) => Ok(message),
        // The response was decoded with some large numbers capped. That has succeeded, so none of
        // them was an array's count, and it is safe to decode again with their real values.
        _ => Ok(read(false)?.0),
    }
}

impl Buf for Counted {
    fn remaining(&self) -> usize {
        self.bytes.len()
    }

    fn chunk(&self) -> &[u8] {
        &self.bytes
    }

    fn advance(&mut self, bytes: usize) {
        if let Some(left) = &mut self.reads_left {
            *left = left.saturating_sub(1);
            self.excess = 0;
        }
        self.bytes.advance(bytes);
    }

    fn try_get_u8(&mut self) -> Result<u8, TryGetError> {
        let wrong = TryGetError { requested: self.excess.max(1), available: self.bytes.len() };
        // Each struct ends with a varint. So an array whose count was lowered fails here.
        let has_excess = self.is_flexible && self.excess > 0;
        let byte = *self.bytes.first().filter(|_| !has_excess).ok_or(wrong)?;
        self.advance(1);
        self.varint_bytes =
            if byte < 0x80 || !self.is_flexible { 0 } else { self.varint_bytes + 1 };
        if self.varint_bytes < 3 {
            return Ok(byte);
        }
        // A varint with a fifth byte would be larger than any response.
        let high = usize::from(self.bytes.try_get_u8()?) << 7 | usize::from(byte & 0x7f);
        self.varint_bytes = 0;
        self.excess = high.saturating_sub(0x7f) << 14;
        Ok(high.min(0x7f) as u8)
    }

    fn try_get_i32(&mut self) -> Result<i32, TryGetError> {
        let number = self.try_get_u32()? as i32;
        if !self.lowers_i32 || number <= COUNT_MAX as i32 {
            return Ok(number);
        }
        self.excess = number as usize - COUNT_MAX;
        self.reads_left.get_or_insert(COUNT_MAX);
        Ok(COUNT_MAX as i32)
    }
}

impl ByteBuf for Counted {
    fn peek_bytes(&mut self, range: Range<usize>) -> Bytes {
        self.bytes.peek_bytes(range)
    }

    fn get_bytes(&mut self, size: usize) -> Bytes {
        self.bytes.get_bytes(size)
    }

    fn try_get_bytes(&mut self, size: usize) -> Result<Bytes, NotEnoughBytesError> {
        self.bytes.try_get_bytes(size + std::mem::take(&mut self.excess))
    }
}

#[cfg(test)]
mod tests {
    use kafka_protocol::messages::FetchResponse;
    use kafka_protocol::messages::fetch_response::{FetchableTopicResponse, PartitionData};
    use kafka_protocol::protocol::Encodable;

    use super::*;

    fn response(records: usize, version: i16) -> (FetchResponse, Vec<u8>) {
        let data = PartitionData::default().with_records(Some(vec![0xff; records].into()));
        let topic = FetchableTopicResponse::default().with_partitions(vec![data; 2]);
        let response = FetchResponse::default().with_session_id(i32::MAX);
        let response = response.with_responses(vec![topic]);
        let mut body = Vec::new();
        response.encode(&mut body, version).unwrap();
        (response, body)
    }

    #[test]
    fn large_numbers_and_long_records_are_read_as_they_are() {
        for version in [11, 12] {
            for records in [0, 200, COUNT_MAX - 1, COUNT_MAX, COUNT_MAX + 1, 5_000_001] {
                let (sent, body) = response(records, version);
                let read: FetchResponse = decode(body.into(), version, version == 12).unwrap();
                assert!(read == sent, "{records} bytes in version {version}");
            }
        }
    }

    #[test]
    fn a_huge_count_in_any_place_is_an_error_at_worst() {
        for (version, count) in [(11, &[0x7f, 0xff, 0xff, 0xff][..]), (12, &[0xff; 5])] {
            let (_, body) = response(3, version);
            let fails = |at: &usize| {
                let wrong = [&body[..*at], count, &body[*at + 1..]].concat();
                decode::<FetchResponse>(wrong.into(), version, version == 12).is_err()
            };
            // The count of the topics follows ten bytes.
            assert!(Vec::from_iter((0..body.len()).filter(fails)).contains(&10));
        }
    }
}

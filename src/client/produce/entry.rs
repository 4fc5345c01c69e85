//! A record that is to be sent, and its size in a batch.

use hutong_protocol::kafka::record_batch::NewHeader;

/// Upper bounds for the bytes that the lengths and other numbers of a record, and of a header, take
/// in a batch.
const RECORD_FRAME_BYTES: usize = 32;
const HEADER_FRAME_BYTES: usize = 8;

/// A record that is to be sent.
#[derive(Clone, Debug, Default)]
pub struct OutgoingRecord<O> {
    pub key: Option<Vec<u8>>,
    pub value: Option<Vec<u8>>,
    pub headers: Vec<NewHeader>,
    /// Without one, the record gets the time at which it is sent.
    pub timestamp: Option<i64>,
    /// The partition that the user has chosen.
    pub partition: Option<i32>,
    /// The caller's own note of where the record came from.
    pub origin: O,
}

impl<O> OutgoingRecord<O> {
    /// An upper bound for the bytes that the record takes in an uncompressed batch.
    pub fn bytes(&self) -> usize {
        let length = |field: &Option<Vec<u8>>| field.as_ref().map_or(0, Vec::len);
        let header = |(name, value): &NewHeader| HEADER_FRAME_BYTES + name.len() + length(value);
        let headers: usize = self.headers.iter().map(header).sum();
        RECORD_FRAME_BYTES + length(&self.key) + length(&self.value) + headers
    }
}

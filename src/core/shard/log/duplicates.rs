//! A batch with the sequence numbers of a stored one. `api/duplicates` compares the two.

use std::hash::{Hash, Hasher};

use siphasher::sip::SipHasher13;

use crate::shard::log::outcome::Appended;
use crate::shard::log::request_queue::ProduceAnswer;
use hutong_protocol::kafka::unpack::Unpacked;
use hutong_protocol::limits::DUPLICATE_DECOMPRESSED_BYTES_MAX;
use hutong_protocol::model::ids::PartitionKey;
use hutong_protocol::model::time::Time;

/// A repeated batch, whose answer waits until the stored batch is committed and compared.
#[derive(Clone, Debug)]
pub struct Duplicate {
    pub(crate) key: PartitionKey,
    /// `None` if the repeated batch can't be unpacked.
    pub(crate) fingerprint: Option<Fingerprint>,
    pub(crate) deadline: Time,
    pub(crate) answer: ProduceAnswer,
}

/// A repeated batch whose stored batch is committed, so that the two can be compared.
#[derive(Debug)]
pub(crate) struct BatchComparison {
    pub(crate) duplicate: Box<Duplicate>,
    /// The answer for a true duplicate, without its append time.
    pub(crate) stored: Appended,
}

/// A hash of a batch's keys and values. It leaves out timestamps and headers, which a client may
/// renew for a retry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Fingerprint(u64);

impl Fingerprint {
    /// Returns `None` if the batch is damaged or too large. Adds the size of its decompressed
    /// records to `decompressed`.
    #[cold]
    #[inline(never)]
    pub(crate) fn of(batch: &[u8], decompressed: &mut u64) -> Option<Fingerprint> {
        let mut bytes_left = DUPLICATE_DECOMPRESSED_BYTES_MAX;
        let unpacked = Unpacked::new(batch, &mut bytes_left);
        *decompressed += DUPLICATE_DECOMPRESSED_BYTES_MAX - bytes_left;
        let mut hasher = SipHasher13::new();
        for record in unpacked.ok()?.records() {
            let record = record.ok()?;
            (record.key, record.value).hash(&mut hasher);
        }
        Some(Fingerprint(hasher.finish()))
    }
}

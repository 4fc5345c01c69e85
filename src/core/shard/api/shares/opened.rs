//! A cache of large, decoded batches from which consumers take a few records at a time. Each is
//! read and decompressed only once.

use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;

use super::spot::Spot;
use hutong_protocol::kafka::record_batch::BatchHeader;
use hutong_protocol::kafka::slice::OpenBatch;
use hutong_protocol::limits::{MemorySizes, QUEUE_OPENED_BYTES_MAX};
use hutong_protocol::model::ids::PartitionKey;

/// Identifies a cached batch. Compaction may change a batch's last offset and its number of
/// records, so the compacted batch gets a different key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct BatchKey {
    partition: PartitionKey,
    /// Whether the batch is known not to be aborted.
    committed: bool,
    last_offset: i64,
    record_count: i32,
}

/// The memory in bytes that a cached batch takes besides its records.
const ENTRY_BYTES: usize = 128;

/// A shard's cache of decoded batches. The oldest is evicted first.
#[derive(Debug, Default)]
pub(super) struct Opened {
    /// `None` for a batch that is too large, or can't be read.
    batches: BTreeMap<BatchKey, Option<Rc<OpenBatch>>>,
    order: VecDeque<(BatchKey, usize)>,
    bytes: usize,
}

impl Opened {
    /// The cached batch that contains `offset`, if there is one.
    pub fn find(&self, key: PartitionKey, committed: bool, offset: i64) -> Option<Rc<OpenBatch>> {
        let key_at =
            |last_offset| BatchKey { partition: key, committed, last_offset, record_count: 0 };
        let (_, batch) = self.batches.range(key_at(offset)..=key_at(i64::MAX)).next()?;
        batch.clone().filter(|batch| batch.header.base_offset <= offset)
    }
}

/// Decodes the batches of one queue, using the shard's cache of decoded batches.
pub(super) struct Opener<'a> {
    opened: &'a mut Opened,
    partition: PartitionKey,
    committed: bool,
    bytes_max: usize,
    /// How many bytes were decompressed or copied so far.
    pub bytes: u64,
}

impl<'a> Opener<'a> {
    pub fn new(opened: &'a mut Opened, spot: &Spot<'_>, memory: &MemorySizes) -> Opener<'a> {
        let partition = spot.place.key;
        let bytes_max = QUEUE_OPENED_BYTES_MAX.min(memory.fetch_response);
        Opener { opened, partition, committed: spot.config.committed_only, bytes_max, bytes: 0 }
    }

    /// Decodes a batch, or finds it in the cache. `None` if the batch can only be sent as it is.
    pub fn open(&mut self, batch: &[u8], header: &BatchHeader) -> Option<Rc<OpenBatch>> {
        let key = BatchKey {
            partition: self.partition,
            committed: self.committed,
            last_offset: header.last_offset(),
            record_count: header.record_count,
        };
        let all = &mut *self.opened;
        if let Some(known) = all.batches.get(&key) {
            return known.clone();
        }
        let open = OpenBatch::new(batch, self.bytes_max).map(Rc::new);
        let bytes = ENTRY_BYTES + open.as_ref().map_or(0, |batch| batch.memory());
        self.bytes += if open.is_some() { bytes } else { self.bytes_max } as u64;
        while all.bytes + bytes > self.bytes_max
            && let Some((oldest, bytes)) = all.order.pop_front()
        {
            all.batches.remove(&oldest);
            all.bytes -= bytes;
        }
        all.batches.insert(key, open.clone());
        all.order.push_back((key, bytes));
        all.bytes += bytes;
        open
    }
}

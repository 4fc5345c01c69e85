//! The data to send: record batches that are made before the clock starts, and are then sent again
//! and again.
//!
//! A generator that builds records while it measures would measure itself. There are so many
//! different batches that nothing on the way can profit from seeing the same bytes again.

use std::fs;
use std::path::PathBuf;

use anyhow::{Context, bail};
use hutong_client::records::now_ms;
use hutong_protocol::kafka::partitioner::partition_of_key;
use hutong_protocol::kafka::record_batch::{BatchProducer, NewRecord, build_full_batch};

/// How much memory all batches together may take.
const POOL_BYTES_MAX: usize = 32 << 20;
/// How many batches are made at most. With keys, this counts for each partition.
const VARIANTS_MAX: usize = 256;

/// Where the records' values come from.
#[derive(Clone, Debug)]
pub enum Source {
    /// Bytes that don't compress.
    Random,
    /// Zeros.
    Zero,
    /// Consecutive pieces of a file. After its end they start from the front again.
    File(PathBuf),
}

/// A codec, with Kafka's number for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Codec {
    None = 0,
    Gzip = 1,
    Snappy = 2,
    Lz4 = 3,
    Zstd = 4,
}

/// The shape of the records.
#[derive(Clone, Debug)]
pub struct Shape {
    /// The size of a value in bytes.
    pub record_bytes: usize,
    /// How many records a batch has. Each request has one batch.
    pub batch_records: usize,
    /// How many different keys there are. 0 means that records have no keys, and requests go to one
    /// partition after another.
    pub keys: usize,
    pub source: Source,
    pub codec: Codec,
}

/// Batches that are ready to be sent.
#[derive(Debug)]
pub struct Pool {
    batches: Vec<Vec<u8>>,
    /// With keys, the indexes of the batches for each partition.
    by_partition: Option<Vec<Vec<u32>>>,
}

impl Pool {
    /// Makes the batches for a topic with this many partitions.
    ///
    /// # Errors
    /// A message, if the file can't be read or a batch would be larger than Kafka's format allows.
    pub fn new(shape: &Shape, partitions: usize, seed: u64) -> anyhow::Result<Pool> {
        let batch_bytes = 61 + shape.batch_records * (shape.record_bytes + 12);
        if batch_bytes > i32::MAX as usize {
            bail!(
                "a batch would have {batch_bytes} bytes; lower --batch-records or --record-bytes"
            );
        }
        let mut values = Values::new(shape, seed)?;
        let variants = (POOL_BYTES_MAX / batch_bytes).clamp(1, VARIANTS_MAX);
        if shape.keys == 0 {
            let keys = |_: &mut fastrand::Rng| None;
            let batches = (0..variants).map(|_| values.batch(shape, keys)).collect();
            return Ok(Pool { batches, by_partition: None });
        }
        let mut keys_of = vec![Vec::new(); partitions];
        for key in 0..shape.keys {
            let key = format!("key-{key:08}").into_bytes();
            keys_of[partition_of_key(&key, partitions)].push(key);
        }
        let variants = (variants / partitions).max(1);
        let mut batches = Vec::new();
        let mut by_partition = vec![Vec::new(); partitions];
        for (partition, keys) in keys_of.iter().enumerate().filter(|(_, keys)| !keys.is_empty()) {
            for _ in 0..variants.min(keys.len()) {
                by_partition[partition].push(batches.len() as u32);
                let pick =
                    |random: &mut fastrand::Rng| Some(keys[random.usize(..keys.len())].clone());
                batches.push(values.batch(shape, pick));
            }
        }
        Ok(Pool { batches, by_partition: Some(by_partition) })
    }

    /// A batch for the partition. `None` if no key belongs to the partition. `round` is the number
    /// of the caller's request.
    pub fn pick(&self, partition: usize, round: usize) -> Option<&[u8]> {
        match &self.by_partition {
            None => Some(&self.batches[round % self.batches.len()]),
            Some(by_partition) => {
                let here = &by_partition[partition];
                let batch = *here.get(round % here.len().max(1))?;
                Some(&self.batches[batch as usize])
            }
        }
    }
}

/// Makes values, and batches of them.
struct Values {
    random: fastrand::Rng,
    file: Vec<u8>,
    at: usize,
    now_ms: i64,
}

impl Values {
    fn new(shape: &Shape, seed: u64) -> anyhow::Result<Values> {
        let file = match &shape.source {
            Source::File(path) => {
                let bytes = fs::read(path)
                    .with_context(|| format!("can't read the payload from {}", path.display()))?;
                if bytes.is_empty() {
                    bail!("{} is empty: there is nothing to send", path.display());
                }
                bytes
            }
            Source::Random | Source::Zero => Vec::new(),
        };
        let random = fastrand::Rng::with_seed(seed);
        Ok(Values { random, file, at: 0, now_ms: now_ms() })
    }

    fn value(&mut self, shape: &Shape) -> Vec<u8> {
        let mut value = vec![0; shape.record_bytes];
        match shape.source {
            Source::Zero => {}
            Source::Random => self.random.fill(&mut value),
            Source::File(_) => {
                for byte in &mut value {
                    *byte = self.file[self.at];
                    self.at = (self.at + 1) % self.file.len();
                }
            }
        }
        value
    }

    fn batch(
        &mut self,
        shape: &Shape,
        mut key: impl FnMut(&mut fastrand::Rng) -> Option<Vec<u8>>,
    ) -> Vec<u8> {
        let records: Vec<(Option<Vec<u8>>, Vec<u8>)> =
            (0..shape.batch_records).map(|_| (key(&mut self.random), self.value(shape))).collect();
        let records = records.iter().map(|(key, value)| {
            (NewRecord { key: key.as_deref(), value: Some(value), timestamp_delta_ms: 0 }, &[][..])
        });
        build_full_batch(records, self.now_ms, BatchProducer::NONE, shape.codec as u8)
            .expect("writing to memory doesn't fail")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use hutong_protocol::kafka::record_batch::{batches, crc_matches};

    fn shape(keys: usize, codec: Codec) -> Shape {
        Shape { record_bytes: 50, batch_records: 8, keys, source: Source::Random, codec }
    }

    #[test]
    fn batches_are_whole_whatever_the_codec() {
        for codec in [Codec::None, Codec::Gzip, Codec::Snappy, Codec::Lz4, Codec::Zstd] {
            let pool = Pool::new(&shape(0, codec), 3, 1).unwrap();
            let batch = pool.pick(0, 5).unwrap();
            let found: Vec<_> = batches(batch).collect();
            assert_eq!(found.len(), 1);
            assert_eq!(found[0].0.len(), batch.len());
            assert_eq!(found[0].1.codec(), codec as u8);
            assert!(crc_matches(batch));
        }
    }

    #[test]
    fn with_keys_a_partition_gets_only_batches_of_its_own() {
        let pool = Pool::new(&shape(3, Codec::None), 50, 1).unwrap();
        let with_batches = (0..50).filter(|&partition| pool.pick(partition, 0).is_some()).count();
        assert!((1..=3).contains(&with_batches), "three keys lead to three partitions at most");
    }
}

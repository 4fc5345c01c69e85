//! Dead letters (KIP-1191). A dead letter goes into the same journal entry as the change that
//! finishes its record, so each record gets exactly one.

use std::ops::Range;

use super::live::Live;
use super::priority_level::DeliveryFailure;
use super::ranges::size;
use super::record::LetterCause;
use hutong_protocol::kafka::queue_headers::{LETTER_COPY, LETTER_PREFIX, LETTER_SOURCE};
use hutong_protocol::kafka::record_batch::{
    BatchHeader, BatchProducer, CODEC_GZIP, CODEC_NONE, CODEC_ZSTD, NewHeader, NewRecord,
    build_full_batch,
};
use hutong_protocol::kafka::unpack::{Record, Unpacked};
use hutong_protocol::limits::{
    ENTRY_BYTES_TARGET, PRODUCE_DECOMPRESSED_BYTES_MAX, STORED_BATCH_BYTES_MAX,
};
use hutong_protocol::model::ids::PartitionKey;

/// The most offsets that one batch of dead letters covers.
const OFFSETS_AT_ONCE: i64 = 500;
/// gzip is slow, and the shard does nothing else meanwhile. So such a batch is full at this size.
const GZIP_BYTES_TARGET: usize = 128 << 10;

/// A batch of dead letters, for a partition of the same Raft group.
#[derive(Clone, Debug)]
pub struct Letters {
    pub partition: PartitionKey,
    pub batch: Vec<u8>,
}

/// Where the records of dead letters come from.
#[derive(Clone, Copy, Debug)]
pub struct LetterSource<'a> {
    pub topic: &'a str,
    pub partition: i32,
    pub group: &'a str,
    /// The value of the header [`LETTER_SOURCE`]: the ids of the cluster and of the record's topic.
    pub source: &'a str,
}

/// A dead letter that is being built.
struct Letter {
    offset: i64,
    why: DeliveryFailure,
    key: Option<Vec<u8>>,
    value: Option<Vec<u8>>,
    headers: Vec<NewHeader>,
    /// The codec of the batch from which the record was copied.
    codec: u8,
}

impl Live {
    /// The offsets to read for the next batch of dead letters.
    pub fn next_dying(&self) -> Option<Range<i64>> {
        let firsts = self.levels.iter().filter_map(|level| level.dying.first());
        let start = firsts.map(|(offsets, _)| offsets.start).min()?;
        let near =
            self.levels.iter().flat_map(|level| level.dying.within(start..start + OFFSETS_AT_ONCE));
        Some(start..near.map(|(offsets, _)| offsets.end).max()?)
    }

    /// Finishes all records that wait for a dead letter without writing one, because the share
    /// group wants no dead letters any more.
    pub fn bury(&mut self) {
        self.finish_dying(0..i64::MAX);
    }

    /// Finishes the records among the `covered` offsets that wait for a dead letter, and returns
    /// the batch of their letters. A letter has a copy of its record if the record is in `batches`,
    /// unless no codec gets the letter into a batch of the largest size.
    pub fn write_letters<'a>(
        &mut self,
        origin: LetterSource<'_>,
        covered: Range<i64>,
        batches: impl Iterator<Item = (&'a [u8], BatchHeader)>,
        now_ms: i64,
    ) -> Option<Vec<u8>> {
        let dying = self.levels.iter().flat_map(|level| level.dying.within(covered.clone()));
        let dying = dying.flat_map(|(offsets, why)| offsets.map(move |offset| (offset, why)));
        let mut letters: Vec<_> =
            dying.map(|(offset, why)| Letter::new(origin, offset, why)).collect();
        letters.sort_unstable_by_key(|letter| letter.offset);
        letters.truncate(OFFSETS_AT_ONCE as usize);
        let mut bytes = 0;
        for (batch, header) in batches {
            let at = letters.partition_point(|letter| letter.offset < header.base_offset);
            if letters.get(at).is_some_and(|letter| letter.offset <= header.last_offset()) {
                copy_records(batch, header.codec(), &mut letters, &mut bytes);
            }
        }
        let Letter { offset: last, why, .. } = *letters.last()?;
        self.finish_dying(covered.start..last + 1);
        // Letters keep the compression of their jobs, or they could take many times their space.
        // The job's consumers know that codec, too. zstd is only for a single letter that its own
        // headers have made too large.
        let mut codecs = letters.iter().map(|letter| letter.codec);
        let codec = codecs.find(|codec| *codec != CODEC_NONE).unwrap_or(CODEC_NONE);
        let mut tries = [codec, CODEC_ZSTD].into_iter();
        let whole = tries.find_map(|codec| {
            batch_of(&letters, now_ms, codec).filter(|batch| batch.len() <= STORED_BATCH_BYTES_MAX)
        });
        whole.or_else(|| batch_of(&[Letter::new(origin, last, why)], now_ms, CODEC_NONE))
    }

    fn finish_dying(&mut self, offsets: Range<i64>) {
        for level in &mut self.levels {
            for (offsets, _) in level.dying.take(offsets.clone()) {
                self.counts.dead += size(&offsets);
                level.note(offsets, None);
            }
        }
    }
}

fn batch_of(letters: &[Letter], now_ms: i64, codec: u8) -> Option<Vec<u8>> {
    let records = letters.iter().map(|Letter { key, value, headers, .. }| {
        let key = key.as_deref();
        (NewRecord { key, value: value.as_deref(), timestamp_delta_ms: 0 }, &headers[..])
    });
    build_full_batch(records, now_ms, BatchProducer::NONE, codec).ok()
}

/// Copies the records of a batch into their dead letters, and adds their size to `bytes`. Letters
/// that don't fit into one batch are removed, and are written with the next batch.
fn copy_records(batch: &[u8], codec: u8, letters: &mut Vec<Letter>, bytes: &mut usize) {
    let Ok(batch) = Unpacked::new(batch, &mut { PRODUCE_DECOMPRESSED_BYTES_MAX }) else { return };
    let bytes_max = if codec == CODEC_GZIP { GZIP_BYTES_TARGET } else { ENTRY_BYTES_TARGET };
    for record in batch.records().map_while(Result::ok) {
        let Ok(at) = letters.binary_search_by_key(&record.offset, |letter| letter.offset) else {
            continue;
        };
        let own = bytes_of(&record);
        if at > 0 && *bytes + own > bytes_max {
            return letters.truncate(at);
        }
        *bytes += own;
        letters[at].copy(&record, codec);
        if own > bytes_max {
            return letters.truncate(at + 1);
        }
    }
}

/// How many bytes a record's key, value and headers take at most.
fn bytes_of(record: &Record<'_>) -> usize {
    let field = |field: Option<&[u8]>| 5 + field.map_or(0, <[u8]>::len);
    let headers = record.headers.map(|(name, value)| field(Some(name)) + field(value));
    field(record.key) + field(record.value) + headers.sum::<usize>()
}

impl Letter {
    fn new(origin: LetterSource<'_>, offset: i64, why: DeliveryFailure) -> Letter {
        let DeliveryFailure { deliveries, cause } = why;
        // The messages are the same as Kafka's, because applications compare them.
        let message = match cause {
            LetterCause::Rejected => "Offset rejected by client.",
            LetterCause::DeliveredTooOften => "Offset delivery count exceeded the threshold.",
        };
        let headers = [
            ("topic", origin.topic.to_owned()),
            ("partition", origin.partition.to_string()),
            ("offset", offset.to_string()),
            ("group", origin.group.to_owned()),
            ("delivery.count", deliveries.to_string()),
            ("message", message.to_owned()),
        ];
        let header = |(name, value): (&str, String)| {
            (format!("{LETTER_PREFIX}{name}").into_bytes(), Some(value.into_bytes()))
        };
        let mut headers = Vec::from(headers.map(header));
        headers.push((LETTER_SOURCE.into(), Some(origin.source.into())));
        Letter { offset, why, key: None, value: None, headers, codec: CODEC_NONE }
    }

    /// Copies a record into its dead letter. The record's headers come first, so that the letter's
    /// own headers win where names are equal.
    fn copy(&mut self, record: &Record<'_>, codec: u8) {
        self.codec = codec;
        let owned = |field: Option<&[u8]>| field.map(<[u8]>::to_vec);
        self.key = owned(record.key);
        self.value = owned(record.value);
        if self.key.is_some() || self.value.is_some() {
            self.headers.retain(|(name, _)| name != LETTER_SOURCE.as_bytes());
        } else {
            self.headers.push((LETTER_COPY.into(), Some(b"true".into())));
        }
        self.headers.splice(..0, record.headers.map(|(name, value)| (name.to_vec(), owned(value))));
    }
}

//! One transactional producer without any I/O: which request its call needs next, and what follows
//! from the responses.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use kafka_protocol::ResponseError;
use kafka_protocol::messages::TransactionalId;
use kafka_protocol::protocol::StrBytes;

use super::requests::{Ask, Heard, Identity};
use super::{Batch, Call, Failure, Settings, Version};
use crate::report::{Interval, RequestFailure};
use hutong_client::connection::Endpoint;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::kafka::record_batch::{BatchHeader, update_crc};

/// Java's client waits no longer than this if its last transaction is still ending when it adds
/// partitions. It also serves as the wait for a connection.
const SHORT_BACKOFF: Duration = Duration::from_millis(20);

/// Places in the header of a batch. The epoch and the sequence follow the producer id.
const ATTRIBUTES_AT: usize = 21;
const PRODUCER_AT: usize = 43;
const TRANSACTIONAL_BIT: u8 = 0x10;

/// A producer with a transactional id.
#[derive(Debug)]
pub struct Producer {
    pub(super) identity: Identity,
    pub(super) call: Call,
    coordinator: Option<Endpoint>,
    /// The next sequence of each partition in this epoch.
    sequences: HashMap<u32, i32>,
    progress: Progress,
}

/// How far a call has come.
#[derive(Debug, Default)]
struct Progress {
    is_added: bool,
    is_done: bool,
    refusal: Option<Failure>,
    /// Is set if the last try has failed. It holds the longest pause before the next one.
    pause: Option<Duration>,
    failing_since: Option<Instant>,
    last_error: Option<ErrorCode>,
}

/// What a producer needs when none of its requests is under way.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Need {
    Nothing,
    Request(Ask),
    Pause(Instant),
    NextCall(Result<(), Failure>),
}

impl Producer {
    /// A producer that rests. Its first call must be [`Call::Init`].
    pub fn new(id: String, version: Version) -> Producer {
        let id = TransactionalId(StrBytes::from_string(id));
        Producer {
            identity: Identity { id, version, producer_id: -1, epoch: -1 },
            call: Call::Rest,
            coordinator: None,
            sequences: HashMap::new(),
            progress: Progress::default(),
        }
    }

    /// The transactional id.
    pub fn id(&self) -> &str {
        &self.identity.id
    }

    /// The coordinator, if it is known.
    pub fn coordinator(&self) -> Option<&Endpoint> {
        self.coordinator.as_ref()
    }

    /// Turns a plain batch into this producer's next one for the partition.
    pub fn batch(&mut self, partition: u32, mut bytes: Vec<u8>) -> Batch {
        let records = BatchHeader::read(&bytes).expect("this program made it").record_count;
        let next = self.sequences.entry(partition).or_default();
        bytes[ATTRIBUTES_AT + 1] |= TRANSACTIONAL_BIT;
        let fields = &mut bytes[PRODUCER_AT..];
        fields[..8].copy_from_slice(&self.identity.producer_id.to_be_bytes());
        fields[8..10].copy_from_slice(&self.identity.epoch.to_be_bytes());
        fields[10..14].copy_from_slice(&next.to_be_bytes());
        *next = next.wrapping_add(records) & i32::MAX;
        update_crc(&mut bytes);
        let records = records as u32;
        let bytes = bytes.into();
        Batch { partition, offset: None, is_acknowledged: false, records, bytes }
    }

    pub(super) fn begin(&mut self, mut call: Call) {
        if let Call::Send(batches) = &mut call {
            batches.sort_unstable_by_key(|batch| batch.partition);
        }
        self.call = call;
        let is_added = self.identity.version == Version::Two;
        self.progress = Progress { is_added, ..Progress::default() };
    }

    /// Ends the call without a response.
    pub(super) fn finish(&mut self) {
        self.progress.is_done = true;
    }

    /// The batches of the call that aren't acknowledged yet.
    pub(super) fn unacknowledged(&self) -> impl Iterator<Item = &Batch> {
        let batches = if let Call::Send(batches) = &self.call { &batches[..] } else { &[] };
        batches.iter().filter(|batch| !batch.is_acknowledged)
    }

    pub(super) fn need(&mut self, settings: &Settings, now: Instant) -> Need {
        let progress = &mut self.progress;
        if progress.is_done || progress.refusal.is_some() {
            return Need::NextCall(progress.refusal.map_or(Ok(()), Err));
        }
        if let Some(pause) = progress.pause.take() {
            if now - *progress.failing_since.get_or_insert(now) > settings.patience {
                return Need::NextCall(Err(Failure::GaveUp(progress.last_error)));
            }
            return Need::Pause(now + pause.min(settings.retry_backoff));
        }
        match self.call {
            Call::Rest => Need::Nothing,
            Call::Sleep(until) if now < until => Need::Pause(until),
            Call::Sleep(_) => Need::NextCall(Ok(())),
            Call::Send(_) if self.unacknowledged().next().is_none() => Need::NextCall(Ok(())),
            Call::Send(_) if self.progress.is_added => Need::Request(Ask::Produce),
            _ if self.coordinator.is_none() => Need::Request(Ask::Find),
            Call::Send(_) => Need::Request(Ask::Add),
            Call::Init | Call::Fence => Need::Request(Ask::Init),
            Call::End { commit } => Need::Request(Ask::End { commit }),
            Call::CommitBlindly => Need::Request(Ask::End { commit: true }),
        }
    }

    /// Notes that a request couldn't be sent, or that its response will never come.
    pub(super) fn lost(&mut self, ask: Ask) {
        self.progress.pause = Some(SHORT_BACKOFF);
        if ask != Ask::Produce {
            self.coordinator = None;
        }
    }

    /// Whether a try has just failed.
    pub(super) fn must_retry(&self) -> bool {
        self.progress.pause.is_some()
    }

    pub(super) fn hear(&mut self, heard: Heard, tally: &mut Interval) {
        match heard {
            Heard::Coordinator(ErrorCode::NONE, at) => self.coordinator = Some(at),
            Heard::Epoch(ErrorCode::NONE, producer_id, epoch) => {
                if producer_id >= 0 && !matches!(self.call, Call::Fence) {
                    (self.identity.producer_id, self.identity.epoch) = (producer_id, epoch);
                    self.sequences.clear();
                }
                self.finish();
            }
            Heard::Coordinator(code, _) | Heard::Epoch(code, ..) => self.failed(code, tally),
            Heard::Added(codes) => {
                let skipped = ErrorCode::OPERATION_NOT_ATTEMPTED;
                let errors = codes.into_iter().filter(|code| !code.is_none());
                let Some(code) = errors.min_by_key(|code| *code == skipped) else {
                    self.progress.is_added = true;
                    return;
                };
                self.failed(code, tally);
                if code == ErrorCode::CONCURRENT_TRANSACTIONS {
                    self.progress.pause = Some(SHORT_BACKOFF);
                }
            }
            Heard::Produced(parts) => {
                tally.produced.requests += u64::from(parts.iter().all(|part| part.0.is_none()));
                for (code, partition, offset) in parts {
                    match code {
                        ErrorCode::NONE | ErrorCode::DUPLICATE_SEQUENCE_NUMBER => {
                            self.acknowledged(partition, offset, tally);
                        }
                        _ => self.failed(code, tally),
                    }
                }
            }
        }
    }

    fn acknowledged(&mut self, partition: u32, offset: i64, tally: &mut Interval) {
        let Call::Send(batches) = &mut self.call else { return };
        let Ok(at) = batches.binary_search_by_key(&partition, |it| it.partition) else { return };
        let batch = &mut batches[at];
        (batch.is_acknowledged, batch.offset) = (true, (offset >= 0).then_some(offset));
        tally.produced.batches += 1;
        tally.produced.records += u64::from(batch.records);
        tally.produced.bytes += batch.bytes.len() as u64;
    }

    fn failed(&mut self, code: ErrorCode, tally: &mut Interval) {
        tally.trouble(RequestFailure::Code(code), 1);
        let may_pass = ResponseError::try_from_code(code.0).is_some_and(|it| it.is_retriable());
        if matches!(code, ErrorCode::NOT_COORDINATOR | ErrorCode::COORDINATOR_NOT_AVAILABLE) {
            self.coordinator = None;
        }
        let progress = &mut self.progress;
        if may_pass || code == ErrorCode::CONCURRENT_TRANSACTIONS {
            (progress.pause, progress.last_error) = (Some(Duration::MAX), Some(code));
        } else {
            let repeated = progress.failing_since.is_some();
            progress.refusal = Some(Failure::Refused { code, repeated });
        }
    }
}

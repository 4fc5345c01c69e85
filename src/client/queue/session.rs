//! A member's share session at one broker: it acquires records, and acknowledges them.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, Error, Result};
use bytes::Bytes;
use kafka_protocol::messages::share_fetch_request::{
    AcknowledgementBatch, FetchPartition, FetchTopic,
};
use kafka_protocol::messages::share_fetch_response::AcquiredRecords;
use kafka_protocol::messages::{
    ShareAcknowledgeRequest, ShareAcknowledgeResponse, ShareFetchRequest,
    share_acknowledge_request as acknowledge,
};

use crate::cluster::text;
use crate::connection::{Connection, check};
use crate::group::coordinator::group_id;
use hutong_protocol::kafka::fetch::next_session_epoch;
use hutong_protocol::kafka::record_batch::batches;
use hutong_protocol::kafka::share::{
    ACKNOWLEDGE_KEY, CLOSING_EPOCH, FETCH_KEY, Flags, OPENING_EPOCH, Verdict, add_flags,
    without_lock_duration,
};
use hutong_protocol::kafka::unpack::{Record, Unpacked};
use hutong_protocol::model::ids::TopicId;

/// A consumer's verdict, such as accept or release, on a range of offsets in one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Acknowledgement {
    pub partition: i32,
    pub first_offset: i64,
    pub last_offset: i64,
    pub verdict: Verdict,
}

/// A share session with one broker, which may not be open yet.
pub struct ShareSession {
    connection: Connection,
    group: String,
    member: String,
    /// The epoch of the next request.
    epoch: i32,
    /// The topic, and the partitions that the broker has in the session.
    partitions: (TopicId, Vec<i32>),
    /// How long the broker keeps the records of the last fetch locked for this member.
    pub lock: Duration,
    /// Whether the broker has answered a request to renew locks on this connection.
    pub has_renewed: bool,
}

/// The records that a fetch has acquired in one partition.
#[derive(Debug)]
pub struct Acquired {
    pub partition: i32,
    batches: Bytes,
    ranges: Vec<AcquiredRecords>,
}

impl ShareSession {
    /// A session that the first fetch will open.
    pub fn new(connection: Connection, group: &str, member: &str) -> ShareSession {
        ShareSession {
            connection,
            group: group.to_owned(),
            member: member.to_owned(),
            epoch: OPENING_EPOCH,
            partitions: (TopicId([0; 16]), Vec::new()),
            lock: Duration::ZERO,
            has_renewed: false,
        }
    }

    /// Whether the share session is open, which it is if the broker has accepted its last request.
    /// If not, the next fetch opens it.
    pub fn is_open(&self) -> bool {
        self.epoch != OPENING_EPOCH
    }

    /// Whether the session is open, and has exactly these partitions.
    pub fn is_open_for(&self, partitions: &(TopicId, Vec<i32>)) -> bool {
        self.is_open() && self.partitions == *partitions
    }

    /// Whether the last request got no response.
    pub fn is_broken(&self) -> bool {
        self.connection.broken_at().is_some()
    }

    /// Acquires records of these partitions, and waits up to `wait` for the first one. `size` has
    /// the most records and the most bytes.
    pub fn fetch(
        &mut self,
        partitions: (TopicId, Vec<i32>),
        size: (i32, i32),
        wait: Duration,
    ) -> Result<Vec<Acquired>> {
        self.acknowledge_and_fetch(&[], partitions, size, wait)
    }

    /// Acknowledges records and acquires new ones in one ShareFetch request. The acknowledgements
    /// are stored if it succeeds. The partitions must be those of the last fetch.
    pub fn acknowledge_and_fetch(
        &mut self,
        verdicts: &[Acknowledgement],
        partitions: (TopicId, Vec<i32>),
        (records, bytes): (i32, i32),
        wait: Duration,
    ) -> Result<Vec<Acquired>> {
        let mut request = ShareFetchRequest::default()
            .with_group_id(Some(group_id(&self.group)))
            .with_member_id(Some(text(&self.member)))
            .with_max_wait_ms(i32::try_from(wait.as_millis())?)
            .with_min_bytes(1)
            .with_max_bytes(bytes)
            .with_max_records(records)
            .with_batch_size(records);
        let (TopicId(topic_id), numbers) = &partitions;
        let topic = FetchTopic::default().with_topic_id(uuid::Uuid::from_bytes(*topic_id));
        let partition = |number: i32| FetchPartition::default().with_partition_index(number);
        let by_partition = verdicts.chunk_by(|left, right| left.partition == right.partition);
        let mut named = Vec::from_iter(by_partition.map(|own| {
            let batches = own.iter().map(|range| {
                let batch = AcknowledgementBatch::default().with_first_offset(range.first_offset);
                batch
                    .with_last_offset(range.last_offset)
                    .with_acknowledge_types(vec![range.verdict as i8])
            });
            partition(own[0].partition).with_acknowledgement_batches(batches.collect())
        }));
        // A session that is opened again has just the partitions that its request names.
        if !self.is_open_for(&partitions) {
            named.extend(numbers.iter().copied().map(partition));
            self.epoch = OPENING_EPOCH;
            self.partitions = partitions;
        }
        if !named.is_empty() {
            request.topics.push(topic.with_partitions(named));
        }
        request.share_session_epoch = self.take_epoch();
        // Acquire mode 1 makes the record limit strict. Without it, Kafka would lock a whole batch
        // even if a single record is asked for.
        let strict = |body: &mut _| {
            Ok(add_flags(FETCH_KEY, body, Flags { acquire_mode: 1, is_renewal: false })?)
        };
        let answer = self
            .connection
            .send_in_next(&request, strict, |body| Ok(Bytes::copy_from_slice(body)))?;
        check(answer.error_code, answer.error_message.as_ref())?;
        self.epoch = next_session_epoch(request.share_session_epoch);
        self.lock = Duration::from_millis(answer.acquisition_lock_timeout_ms.max(0) as u64);
        let mut acquired = Vec::new();
        let mut refusal = Ok(());
        for told in answer.responses.into_iter().flat_map(|topic| topic.partitions) {
            check(told.acknowledge_error_code, told.acknowledge_error_message.as_ref())?;
            let partition = told.partition_index;
            let ranges = told.acquired_records;
            let checked = check(told.error_code, told.error_message.as_ref());
            refusal = refusal.and(checked.with_context(|| format!("partition {partition}")));
            if told.error_code == 0 && !ranges.is_empty() {
                acquired.push(Acquired {
                    partition,
                    batches: told.records.unwrap_or_default(),
                    ranges,
                });
            }
        }
        // A partition's error is only returned if no records were acquired. Otherwise it will come
        // up again in a later fetch.
        if acquired.is_empty() { refusal.map(|()| acquired) } else { Ok(acquired) }
    }

    /// Returns when the broker has stored the verdicts. Those of one partition must be together,
    /// and in ascending order.
    pub fn acknowledge(&mut self, verdicts: &[Acknowledgement]) -> Result<()> {
        self.acknowledge_each(verdicts)?.into_values().next().map_or(Ok(()), Err)
    }

    /// Acknowledges records like [`ShareSession::acknowledge`], but returns the error of each
    /// partition that has one.
    pub fn acknowledge_each(
        &mut self,
        verdicts: &[Acknowledgement],
    ) -> Result<BTreeMap<i32, Error>> {
        let epoch = self.take_epoch();
        let answer = self.send(epoch, verdicts)?;
        check(answer.error_code, answer.error_message.as_ref())?;
        self.epoch = next_session_epoch(epoch);
        self.has_renewed |= verdicts.iter().any(|range| range.verdict == Verdict::Renew);
        let errors =
            answer.responses.iter().flat_map(|topic| &topic.partitions).filter_map(|told| {
                Some((
                    told.partition_index,
                    check(told.error_code, told.error_message.as_ref()).err()?,
                ))
            });
        Ok(errors.collect())
    }

    /// Ends the session, which releases its records. The end of the connection would do so, too.
    pub fn close(mut self) {
        let _ = self.send(CLOSING_EPOCH, &[]);
    }

    /// The session counts as closed until the response shows that the broker still has it.
    fn take_epoch(&mut self) -> i32 {
        std::mem::replace(&mut self.epoch, OPENING_EPOCH)
    }

    fn send(
        &mut self,
        epoch: i32,
        verdicts: &[Acknowledgement],
    ) -> Result<ShareAcknowledgeResponse> {
        let partitions =
            verdicts.chunk_by(|left, right| left.partition == right.partition).map(|own| {
                let batches = own.iter().map(|range| {
                    let batch = acknowledge::AcknowledgementBatch::default()
                        .with_first_offset(range.first_offset);
                    batch
                        .with_last_offset(range.last_offset)
                        .with_acknowledge_types(vec![range.verdict as i8])
                });
                let partition = acknowledge::AcknowledgePartition::default()
                    .with_partition_index(own[0].partition);
                partition.with_acknowledgement_batches(batches.collect())
            });
        let (TopicId(topic_id), _) = self.partitions;
        let topic = acknowledge::AcknowledgeTopic::default()
            .with_topic_id(uuid::Uuid::from_bytes(topic_id))
            .with_partitions(partitions.collect());
        let request = ShareAcknowledgeRequest::default()
            .with_group_id(Some(group_id(&self.group)))
            .with_member_id(Some(text(&self.member)))
            .with_share_session_epoch(epoch)
            .with_topics(Vec::from_iter((!verdicts.is_empty()).then_some(topic)));
        let is_renewal = verdicts.iter().any(|range| range.verdict == Verdict::Renew);
        let flags = Flags { acquire_mode: 0, is_renewal };
        let raise = |body: &mut _| Ok(add_flags(ACKNOWLEDGE_KEY, body, flags)?);
        Ok(self
            .connection
            .send_in_next(&request, raise, |body| Ok(without_lock_duration(body)?))?)
    }
}

impl Acquired {
    /// Builds acknowledgements that give the same verdict to all acquired offsets.
    pub fn all(&self, verdict: Verdict) -> Vec<Acknowledgement> {
        let acknowledge = |range: &AcquiredRecords| Acknowledgement {
            partition: self.partition,
            first_offset: range.first_offset,
            last_offset: range.last_offset,
            verdict,
        };
        self.ranges.iter().map(acknowledge).collect()
    }

    /// Splits the acquired records into one `Acquired` for each offset. The batches aren't copied.
    pub fn singles(&self) -> impl Iterator<Item = Acquired> {
        self.ranges.iter().flat_map(move |range| {
            (range.first_offset..=range.last_offset).map(move |offset| Acquired {
                partition: self.partition,
                batches: self.batches.clone(),
                ranges: vec![range.clone().with_first_offset(offset).with_last_offset(offset)],
            })
        })
    }

    /// Calls `each` with every acquired record and its delivery count, and returns the verdicts as
    /// acknowledgements. Offsets without a record are acknowledged as gaps. Decompressed bytes are
    /// subtracted from `bytes_left`.
    pub fn judge(
        &self,
        bytes_left: &mut u64,
        mut each: impl FnMut(&Record<'_>, i16) -> Result<Verdict>,
    ) -> Result<Vec<Acknowledgement>> {
        let mut verdicts: Vec<Acknowledgement> = Vec::new();
        let mut note = |first_offset: i64, last_offset: i64, verdict| match verdicts.last_mut() {
            _ if first_offset > last_offset => {}
            Some(run) if run.last_offset + 1 == first_offset && run.verdict == verdict => {
                run.last_offset = last_offset
            }
            _ => verdicts.push(Acknowledgement {
                partition: self.partition,
                first_offset,
                last_offset,
                verdict,
            }),
        };
        let mut ranges = self.ranges.iter().cloned().peekable();
        for (bytes, header) in batches(&self.batches).filter(|(_, header)| !header.is_control()) {
            if self.ranges.first().is_some_and(|range| header.last_offset() < range.first_offset)
                || self.ranges.last().is_some_and(|range| header.base_offset > range.last_offset)
            {
                continue;
            }
            let which = || {
                format!(
                    "the batch at offset {} of partition {}",
                    header.base_offset, self.partition
                )
            };
            let batch = Unpacked::new(&self.batches[bytes], bytes_left).with_context(which)?;
            for record in batch.records() {
                let record = record.with_context(which)?;
                while let Some(passed) = ranges.next_if(|range| range.last_offset < record.offset) {
                    note(passed.first_offset, passed.last_offset, Verdict::Gap);
                }
                if let Some(range) =
                    ranges.peek_mut().filter(|range| range.first_offset <= record.offset)
                {
                    note(range.first_offset, record.offset - 1, Verdict::Gap);
                    note(record.offset, record.offset, each(&record, range.delivery_count)?);
                    range.first_offset = record.offset + 1;
                }
            }
        }
        ranges.for_each(|rest| note(rest.first_offset, rest.last_offset, Verdict::Gap));
        Ok(verdicts)
    }
}

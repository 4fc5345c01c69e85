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
    ACKNOWLEDGE_KEY, CLOSING_EPOCH, FETCH_KEY, FROM_START_TAG, Flags, OPENING_EPOCH, Verdict,
    add_flags, without_lock_duration,
};
use hutong_protocol::kafka::unpack::{Record, Unpacked};
use hutong_protocol::model::ids::TopicId;

/// A verdict on the offsets of a partition from a first to a last one.
pub type Acknowledgement = (i32, i64, i64, Verdict);

/// A session, which may not be open yet.
pub struct Session {
    connection: Connection,
    group: String,
    member: String,
    /// The epoch of the next request.
    epoch: i32,
    /// The topic, and the partitions that the broker has in the session.
    partitions: (TopicId, Vec<i32>),
    /// How long the last records are locked.
    pub lock: Duration,
    /// Whether a queue that hasn't begun should begin at the first record, unless the group says
    /// where. Kafka ignores that.
    pub from_start: bool,
    /// Whether the broker has answered a renewal on this connection.
    pub has_renewed: bool,
}

/// The records that a fetch has acquired in one partition.
#[derive(Debug)]
pub struct Acquired {
    pub partition: i32,
    batches: Bytes,
    ranges: Vec<AcquiredRecords>,
}

impl Session {
    /// A session that the first fetch will open.
    pub fn new(connection: Connection, group: &str, member: &str) -> Session {
        let (group, partitions) = (group.to_owned(), (TopicId([0; 16]), Vec::new()));
        let (member, lock) = (member.to_owned(), Duration::ZERO);
        let (epoch, from_start, has_renewed) = (OPENING_EPOCH, false, false);
        Session { connection, group, member, epoch, partitions, lock, from_start, has_renewed }
    }

    /// Whether the broker has taken the last request. If not, the next fetch opens the session.
    pub fn is_open(&self) -> bool {
        self.epoch != OPENING_EPOCH
    }

    /// Whether it is open, and has just these partitions.
    pub fn is_open_for(&self, partitions: &(TopicId, Vec<i32>)) -> bool {
        self.is_open() && self.partitions == *partitions
    }

    /// Whether the last request got no response.
    pub fn is_broken(&self) -> bool {
        self.connection.broken_at().is_some()
    }

    /// Acquires up to `records` records of these partitions, and waits for the first one.
    pub fn fetch(
        &mut self,
        partitions: (TopicId, Vec<i32>),
        size: (i32, i32),
        wait: Duration,
    ) -> Result<Vec<Acquired>> {
        self.acknowledge_and_fetch(&[], partitions, size, wait)
    }

    /// The same in one request with verdicts, which are stored if it succeeds. The partitions must
    /// be those of the last fetch.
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
        let topic = FetchTopic::default().with_topic_id(uuid::Uuid::from_bytes(partitions.0.0));
        let partition = |number: i32| FetchPartition::default().with_partition_index(number);
        let mut named = Vec::from_iter(verdicts.chunk_by(|a, b| a.0 == b.0).map(|own| {
            let batches = own.iter().map(|(_, first, last, verdict)| {
                let batch = AcknowledgementBatch::default().with_first_offset(*first);
                batch.with_last_offset(*last).with_acknowledge_types(vec![*verdict as i8])
            });
            partition(own[0].0).with_acknowledgement_batches(batches.collect())
        }));
        // A session that is opened again has just the partitions that its request names.
        if !self.is_open_for(&partitions) {
            named.extend(partitions.1.iter().copied().map(partition));
            (self.epoch, self.partitions) = (OPENING_EPOCH, partitions);
        }
        request.topics.extend((!named.is_empty()).then(|| topic.with_partitions(named)));
        request.share_session_epoch = self.take_epoch();
        request
            .unknown_tagged_fields
            .extend(self.from_start.then_some((FROM_START_TAG, Bytes::new())));
        // Without this mode, Kafka would lock the whole batch of a single record.
        let strict = |body: &mut _| {
            Ok(add_flags(FETCH_KEY, body, Flags { acquire_mode: 1, is_renewal: false })?)
        };
        let answer = self
            .connection
            .send_in_next(&request, strict, |body| Ok(Bytes::copy_from_slice(body)))?;
        check(answer.error_code, answer.error_message.as_ref())?;
        self.epoch = next_session_epoch(request.share_session_epoch);
        self.lock = Duration::from_millis(answer.acquisition_lock_timeout_ms.max(0) as u64);
        let (mut acquired, mut refusal) = (Vec::new(), Ok(()));
        for it in answer.responses.into_iter().flat_map(|topic| topic.partitions) {
            check(it.acknowledge_error_code, it.acknowledge_error_message.as_ref())?;
            let (partition, ranges) = (it.partition_index, it.acquired_records);
            let checked = check(it.error_code, it.error_message.as_ref());
            refusal = refusal.and(checked.with_context(|| format!("partition {partition}")));
            if it.error_code == 0 && !ranges.is_empty() {
                acquired.push(Acquired {
                    partition,
                    batches: it.records.unwrap_or_default(),
                    ranges,
                });
            }
        }
        // A partition that fails will do so again when the others have nothing.
        if acquired.is_empty() { refusal.map(|()| acquired) } else { Ok(acquired) }
    }

    /// Returns when the broker has stored the verdicts. Those of one partition must be together,
    /// and in ascending order.
    pub fn acknowledge(&mut self, verdicts: &[Acknowledgement]) -> Result<()> {
        self.acknowledge_each(verdicts)?.into_values().next().map_or(Ok(()), Err)
    }

    /// The same, but returns the error of each partition that has one.
    pub fn acknowledge_each(
        &mut self,
        verdicts: &[Acknowledgement],
    ) -> Result<BTreeMap<i32, Error>> {
        let epoch = self.take_epoch();
        let answer = self.send(epoch, verdicts)?;
        check(answer.error_code, answer.error_message.as_ref())?;
        self.epoch = next_session_epoch(epoch);
        self.has_renewed |= verdicts.iter().any(|(.., verdict)| *verdict == Verdict::Renew);
        let errors = answer.responses.iter().flat_map(|topic| &topic.partitions).filter_map(|it| {
            Some((it.partition_index, check(it.error_code, it.error_message.as_ref()).err()?))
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
        let partitions = verdicts.chunk_by(|a, b| a.0 == b.0).map(|own| {
            let batches = own.iter().map(|(_, first, last, verdict)| {
                let batch = acknowledge::AcknowledgementBatch::default().with_first_offset(*first);
                batch.with_last_offset(*last).with_acknowledge_types(vec![*verdict as i8])
            });
            let partition =
                acknowledge::AcknowledgePartition::default().with_partition_index(own[0].0);
            partition.with_acknowledgement_batches(batches.collect())
        });
        let topic = acknowledge::AcknowledgeTopic::default()
            .with_topic_id(uuid::Uuid::from_bytes(self.partitions.0.0))
            .with_partitions(partitions.collect());
        let request = ShareAcknowledgeRequest::default()
            .with_group_id(Some(group_id(&self.group)))
            .with_member_id(Some(text(&self.member)))
            .with_share_session_epoch(epoch)
            .with_topics(Vec::from_iter((!verdicts.is_empty()).then_some(topic)));
        let flags =
            Flags { acquire_mode: 0, is_renewal: verdicts.iter().any(|it| it.3 == Verdict::Renew) };
        let raise = |body: &mut _| Ok(add_flags(ACKNOWLEDGE_KEY, body, flags)?);
        Ok(self
            .connection
            .send_in_next(&request, raise, |body| Ok(without_lock_duration(body)?))?)
    }
}

impl Acquired {
    /// One verdict on all its offsets.
    pub fn all(&self, verdict: Verdict) -> Vec<Acknowledgement> {
        let ranges = self.ranges.iter();
        ranges.map(|it| (self.partition, it.first_offset, it.last_offset, verdict)).collect()
    }

    /// Each offset by itself. They share the batches.
    pub fn singles(&self) -> impl Iterator<Item = Acquired> {
        self.ranges.iter().flat_map(move |range| {
            (range.first_offset..=range.last_offset).map(move |offset| Acquired {
                partition: self.partition,
                batches: self.batches.clone(),
                ranges: vec![range.clone().with_first_offset(offset).with_last_offset(offset)],
            })
        })
    }

    /// Calls `each` with every acquired record and the number of its delivery. Returns its
    /// verdicts, with gaps for the offsets that have no record. What is decompressed counts
    /// `bytes_left` down.
    pub fn judge(
        &self,
        bytes_left: &mut u64,
        mut each: impl FnMut(&Record<'_>, i16) -> Result<Verdict>,
    ) -> Result<Vec<Acknowledgement>> {
        let mut verdicts: Vec<Acknowledgement> = Vec::new();
        let mut note = |first: i64, last: i64, verdict| match verdicts.last_mut() {
            _ if first > last => {}
            Some(run) if run.2 + 1 == first && run.3 == verdict => run.2 = last,
            _ => verdicts.push((self.partition, first, last, verdict)),
        };
        let mut ranges = self.ranges.iter().cloned().peekable();
        for (place, header) in batches(&self.batches).filter(|(_, header)| !header.is_control()) {
            if self.ranges.first().is_some_and(|it| header.last_offset() < it.first_offset)
                || self.ranges.last().is_some_and(|it| header.base_offset > it.last_offset)
            {
                continue;
            }
            let which = || {
                format!(
                    "the batch at offset {} of partition {}",
                    header.base_offset, self.partition
                )
            };
            let batch = Unpacked::new(&self.batches[place], bytes_left).with_context(which)?;
            for record in batch.records() {
                let record = record.with_context(which)?;
                while let Some(passed) = ranges.next_if(|it| it.last_offset < record.offset) {
                    note(passed.first_offset, passed.last_offset, Verdict::Gap);
                }
                if let Some(range) = ranges.peek_mut().filter(|it| it.first_offset <= record.offset)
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

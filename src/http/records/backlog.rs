//! The records that wait for one partition, and what is known of their fate. Nothing here does I/O.
//!
//! A batch is *in doubt* once it was sent without a clear answer. A deposed leader's error is no
//! clear answer, since its successor may have the batch. Such a batch is sent again as it is, so
//! that the leader recognizes it. If that never succeeds, its fate is unknown. It is never sent to
//! another topic that has taken the name, since it could then be in both.

use std::collections::VecDeque;

use bytes::Bytes;
use kafka_protocol::messages::produce_response::PartitionProduceResponse;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::answers::{RecordFate, UNKNOWN, check, is_final};
use hutong_client::json::Entry;
use hutong_node::http::Refusal;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::kafka::record_batch::{
    BATCH_HEADER_BYTES, BatchProducer, CODEC_NONE, NewRecord, build_full_batch,
};
use hutong_protocol::model::ids::TopicId;

/// Records of one request, which are written together or not at all.
pub struct RequestRecords {
    pub entries: Vec<Entry>,
    /// An upper bound for their size in a batch.
    pub bytes: usize,
    pub deadline: Instant,
    pub tell: oneshot::Sender<RecordFate>,
}

/// The batch that is under way, or in doubt.
struct Sealed {
    batch: Bytes,
    parts: Vec<RequestRecords>,
    is_in_doubt: bool,
}

/// One caller's records for a partition. One batch is under way at a time, which keeps their order.
#[derive(Default)]
pub struct CallerBacklog {
    waiting: VecDeque<RequestRecords>,
    sealed: Option<Sealed>,
    /// The topic to which the batches so far were sent.
    topic: Option<TopicId>,
    /// Whether the task of a leader looks after this partition.
    pub has_task: bool,
    /// The id and the next sequence number, once the partition has been given an id.
    pub producer: Option<BatchProducer>,
    /// Whether an id was given up. The partition must never be given that id again.
    pub has_spent_id: bool,
    /// The most parts of the next batch, while the part that a leader refuses is searched for.
    parts_max: Option<usize>,
    /// Whether the last attempt has ended without a clear answer. The leader must then prove that
    /// it leads, so that no further batch gets into doubt for nothing.
    is_leader_suspect: bool,
    /// Why the last attempt has failed.
    failure: Option<Refusal>,
}

impl CallerBacklog {
    pub fn push(&mut self, part: RequestRecords) {
        self.waiting.push_back(part);
    }

    /// When the records that have waited longest are given up. `None` if there are no records.
    pub fn deadline(&self) -> Option<Instant> {
        let in_doubt = self.sealed.as_ref().and_then(|sealed| sealed.parts.last());
        in_doubt.or(self.waiting.front()).map(|part| part.deadline)
    }

    /// Whether records wait here after a failed attempt.
    pub fn is_stuck(&self) -> bool {
        self.has_task && self.failure.is_some()
    }

    /// Whether the leader must be asked a harmless question before it is sent a new batch.
    pub fn needs_probe(&self) -> bool {
        self.is_leader_suspect && self.sealed.is_none()
    }

    /// Notes the topic to which the next batch goes. No batch may be under way. Another topic than
    /// before gets a new producer id, since it knows nothing of the sequence numbers so far.
    pub fn turn_to(&mut self, topic: TopicId) {
        if self.topic.replace(topic).is_some_and(|before| before != topic) {
            self.give_up_batch(&Refusal::new(503, "another topic has taken the name meanwhile"));
            self.spend_id();
        }
    }

    /// Gives up the records whose time is over.
    pub fn expire(&mut self, now: Instant) {
        if self.sealed.is_some() && self.deadline().is_some_and(|deadline| deadline <= now) {
            self.give_up_batch(&self.last_failure());
        }
        let count = self.waiting.iter().take_while(|part| part.deadline <= now).count();
        if count > 0 {
            let Refusal { status, why } = self.last_failure();
            let why = format!("nothing was written, so try again: {why}");
            refuse(self.waiting.drain(..count), &Refusal::new(status, why));
        }
    }

    /// Notes that nothing could be sent. If the reason is final, all records are given up.
    pub fn hold_up(&mut self, refusal: &Refusal) {
        if is_final(refusal) {
            self.give_up_batch(refusal);
            refuse(self.waiting.drain(..), refusal);
        } else {
            self.failure = Some(refusal.clone());
        }
    }

    /// The batch to send now, if there is one. [`CallerBacklog::settle`] must follow.
    pub fn seal(&mut self, batch_bytes_max: usize, now_ms: i64) -> Option<Bytes> {
        if self.sealed.is_none() {
            let producer = self.producer.filter(|_| !self.waiting.is_empty())?;
            let mut bytes = BATCH_HEADER_BYTES;
            let allowed = self.waiting.iter().take(self.parts_max.unwrap_or(usize::MAX));
            let fitting = allowed.take_while(|part| {
                bytes += part.bytes;
                bytes <= batch_bytes_max
            });
            let count = fitting.count().max(1);
            let parts = Vec::from_iter(self.waiting.drain(..count));
            let batch = batch_of(parts.iter().flat_map(|part| &part.entries), producer, now_ms);
            self.sealed = Some(Sealed { batch: batch.into(), parts, is_in_doubt: false });
        }
        self.sealed.as_ref().map(|sealed| sealed.batch.clone())
    }

    /// Takes the leader's answer about the sealed batch, or the reason why there is none. Returns
    /// false if the next attempt should wait, and look for the leader first.
    pub fn settle(&mut self, answer: Result<&PartitionProduceResponse, Refusal>) -> bool {
        let Some(mut sealed) = self.sealed.take() else { return true };
        let code =
            answer.as_ref().map_or(ErrorCode::REQUEST_TIMED_OUT, |told| ErrorCode(told.error_code));
        let offset = answer.and_then(|told| {
            check(told.error_code, told.error_message.as_ref()).map(|()| told.base_offset)
        });
        let refusal = match offset {
            Ok(offset) => {
                self.acknowledge(sealed.parts, offset);
                return true;
            }
            Err(refusal) => refusal,
        };
        let has_lost_producer = matches!(
            code,
            ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER
                | ErrorCode::UNKNOWN_PRODUCER_ID
                | ErrorCode::INVALID_PRODUCER_EPOCH
        );
        let is_refused = is_final(&refusal)
            || matches!(code, ErrorCode::KAFKA_STORAGE_ERROR | ErrorCode::INVALID_TIMESTAMP);
        // The last code means that the schemas couldn't be checked, or that the partition has
        // forgotten the producer and wants the batch again.
        let is_unwritten = matches!(
            code,
            ErrorCode::UNKNOWN_TOPIC_OR_PARTITION
                | ErrorCode::UNKNOWN_TOPIC_ID
                | ErrorCode::NOT_ENOUGH_REPLICAS
        );
        let is_clear = is_refused || has_lost_producer || is_unwritten;
        self.is_leader_suspect = !is_clear;
        self.failure = Some(refusal.clone());
        if sealed.is_in_doubt || !is_clear {
            sealed.is_in_doubt = true;
            self.sealed = Some(sealed);
            if is_refused || has_lost_producer {
                self.give_up_batch(&refusal);
            }
            return false;
        }
        // One request's mistake must not fail the others in its batch. Halving finds that request.
        let is_shared_mistake = matches!(refusal.status, 413 | 422) && sealed.parts.len() > 1;
        self.parts_max = is_shared_mistake.then_some(sealed.parts.len() / 2);
        if is_refused && !is_shared_mistake {
            refuse(sealed.parts.into_iter(), &refusal);
            return true;
        }
        if has_lost_producer {
            self.spend_id();
        }
        sealed.parts.into_iter().rev().for_each(|part| self.waiting.push_front(part));
        is_shared_mistake
    }

    fn acknowledge(&mut self, parts: Vec<RequestRecords>, base_offset: i64) {
        let mut count = 0;
        for part in parts {
            let _ = part.tell.send(Ok(base_offset + count));
            count += part.entries.len() as i64;
        }
        if let Some(producer) = &mut self.producer {
            // After the largest number, a sequence goes on with 0.
            producer.base_sequence = producer.base_sequence.wrapping_add(count as i32) & i32::MAX;
        }
        (self.parts_max, self.is_leader_suspect, self.failure) = (None, false, None);
    }

    /// Gives up the batch that is in doubt. It may still appear, and the next batch would then pass
    /// for its repetition. So that one gets another producer id.
    fn give_up_batch(&mut self, cause: &Refusal) {
        let Some(sealed) = self.sealed.take() else { return };
        let why = format!("it is unknown whether the records were written: {}", cause.why);
        refuse(sealed.parts.into_iter(), &Refusal::new(UNKNOWN, why));
        self.spend_id();
    }

    fn spend_id(&mut self) {
        (self.producer, self.has_spent_id) = (None, true);
    }

    fn last_failure(&self) -> Refusal {
        let is_slow = || Refusal::new(503, "the partition's leader takes records too slowly");
        self.failure.clone().filter(|failure| !is_final(failure)).unwrap_or_else(is_slow)
    }
}

/// An uncompressed batch. Records without a timestamp get the time `now`.
pub fn batch_of<'a>(
    entries: impl Iterator<Item = &'a Entry>,
    producer: BatchProducer,
    now: i64,
) -> Vec<u8> {
    let mut entries = entries.peekable();
    let base = entries.peek().and_then(|first| first.timestamp).unwrap_or(now);
    let records = entries.map(|entry| {
        let key = entry.key.as_deref();
        let value = entry.value.as_deref();
        let timestamp_delta_ms = entry.timestamp.unwrap_or(now) - base;
        (NewRecord { key, value, timestamp_delta_ms }, &entry.headers[..])
    });
    build_full_batch(records, base, producer, CODEC_NONE).expect("only compression can fail")
}

fn refuse(parts: impl Iterator<Item = RequestRecords>, refusal: &Refusal) {
    parts.for_each(|part| _ = part.tell.send(Err(refusal.clone())));
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn backlog(parts: usize) -> (CallerBacklog, Vec<oneshot::Receiver<RecordFate>>) {
        let producer = Some(BatchProducer { id: 1, epoch: 0, base_sequence: 0 });
        let mut backlog = CallerBacklog { producer, ..CallerBacklog::default() };
        let told = Vec::from_iter((0..parts).map(|_| push(&mut backlog)));
        (backlog, told)
    }

    fn push(backlog: &mut CallerBacklog) -> oneshot::Receiver<RecordFate> {
        let (tell, told) = oneshot::channel();
        let entries = vec![Entry::default(); 2];
        backlog.push(RequestRecords { entries, bytes: 64, deadline: Instant::now(), tell });
        told
    }

    fn answer(backlog: &mut CallerBacklog, code: ErrorCode) -> Bytes {
        let batch = backlog.seal(1 << 20, 0).unwrap();
        let answer = PartitionProduceResponse::default().with_error_code(code.0);
        backlog.settle(Ok(&answer.with_base_offset(10)));
        batch
    }

    fn fates(told: &mut [oneshot::Receiver<RecordFate>]) -> Vec<Result<i64, u16>> {
        told.iter_mut().map(|fate| fate.try_recv().unwrap().map_err(|why| why.status)).collect()
    }

    #[test]
    fn a_batch_in_doubt_is_repeated_as_it_is() {
        let (mut backlog, mut told) = backlog(2);
        let first = answer(&mut backlog, ErrorCode::NOT_LEADER_OR_FOLLOWER);
        let _later = push(&mut backlog);
        assert_eq!(answer(&mut backlog, ErrorCode::NONE), first);
        assert_eq!(fates(&mut told), [Ok(10), Ok(12)]);
        assert_eq!(backlog.producer.unwrap().base_sequence, 4);
    }

    #[test]
    fn no_refusal_removes_a_doubt() {
        for code in [
            ErrorCode::KAFKA_STORAGE_ERROR,
            ErrorCode::TOPIC_AUTHORIZATION_FAILED,
            ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER,
            ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
            ErrorCode::UNKNOWN_TOPIC_ID,
            ErrorCode::REQUEST_TIMED_OUT,
        ] {
            let (mut backlog, mut told) = backlog(1);
            answer(&mut backlog, ErrorCode::NOT_LEADER_OR_FOLLOWER);
            told.push(push(&mut backlog));
            answer(&mut backlog, code);
            backlog.expire(Instant::now() + Duration::from_secs(1));
            assert_eq!(fates(&mut told), [Err(UNKNOWN), Err(503)], "{code:?}");
            assert!(backlog.producer.is_none() && backlog.has_spent_id);
        }
    }

    #[test]
    fn only_records_that_are_certainly_unwritten_go_to_another_topic() {
        for (code, is_in_doubt) in
            [(ErrorCode::REQUEST_TIMED_OUT, true), (ErrorCode::UNKNOWN_TOPIC_ID, false)]
        {
            let (mut backlog, mut told) = backlog(1);
            backlog.turn_to(TopicId([1; 16]));
            answer(&mut backlog, code);
            backlog.turn_to(TopicId([1; 16]));
            assert!(backlog.producer.is_some());
            backlog.turn_to(TopicId([2; 16]));
            assert!(backlog.producer.is_none() && backlog.has_spent_id);
            assert_eq!(backlog.deadline().is_none(), is_in_doubt);
            if is_in_doubt {
                assert_eq!(fates(&mut told), [Err(UNKNOWN)]);
            }
        }
    }

    #[test]
    fn a_timestamp_that_only_the_leader_refuses_is_a_fault_of_the_nodes() {
        let (mut backlog, mut told) = backlog(2);
        answer(&mut backlog, ErrorCode::INVALID_TIMESTAMP);
        assert_eq!(fates(&mut told), [Err(503); 2]);
    }

    #[test]
    fn one_bad_part_fails_no_other() {
        let (mut backlog, mut told) = backlog(3);
        let bad = ErrorCode::INVALID_RECORD;
        let good = ErrorCode::NONE;
        for code in [bad, good, bad, bad, good] {
            answer(&mut backlog, code);
        }
        assert_eq!(fates(&mut told), [Ok(10), Err(422), Ok(10)]);
    }
}

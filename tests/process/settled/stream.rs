//! Topics whose records follow from their offsets, so that each answer can be checked.

use std::collections::BTreeMap;
use std::net::TcpStream;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::protocol::Request;
use kafka_protocol::records::RecordBatchDecoder;

use super::PATIENCE;
use crate::raw::{self, FETCH, PRODUCE, RawClient, now_ms};
use crate::waiting::{wait_for, wait_until};
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::kafka::record_batch::{self, BatchProducer, NewRecord, build_timed_batch};

/// The records of a batch.
pub const PER_BATCH: i64 = 50;
/// The batches of a plain topic that are a little more than a segment.
pub const SEGMENT: i64 = 170;
/// The words of a value in a batch of 7.5 kB, which takes 8 KiB of the journal.
const SMALL_WORDS: usize = 7;
/// The number of those batches that take a little more than a segment.
const SMALL_SEGMENT: i64 = 4200;
/// The settings with which a topic is compacted as soon and as wholly as can be.
pub const COMPACTED: [(&str, &str); 4] = [
    ("cleanup.policy", "compact"),
    ("segment.ms", "100"),
    ("min.cleanable.dirty.ratio", "0"),
    ("delete.retention.ms", "100"),
];

/// A client that asks each node in turn, until one that runs and leads has answered.
pub struct Client {
    addresses: Vec<String>,
    open: Option<RawClient>,
}

impl Client {
    /// `addresses` are separated by commas.
    pub fn new(addresses: &str) -> Client {
        Client { addresses: addresses.split(',').map(str::to_owned).collect(), open: None }
    }

    fn call<R: Request>(
        &mut self,
        version: i16,
        request: &R,
        code: impl Fn(&R::Response) -> i16,
    ) -> R::Response {
        let passing = [
            ErrorCode::NOT_LEADER_OR_FOLLOWER,
            ErrorCode::LEADER_NOT_AVAILABLE,
            ErrorCode::NOT_CONTROLLER,
            ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
            ErrorCode::REQUEST_TIMED_OUT,
        ];
        let mut answer = None;
        wait_until("a leader answers", PATIENCE, || {
            if self.open.is_none() {
                self.addresses.rotate_left(1);
                let Ok(stream) = TcpStream::connect(&self.addresses[0]) else { return false };
                stream.set_nodelay(true).unwrap();
                stream.set_read_timeout(Some(PATIENCE)).unwrap();
                self.open = Some(RawClient::over(stream));
            }
            let response = self.open.as_mut().unwrap().try_call(version, request).ok();
            answer = response.filter(|it| !passing.contains(&ErrorCode(code(it))));
            self.open.take_if(|_| answer.is_none()).is_none()
        });
        answer.unwrap()
    }
}

/// A topic with one partition, and how much of it was acknowledged.
pub struct Stream {
    topic: &'static str,
    is_keyed: bool,
    /// How often a value repeats its word of 20 bytes.
    words: usize,
    began_ms: i64,
    end: AtomicI64,
}

impl Stream {
    /// Makes a topic for batches of 200 kB.
    pub fn plain(client: &mut Client, topic: &'static str, settings: &[(&str, &str)]) -> Stream {
        let request = raw::create_topic(topic, 1, settings);
        let made = client.call(5, &request, |it| it.topics[0].error_code).topics.remove(0);
        assert!([0, ErrorCode::TOPIC_ALREADY_EXISTS.0].contains(&made.error_code), "{made:?}");
        // Each record is a millisecond later than the one before, and none lies in the future.
        Stream {
            topic,
            is_keyed: false,
            words: 200,
            began_ms: now_ms() - 86_400_000,
            end: AtomicI64::new(0),
        }
    }

    /// Makes a topic for batches of 20 kB, with keys that come again and with tombstones.
    pub fn keyed(client: &mut Client, topic: &'static str, settings: &[(&str, &str)]) -> Stream {
        Stream { is_keyed: true, words: 20, ..Stream::plain(client, topic, settings) }
    }

    /// Makes the topic `plain`. A node keeps segments of large batches as its dense files, and
    /// copies batches below 8 KiB if they stay for long. `keeps` chooses between them.
    pub fn to_settle(client: &mut Client, keeps: bool) -> Stream {
        let plain = Stream::plain(client, "plain", &[("retention.ms", "-1")]);
        if keeps { plain } else { Stream { words: SMALL_WORDS, ..plain } }
    }

    /// Appends a little more than two segments to a topic of `to_settle`.
    pub fn fill_two_segments(&self, client: &mut Client) {
        self.send(client, 2 * if self.words == SMALL_WORDS { SMALL_SEGMENT } else { SEGMENT });
    }

    /// The offset after the last acknowledged record.
    pub fn end(&self) -> i64 {
        self.end.load(Ordering::Relaxed)
    }

    /// The same topic in a backup, which may end earlier.
    pub fn restored(&self, client: &mut Client) -> Stream {
        Stream { end: AtomicI64::new(self.offset_at(client, -1)), ..*self }
    }

    /// Keys go out of use by and by, so that last values lie all over the partition.
    fn key(&self, offset: i64) -> Option<Vec<u8>> {
        self.is_keyed.then(|| format!("key {}", offset / 10 + offset * 7919 % 997).into_bytes())
    }

    fn value(&self, offset: i64) -> Option<Vec<u8>> {
        let word = format!("{:>9.9} {offset:010}", self.topic);
        let is_tombstone = self.is_keyed && offset % 7 == 3;
        (!is_tombstone).then(|| word.repeat(self.words).into_bytes())
    }

    fn batch(&self, base: i64) -> Vec<u8> {
        let fields: Vec<_> =
            (base..base + PER_BATCH).map(|it| (self.key(it), self.value(it))).collect();
        let records = fields.iter().zip(0..).map(|((key, value), timestamp_delta_ms)| NewRecord {
            key: key.as_deref(),
            value: value.as_deref(),
            timestamp_delta_ms,
        });
        let producer = BatchProducer { id: 4711, epoch: 0, base_sequence: base as i32 };
        build_timed_batch(&records.collect::<Vec<_>>(), self.began_ms + base, producer)
    }

    /// Appends batches. Each must get the next offsets, however often it is sent.
    pub fn send(&self, client: &mut Client, batches: i64) {
        for _ in 0..batches {
            let request = raw::produce(self.topic, 0, -1, self.batch(self.end()));
            let response = client
                .call(PRODUCE, &request, |it| it.responses[0].partition_responses[0].error_code);
            let told = &response.responses[0].partition_responses[0];
            assert_eq!((told.error_code, told.base_offset), (0, self.end()), "{}", self.topic);
            self.end.fetch_add(PER_BATCH, Ordering::Relaxed);
        }
    }

    /// The offset for a timestamp: -2 is the log start, -1 the end.
    pub fn offset_at(&self, client: &mut Client, timestamp: i64) -> i64 {
        let request = raw::list_offsets(self.topic, 0, timestamp);
        let response = client.call(4, &request, |it| it.topics[0].partitions[0].error_code);
        let told = &response.topics[0].partitions[0];
        assert_eq!(told.error_code, 0, "{} at {timestamp}", self.topic);
        told.offset
    }

    /// The first offset whose record isn't older than that of `offset`.
    pub fn found_by_time(&self, client: &mut Client, offset: i64) -> i64 {
        self.offset_at(client, self.began_ms + offset)
    }

    /// Fetches once, and checks what comes. Returns the offsets of the records from `offset` on, or
    /// `None` for KAFKA_STORAGE_ERROR.
    pub fn fetch(&self, client: &mut Client, offset: i64) -> Option<Vec<i64>> {
        let request = raw::fetch(self.topic, 0, offset, 1 << 20, 30_000);
        let mut response =
            client.call(FETCH, &request, |it| it.responses[0].partitions[0].error_code);
        let told = response.responses[0].partitions.remove(0);
        if told.error_code == ErrorCode::KAFKA_STORAGE_ERROR.0 {
            return None;
        }
        assert_eq!(told.error_code, 0, "{} at {offset}", self.topic);
        let bytes = told.records.unwrap_or_default();
        let mut offsets = Vec::new();
        for (range, header) in record_batch::batches(&bytes) {
            let base = header.base_offset;
            if self.is_keyed {
                offsets.extend(self.check_records(bytes.slice(range)));
                continue;
            }
            let mut sent = self.batch(base);
            record_batch::set_base_offset_and_epoch(&mut sent, base, header.leader_epoch);
            assert!(bytes[range] == sent, "{}: the batch at {base} has changed", self.topic);
            offsets.extend(base..base + PER_BATCH);
        }
        assert!(offsets.is_sorted_by(|a, b| a < b), "{}: {offsets:?}", self.topic);
        offsets.retain(|it| *it >= offset);
        assert!(!offsets.is_empty(), "{}: a fetch at {offset} has brought no record", self.topic);
        Some(offsets)
    }

    fn check_records(&self, mut batch: Bytes) -> Vec<i64> {
        let records = RecordBatchDecoder::decode(&mut batch).unwrap().records;
        let checked = records.into_iter().map(|it| {
            let sent = (self.key(it.offset), self.value(it.offset), self.began_ms + it.offset);
            assert_eq!((it.key.map(Vec::from), it.value.map(Vec::from), it.timestamp), sent);
            it.offset
        });
        checked.collect()
    }

    /// The offsets of all records from `next` on.
    pub fn read(&self, client: &mut Client, mut next: i64) -> Vec<i64> {
        let mut offsets = Vec::new();
        while next < self.end() {
            let fetched = self.fetch(client, next);
            offsets.extend(fetched.unwrap_or_else(|| panic!("{} lacks {next}", self.topic)));
            next = offsets[offsets.len() - 1] + 1;
        }
        offsets
    }

    /// The offsets that must stay for good. Of keys these are the last values and the last record.
    pub fn lasting(&self) -> Vec<i64> {
        if !self.is_keyed {
            return (0..self.end()).collect();
        }
        let last: BTreeMap<_, i64> = (0..self.end()).map(|it| (self.key(it), it)).collect();
        let mut offsets: Vec<i64> = last.into_values().collect();
        offsets.retain(|it| self.value(*it).is_some() || *it == self.end() - 1);
        offsets.sort_unstable();
        offsets
    }

    /// Checks that nothing is lost, changed or there twice.
    pub fn check(&self, client: &mut Client) {
        assert_eq!(self.offset_at(client, -1), self.end(), "{}", self.topic);
        self.surplus(client);
    }

    /// How many records are there that compaction may drop. All others must be there.
    fn surplus(&self, client: &mut Client) -> usize {
        let read = self.read(client, 0);
        let lasting = self.lasting();
        let lost = lasting.iter().find(|it| read.binary_search(it).is_err());
        assert_eq!(lost, None, "{} has lost a record", self.topic);
        read.len() - lasting.len()
    }

    /// Waits until only the last values are left, and no tombstones. A journal's last entry is
    /// never settled, so another one must follow this topic's last batch.
    pub fn wait_until_compacted(&self, client: &mut Client) {
        // After a long run, gigabytes are rewritten first. So only a standstill is a failure.
        let mut left = self.surplus(client);
        while left > 0 {
            left = wait_for(&format!("one of {left} outdated records goes"), PATIENCE, || {
                std::thread::sleep(Duration::from_millis(200));
                Some(self.surplus(client)).filter(|now| *now < left)
            });
        }
    }
}

/// Runs `work` while each stream gets one batch after the other, with a pause after each round.
pub fn under_load<T>(
    addresses: &str,
    streams: &[&Stream],
    pause: Duration,
    work: impl FnOnce() -> T,
) -> T {
    let ends = AtomicBool::new(false);
    std::thread::scope(|scope| {
        scope.spawn(|| {
            let mut client = Client::new(addresses);
            while !ends.load(Ordering::Relaxed) {
                streams.iter().for_each(|stream| stream.send(&mut client, 1));
                std::thread::sleep(pause);
            }
        });
        let _ends_in_any_case = SetOnDrop(&ends);
        work()
    })
}

/// Tells a thread to end, also if an assertion fails.
struct SetOnDrop<'a>(&'a AtomicBool);

impl Drop for SetOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

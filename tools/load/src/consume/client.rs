//! A consumer: requests the next records of its partitions, and counts what it gets.
//!
//! A connection has one request in flight, so reading more at once takes more connections. Records
//! are counted from the headers of their batches. That way the cost depends on the bytes that are
//! moved, not on the number of records.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::{Context, ensure};
use kafka_protocol::messages::FetchRequest;

use super::FetchArgs;
use super::requests::{Part, Requests};
use crate::e2e::{Drain, Journey, read_stamp};
use crate::leaders::Leaders;
use crate::login::Denied;
use crate::net::connection::Connection;
use crate::offsets::Positions;
use crate::pace::{Pace, Window};
use crate::produce::STALE_ROUTES;
use crate::report::{Alike, Interval, Kind, RequestFailure};
use crate::routes::Share;
use crate::topic::ANSWER_TIMEOUT;
use crate::worker::{Client, Moved, Slot, Turn};
use hutong_client::connection;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::kafka::record_batch::{BatchHeader, CODEC_NONE, batches, crc_matches};

/// What all consumers have in common that read a topic together.
pub struct Reading {
    pub leaders: Arc<Leaders>,
    pub requests: Requests,
    pub positions: Arc<Positions>,
    /// For each partition, the offset where reading ends.
    pub until: Option<Vec<i64>>,
    pub check_crc: bool,
    /// The backlog, if there is one.
    pub behind: Option<Behind>,
    /// The run whose records are measured. Its producers write into each record when it was due.
    pub journey: Option<Arc<Journey>>,
}

/// A backlog while it is being read.
pub struct Behind {
    /// Whether each partition's backlog has not been read to its end yet.
    pub partitions: Vec<AtomicBool>,
    pub drain: Arc<Drain>,
}

impl Reading {
    /// Reads from these offsets on, in the highest version of Fetch that all leaders know.
    ///
    /// # Errors
    /// A message, if a leader can't be reached or is too old.
    pub fn new(args: &FetchArgs, leaders: &Arc<Leaders>, from: &[i64]) -> anyhow::Result<Reading> {
        let mut version = i16::MAX;
        for broker in leaders.routes().brokers() {
            let broker =
                connection::Connection::open_as(broker, ANSWER_TIMEOUT, &leaders.topic.login)?;
            version = version.min(broker.version::<FetchRequest>()?);
        }
        Ok(Reading {
            leaders: leaders.clone(),
            requests: Requests::new(&leaders.topic.name, version, args.appetite())?,
            positions: Positions::new(from),
            until: None,
            check_crc: false,
            behind: None,
            journey: None,
        })
    }

    /// So many consumers, which share the partitions.
    pub fn consumers(self, count: usize) -> Vec<Slot> {
        let reading = Arc::new(self);
        let slot = |client| {
            let consumer = Consumer {
                reading: reading.clone(),
                partitions: Vec::new(),
                asked: None,
                wanted: Vec::new(),
                turn: 0,
                expected: 0,
                correlation: 0,
            };
            let share = Share::Part { client, of: count };
            Slot::new(consumer, &reading.leaders, share, Pace::Closed { in_flight: 1 })
        };
        (0..count).map(slot).collect()
    }

    fn next(&self, partition: u32) -> Option<i64> {
        self.positions.next(partition).filter(|_| !self.is_over(partition))
    }

    /// Notes that a partition's backlog has been read to its end.
    fn caught_up(&self, partition: u32, now: u64) {
        let Some(behind) = &self.behind else { return };
        if behind.partitions[partition as usize].swap(false, Ordering::Relaxed) {
            behind.drain.caught_up(now);
        }
    }

    fn is_over(&self, partition: u32) -> bool {
        let until = self.until.as_ref();
        let next = self.positions.next(partition);
        until.zip(next).is_some_and(|(until, next)| next >= until[partition as usize])
    }
}

/// A consumer on one connection.
struct Consumer {
    reading: Arc<Reading>,
    partitions: Vec<u32>,
    /// When the request in flight was sent.
    asked: Option<u64>,
    /// The partitions and offsets that the request in flight asks for. `turn` says which partition
    /// comes first. It changes with each request, because otherwise small responses would always
    /// come from the same partitions.
    wanted: Vec<(u32, i64)>,
    turn: usize,
    /// The place in `wanted` of the partition that should come next in the response. Brokers keep
    /// the order of the request.
    expected: usize,
    correlation: i32,
}

impl Consumer {
    /// The offset that the request had for this partition.
    fn asked_from(&mut self, partition: u32) -> Option<i64> {
        let is_it = |wanted: &&(u32, i64)| wanted.0 == partition;
        let found = self.wanted.get(self.expected).filter(is_it);
        self.expected += 1;
        found.or_else(|| self.wanted.iter().find(is_it)).map(|(_, offset)| *offset)
    }

    /// Counts the records that came from a partition.
    fn take_part(&mut self, part: Part<'_>, now: u64, interval: &mut Interval) -> Got {
        let Some(from) = self.asked_from(part.partition) else { return Got::Nothing };
        if part.error == ErrorCode::TOPIC_AUTHORIZATION_FAILED {
            return Got::Denied;
        }
        if !part.error.is_none() {
            interval.trouble(RequestFailure::Code(part.error), 1);
            let Reading { positions, leaders, .. } = &*self.reading;
            if part.error == ErrorCode::OFFSET_OUT_OF_RANGE
                && positions.forget(part.partition, from)
            {
                leaders.reset(positions.clone(), part.partition);
            }
            return if STALE_ROUTES.contains(&part.error) { Got::Elsewhere } else { Got::Nothing };
        }
        let mut next = from;
        let mut seen = interval.consumed;
        for (range, header) in batches(part.records) {
            // The first batch may begin before the requested offset.
            seen.records += records_from(&header, from);
            seen.batches += 1;
            seen.bytes += header.batch_bytes as u64;
            next = header.last_offset() + 1;
            if self.reading.check_crc && !crc_matches(&part.records[range]) {
                interval.trouble(RequestFailure::Corrupt, 1);
            }
        }
        if next <= from || !self.reading.positions.advance(part.partition, from, next) {
            return Got::Nothing;
        }
        interval.consumed = seen;
        if next >= part.high_watermark {
            self.reading.caught_up(part.partition, now);
        }
        self.arrived(part.records, from, now, interval);
        Got::Records
    }

    /// Measures how long the records were under way. The batches carry stamps with the time when
    /// they were due.
    fn arrived(&self, records: &[u8], from: i64, now: u64, interval: &mut Interval) {
        let Some(journey) = &self.reading.journey else { return };
        let mut received = 0;
        let mut alike = Alike::new(Kind::EndToEnd, now);
        for (range, header) in batches(records).filter(|(_, header)| header.codec() == CODEC_NONE) {
            let Some(due) = read_stamp(&records[range], journey.run) else { continue };
            alike.add(interval, due, records_from(&header, from));
            received += records_from(&header, from);
        }
        alike.record(interval);
        journey.received(received);
    }
}

/// What a response brought from one partition.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Got {
    Nothing,
    Records,
    Elsewhere,
    Denied,
}

/// How many of a batch's records are at this offset or after it.
fn records_from(header: &BatchHeader, offset: i64) -> u64 {
    let count = i64::from(header.record_count.max(0));
    count.min(header.last_offset() + 1 - offset).max(0) as u64
}

impl Client for Consumer {
    fn assign(&mut self, partitions: Vec<u32>) {
        self.partitions = partitions;
    }

    fn fill(&mut self, to: &mut Connection, turn: &mut Turn<'_>) {
        if self.asked.is_some() || (turn.ending && !self.is_waiting()) || self.partitions.is_empty()
        {
            return;
        }
        self.wanted.clear();
        self.turn = (self.turn + 1) % self.partitions.len();
        let (behind, first) = self.partitions.split_at(self.turn);
        for &partition in first.iter().chain(behind) {
            if let Some(offset) = self.reading.next(partition) {
                self.wanted.push((partition, offset));
            }
        }
        if self.wanted.is_empty() {
            return;
        }
        self.correlation = self.correlation.wrapping_add(1);
        self.reading.requests.put(to.out(), self.correlation, &self.wanted);
        self.asked = Some(turn.now);
    }

    fn take(&mut self, from: &mut Connection, turn: &mut Turn<'_>) -> anyhow::Result<()> {
        let now = turn.now;
        let interval = &mut *turn.interval;
        let mut has_moved = false;
        from.frames(|frame| {
            let asked = self.asked.take().context("it answered a request that was never sent")?;
            let mut got_records = false;
            let mut is_denied = false;
            self.expected = 0;
            let reading = self.reading.clone();
            let (correlation, error) =
                reading.requests.read(frame, |part| match self.take_part(part, now, interval) {
                    Got::Records => got_records = true,
                    Got::Elsewhere => has_moved = true,
                    Got::Denied => is_denied = true,
                    Got::Nothing => {}
                })?;
            ensure!(!is_denied, Denied::READ);
            ensure!(correlation == self.correlation, "it answered another request");
            interval.trouble(RequestFailure::Code(error), u64::from(!error.is_none()));
            // If the broker waited because there were no records, that doesn't count as its
            // latency.
            if got_records {
                interval.consumed.requests += 1;
                interval.done(Kind::Fetch, now, asked, 1);
            }
            Ok(())
        })?;
        ensure!(!has_moved, Moved);
        Ok(())
    }

    fn cut_off(&mut self, _: &mut Window) -> usize {
        self.asked.take().map_or(0, |_| 1)
    }

    fn is_done(&self) -> bool {
        self.reading.until.is_some()
            && self.partitions.iter().all(|&partition| self.reading.is_over(partition))
    }

    /// Whether records of this run haven't been received yet. The response to a long poll is
    /// nothing to wait for.
    fn is_waiting(&self) -> bool {
        self.reading.journey.as_ref().is_some_and(|journey| journey.under_way() > 0)
    }
}

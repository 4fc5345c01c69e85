//! A consumer. It reads all partitions over whatever connections there are, and records what it
//! saw.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::evidence::View;
use super::isolation::{Aborted, Undecided};
use super::record::{Value, values};
use super::runs::Run;
use crate::consume::requests::{Appetite, Part, Requests};
use crate::leaders::Leaders;
use crate::login::Denied;
use crate::net::calls::Calls;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::kafka::record_batch::{BATCH_HEADER_BYTES, BatchHeader, batches, crc_matches};

/// How long to wait for sockets at most.
const IDLE_WAIT: Duration = Duration::from_millis(5);
/// How long a broker is left alone after an error.
const ERROR_PAUSE: Duration = Duration::from_millis(100);
/// How many partitions one request names at most.
const PARTITIONS_MAX: usize = 1000;

/// The version of Fetch. Its responses say where a log begins, and every broker since Kafka 2.3
/// knows it.
const FETCH_VERSION: i16 = 11;

/// The limits of each request.
const APPETITE: Appetite = Appetite {
    max_wait_ms: 100,
    min_bytes: 1,
    max_bytes: 8 << 20,
    partition_max_bytes: 1 << 20,
    committed_only: true,
};

/// A consumer of all partitions.
pub struct Reader {
    requests: Requests,
    calls: Calls<Asked>,
    /// For each link, when it may get the next request.
    not_before: BTreeMap<usize, Instant>,
    /// The partition with which the next requests begin. There may be more partitions than fit into
    /// one request.
    first: usize,
    log: Log,
}

/// What has been read so far.
struct Log {
    run: u64,
    undecided: Arc<Undecided>,
    /// For each partition.
    views: Vec<View>,
    /// For each partition, the offset where reading ends.
    ends: Vec<i64>,
    /// Whether the last response had an error that means that the leader may have changed.
    stale: bool,
    failed: bool,
    is_denied: bool,
    records: u64,
}

impl Reader {
    /// Reads the records of a run. `begins` and `ends` have the first and the last offset for each
    /// partition.
    ///
    /// # Errors
    /// The system has no descriptor left.
    pub fn new(
        run: u64,
        leaders: Arc<Leaders>,
        request_timeout: Duration,
        begins: &[i64],
        ends: Vec<i64>,
        undecided: Arc<Undecided>,
    ) -> anyhow::Result<Reader> {
        let view = |&from: &i64| View { from, until: from, ..View::default() };
        let views = begins.iter().map(view).collect();
        Ok(Reader {
            requests: Requests::new(&leaders.topic.name, FETCH_VERSION, APPETITE)?,
            calls: Calls::new(leaders, request_timeout)?,
            not_before: BTreeMap::new(),
            first: 0,
            log: Log {
                run,
                undecided,
                views,
                ends,
                stale: false,
                failed: false,
                is_denied: false,
                records: 0,
            },
        })
    }

    /// Sends a request to every broker that has none in flight, and reads the responses that have
    /// arrived. Returns how many records of the run they had.
    ///
    /// # Errors
    /// The system can't wait for sockets, or the broker refuses the login or the right to read.
    pub fn turn(&mut self) -> anyhow::Result<u64> {
        self.ask(Instant::now());
        let before = self.log.records;
        self.calls.turn(IDLE_WAIT, |request, frame| {
            let (_, error) = self.requests.read(frame, |part| self.log.take(part, request))?;
            if std::mem::take(&mut self.log.failed) || !error.is_none() {
                self.not_before.insert(request.link, Instant::now() + ERROR_PAUSE);
            }
            Ok(())
        })?;
        anyhow::ensure!(!self.log.is_denied, Denied::READ);
        if std::mem::take(&mut self.log.stale) {
            self.calls.leaders.are_stale();
        }
        Ok(self.log.records - before)
    }

    /// Whether all partitions have been read to their ends.
    pub fn is_done(&self) -> bool {
        self.log.views.iter().zip(&self.log.ends).all(|(view, &end)| view.until >= end)
    }

    /// How far all partitions together have been read.
    pub fn position(&self) -> i64 {
        self.log.views.iter().map(|view| view.until).sum()
    }

    /// What was seen of each partition.
    pub fn finish(mut self) -> Vec<View> {
        for (view, &end) in self.log.views.iter_mut().zip(&self.log.ends) {
            view.complete = view.until >= end;
        }
        self.log.views
    }

    fn ask(&mut self, now: Instant) {
        let routes = self.calls.leaders.routes();
        let mut wanted: BTreeMap<usize, Vec<(u32, i64)>> = BTreeMap::new();
        let count = self.log.views.len();
        let mut first = 0;
        let mut is_cut = false;
        for number in (0..count).map(|number| (number + self.first) % count) {
            let view = &self.log.views[number];
            let end = self.log.ends[number];
            let Some(leader) = routes.leader(number as u32) else {
                self.calls.leaders.are_stale();
                continue;
            };
            let from = wanted.entry(self.calls.links.to(leader)).or_default();
            if view.until < end && from.len() < PARTITIONS_MAX {
                from.push((number as u32, view.until));
            } else if view.until < end && !is_cut {
                (first, is_cut) = (number, true);
            }
        }
        self.first = first;
        for (link, from) in wanted {
            let may = self.not_before.get(&link).is_none_or(|moment| now >= *moment);
            if from.is_empty() || !self.calls.is_idle(link) || !may {
                continue;
            }
            let Some((connection, awaited)) = self.calls.line(link, now) else { continue };
            self.requests.put(connection.out(), awaited.next_id(), &from);
            awaited.push(Asked { link, from }, now);
        }
    }
}

/// A request that has no response yet.
struct Asked {
    link: usize,
    /// The partitions, and the requested offset of each. While leaders change, two brokers may get
    /// requests for the same partition. Each response must be judged by its own request.
    from: Vec<(u32, i64)>,
}

impl Log {
    fn take(&mut self, part: Part<'_>, request: &Asked) {
        let asked = request.from.iter().find(|(number, _)| *number == part.partition);
        let Some(view) = self.views.get_mut(part.partition as usize) else { return };
        match part.error {
            ErrorCode::NONE => {
                let before = view.records.records();
                let from = asked.map_or(view.until, |(_, from)| *from);
                read_records(view, part, self.run, from, &self.undecided);
                self.records += view.records.records() - before;
            }
            // Either the requested records have been deleted, or the log ends before them, for now
            // or for good.
            ErrorCode::OFFSET_OUT_OF_RANGE if part.log_start > view.until => {
                view.trimmed.insert(view.until as u64..part.log_start as u64);
                view.until = part.log_start;
            }
            ErrorCode::OFFSET_OUT_OF_RANGE => self.failed = true,
            ErrorCode::TOPIC_AUTHORIZATION_FAILED => self.is_denied = true,
            _ => (self.stale, self.failed) = (true, true),
        }
    }
}

/// Adds the records that a broker sent for a partition to `view`. The request was for records from
/// offset `from` on.
fn read_records(view: &mut View, part: Part<'_>, run: u64, from: i64, undecided: &Undecided) {
    let mut aborted = Aborted::new(part.aborted());
    let mut whole = 0;
    for (range, header) in batches(part.records) {
        whole = range.end;
        let batch = &part.records[range];
        if aborted.hides(&header, batch) && crc_matches(batch) {
            view.until = view.until.max(header.last_offset() + 1);
            continue;
        }
        let is_asked_for = header.last_offset() >= from;
        let backwards = view.backwards.len();
        read_batch(view, part.partition, batch, &header, run, undecided);
        if is_asked_for {
            // The records had been requested. Another broker just sent them first.
            view.backwards.truncate(backwards);
        }
    }
    let rest = &part.records[whole..];
    // A batch may be incomplete at the end of a response. But the rest must at least be the
    // beginning of a batch.
    if rest.len() >= BATCH_HEADER_BYTES && BatchHeader::read(rest).is_none() {
        view.corrupt.insert(view.until as u64..view.until as u64 + 1);
        view.until += 1;
    }
}

fn read_batch(
    view: &mut View,
    partition: u32,
    batch: &[u8],
    header: &BatchHeader,
    run: u64,
    undecided: &Undecided,
) {
    let next = header.last_offset() + 1;
    let is_new = next > view.until;
    if !crc_matches(batch) {
        if is_new {
            view.corrupt.insert(header.base_offset.max(view.until) as u64..next as u64);
            view.until = next;
        }
        return;
    }
    if header.codec() != 0 || header.is_control() {
        // No batch of this run looks like that.
        if is_new && !header.is_control() {
            view.foreign += header.record_count.max(0) as u64;
        }
        view.until = view.until.max(next);
        return;
    }
    let mut read = 0;
    for (delta, value) in values(batch, run, partition) {
        read += 1;
        let offset = header.base_offset + delta;
        let is_asked_for = offset >= view.until;
        match value {
            Value::Foreign => view.foreign += u64::from(is_asked_for),
            Value::Damaged if is_asked_for => {
                view.corrupt.insert(offset as u64..offset as u64 + 1);
            }
            Value::Damaged => {}
            Value::Ours(stamp) => {
                let producer = stamp.producer;
                let sequence = stamp.sequence;
                let record = Run { producer, sequence, offset, count: 1 };
                if is_asked_for {
                    view.records.push(record);
                    if undecided.contains(&stamp) {
                        view.early.push(record);
                    }
                } else if !is_new {
                    // The whole batch is older than what was requested, which is wrong. A batch
                    // that contains the requested offset may begin before it.
                    view.backwards.push(record);
                }
            }
        }
        view.until = view.until.max(offset + 1);
    }
    if is_new && read < header.record_count {
        view.corrupt.insert(view.until as u64..next as u64);
    }
    view.until = view.until.max(next);
}

#[cfg(test)]
mod tests {
    use super::super::evidence::Write;
    use super::super::record::{Stamp, batch};
    use super::*;
    use hutong_protocol::kafka::record_batch::{
        BatchProducer, build_batch, set_base_offset_and_epoch,
    };

    const RUN: u64 = 5;

    fn records(sequence: u64, count: u32, offset: i64, run: u64) -> Vec<u8> {
        let first = Stamp { run, producer: 1, partition: 2, sequence };
        let mut batch = batch(first, count, 50, 0, BatchProducer::NONE);
        set_base_offset_and_epoch(&mut batch, offset, 0);
        batch
    }

    fn part(records: &[u8]) -> Part<'_> {
        let error = ErrorCode::NONE;
        Part { partition: 2, error, high_watermark: 0, log_start: 0, aborted: &[], records }
    }

    fn read(view: &mut View, records: &[u8]) {
        read_records(view, part(records), RUN, view.until, &Undecided::default());
    }

    /// A transactional batch of one record. With a `marker`, it is a control batch of that type.
    fn of_producer(id: i64, offset: i64, marker: Option<u8>) -> Vec<u8> {
        let producer = BatchProducer { id, epoch: 0, base_sequence: 0 };
        let first = Stamp { run: RUN, producer: 1, partition: 2, sequence: offset as u64 };
        let mut batch = match marker {
            Some(kind) => build_batch(&[(Some(&[0, 0, 0, kind]), &[0; 6])], 0, producer),
            None => batch(first, 1, 50, 0, producer),
        };
        batch[22] = if marker.is_some() { 0x30 } else { 0x10 };
        hutong_protocol::kafka::record_batch::update_crc(&mut batch);
        set_base_offset_and_epoch(&mut batch, offset, 0);
        batch
    }

    #[test]
    fn a_listed_transaction_is_hidden_from_its_first_offset_to_its_abort_marker() {
        let abort = Some(0);
        let commit = Some(1);
        let log = [(7, None), (7, commit), (7, None), (8, None), (7, abort), (7, None), (9, None)];
        let log = (0..).zip(log).flat_map(|(offset, (id, marker))| of_producer(id, offset, marker));
        let log = log.collect::<Vec<u8>>();
        let aborted = [9, 6, 7, 2].map(i64::to_be_bytes);
        let part = Part { aborted: aborted.as_flattened(), ..part(&log) };
        let mut view = View::default();
        read_records(&mut view, part, RUN, 0, &Undecided::default());
        assert_eq!((runs(&view), view.until), (vec![(0, 0, 1), (3, 3, 1), (5, 5, 1)], 7));
    }

    #[test]
    fn records_of_an_open_transaction_are_noticed() {
        let mut view = View::default();
        let undecided = Undecided::new(2, 3);
        undecided.release(1, &[Write { partition: 2, sequence: 0, count: 3, offset: None }]);
        read_records(&mut view, part(&records(0, 5, 10, RUN)), RUN, 0, &undecided);
        assert!(view.early.iter().eq([Run { producer: 1, sequence: 3, offset: 13, count: 2 }]));
    }

    fn runs(view: &View) -> Vec<(u64, i64, u64)> {
        view.records.iter().map(|run| (run.sequence, run.offset, run.count)).collect()
    }

    #[test]
    fn batches_are_read_from_the_asked_offset_on() {
        let mut view = View { from: 13, until: 13, ..View::default() };
        let answer = [records(0, 5, 10, RUN), records(5, 5, 15, RUN), records(9, 3, 20, 6)];
        read(&mut view, &answer.concat());
        assert_eq!(runs(&view), [(3, 13, 7)]);
        assert_eq!((view.until, view.foreign), (23, 3));
        assert!(view.backwards.is_empty());
        // The last batch is incomplete. It comes again with the next response.
        let cut = records(20, 5, 23, RUN);
        read(&mut view, &cut[..cut.len() - 1]);
        assert_eq!(view.until, 23);
    }

    #[test]
    fn a_batch_of_the_past_is_noticed() {
        let mut view = View { from: 0, until: 30, ..View::default() };
        read(&mut view, &records(0, 5, 10, RUN));
        assert_eq!(view.backwards.len(), 5);
        assert_eq!(view.until, 30);
    }

    #[test]
    fn an_answer_that_came_late_is_judged_by_what_was_asked() {
        let mut view = View { from: 0, until: 30, ..View::default() };
        let records = records(0, 5, 10, RUN);
        read_records(&mut view, part(&records), RUN, 10, &Undecided::default());
        assert!(view.backwards.is_empty());
        assert_eq!(view.until, 30);
    }

    #[test]
    fn damage_is_noticed_wherever_it_is() {
        let whole = records(0, 5, 10, RUN);
        for at in 61..whole.len() {
            let mut view = View { from: 10, until: 10, ..View::default() };
            let mut damaged = whole.clone();
            damaged[at] ^= 1;
            read(&mut view, &damaged);
            assert_eq!((view.corrupt.len(), view.until, runs(&view)), (5, 15, vec![]));
        }
        // The broker damages a batch and then computes its CRC again.
        let mut damaged = whole.clone();
        let at = whole.len() - 10;
        damaged[at] ^= 1;
        hutong_protocol::kafka::record_batch::set_append_time(&mut damaged, 0);
        let mut view = View { from: 10, until: 10, ..View::default() };
        read(&mut view, &damaged);
        assert!(view.corrupt.iter().flatten().eq([14]));
        assert_eq!(runs(&view), [(0, 10, 4)]);
    }
}

//! Reads committed records from a cursor on, and waits for them if the caller asks for that.
//!
//! A read goes in *rounds*, each with a Fetch request to every leader. The first round doesn't
//! wait. A later one ends as soon as one leader has records. The other leaders' requests then run
//! out by themselves, so that their connections can be used again. No round waits longer than the
//! read has lasted, so few such requests are ever left over.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use serde_json::json;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::task::spawn_local;
use tokio::time::{Instant, timeout};

use super::answers::{bad, check, is_final};
use super::cursor::Cursor;
use super::limits::{
    REST_CURSOR_PARTITIONS_MAX, REST_READ_BYTES_DEFAULT, REST_READ_BYTES_MAX, REST_READ_TIMEOUT,
    REST_READS_MAX, REST_RECORDS_MAX, REST_WAIT_MAX,
};
use super::query::Query;
use super::topics::{IfMissing, RecentTopics, Topic, pause, retry};
use crate::shared::brokers::is_behind;
use crate::shared::link::ConnectionPurpose;
use crate::shared::responses::{JSON, refused_with};
use hutong_client::cluster::Key;
use hutong_client::json::print;
use hutong_client::position::Position;
use hutong_client::records::leaders::TopicIds;
use hutong_client::records::{
    FETCH_DECOMPRESSED_BYTES_MAX, FetchOptions, Fetched, fetch_request, fetched,
};
use hutong_client::topic::offsets::{EARLIEST, LATEST};
use hutong_node::http::{Refusal, Response};
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::model::units::{duration, size};

/// The parameters of a read.
pub const OF_READ: &[&str] = &["from", "cursor", "partition", "wait", "max_records", "max_bytes"];

/// The first version of Fetch that names a topic by its id. So a topic that was made anew is
/// refused.
const FETCH_VERSION: i16 = 13;
/// The shortest and the longest wait of a round that waits.
const ROUND_WAITS: (Duration, Duration) = (Duration::from_millis(20), Duration::from_secs(1));
/// The least that is fetched from a leader, and how much is fetched for each record that is wanted.
const FETCH_BYTES_MIN: usize = 16 << 10;

/// What a caller asks of a read.
pub struct ReadOptions {
    from: Position,
    cursor: Option<Cursor>,
    partition: Option<i32>,
    wait: Duration,
    records_max: usize,
    bytes_max: usize,
}

impl ReadOptions {
    pub fn new(query: &mut Query) -> Result<ReadOptions, Refusal> {
        let wait = |text: &str| match if text == "0" { Duration::ZERO } else { duration(text)? } {
            wait if wait <= REST_WAIT_MAX => Ok(wait),
            _ => Err(format!("give at most {REST_WAIT_MAX:?}, and then ask again")),
        };
        let from = query.parsed("from", str::parse)?;
        let partition = query.partition()?;
        let cursor = query.parsed("cursor", str::parse::<Cursor>)?;
        if let Some(cursor) = &cursor
            && (from.is_some() || partition.is_some() && partition != cursor.only)
        {
            return Err(bad("a cursor says where to read: leave from and partition out"));
        }
        let bytes_max = query.parsed("max_bytes", |text| match size(text)? as usize {
            bytes @ 1..=REST_READ_BYTES_MAX => Ok(bytes),
            _ => Err(format!("give a size from 1 to {REST_READ_BYTES_MAX}")),
        })?;
        Ok(ReadOptions {
            from: from.unwrap_or(Position::BEGINNING),
            cursor,
            partition,
            wait: query.parsed("wait", wait)?.unwrap_or_default(),
            records_max: query
                .number("max_records", 1..=REST_RECORDS_MAX)?
                .unwrap_or(REST_RECORDS_MAX),
            bytes_max: bytes_max.unwrap_or(REST_READ_BYTES_DEFAULT),
        })
    }
}

/// The limits that all reads of a node share.
pub struct Reads {
    places: Semaphore,
    /// The bytes of responses that are being made, or wait for their callers.
    room: Arc<Semaphore>,
    room_bytes: usize,
}

/// A response's body, which keeps its room until it has been sent.
struct Body {
    json: Vec<u8>,
    _room: Option<OwnedSemaphorePermit>,
}

impl AsRef<[u8]> for Body {
    fn as_ref(&self) -> &[u8] {
        &self.json
    }
}

impl Reads {
    pub fn new(room_bytes: usize) -> Reads {
        let room = Arc::new(Semaphore::new(room_bytes));
        Reads { places: Semaphore::new(REST_READS_MAX), room, room_bytes }
    }

    /// Answers a read.
    pub async fn read(
        &self,
        topics: &Rc<RecentTopics>,
        name: &str,
        mut asked: ReadOptions,
    ) -> Result<Response, Refusal> {
        let why = "the node has too many reads under way: try again, or ask another node";
        let _place = self.places.try_acquire().map_err(|_| Refusal::new(429, why))?;
        let began = Instant::now();
        let cursor = match asked.cursor.take() {
            Some(cursor) => cursor,
            None => retry(async || first_cursor(topics, name, &asked).await).await?,
        };
        let mut read = RunningRead { topics, name, asked, cursor, is_stale: false };
        let mut wait = Duration::ZERO;
        let mut failing_since = None;
        loop {
            // A round that waits holds no room, since most such rounds find little or nothing.
            let mut room = None;
            if wait.is_zero() {
                room = Some(self.take_room(read.asked.bytes_max).await?);
            }
            let found = match read.round(wait).await {
                Ok(ControlFlow::Break(gone)) => return Ok(gone),
                Ok(ControlFlow::Continue(found)) => found,
                Err(refusal) => RoundResult { failure: Some(refusal), ..RoundResult::default() },
            };
            let lasted = began.elapsed();
            let limit = read.asked.wait;
            let may_go_on = lasted < limit.max(REST_READ_TIMEOUT);
            wait = Duration::ZERO;
            read.is_stale = found.failure.is_some();
            match &found.failure {
                _ if found.count > 0 => return self.respond(found, read.cursor, room).await,
                Some(failure) if is_final(failure) || !may_go_on => return Err(failure.clone()),
                Some(_) => {
                    drop(room);
                    pause(*failing_since.get_or_insert_with(Instant::now)).await;
                }
                // Records may follow right behind the markers and aborted records that were passed.
                None if found.has_moved && may_go_on => {}
                None if lasted >= limit => return self.respond(found, read.cursor, room).await,
                None => wait = lasted.clamp(ROUND_WAITS.0, ROUND_WAITS.1).min(limit - lasted),
            }
        }
    }

    async fn take_room(&self, bytes: usize) -> Result<OwnedSemaphorePermit, Refusal> {
        let taken = self.room.clone().acquire_many_owned(bytes.min(self.room_bytes) as u32);
        let why = "the node holds too many large responses at once: try again";
        let taken = timeout(REST_READ_TIMEOUT, taken).await.ok().and_then(Result::ok);
        taken.ok_or_else(|| Refusal::new(503, why))
    }

    async fn respond(
        &self,
        found: RoundResult,
        mut cursor: Cursor,
        room: Option<OwnedSemaphorePermit>,
    ) -> Result<Response, Refusal> {
        cursor.turn += usize::from(found.count > 0);
        let mut end = format!(r#"],"next":"{cursor}""#);
        if !found.unavailable.is_empty() {
            end += &format!(r#","unavailable":{}"#, json!(found.unavailable));
        }
        let json =
            [&br#"{"records":["#[..], &found.records[..], end.as_bytes(), &b"}\n"[..]].concat();
        drop(found);
        let room = match room {
            _ if json.len() <= FETCH_BYTES_MIN => None,
            Some(mut room) => room.split(json.len().min(room.num_permits())),
            None => Some(self.take_room(json.len()).await?),
        };
        Ok(Response::new(200, JSON, Bytes::from_owner(Body { json, _room: room })))
    }
}

/// The result of a round.
#[derive(Default)]
struct RoundResult {
    /// The records as JSON objects, with commas between them.
    records: Vec<u8>,
    count: usize,
    has_moved: bool,
    /// The partitions that couldn't be read, and the reason for one of them.
    unavailable: Vec<i32>,
    failure: Option<Refusal>,
}

impl RoundResult {
    fn fail(&mut self, partitions: &[i32], refusal: Refusal) {
        self.unavailable.extend(partitions);
        self.failure = self.failure.take().filter(is_final).or(Some(refusal));
    }
}

/// A read that is under way.
struct RunningRead<'a> {
    topics: &'a Rc<RecentTopics>,
    name: &'a str,
    asked: ReadOptions,
    cursor: Cursor,
    /// Whether the last round has failed, so that the leaders must be looked up again.
    is_stale: bool,
}

impl RunningRead<'_> {
    /// Fetches once, and moves the cursor behind what is found. It breaks with a response if the
    /// cursor's position is gone.
    async fn round(
        &mut self,
        wait: Duration,
    ) -> Result<ControlFlow<Response, RoundResult>, Refusal> {
        let topic = self.topic().await?;
        if !self.fits(&topic) {
            return self.of_another_topic(&topic).await.map(ControlFlow::Break);
        }
        if self.cursor.only.is_none() {
            // A partition that the cursor doesn't name was added later, and is read from its start.
            self.cursor.offsets.resize(partition_count(&topic)?, 0);
        }
        let mut found = RoundResult::default();
        let mut all = self.fetch(&topic, wait, &mut found).await;
        let is_outside = |fetched: &&Fetched| fetched.code == ErrorCode::OFFSET_OUT_OF_RANGE;
        let outside =
            Vec::from_iter(all.values().filter(is_outside).map(|fetched| fetched.partition));
        if !outside.is_empty() {
            return self.out_of_range(&topic, &outside).await.map(ControlFlow::Break);
        }
        let mut bytes_left = FETCH_DECOMPRESSED_BYTES_MAX;
        for fetched in self.cursor.in_turn().filter_map(|partition| all.remove(&partition)) {
            if let Err(refusal) = self.take(&fetched, &mut bytes_left, &mut found) {
                found.fail(&[fetched.partition], refusal);
            }
        }
        Ok(ControlFlow::Continue(found))
    }

    fn fits(&self, topic: &Topic) -> bool {
        topic.id == self.cursor.topic && self.has_partitions_in(topic)
    }

    fn has_partitions_in(&self, topic: &Topic) -> bool {
        self.cursor.partitions().end as usize <= topic.leaders.len()
    }

    async fn topic(&self) -> Result<Rc<Topic>, Refusal> {
        if !self.is_stale {
            let topic = self.topics.recent(self.name, IfMissing::Refuse).await?;
            if self.fits(&topic) {
                return Ok(topic);
            }
        }
        self.topics.ask(self.name, IfMissing::Refuse).await
    }

    /// Asks all leaders at the same time. Returns what they have, by partition.
    async fn fetch(
        &mut self,
        topic: &Rc<Topic>,
        wait: Duration,
        found: &mut RoundResult,
    ) -> BTreeMap<i32, Fetched> {
        let led = topic.by_leader(self.cursor.in_turn());
        let wanted = self.asked.bytes_max.min(self.asked.records_max * FETCH_BYTES_MIN);
        let bytes = (wanted / led.len()).max(FETCH_BYTES_MIN) as i32;
        let options = FetchOptions { wait, bytes, committed_only: true, is_delayed: true };
        let (tell, mut told) = mpsc::unbounded_channel();
        for (leader, partitions) in led {
            let from = partitions
                .iter()
                .map(|number| ((topic.name.clone(), *number), *self.cursor.offset(*number)));
            let from = Vec::from_iter(from);
            let topics = self.topics.clone();
            let topic = topic.clone();
            let tell = tell.clone();
            spawn_local(async move {
                let fetched = fetch_from(&topics, &topic, leader, &from, options).await;
                let _ = tell.send((partitions, fetched));
            });
        }
        drop(tell);
        let mut all = BTreeMap::new();
        while let Some((partitions, fetched)) = told.recv().await {
            match fetched {
                Ok(fetched) => all.extend(fetched.into_iter().map(|part| (part.partition, part))),
                Err(refusal) => found.fail(&partitions, refusal),
            }
            if !wait.is_zero() && all.values().any(|part: &Fetched| !part.is_empty()) {
                break;
            }
        }
        all
    }

    /// Adds a partition's records, as far as the response has room.
    fn take(
        &mut self,
        fetched: &Fetched,
        bytes_left: &mut u64,
        found: &mut RoundResult,
    ) -> Result<(), Refusal> {
        check(fetched.code.0, None)?;
        let asked = &self.asked;
        let place = (self.name, fetched.partition);
        let is_full = |found: &RoundResult| {
            found.count >= asked.records_max || found.records.len() >= asked.bytes_max
        };
        if is_full(found) {
            return Ok(());
        }
        let next = fetched.read(bytes_left, |record| {
            found.records.extend((found.count > 0).then_some(b','));
            // Writing to memory can't fail. The line feed at the end is dropped.
            let _ = print::put(&mut found.records, false, place, record);
            found.records.pop();
            found.count += 1;
            if is_full(found) { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        });
        let next = next.map_err(|why| Refusal::new(500, format!("{why:#}")))?;
        found.has_moved |= next > fetched.from;
        *self.cursor.offset(fetched.partition) = next;
        Ok(())
    }

    /// The response to a cursor of a deleted topic with the same name, of a mirror's source, or of
    /// partitions that a restore has undone.
    async fn of_another_topic(&self, topic: &Topic) -> Result<Response, Refusal> {
        if self.topics.confirm(self.name, Some(topic.id)).await? != topic.leaders.len() {
            return Err(is_behind());
        }
        let only = self.cursor.only.filter(|only| topic.check_partition(*only).is_ok());
        let next = cursor_at(self.topics, topic, only, Position::BEGINNING).await?;
        let mut fields = json!({ "next": next.to_string() });
        if self.has_partitions_in(topic) {
            let same = Cursor { topic: topic.id, ..self.cursor.clone() };
            fields["same_offsets"] = same.to_string().into();
        }
        let why = "the cursor belongs to another topic, or to an earlier one of this name: go on \
                   with next, which is this topic's beginning";
        Ok(refused_with(&Refusal::new(410, why), fields))
    }

    /// The response to a cursor that retention has passed, or that lies beyond the end.
    async fn out_of_range(&self, topic: &Topic, partitions: &[i32]) -> Result<Response, Refusal> {
        let mut next = self.cursor.clone();
        let mut gaps = Vec::new();
        let firsts = offsets_at(self.topics, topic, partitions, EARLIEST).await?;
        let ends = offsets_at(self.topics, topic, partitions, LATEST).await?;
        for partition in partitions {
            let offset = next.offset(*partition);
            let nearest = (*offset).min(ends[partition]).max(firsts[partition]);
            if nearest != *offset {
                gaps.push((*partition, std::mem::replace(offset, nearest), nearest));
            }
        }
        let &(partition, offset, nearest) = gaps.first().ok_or_else(is_behind)?;
        let cause = match nearest > offset {
            true => {
                format!("offsets {offset} to {} of partition {partition} were deleted", nearest - 1)
            }
            false => {
                format!("partition {partition} ends before offset {offset}, as after a restore")
            }
        };
        let gaps = gaps.iter().map(|(partition, from, to)| {
            json!({ "partition": partition, "offset": from, "next_offset": to })
        });
        let fields = json!({ "next": next.to_string(), "gaps": Vec::from_iter(gaps) });
        Ok(refused_with(&Refusal::new(410, cause + ": go on with next"), fields))
    }
}

async fn fetch_from(
    topics: &RecentTopics,
    topic: &Topic,
    leader: i32,
    from: &[(Key, i64)],
    options: FetchOptions,
) -> Result<Vec<Fetched>, Refusal> {
    let failed = |why: anyhow::Error| Refusal::new(503, format!("{why:#}"));
    let ids = TopicIds::from([(topic.name.clone(), topic.id)]);
    let request = fetch_request(from, &ids, options).map_err(failed)?;
    let link = topics.brokers.link(leader, ConnectionPurpose::Fetch).await?;
    let (mut link, answer) = link.ask(FETCH_VERSION, &request, options.wait).await?;
    let throttle_ms = answer.throttle_time_ms;
    link.pause(throttle_ms);
    topics.brokers.keep(link);
    let all = fetched(&request, answer, from).map_err(failed)?;
    // A quota may have kept records back, and the caller must not take that for the end.
    if throttle_ms > 0 && all.iter().all(|part| part.is_empty() && part.code == ErrorCode::NONE) {
        return Err(Refusal::new(429, "the user has used up its quota consumer_byte_rate"));
    }
    Ok(all)
}

/// The cursor of a read that names a position.
async fn first_cursor(
    topics: &RecentTopics,
    name: &str,
    asked: &ReadOptions,
) -> Result<Cursor, Refusal> {
    let topic = topics.ask(name, IfMissing::Refuse).await?;
    asked.partition.map_or(Ok(()), |partition| topic.check_partition(partition))?;
    cursor_at(topics, &topic, asked.partition, asked.from).await
}

async fn cursor_at(
    topics: &RecentTopics,
    topic: &Topic,
    only: Option<i32>,
    from: Position,
) -> Result<Cursor, Refusal> {
    let partitions = match only {
        Some(partition) => vec![partition],
        None => Vec::from_iter(0..partition_count(topic)? as i32),
    };
    let firsts = offsets_at(topics, topic, &partitions, EARLIEST).await?;
    let ends = offsets_at(topics, topic, &partitions, LATEST).await?;
    if let (Position::Offset(offset), Some(&end)) = (from, ends.values().max())
        && offset > end
    {
        return Err(bad(format!(
            "there is no offset {offset} yet: give one up to {end}, or write @ before a time since \
             1970"
        )));
    }
    let timed = match from {
        Position::Time(ms) => offsets_at(topics, topic, &partitions, ms).await?,
        _ => BTreeMap::new(),
    };
    let offset = |number: &i32| match from {
        // An offset that was deleted is kept, so that the read tells of the gap.
        Position::Offset(offset @ 1..) if offset < firsts[number] => offset,
        _ => from.between(firsts[number], ends[number], timed.get(number).copied()),
    };
    Ok(Cursor { topic: topic.id, turn: 0, only, offsets: partitions.iter().map(offset).collect() })
}

/// The offset at a time, for each of these partitions.
async fn offsets_at(
    topics: &RecentTopics,
    topic: &Topic,
    partitions: &[i32],
    time: i64,
) -> Result<BTreeMap<i32, i64>, Refusal> {
    let mut all = BTreeMap::new();
    for (leader, partitions) in topic.by_leader(partitions.iter().copied()) {
        let offsets = topics.brokers.offsets(leader, &topic.name, &partitions, time).await?;
        for (partition, offset) in partitions.into_iter().zip(offsets) {
            all.insert(partition, offset?);
        }
    }
    Ok(all)
}

/// How many partitions a cursor of the whole topic has.
fn partition_count(topic: &Topic) -> Result<usize, Refusal> {
    match topic.leaders.len() {
        count @ ..=REST_CURSOR_PARTITIONS_MAX => Ok(count),
        count => Err(bad(format!(
            "the topic has {count} partitions, and a cursor holds {REST_CURSOR_PARTITIONS_MAX}: \
             read each with the parameter partition"
        ))),
    }
}

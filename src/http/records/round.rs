//! A *round* of a read: a Fetch request to every leader, and the response that results.
//!
//! A round that waits ends as soon as one leader has records. The other leaders' requests then run
//! out by themselves, so that their connections can be used again.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::rc::Rc;
use std::time::Duration;

use serde_json::json;
use tokio::sync::mpsc;
use tokio::task::spawn_local;

use super::answers::{bad, check, is_final};
use super::cursor::Cursor;
use super::limits::REST_CURSOR_PARTITIONS_MAX;
use super::read_room::RoundRoom;
use super::topics::{IfMissing, RecentTopics, Topic};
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

/// The first version of Fetch that names a topic by its id. So a topic that was made anew is
/// refused.
const FETCH_VERSION: i16 = 13;
/// The least that is fetched from a leader, and how much is fetched for each record that is wanted.
const FETCH_BYTES_MIN: usize = 16 << 10;
/// The JSON before the first record of a response.
const RESPONSE_START: &str = r#"{"records":["#;

/// The sizes at which a response ends.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct PageSize {
    pub records_max: usize,
    pub bytes_max: usize,
}

/// How a round has ended.
#[derive(Clone)]
pub enum RoundEnd {
    /// There are records, or the cursor's position is gone.
    Answer(Response),
    /// There is no record. `has_moved` says whether the cursor has passed other batches.
    Empty {
        response: Response,
        cursor: Cursor,
        has_moved: bool,
    },
    /// The round must be repeated with so many bytes of memory.
    NoRoom {
        needed: usize,
    },
    Failed(Refusal),
}

/// The result of a round.
#[derive(Default)]
struct RoundResult {
    /// The response up to the end of its last record.
    json: Vec<u8>,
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
#[derive(Clone)]
pub struct RunningRead<'a> {
    pub topics: &'a Rc<RecentTopics>,
    pub name: &'a str,
    pub size: PageSize,
    pub cursor: Cursor,
    /// Whether the last round has failed, so that the leaders must be looked up again.
    pub is_stale: bool,
}

impl RunningRead<'_> {
    /// Fetches once, and lets the leaders wait for records for up to `wait`.
    pub async fn round(&self, wait: Duration, room: RoundRoom) -> RoundEnd {
        let room = Rc::new(room);
        let mut read = self.clone();
        let found = match read.find(wait, &room).await {
            Ok(ControlFlow::Continue(found)) => found,
            Ok(ControlFlow::Break(gone)) => return RoundEnd::Answer(gone),
            Err(refusal) => return RoundEnd::Failed(refusal),
        };
        let mut cursor = read.cursor;
        cursor.turn += usize::from(found.count > 0);
        let mut json = found.json;
        json.extend(format!(r#"],"next":"{cursor}""#).bytes());
        if !found.unavailable.is_empty() {
            json.extend(format!(r#","unavailable":{}"#, json!(found.unavailable)).bytes());
        }
        json.extend(b"}\n");
        json.shrink_to_fit();
        room.try_replace(json.len());
        let response = Response::new(200, JSON, room.finish(json));
        match (room.shortage(), found.failure) {
            (Some(needed), _) => RoundEnd::NoRoom { needed },
            _ if found.count > 0 => RoundEnd::Answer(response),
            (_, Some(failure)) => RoundEnd::Failed(failure),
            (_, None) => RoundEnd::Empty { response, cursor, has_moved: found.has_moved },
        }
    }

    /// Fetches, and moves the cursor behind what is found. It breaks with a response if the
    /// cursor's position is gone.
    async fn find(
        &mut self,
        wait: Duration,
        room: &Rc<RoundRoom>,
    ) -> Result<ControlFlow<Response, RoundResult>, Refusal> {
        let topic = self.topic().await?;
        if !self.fits(&topic) {
            return self.of_another_topic(&topic).await.map(ControlFlow::Break);
        }
        if self.cursor.only.is_none() {
            // A partition that the cursor doesn't name was added later, and is read from its start.
            self.cursor.offsets.resize(partition_count(&topic)?, 0);
        }
        let mut found = RoundResult { json: RESPONSE_START.into(), ..RoundResult::default() };
        let mut all = self.fetch(&topic, wait, room, &mut found).await;
        if room.shortage().is_some() {
            return Ok(ControlFlow::Continue(found));
        }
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
        room: &Rc<RoundRoom>,
        found: &mut RoundResult,
    ) -> BTreeMap<i32, Fetched> {
        let led = topic.by_leader(self.cursor.in_turn());
        let wanted = self.size.bytes_max.min(self.size.records_max * FETCH_BYTES_MIN);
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
            let room = room.clone();
            spawn_local(async move {
                let fetched = fetch_from(&topics, &topic, leader, &from, options, &room).await;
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
            if !wait.is_zero() && all.values().any(|part: &Fetched| !part.is_empty())
                || room.shortage().is_some()
            {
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
        let asked = self.size;
        let place = (self.name, fetched.partition);
        let is_full = |found: &RoundResult| {
            let bytes = found.json.len() - RESPONSE_START.len();
            found.count >= asked.records_max || bytes >= asked.bytes_max
        };
        if is_full(found) {
            return Ok(());
        }
        let next = fetched.read(bytes_left, |record| {
            found.json.extend((found.count > 0).then_some(b','));
            // Writing to memory can't fail. The line feed at the end is dropped.
            let _ = print::put(&mut found.json, false, place, record);
            found.json.pop();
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
    room: &RoundRoom,
) -> Result<Vec<Fetched>, Refusal> {
    let failed = |why: anyhow::Error| Refusal::new(503, format!("{why:#}"));
    let ids = TopicIds::from([(topic.name.clone(), topic.id)]);
    let request = fetch_request(from, &ids, options).map_err(failed)?;
    let link = topics.brokers.link(leader, ConnectionPurpose::Fetch).await?;
    let is_room = |bytes| room.try_use(bytes);
    let (mut link, answer) =
        link.ask_within(FETCH_VERSION, &request, options.wait, is_room).await?;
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

/// The cursor at a position in all partitions of a topic, or in `only` one.
pub async fn cursor_at(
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

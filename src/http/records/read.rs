//! Reads committed records from a cursor on, and waits for them if the caller asks for that.
//!
//! A read goes in [rounds](super::round). The first round doesn't wait. No later one waits longer
//! than the read has lasted, so few requests to leaders are ever left over. Readers with one login
//! that wait at the same offsets share their rounds, and so the bytes of their response.

use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::rc::{Rc, Weak};
use std::time::Duration;

use futures_lite::future::or;
use tokio::sync::{OnceCell, Semaphore};
use tokio::time::Instant;

use super::answers::{bad, is_final};
use super::cursor::Cursor;
use super::limits::{
    REST_READ_BYTES_DEFAULT, REST_READ_BYTES_MAX, REST_READ_TIMEOUT, REST_READS_MAX,
    REST_RECORDS_MAX, REST_WAIT_MAX,
};
use super::query::Query;
use super::read_room::ReadPool;
use super::round::{PageSize, RoundEnd, RunningRead, cursor_at};
use super::topics::{IfMissing, RecentTopics, pause, retry};
use hutong_client::position::Position;
use hutong_node::http::{Call, Refusal, Response};
use hutong_protocol::model::units::{duration, size};

/// The parameters of a read.
pub const OF_READ: &[&str] = &["from", "cursor", "partition", "wait", "max_records", "max_bytes"];

/// The shortest and the longest wait of a round that waits.
const ROUND_WAITS: (Duration, Duration) = (Duration::from_millis(20), Duration::from_secs(1));

/// What a caller asks of a read.
pub struct ReadOptions {
    from: Position,
    cursor: Option<Cursor>,
    partition: Option<i32>,
    wait: Duration,
    size: PageSize,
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
            size: PageSize {
                records_max: query
                    .number("max_records", 1..=REST_RECORDS_MAX)?
                    .unwrap_or(REST_RECORDS_MAX),
                bytes_max: bytes_max.unwrap_or(REST_READ_BYTES_DEFAULT),
            },
        })
    }
}

/// The reads of a node.
pub struct Reads {
    places: Semaphore,
    places_max: usize,
    pool: ReadPool,
    /// The rounds that wait for records or for memory, and that other readers may join.
    waiting: RefCell<HashMap<RoundKey, Weak<SharedRound>>>,
}

/// Readers with equal keys get equal responses.
#[derive(PartialEq, Eq, Hash)]
struct RoundKey {
    /// Stands for the login. A round keeps it alive.
    caller: *const RecentTopics,
    name: String,
    /// Without its turn, which only changes the order of the partitions.
    cursor: Cursor,
    size: PageSize,
    waits_for_records: bool,
}

/// A round that several readers may share. If the one that runs it goes, another begins it anew.
struct SharedRound {
    ends: Instant,
    /// Whether further readers may join.
    is_open: Cell<bool>,
    end: OnceCell<RoundEnd>,
}

impl Reads {
    /// The reads of a port with so many connections, and so much memory for its responses.
    pub fn new(clients_max: usize, room_bytes: usize) -> Reads {
        let places_max = REST_READS_MAX.min(clients_max / 2);
        let places = Semaphore::new(places_max);
        Reads { places, places_max, pool: ReadPool::new(room_bytes), waiting: RefCell::default() }
    }

    /// Answers a read. Its wait ends early if the caller hangs up, or if the node stops.
    pub async fn read(
        &self,
        call: &Call,
        topics: &Rc<RecentTopics>,
        name: &str,
        mut asked: ReadOptions,
    ) -> Result<Response, Refusal> {
        let _place = self.places.try_acquire().map_err(|_| self.too_many())?;
        let began = Instant::now();
        let cursor = match asked.cursor.take() {
            Some(cursor) => cursor,
            None => retry(async || first_cursor(topics, name, &asked).await).await?,
        };
        let mut read = RunningRead { topics, name, size: asked.size, cursor, is_stale: false };
        let mut room_bytes = with_slack(asked.size.bytes_max);
        // After a round without records: its response, and how long the next round waits.
        let mut idle: Option<(Response, Duration)> = None;
        let mut failing_since = None;
        loop {
            let end = match idle.take() {
                None => self.fetch_together(&read, room_bytes, began + asked.wait).await,
                Some((empty, wait)) => {
                    let stops = async {
                        call.stopping().await;
                        RoundEnd::Answer(empty)
                    };
                    or(self.wait_together(&read, wait, began + asked.wait), stops).await
                }
            };
            let lasted = began.elapsed();
            let may_go_on = lasted < asked.wait.max(REST_READ_TIMEOUT);
            read.is_stale = matches!(end, RoundEnd::Failed(_));
            match end {
                RoundEnd::Answer(response) => return Ok(response),
                RoundEnd::NoRoom { needed } => room_bytes = room_bytes.max(with_slack(needed)),
                RoundEnd::Failed(failure) if is_final(&failure) || !may_go_on => {
                    return Err(failure);
                }
                RoundEnd::Failed(_) => pause(*failing_since.get_or_insert_with(Instant::now)).await,
                RoundEnd::Empty { response, cursor, has_moved } => {
                    read.cursor = cursor;
                    // Records may follow right behind the markers and aborted records that were
                    // passed.
                    if has_moved && may_go_on {
                        continue;
                    } else if lasted >= asked.wait || call.has_hung_up() {
                        return Ok(response);
                    }
                    let wait = lasted.clamp(ROUND_WAITS.0, ROUND_WAITS.1).min(asked.wait - lasted);
                    idle = Some((response, wait));
                }
            }
        }
    }

    fn too_many(&self) -> Refusal {
        let most = self.places_max;
        let cure = if most < REST_READS_MAX { ", or raise its ulimit -n" } else { "" };
        let why = format!(
            "the node has too many reads under way, which is {most}: try again, or ask another \
             node{cure}"
        );
        Refusal::new(429, why)
    }

    /// Runs a round that doesn't wait for records, or joins an equal one that still waits for its
    /// memory. A round that has begun could lack a record that the caller has just written.
    async fn fetch_together(
        &self,
        read: &RunningRead<'_>,
        room_bytes: usize,
        deadline: Instant,
    ) -> RoundEnd {
        let deadline = deadline.max(Instant::now() + REST_READ_TIMEOUT);
        let round = self.round_for(read, false, deadline, deadline);
        let run = async || match self.pool.reserve(room_bytes, round.ends).await {
            Ok(room) => {
                round.is_open.set(false);
                read.round(Duration::ZERO, room).await
            }
            Err(refusal) => RoundEnd::Failed(refusal),
        };
        round.end.get_or_init(run).await.clone()
    }

    /// Joins an equal round that ends before `deadline`, or else runs one that waits for `wait`.
    async fn wait_together(
        &self,
        read: &RunningRead<'_>,
        wait: Duration,
        deadline: Instant,
    ) -> RoundEnd {
        let round = self.round_for(read, true, Instant::now() + wait, deadline);
        // Most rounds that wait find little or nothing, so they begin without memory.
        let run = async || match self.pool.reserve(0, round.ends + REST_READ_TIMEOUT).await {
            Ok(room) => read.round(round.ends.duration_since(Instant::now()), room).await,
            Err(refusal) => RoundEnd::Failed(refusal),
        };
        round.end.get_or_init(run).await.clone()
    }

    fn round_for(
        &self,
        read: &RunningRead<'_>,
        waits_for_records: bool,
        ends: Instant,
        deadline: Instant,
    ) -> Rc<SharedRound> {
        let key = RoundKey {
            caller: Rc::as_ptr(read.topics),
            name: read.name.to_owned(),
            cursor: Cursor { turn: 0, ..read.cursor.clone() },
            size: read.size,
            waits_for_records,
        };
        let mut waiting = self.waiting.borrow_mut();
        let running = waiting.get(&key).and_then(Weak::upgrade);
        let running = running.filter(|round| round.is_open.get() && !round.end.initialized());
        if let Some(round) = running.as_ref().filter(|round| round.ends <= deadline) {
            return round.clone();
        }
        if waiting.len() >= 2 * REST_READS_MAX {
            waiting.retain(|_, round| round.strong_count() > 0);
        }
        let round = Rc::new(SharedRound { ends, is_open: Cell::new(true), end: OnceCell::new() });
        waiting.insert(key, Rc::downgrade(&round));
        round
    }
}

/// The memory to wait for. A response only ends behind the record that has filled it, and JSON is
/// longer than the fetched batches.
fn with_slack(bytes: usize) -> usize {
    bytes + bytes / 8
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

//! The thread that fetches from one broker and prints what it gets.

use std::sync::Arc;
use std::sync::mpsc::SyncSender;
use std::thread::Thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Error, Result};

use super::ConsumeArgs;
use super::progress::ConsumeProgress;
use crate::complain;
use crate::limits::CONSOLE_FETCH_BYTES;
use hutong_client::cluster::{Dialer, Key};
use hutong_client::connection::{Connection, check};
use hutong_client::records::leaders::TopicIds;
use hutong_client::records::retry::is_final;
use hutong_client::records::{FetchOptions, Fetched, fetch_by_id};
use hutong_protocol::kafka::error_code::ErrorCode;

/// How long a fetch waits at the broker for records. It is shorter than the shortest `--timeout`.
const FETCH_WAIT: Duration = Duration::from_millis(500);

/// The user is warned when a broker has records for this consumer, but sends none for this long.
const SILENCE: Duration = Duration::from_secs(10);

/// A message from a broker's reader thread to the main thread.
pub enum Event {
    /// The reader has nothing more to read, so the command may be done.
    Idle,
    /// These partitions lack the offsets at which they were fetched.
    OutOfRange(Vec<Key>),
    /// This broker's reader has ended, so the leaders of its partitions must be found again.
    Lost(i32, Error),
    /// The command can't go on.
    Failed(Error),
}

struct BrokerReader {
    broker: i32,
    options: FetchOptions,
    progress: Arc<ConsumeProgress>,
    events: SyncSender<Event>,
}

/// Starts the thread that reads from a broker. The thread must be unparked whenever it is given
/// partitions.
pub fn start(
    args: &ConsumeArgs,
    broker: i32,
    dialer: Dialer,
    progress: Arc<ConsumeProgress>,
    events: SyncSender<Event>,
) -> Result<Thread> {
    let options = FetchOptions {
        wait: FETCH_WAIT,
        bytes: CONSOLE_FETCH_BYTES,
        committed_only: !args.uncommitted,
        is_delayed: true,
    };
    let reader = BrokerReader { broker, options, progress, events };
    let thread = std::thread::Builder::new().spawn(move || {
        let outcome = dialer.open().and_then(|connection| reader.run(connection));
        match outcome {
            Ok(()) => {}
            Err(error) if is_final(&error) => reader.tell(Event::Failed(error)),
            Err(error) => reader.tell(Event::Lost(broker, error)),
        }
    });
    Ok(thread.context("can't start a thread")?.thread().clone())
}

impl BrokerReader {
    /// Reads until the broker or the output fails. Only the broker's error is returned.
    fn run(&self, mut connection: Connection) -> Result<()> {
        // A broker fills its response from the first partition on, so the partitions take turns at
        // being first in the request.
        let mut last_served = None;
        let mut served_at = Instant::now();
        let mut has_warned = false;
        loop {
            let (mut wanted, ids) = self.wanted();
            if wanted.is_empty() || self.progress.has_enough() {
                self.tell(Event::Idle);
                std::thread::park();
                served_at = Instant::now();
                continue;
            }
            wanted.sort_by_key(|(partition, _)| Some(partition) <= last_served.as_ref());
            let answers = fetch_by_id(&mut connection, &wanted, &ids, self.options)?;
            let (good, bad): (Vec<_>, Vec<_>) =
                answers.iter().partition(|fetched| fetched.code.is_none());
            let first = good.iter().find(|fetched| fetched.end > fetched.from);
            last_served = first.map(|fetched| fetched.key()).or(last_served);
            let has_no_records = good.iter().all(|fetched| fetched.is_empty());
            let withheld = if has_no_records { first } else { None };
            match withheld {
                None => served_at = Instant::now(),
                Some(_) if has_warned || served_at.elapsed() < SILENCE => {}
                Some(Fetched { topic, partition, from, .. }) => {
                    has_warned = true;
                    complain(&format!(
                        "waiting for offset {from} of partition {partition} of topic {}: unless \
                         the topic has a delay, the bucket may be away; see 'hutong cluster \
                         status'",
                        topic.as_str()
                    ));
                }
            }
            let print =
                |fetched: &Fetched| self.progress.print(fetched, ids.get(&fetched.topic).copied());
            if let Err(error) = good.into_iter().try_for_each(print) {
                self.tell(Event::Failed(error));
                return Ok(());
            }
            self.take_refusals(&bad)?;
        }
    }

    fn wanted(&self) -> (Vec<(Key, i64)>, TopicIds) {
        let cursors = self.progress.cursors();
        let own = cursors
            .iter()
            .filter(|(_, cursor)| cursor.leader == Some(self.broker) && !cursor.is_done());
        let ids =
            own.clone().filter_map(|((topic, _), cursor)| Some((topic.clone(), cursor.topic_id?)));
        (own.map(|(partition, cursor)| (partition.clone(), cursor.next)).collect(), ids.collect())
    }

    fn take_refusals(&self, refused: &[&Fetched]) -> Result<()> {
        for other in refused.iter().filter(|fetched| fetched.code != ErrorCode::OFFSET_OUT_OF_RANGE)
        {
            let which =
                || format!("partition {} of topic {}", other.partition, other.topic.as_str());
            check(other.code.0, None).with_context(which)?;
        }
        if !refused.is_empty() {
            self.tell(Event::OutOfRange(refused.iter().map(|fetched| fetched.key()).collect()));
            // After a fetch at an offset that is out of range, the reader thread pauses while the
            // main thread corrects the offset.
            std::thread::sleep(FETCH_WAIT);
        }
        Ok(())
    }

    fn tell(&self, event: Event) {
        // If the main thread doesn't listen any more, the process is about to end.
        let _ = self.events.send(event);
    }
}

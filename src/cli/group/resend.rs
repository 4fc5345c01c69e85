//! The `hutong group resend-dead` command.
//!
//! How far it has come is kept as the start offsets of a share group without members. Unlike the
//! offsets of a consumer group, those never expire. Letters are sent in their order, so one offset
//! says which were sent, wherever a run stops.

use std::collections::BTreeMap;
use std::ops::{ControlFlow, Range};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use clap::Args;

use crate::cli::complain;
use crate::cli::limits::{
    CONSOLE_DECOMPRESSED_BYTES_MAX, CONSOLE_FETCH_BYTES, CONSOLE_QUEUE_BYTES_MAX,
};
use crate::cli::output::{plural, print};
use crate::cli::position::Position;
use crate::cli::retry::RetryArgs;
use hutong_client::cluster::{Cluster, Key, topic};
use hutong_client::command_line::signals::stop_on_signal;
use hutong_client::connection::{check, code_of};
use hutong_client::group::settings::settings;
use hutong_client::produce::{Entry, Receipts, SendOptions, Sender};
use hutong_client::queue::describe::{Queues, alter_starts, queues};
use hutong_client::records::leaders::Leaders;
use hutong_client::records::retry::Patience;
use hutong_client::records::{FetchOptions, Fetched, Record, fetch};
use hutong_client::topic::offsets::offsets;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::kafka::queue_headers::{DELIVER_AT, LETTER_PREFIX, LETTER_SOURCE, of_letter};
use hutong_protocol::kafka::record_batch::{CODEC_NONE, CODEC_ZSTD};
use hutong_protocol::model::text::printable;

/// How far a producer's clock may be ahead of the broker's.
const CLOCK_SKEW_MS: i64 = 1000;
/// The errors that are about one record, and not about its topic.
const REFUSALS: [ErrorCode; 3] =
    [ErrorCode::MESSAGE_TOO_LARGE, ErrorCode::RECORD_LIST_TOO_LARGE, ErrorCode::INVALID_RECORD];

#[derive(Debug, Args)]
#[command(
    about = "Send a share group's dead letters back to their topics",
    long_about = "Send a share group's dead letters back to their topics.\n\n\
                  Each record is written again to the partition that it came from, so the topic's \
                  other groups get it again, too. The letters stay where they are. The share group \
                  GROUP.resent remembers which were sent, so a later run only sends new ones.\n\n\
                  Examples:\n\n  \
                  hutong group resend-dead workers"
)]
pub struct ResendArgs {
    /// The share group's id
    #[arg(value_name = "GROUP")]
    pub group: String,
    /// The topic with the letters [default: the group's errors.deadletterqueue.topic.name]
    #[arg(long, value_name = "TOPIC")]
    letters: Option<String>,
    /// Send just the letter at this place, which a run has passed over. If the letter has no copy,
    /// the record at its offset is sent unchecked
    #[arg(long, value_name = "PARTITION:OFFSET", value_parser = place)]
    only: Option<(i32, i64)>,
    #[command(flatten)]
    retry: RetryArgs,
}

fn place(text: &str) -> Result<(i32, i64), &'static str> {
    let numbers = text.split_once(':').and_then(|(a, b)| a.parse().ok().zip(b.parse().ok()));
    numbers.ok_or("write two numbers, such as 0:17")
}

/// Where a letter's record came from.
#[derive(Clone)]
struct Origin {
    topic: String,
    partition: i32,
    offset: i64,
    /// The partition and the offset of the letter, and its timestamp.
    letter: (i32, i64),
    died: i64,
    /// The ids of the cluster and the topic, if the letter has them.
    source: Option<String>,
}

struct Resender<'a> {
    args: &'a ResendArgs,
    cluster: &'a mut Cluster,
    patience: Patience,
    /// The queues of the group. They end with their topic.
    queues: Queues,
    /// The offset of the first letter that is neither sent nor passed over.
    next: i64,
    sent: usize,
    passed_over: usize,
}

/// Sends the letters that are there now. Those that come meanwhile are left for the next run.
pub fn run(cluster: &mut Cluster, args: &ResendArgs) -> Result<()> {
    let group = printable(&args.group);
    let set = settings(cluster, &args.group)?.unwrap_or_default();
    let set = set.into_iter().find(|it| it.name.as_str() == "errors.deadletterqueue.topic.name");
    let letters = args.letters.clone().or(set.and_then(|it| Some(it.value?.to_string())));
    let letters = letters.with_context(|| {
        format!("group {group} has no topic for dead letters: name one with --letters")
    })?;
    let stop = Arc::default();
    stop_on_signal(Arc::clone(&stop))?;
    let (patience, queues) = (args.retry.patience(stop), Queues::new());
    let mut resender =
        Resender { args, cluster, patience, queues, next: 0, sent: 0, passed_over: 0 };
    let outcome = resender.resend_all(&letters);
    let sent = plural(resender.sent, "dead letter");
    outcome.with_context(|| format!("stopped with {sent} of group {group} sent back"))?;
    let passed_over = resender.passed_over;
    ensure!(passed_over == 0, "{sent} of group {group} sent back, and {passed_over} passed over");
    ensure!(
        args.only.is_none() || resender.sent > 0,
        "--only names no letter of group {group} that can be sent back"
    );
    print(&format!("{sent} of group {group} sent back\n"))
}

impl Resender<'_> {
    fn resend_all(&mut self, letters: &str) -> Result<()> {
        let topics = self.cluster.metadata(Some(&[letters.to_owned()]))?.topics;
        let code = topics.first().map_or(0, |topic| topic.error_code);
        check(code, None).with_context(|| format!("can't read topic {}", printable(letters)))?;
        let bookmark = format!("{}.resent", self.args.group);
        let starts = queues(self.cluster, &bookmark)?;
        for (key, ends) in offsets(self.cluster, &topics) {
            let ends =
                ends.map_err(|why| anyhow!("can't find the ends of partition {}: {why}", key.1))?;
            let wanted = match self.args.only {
                Some((partition, offset)) if partition == key.1 => offset..offset.saturating_add(1),
                Some(_) => continue,
                None => starts.get(&key).and_then(|it| it.start).unwrap_or(0)..ends.latest,
            };
            let end = wanted.end.min(ends.latest);
            self.next = wanted.start.max(ends.earliest);
            // Without the right to move the bookmark, each run would send the same letters.
            if self.next < end {
                self.remember(&bookmark, &key)?;
            }
            while self.next < end {
                let outcome = self.resend_some(&key, self.next..end);
                outcome.and(self.remember(&bookmark, &key))?;
            }
        }
        Ok(())
    }

    fn remember(&mut self, bookmark: &str, key: &Key) -> Result<()> {
        let reached = BTreeMap::from([(key.clone(), self.next)]);
        match self.args.only {
            Some(_) => Ok(()),
            None => self.patience.retry(|| alter_starts(self.cluster, bookmark, &reached)),
        }
    }

    /// Sends the letters of one fetch.
    fn resend_some(&mut self, (letters, partition): &Key, offsets: Range<i64>) -> Result<()> {
        let fetched = self.fetch(letters, *partition, offsets.start, CONSOLE_FETCH_BYTES)?;
        check(fetched.code.0, None)?;
        let mut found = Vec::new();
        let after = fetched.read(&mut { CONSOLE_DECOMPRESSED_BYTES_MAX }, |letter| {
            let origin = origin_of(letter, *partition, &self.args.group);
            found.extend(
                origin.filter(|_| letter.offset < offsets.end).map(|it| entry_of(letter, it)),
            );
            ControlFlow::Continue(())
        })?;
        found
            .chunk_by(|a, b| a.origin.topic == b.origin.topic)
            .try_for_each(|it| self.resend(it))?;
        self.next = after.min(offsets.end);
        Ok(())
    }

    /// Fetches from a partition's leader. An offset that is gone is no error.
    fn fetch(&mut self, topic: &str, partition: i32, offset: i64, bytes: i32) -> Result<Fetched> {
        let wait = Duration::from_millis(500);
        let options = FetchOptions { wait, bytes, committed_only: false, is_delayed: false };
        self.patience.retry(|| {
            let leader = Leaders::ask(self.cluster, topic, false)?.of(partition)?;
            let mut all =
                fetch(self.cluster.broker(leader)?, topic, &[(partition, offset)], options)?;
            let fetched = all.pop().context("the answer names no partition")?;
            if fetched.code != ErrorCode::OFFSET_OUT_OF_RANGE {
                check(fetched.code.0, None)?;
            }
            Ok(fetched)
        })
    }

    /// Sends letters of one topic.
    fn resend(&mut self, letters: &[Entry<Origin>]) -> Result<()> {
        let topic = &letters[0].origin.topic;
        // A producer would create it again.
        let Some(leaders) = self.patience.retry(|| Leaders::find(self.cluster, topic, false))?
        else {
            let (letters, topic) = (plural(letters.len(), "letter"), printable(topic));
            complain(&format!("topic {topic} is gone, so {letters} can't be sent back"));
            return Ok(());
        };
        let (mut entries, mut bytes) = (Vec::new(), 0);
        for letter in letters {
            self.patience.check_stop()?;
            if let Err(error) = leaders.check_partition(letter.origin.partition) {
                self.pass_over(
                    &letter.origin,
                    &format!("{}: {error}", Quiet.describe(&letter.origin)),
                );
            } else if let Some(entry) = self.filled(letter)? {
                bytes += entry.bytes();
                entries.push(entry);
            }
            if bytes >= CONSOLE_QUEUE_BYTES_MAX {
                self.send_all(&std::mem::take(&mut entries))?;
                bytes = 0;
            }
        }
        self.send_all(&entries)
    }

    /// Sends records of one topic. One that the topic refuses holds up no other.
    fn send_all(&mut self, mut entries: &[Entry<Origin>]) -> Result<()> {
        let mut codec = CODEC_NONE;
        while !entries.is_empty() {
            let Err(error) = self.send(&mut entries, codec) else { break };
            if !code_of(&error).is_some_and(|code| REFUSALS.contains(&code)) {
                return Err(error);
            }
            // The record may only have fitted because its producer had compressed it.
            if std::mem::replace(&mut codec, CODEC_ZSTD) == CODEC_ZSTD {
                let refused = entries.split_off_first().context("no record was sent")?;
                self.pass_over(&refused.origin, &format!("{error:#}"));
                codec = CODEC_NONE;
            }
        }
        Ok(())
    }

    /// Sends records in their order, and takes those off that are acknowledged.
    fn send(&mut self, entries: &mut &[Entry<Origin>], codec: u8) -> Result<()> {
        let all = *entries;
        let options = SendOptions { topic: &all[0].origin.topic, needed_partition: None, codec };
        let mut sender = Sender::new(self.cluster, options, self.patience.clone(), Quiet)?;
        let mut runs = all.chunk_by(|a, b| a.partition == b.partition);
        let outcome = runs.try_for_each(|run| sender.send(run.to_vec()));
        let (sent, rest) = all.split_at(sender.acknowledged());
        self.next = sent.last().map_or(self.next, |last| last.origin.letter.1 + 1);
        (self.sent, *entries) = (self.sent + sent.len(), rest);
        outcome
    }

    fn pass_over(&mut self, origin: &Origin, why: &str) {
        let ((partition, offset), why) = (origin.letter, why.trim_end_matches('.'));
        self.passed_over += 1;
        complain(&format!("{why}; it is passed over, and --only {partition}:{offset} sends it"));
    }

    /// Takes the record from its partition if the letter has no copy. `None` if it is gone.
    fn filled(&mut self, letter: &Entry<Origin>) -> Result<Option<Entry<Origin>>> {
        if letter.key.is_some() || letter.value.is_some() {
            return Ok(Some(letter.clone()));
        }
        let (origin, which) = (&letter.origin, Quiet.describe(&letter.origin));
        let (fetched, mut found) =
            (self.fetch(&origin.topic, origin.partition, origin.offset, 1)?, None);
        fetched.read(&mut { CONSOLE_DECOMPRESSED_BYTES_MAX }, |record| {
            let is_it = record.offset == origin.offset;
            found = is_it.then(|| (entry_of(record, origin.clone()), record.timestamp));
            ControlFlow::Break(())
        })?;
        let Some((entry, timestamp)) = found else {
            complain(&format!("{which} is gone, and its letter has no copy of it"));
            return Ok(None);
        };
        if self.args.only.is_none() && self.may_be_another(origin, timestamp)? {
            let why =
                "may not be the record that died, since the topic seems newer than the letter";
            self.pass_over(origin, &format!("{which} {why}"));
            return Ok(None);
        }
        Ok(Some(entry))
    }

    /// Whether the topic may have been made anew since the letter.
    fn may_be_another(&mut self, origin: &Origin, timestamp: i64) -> Result<bool> {
        if let Some((cluster, id)) = origin.source.as_deref().and_then(|it| it.rsplit_once('/')) {
            let names = std::slice::from_ref(&origin.topic);
            let now = self.patience.retry(|| self.cluster.metadata(Some(names)))?;
            // A mirror's copy of the topic has an id of its own. There, only the times can tell.
            if now.cluster_id.as_deref() == Some(cluster) {
                return Ok(now.topics.iter().all(|it| it.topic_id.simple().to_string() != id));
            }
        }
        if self.queues.is_empty() {
            self.queues = self.patience.retry(|| queues(self.cluster, &self.args.group))?;
        }
        let queue = self.queues.get(&(topic(&origin.topic), origin.partition));
        let mut find = |it: Position| {
            self.patience.retry(|| it.find(self.cluster, &origin.topic, &[origin.partition], false))
        };
        Ok(match timestamp.saturating_sub(origin.died) {
            _ if queue.is_none() => true,
            ..=0 => false,
            // It is only the producer's clock if the partition has records from before the letter.
            1..=CLOCK_SKEW_MS => {
                find(Position::Time(origin.died + 1))? == find(Position::BEGINNING)?
            }
            _ => true,
        })
    }
}

/// `None` unless the record is a letter of this group.
fn origin_of(letter: &Record<'_>, lies_in: i32, group: &str) -> Option<Origin> {
    let (partition, offset) = (of_letter(letter, "partition")?, of_letter(letter, "offset")?);
    let (topic, died) = (of_letter(letter, "topic")?, letter.timestamp);
    let source = letter.header(LETTER_SOURCE).flatten().map(str::to_owned);
    let origin =
        Origin { topic, partition, offset, letter: (lies_in, letter.offset), died, source };
    (of_letter::<String>(letter, "group")? == group).then_some(origin)
}

/// The record to write, without the headers of a letter, and due at once.
fn entry_of(record: &Record<'_>, origin: Origin) -> Entry<Origin> {
    let is_own =
        |name: &[u8]| !name.starts_with(LETTER_PREFIX.as_bytes()) && name != DELIVER_AT.as_bytes();
    let headers = record.headers.filter(|(name, _)| is_own(name));
    Entry {
        key: record.key.map(Vec::from),
        value: record.value.map(Vec::from),
        headers: headers.map(|(name, value)| (name.into(), value.map(Vec::from))).collect(),
        timestamp: None,
        partition: Some(origin.partition),
        origin,
    }
}

/// Prints no offsets.
struct Quiet;

impl Receipts for Quiet {
    type Origin = Origin;

    fn describe(&self, Origin { topic, partition, offset, .. }: &Origin) -> String {
        format!("offset {offset} of partition {partition} of topic {}", printable(topic))
    }

    fn acknowledged(&mut self, _: &[Origin], _: i32, _: i64) {}
}

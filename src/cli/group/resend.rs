//! The `hutong group resend-dead` command. A *letter* is a dead letter: the record that a broker
//! writes to the dead letter topic when a share group gives a record up.
//!
//! The command keeps its progress in a *bookmark*: the start offsets of a share group without
//! members. Unlike the offsets of a consumer group, no setting lets those expire. Letters are sent
//! in their order, so one offset for each partition says which were sent, wherever a run stops.

use std::collections::BTreeMap;
use std::ops::{ControlFlow, Range};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use clap::Args;

use self::replaced::CurrentValues;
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
use hutong_client::produce::{Entry, Receipts, SendOptions, Sender};
use hutong_client::queue::describe::{Queues, alter_starts, altered_starts, queues, share_group};
use hutong_client::records::leaders::Leaders;
use hutong_client::records::retry::RetryTimeout;
use hutong_client::records::{FetchOptions, Fetched, Record, fetch};
use hutong_client::settings::{Of, describe, value_of};
use hutong_client::topic::offsets::offsets;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::kafka::queue_headers::{
    DELIVER_AT, LETTER_COPY, LETTER_PREFIX, LETTER_SOURCE, of_letter,
};
use hutong_protocol::kafka::record_batch::{CODEC_NONE, CODEC_ZSTD};
use hutong_protocol::limits::{CONSUMER_GROUP_NAME_BYTES_MAX, RECORD_BATCH_BYTES_MAX};
use hutong_protocol::model::letters::{AND_MORE, TOPICS};
use hutong_protocol::model::text::printable;

mod replaced;

/// How many milliseconds a producer's clock may be ahead of the broker's.
const CLOCK_SKEW_MS: i64 = 1000;
/// The errors with which a broker refuses a single record, while its topic takes other records.
const REFUSALS: [ErrorCode; 3] =
    [ErrorCode::MESSAGE_TOO_LARGE, ErrorCode::RECORD_LIST_TOO_LARGE, ErrorCode::INVALID_RECORD];

#[derive(Debug, Args)]
#[command(
    about = "Send a share group's dead letters back to their topics",
    long_about = "Send a share group's dead letters back to their topics.\n\n\
                  Each record is written again to the partition that it came from, so the topic's \
                  other groups get it again, too. The letters stay where they are. The share group \
                  GROUP.resent remembers which were sent, so a later run only sends new ones. The \
                  command fails if a job is gone, or can't be sent back.\n\n\
                  Examples:\n\n  \
                  hutong group resend-dead workers"
)]
pub struct ResendArgs {
    /// The share group's id
    #[arg(value_name = "GROUP")]
    pub group: String,
    /// The topic with the letters [default: the group's errors.deadletterqueue.topic.name, and
    /// the topics that the cluster has made for the group]
    #[arg(long, value_name = "TOPIC")]
    letters: Option<String>,
    /// Send just the letter at this place, which a run has passed over. If the letter has no copy,
    /// the record at its offset is sent unchecked
    #[arg(long, value_name = "PARTITION:OFFSET", value_parser = letter_position)]
    only: Option<LetterPosition>,
    #[command(flatten)]
    retry: RetryArgs,
}

/// The partition and the offset of a dead letter in the dead letter topic.
#[derive(Clone, Copy, Debug)]
struct LetterPosition {
    partition: i32,
    offset: i64,
}

fn letter_position(text: &str) -> Result<LetterPosition, &'static str> {
    let parse = || {
        let (partition, offset) = text.split_once(':')?;
        Some(LetterPosition { partition: partition.parse().ok()?, offset: offset.parse().ok()? })
    };
    parse().ok_or("write two numbers, such as 0:17")
}

/// The topic, partition and offset of the record that a dead letter stands for.
#[derive(Clone)]
struct Origin {
    topic: String,
    partition: i32,
    offset: i64,
    letter: LetterPosition,
    /// The timestamp of the dead letter, in milliseconds since 1970.
    died: i64,
    /// The ids of the record's cluster and topic, as `CLUSTER/TOPIC`, if the dead letter has them.
    source: Option<String>,
    /// Whether the dead letter has a copy of the record.
    has_copy: bool,
}

struct Resender<'a> {
    args: &'a ResendArgs,
    cluster: &'a mut Cluster,
    retry_timeout: RetryTimeout,
    /// The share group's queues, read when first needed. A queue is deleted with its topic, so a
    /// missing queue shows that the topic was created again.
    queues: Queues,
    /// The offset of the first dead letter in the current partition that is neither sent nor
    /// skipped.
    next: i64,
    sent: usize,
    passed_over: usize,
    /// How many jobs are neither in a letter nor in their topic any more.
    gone: usize,
    /// The option that names the current topic of letters, if the group has several.
    which_topic: String,
    current: CurrentValues,
}

/// Sends the dead letters that exist now. Letters that arrive meanwhile are left for the next run.
pub fn run(cluster: &mut Cluster, args: &ResendArgs) -> Result<()> {
    let group = printable(&args.group);
    let topics = match &args.letters {
        Some(topic) => vec![topic.clone()],
        None => letter_topics(cluster, &args.group)?,
    };
    ensure!(
        args.only.is_none() || topics.len() < 2,
        "group {group} has letters in {}: name one of these topics with --letters",
        topics.join(", ")
    );
    let stop = Arc::default();
    stop_on_signal(Arc::clone(&stop))?;
    let retry_timeout = args.retry.retry_timeout(stop);
    let queues = Queues::new();
    let mut resender = Resender {
        args,
        cluster,
        retry_timeout,
        queues,
        next: 0,
        sent: 0,
        passed_over: 0,
        gone: 0,
        which_topic: String::new(),
        current: CurrentValues::default(),
    };
    let outcome = topics.iter().try_for_each(|letters| {
        if topics.len() > 1 {
            resender.which_topic = format!("--letters {letters} ");
        }
        resender.resend_all(letters)
    });
    let sent = plural(resender.sent, "dead letter");
    outcome.with_context(|| format!("stopped with {sent} of group {group} sent back"))?;
    let Resender { passed_over, gone, .. } = resender;
    ensure!(
        gone == 0,
        "{sent} of group {group} sent back, {passed_over} passed over, and {} gone",
        plural(gone, "job")
    );
    ensure!(passed_over == 0, "{sent} of group {group} sent back, and {passed_over} passed over");
    ensure!(
        args.only.is_none() || resender.sent > 0,
        "--only names no letter of group {group} that can be sent back"
    );
    print(&format!("{sent} of group {group} sent back\n"))
}

/// The topics that the cluster has made for a group's dead letters, and the one that it names.
fn letter_topics(cluster: &mut Cluster, id: &str) -> Result<Vec<String>> {
    let group = printable(id);
    let told = describe(cluster, &[Of::Group(id)])?.pop().and_then(|(_, told)| told.ok());
    let settings = told.with_context(|| {
        format!(
            "can't read the settings of group {group}: get DESCRIBE_CONFIGS on the group, or name \
             the topic of its letters with --letters"
        )
    })?;
    let named = value_of(&settings, "errors.deadletterqueue.topic.name");
    let named = named.filter(|name| !name.is_empty());
    let made = value_of(&settings, TOPICS);
    ensure!(
        named.or(made).is_some(),
        "group {group} has no topic for dead letters: name one with --letters"
    );
    let made = made.unwrap_or_default().split(',').filter(|name| !name.is_empty());
    let topics = Vec::from_iter(made.filter(|name| Some(*name) != named).chain(named));
    ensure!(
        !topics.contains(&AND_MORE),
        "group {group} has too many topics for dead letters: name each with --letters"
    );
    if topics.is_empty() {
        check_none_dead(cluster, id)?;
    }
    Ok(topics.into_iter().map(str::to_owned).collect())
}

/// Checks that a group without topics for dead letters exists, and has given up no job.
fn check_none_dead(cluster: &mut Cluster, id: &str) -> Result<()> {
    let group = printable(id);
    ensure!(
        share_group(cluster, id)?.is_some(),
        "there is no share group {group}: 'hutong group list' names the groups"
    );
    let states = queues(cluster, id)?.into_values().filter_map(|queue| queue.state);
    let dead: i64 = states.map(|state| state.dead).sum();
    ensure!(
        dead == 0,
        "group {group} has given up {}, but has no topic with their letters any more: if they \
         are in another one, name it with --letters",
        plural(dead as usize, "job")
    );
    Ok(())
}

/// The id of a group's bookmark. The end of an id that leaves no room is replaced by a checksum.
fn bookmark_of(group: &str) -> String {
    let plain = format!("{group}.resent");
    if plain.len() <= CONSUMER_GROUP_NAME_BYTES_MAX {
        return plain;
    }
    let end = format!(".{:08x}.resent", crc32fast::hash(group.as_bytes()));
    let room = CONSUMER_GROUP_NAME_BYTES_MAX - end.len();
    format!("{}{end}", &group[..group.floor_char_boundary(room)])
}

impl Resender<'_> {
    fn resend_all(&mut self, letters: &str) -> Result<()> {
        let topics = self.cluster.metadata(Some(&[letters.to_owned()]))?.topics;
        let code = topics.first().map_or(0, |topic| topic.error_code);
        check(code, None).with_context(|| format!("can't read topic {}", printable(letters)))?;
        let bookmark = bookmark_of(&self.args.group);
        let starts = queues(self.cluster, &bookmark)?;
        let reached = altered_starts(self.cluster, &bookmark)?;
        for (key, ends) in offsets(self.cluster, &topics) {
            let (_, partition) = key;
            let ends =
                ends.map_err(|why| anyhow!("can't find the ends of partition {partition}: {why}"))?;
            let wanted = match self.args.only {
                Some(only) if only.partition == partition => {
                    only.offset..only.offset.saturating_add(1)
                }
                Some(_) => continue,
                None => starts.get(&key).and_then(|queue| queue.start).unwrap_or(0)..ends.latest,
            };
            let end = wanted.end.min(ends.latest);
            self.next = wanted.start.max(ends.earliest);
            // A bookmark's start moves on with the log start, so only the offset that the last run
            // has stored shows which letters it hasn't seen.
            let unseen = reached.get(&key).copied().unwrap_or(wanted.start)..ends.earliest;
            let has_lost =
                wanted.start <= unseen.end && !unseen.is_empty() && self.args.only.is_none();
            if has_lost {
                let count = (unseen.end - unseen.start) as usize;
                self.gone += count;
                complain(&format!(
                    "partition {partition} of topic {} has lost {} that no run has sent back, to \
                     its retention or to a deletion",
                    printable(letters),
                    plural(count, "letter")
                ));
            }
            // The command stores its progress through the dead letter topic once before it sends
            // anything. A user who lacks the right to store it would otherwise send the same dead
            // letters in each run.
            if self.next < end || has_lost {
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
            None => self.retry_timeout.retry(|| alter_starts(self.cluster, bookmark, &reached)),
        }
    }

    /// Fetches dead letters once from the start of `offsets`, and sends their records back.
    fn resend_some(&mut self, (letters, partition): &Key, offsets: Range<i64>) -> Result<()> {
        let fetched = self.fetch(letters, *partition, offsets.start, CONSOLE_FETCH_BYTES)?;
        check(fetched.code.0, None)?;
        let mut found = Vec::new();
        let after = fetched.read(&mut { CONSOLE_DECOMPRESSED_BYTES_MAX }, |letter| {
            if letter.offset < offsets.end
                && let Some(origin) = origin_of(letter, *partition, &self.args.group)
            {
                found.push(entry_of(letter, origin));
            }
            ControlFlow::Continue(())
        })?;
        for of_topic in found.chunk_by(|letter, next| letter.origin.topic == next.origin.topic) {
            self.resend(of_topic)?;
        }
        self.next = after.min(offsets.end);
        Ok(())
    }

    /// Fetches from a partition's leader. An offset that is gone is no error.
    fn fetch(&mut self, topic: &str, partition: i32, offset: i64, bytes: i32) -> Result<Fetched> {
        let wait = Duration::from_millis(500);
        let options = FetchOptions { wait, bytes, committed_only: false, is_delayed: false };
        self.retry_timeout.retry(|| {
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

    /// Sends the records of dead letters back. All must come from the same topic.
    fn resend(&mut self, letters: &[Entry<Origin>]) -> Result<()> {
        let topic = &letters[0].origin.topic;
        // The topic is looked up first, because producing to a deleted topic would create it again.
        let Some(leaders) =
            self.retry_timeout.retry(|| Leaders::find(self.cluster, topic, false))?
        else {
            self.gone += letters.len();
            let (topic, letters) = (printable(topic), plural(letters.len(), "letter"));
            complain(&format!("topic {topic} is gone, so {letters} can't be sent back"));
            return Ok(());
        };
        let mut entries = Vec::new();
        let mut bytes = 0;
        for letter in letters {
            self.retry_timeout.check_stop()?;
            if let Err(error) = leaders.check_partition(letter.origin.partition) {
                let why = format!("{}: {error}", Quiet.describe(&letter.origin));
                self.pass_over(&letter.origin, &format!("{why}; add partitions to its topic"));
            } else if let Some(entry) = self.filled(letter)? {
                if self.args.only.is_none() && self.is_replaced(&entry)? {
                    let why = "has an old value of its key, which would replace the current one";
                    let which = Quiet.describe(&entry.origin);
                    self.pass_over(&entry.origin, &format!("{which} {why}"));
                    continue;
                }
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

    /// Sends records to one topic. A record that the topic refuses is skipped, and doesn't hold up
    /// the others.
    fn send_all(&mut self, mut entries: &[Entry<Origin>]) -> Result<()> {
        // No broker takes such a record unless it is compressed.
        let is_huge = entries.iter().any(|entry| entry.bytes() > RECORD_BATCH_BYTES_MAX);
        let first_codec = if is_huge { CODEC_ZSTD } else { CODEC_NONE };
        let mut codec = first_codec;
        while !entries.is_empty() {
            let Err(error) = self.send(&mut entries, codec) else { break };
            if !code_of(&error).is_some_and(|code| REFUSALS.contains(&code)) {
                return Err(error);
            }
            if codec == CODEC_NONE {
                // A refused record is tried again with compression: it may only have fitted the
                // first time because its producer had compressed it.
                codec = CODEC_ZSTD;
            } else {
                let refused = entries.split_off_first().context("no record was sent")?;
                self.pass_over(&refused.origin, &format!("{error:#}"));
                codec = first_codec;
            }
        }
        Ok(())
    }

    /// Sends records in their order, and removes the acknowledged ones from the front of `entries`.
    fn send(&mut self, entries: &mut &[Entry<Origin>], codec: u8) -> Result<()> {
        let all = *entries;
        let options = SendOptions { topic: &all[0].origin.topic, needed_partition: None, codec };
        let mut sender = Sender::new(self.cluster, options, self.retry_timeout.clone(), Quiet)?;
        let mut runs = all.chunk_by(|entry, next| entry.partition == next.partition);
        let outcome = runs.try_for_each(|run| sender.send(run.to_vec()));
        let (sent, rest) = all.split_at(sender.acknowledged());
        self.next = sent.last().map_or(self.next, |last| last.origin.letter.offset + 1);
        self.sent += sent.len();
        *entries = rest;
        outcome
    }

    fn pass_over(&mut self, origin: &Origin, why: &str) {
        let LetterPosition { partition, offset } = origin.letter;
        let why = why.trim_end_matches('.');
        self.passed_over += 1;
        let options = format!("{}--only {partition}:{offset}", self.which_topic);
        complain(&format!("{why}; it is passed over, and {options} sends it"));
    }

    /// The record to send for a dead letter. If the letter has no copy of the record, it is read
    /// from its original partition. `None` if the record is gone or is skipped.
    fn filled(&mut self, letter: &Entry<Origin>) -> Result<Option<Entry<Origin>>> {
        let origin = &letter.origin;
        if origin.has_copy {
            return Ok(Some(letter.clone()));
        }
        let which = Quiet.describe(origin);
        let fetched = self.fetch(&origin.topic, origin.partition, origin.offset, 1)?;
        let mut found = None;
        fetched.read(&mut { CONSOLE_DECOMPRESSED_BYTES_MAX }, |record| {
            if record.offset == origin.offset {
                found = Some((entry_of(record, origin.clone()), record.timestamp));
            }
            ControlFlow::Break(())
        })?;
        let Some((entry, timestamp)) = found else {
            self.gone += 1;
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

    /// Whether the record at a dead letter's original offset may be a different one, because the
    /// topic was deleted and created again since the letter was written.
    fn may_be_another(&mut self, origin: &Origin, timestamp: i64) -> Result<bool> {
        if let Some((cluster, id)) = origin.source.as_deref().and_then(|ids| ids.rsplit_once('/')) {
            let names = std::slice::from_ref(&origin.topic);
            let now = self.retry_timeout.retry(|| self.cluster.metadata(Some(names)))?;
            // Topic ids are only compared within one cluster. A mirror's copy of a topic has an id
            // of its own, so there the timestamps must decide.
            if now.cluster_id.as_deref() == Some(cluster) {
                return Ok(now
                    .topics
                    .iter()
                    .all(|topic| topic.topic_id.simple().to_string() != id));
            }
        }
        if self.queues.is_empty() {
            self.queues = self.retry_timeout.retry(|| queues(self.cluster, &self.args.group))?;
        }
        let queue = self.queues.get(&(topic(&origin.topic), origin.partition));
        let mut find = |position: Position| {
            self.retry_timeout
                .retry(|| position.find(self.cluster, &origin.topic, &[origin.partition], false))
        };
        Ok(match timestamp.saturating_sub(origin.died) {
            _ if queue.is_none() => true,
            ..=0 => false,
            // The record at the failed job's offset is slightly newer than the job's dead letter.
            // If the partition also has records from before the dead letter, the topic wasn't
            // created again: the producer's clock was merely ahead.
            1..=CLOCK_SKEW_MS => {
                find(Position::Time(origin.died + 1))? == find(Position::BEGINNING)?
            }
            _ => true,
        })
    }
}

/// Reads the origin of a record from its dead letter's headers. `None` if `letter` is no dead
/// letter of this group.
fn origin_of(letter: &Record<'_>, lies_in: i32, group: &str) -> Option<Origin> {
    let partition = of_letter(letter, "partition")?;
    let offset = of_letter(letter, "offset")?;
    let topic = of_letter(letter, "topic")?;
    let died = letter.timestamp;
    let position = LetterPosition { partition: lies_in, offset: letter.offset };
    let source = letter.header(LETTER_SOURCE).flatten().map(str::to_owned);
    let has_copy = letter.key.or(letter.value).is_some() || letter.header(LETTER_COPY).is_some();
    let origin = Origin { topic, partition, offset, letter: position, died, source, has_copy };
    (of_letter::<String>(letter, "group")? == group).then_some(origin)
}

/// The record to send back. It lacks the headers that a dead letter adds, and the header that
/// delays a delivery.
fn entry_of(record: &Record<'_>, origin: Origin) -> Entry<Origin> {
    let is_own = |name: &[u8]| {
        !name.starts_with(LETTER_PREFIX.as_bytes())
            && [DELIVER_AT, LETTER_COPY, LETTER_SOURCE].iter().all(|added| name != added.as_bytes())
    };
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

/// Receives the producer's acknowledgements, and prints none of them.
struct Quiet;

impl Receipts for Quiet {
    type Origin = Origin;

    fn describe(&self, Origin { topic, partition, offset, .. }: &Origin) -> String {
        format!("offset {offset} of partition {partition} of topic {}", printable(topic))
    }

    fn acknowledged(&mut self, _: &[Origin], _: i32, _: i64) {}
}

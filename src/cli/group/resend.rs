//! The `hutong group resend-dead` command.
//!
//! How far it has come is kept as the start offsets of a share group without members. Unlike the
//! offsets of a consumer group, those never expire.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, anyhow};
use clap::Args;

use crate::cli::complain;
use crate::cli::limits::{CONSOLE_DECOMPRESSED_BYTES_MAX, CONSOLE_FETCH_BYTES};
use crate::cli::output::{plural, print};
use crate::cli::retry::RetryArgs;
use hutong_client::cluster::{Cluster, ConnectArgs};
use hutong_client::connection::check;
use hutong_client::group::settings::settings;
use hutong_client::produce::{Entry, Receipts, SendOptions, Sender};
use hutong_client::queue::describe::{alter_starts, queues};
use hutong_client::records::leaders::Leaders;
use hutong_client::records::retry::Patience;
use hutong_client::records::{FetchOptions, Fetched, Record, fetch};
use hutong_client::topic::offsets::offsets;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::kafka::queue_headers::{DELIVER_AT, LETTER_PREFIX, of_letter};
use hutong_protocol::model::text::printable;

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
    #[command(flatten)]
    retry: RetryArgs,
}

/// Where a letter's record came from.
struct Origin {
    topic: String,
    partition: i32,
    offset: i64,
}

struct Resender<'a> {
    args: &'a ResendArgs,
    cluster: &'a mut Cluster,
    connect: &'a ConnectArgs,
    patience: Patience,
    sent: usize,
}

/// Sends the letters that are there now. Those that come meanwhile are left for the next run.
pub fn run(cluster: &mut Cluster, connect: &ConnectArgs, args: &ResendArgs) -> Result<()> {
    let group = printable(&args.group);
    let set = settings(cluster, &args.group)?.unwrap_or_default();
    let set = set.into_iter().find(|it| it.name.as_str() == "errors.deadletterqueue.topic.name");
    let letters = args.letters.clone().or(set.and_then(|it| Some(it.value?.to_string())));
    let letters = letters.with_context(|| {
        format!("group {group} has no topic for dead letters: name one with --letters")
    })?;
    let patience = args.retry.patience(Arc::default());
    let mut resender = Resender { args, cluster, connect, patience, sent: 0 };
    let outcome = resender.resend_all(&letters);
    let sent = plural(resender.sent, "dead letter");
    outcome.with_context(|| format!("stopped with {sent} of group {group} sent back"))?;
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
            let mut next = starts.get(&key).and_then(|it| it.start).unwrap_or(0).max(ends.earliest);
            while next < ends.latest {
                let fetched = self.fetch(letters, key.1, next, CONSOLE_FETCH_BYTES)?;
                check(fetched.code.0, None)?;
                let mut found = Vec::new();
                let after = fetched.read(&mut { CONSOLE_DECOMPRESSED_BYTES_MAX }, |letter| {
                    let origin =
                        origin_of(letter, &self.args.group).filter(|_| letter.offset < ends.latest);
                    found.extend(origin.map(|origin| entry_of(letter, origin)));
                    ControlFlow::Continue(())
                })?;
                self.resend(found)?;
                next = after.min(ends.latest);
                let reached = BTreeMap::from([(key.clone(), next)]);
                self.patience.retry(|| alter_starts(self.cluster, &bookmark, &reached))?;
            }
        }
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

    fn resend(&mut self, entries: Vec<Entry<Origin>>) -> Result<()> {
        let mut by_topic = BTreeMap::<String, Vec<_>>::new();
        for entry in entries {
            by_topic.entry(entry.origin.topic.clone()).or_default().push(entry);
        }
        for (topic, entries) in by_topic {
            // A producer would create it again.
            if self.patience.retry(|| Leaders::find(self.cluster, &topic, false))?.is_none() {
                let (letters, topic) = (plural(entries.len(), "letter"), printable(&topic));
                complain(&format!("topic {topic} is gone, so {letters} can't be sent back"));
                continue;
            }
            let filled = entries.into_iter().filter_map(|entry| self.filled(entry).transpose());
            let filled = filled.collect::<Result<Vec<_>>>()?;
            let options = SendOptions { topic: &topic, needed_partition: None, codec: 0 };
            let cluster = &mut self.connect.connect()?;
            let mut sender = Sender::new(cluster, options, self.patience.clone(), Quiet)?;
            let outcome = sender.send(filled);
            self.sent += sender.acknowledged();
            outcome?;
        }
        Ok(())
    }

    /// Takes the record from its partition if the letter has no copy. `None` if it is gone.
    fn filled(&mut self, entry: Entry<Origin>) -> Result<Option<Entry<Origin>>> {
        if entry.key.is_some() || entry.value.is_some() {
            return Ok(Some(entry));
        }
        let (which, Origin { partition, offset, .. }) =
            (Quiet.describe(&entry.origin), &entry.origin);
        let (partition, offset) = (*partition, *offset);
        let fetched = self.fetch(&entry.origin.topic, partition, offset, 1)?;
        let (mut origin, mut found) = (Some(entry.origin), None);
        fetched.read(&mut { CONSOLE_DECOMPRESSED_BYTES_MAX }, |record| {
            found =
                origin.take().filter(|_| record.offset == offset).map(|it| entry_of(record, it));
            ControlFlow::Break(())
        })?;
        if found.is_none() {
            complain(&format!("{which} is gone, and its letter has no copy of it"));
        }
        Ok(found)
    }
}

/// `None` unless the record is a letter of this group.
fn origin_of(letter: &Record<'_>, group: &str) -> Option<Origin> {
    let (partition, offset) = (of_letter(letter, "partition")?, of_letter(letter, "offset")?);
    let origin = Origin { topic: of_letter(letter, "topic")?, partition, offset };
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

    fn describe(&self, Origin { topic, partition, offset }: &Origin) -> String {
        format!("offset {offset} of partition {partition} of topic {}", printable(topic))
    }

    fn acknowledged(&mut self, _: &[Origin], _: i32, _: i64) {}
}

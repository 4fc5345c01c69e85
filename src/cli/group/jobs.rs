//! The `hutong group jobs` command.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use clap::Args;
use serde_json::{Value, json};

use super::list::up_to;
use crate::output::{human_age, or_dash, plural, print, print_json, table};
use crate::settings;
use hutong_client::cluster::Cluster;
use hutong_client::group::reset::topic_names;
use hutong_client::group::settings::settings;
use hutong_client::queue::describe::{queues_and_letters, share_group, sum};
use hutong_client::queue::job_words::{next_try, state_name};
use hutong_client::queue::jobs::{JobChoice, Jobs, jobs};
use hutong_client::queue::letters::{Page, Unsent, unsent};
use hutong_client::records::{Record, now_ms};
use hutong_client::settings::Described;
use hutong_protocol::model::text::printable;

/// How many bytes of a key or a value are shown.
const PREVIEW_BYTES: usize = 256;
/// How many characters of a record a line of the table has.
const LINE_CHARS: usize = 40;
/// After this time no more records are fetched, for the jobs and for the letters each.
const READ_TIME: Duration = Duration::from_secs(10);

#[derive(Debug, Args)]
#[command(
    about = "Show what happens to the jobs of a queue, and its dead letters",
    long_about = "Show what happens to the unfinished jobs of a queue, and list its dead letters \
                  that weren't sent back.\n\n\
                  Jobs that run or have failed come first. The command also says whether the \
                  queue is paused, or can't write its letters. Records are only shown if you have \
                  the right READ on their topic, and settings with DESCRIBE_CONFIGS on the \
                  share group.\n\n\
                  Examples:\n\n  \
                  hutong group jobs workers\n  \
                  hutong group jobs workers --topic mails --partition 0 --from 1500 --json"
)]
pub struct JobsArgs {
    /// The share group's id
    #[arg(value_name = "GROUP")]
    pub group: String,
    /// Only the jobs in this topic
    #[arg(long, value_name = "TOPIC")]
    topic: Option<String>,
    /// Only the jobs in partitions with this number
    #[arg(long, value_name = "NUMBER")]
    partition: Option<i32>,
    /// List the jobs of each partition in their order, from this offset on
    #[arg(long, value_name = "OFFSET")]
    from: Option<i64>,
    /// How many jobs are listed at most, and how many letters
    #[arg(long, value_name = "COUNT", default_value_t = 20)]
    #[arg(value_parser = clap::value_parser!(u16).range(1..=1000))]
    count: u16,
    /// Print JSON: an object with the jobs, the letters and the settings
    #[arg(long)]
    json: bool,
}

/// The start of a record's key and value, as text.
struct Preview {
    key: Option<String>,
    value: Option<String>,
}

impl Preview {
    fn of(record: &Record<'_>) -> Preview {
        let text = |bytes: &[u8]| {
            String::from_utf8_lossy(&bytes[..bytes.len().min(PREVIEW_BYTES)]).into_owned()
        };
        Preview { key: record.key.map(text), value: record.value.map(text) }
    }

    fn to_cell(&self) -> String {
        let key = self.key.as_ref().map_or(String::new(), |key| format!("{key}: "));
        let whole = printable(&(key + self.value.as_deref().unwrap_or("(null)")));
        match whole.char_indices().nth(LINE_CHARS) {
            Some((end, _)) => format!("{}...", &whole[..end]),
            None => whole,
        }
    }

    fn to_json(&self) -> Value {
        json!({ "key": self.key, "value": self.value })
    }
}

/// All that is shown of a queue.
struct QueueView {
    unfinished: Option<i64>,
    jobs: Jobs<Preview>,
    letters: Unsent<Preview>,
    settings: Option<Vec<Described>>,
}

/// Shows the first jobs and the first unsent letters of a share group.
pub fn run(cluster: &mut Cluster, args: &JobsArgs) -> Result<()> {
    let group = args.group.as_str();
    let count = usize::from(args.count);
    ensure!(
        share_group(cluster, group)?.is_some(),
        "there is no share group {}: 'hutong group list' names the groups",
        printable(group)
    );
    let (mut queues, places) = queues_and_letters(cluster, group)?;
    let places = places.context("only brokers of Hutong 0.6 and later list jobs")?;
    queues.retain(|(topic, partition), _| {
        args.topic.as_ref().is_none_or(|only| only == topic.as_str())
            && args.partition.is_none_or(|only| only == *partition)
    });
    ensure!(
        !queues.is_empty() || args.topic.is_none() && args.partition.is_none(),
        "the share group reads no such partition: 'hutong group describe' names its partitions"
    );
    let topics = cluster.metadata(Some(&topic_names(queues.keys())))?.topics;
    let choice = JobChoice { group, from: args.from, count, until: Instant::now() + READ_TIME };
    let jobs = jobs(cluster, choice, &queues, &topics, Preview::of)?;
    let names = Vec::from_iter(places.topics.iter().map(|topic| topic.name.clone()));
    let topics = cluster.metadata(Some(&names))?.topics;
    let page = Page { group, from: None, count, until: Instant::now() + READ_TIME };
    let letters = unsent(cluster, &page, &places, &topics, Preview::of)?;
    let settings = if places.has_settings { settings(cluster, group)? } else { None };
    let unfinished = sum(queues.values()).map(|state| state.lag);
    let told = QueueView { unfinished, jobs, letters, settings };
    match args.json {
        true => print_json(&to_json(group, &told))?,
        false => print(&to_text(&printable(group), &told))?,
    }
    ensure!(
        told.jobs.silent == 0,
        "the list lacks {}, whose leaders don't answer: see 'hutong cluster status'",
        plural(told.jobs.silent, "partition")
    );
    Ok(())
}

fn to_text(
    group: &str,
    QueueView { unfinished, jobs, letters, settings: set }: &QueueView,
) -> String {
    let count = (!letters.hides_some).then_some(letters.count);
    let mut text = format!(
        "{group}  unfinished jobs {}  dead letters {}\n",
        or_dash(*unfinished),
        or_dash(count.map(|count| up_to(count.is_bound, count.letters.to_string())))
    );
    if letters.hides_some {
        text += "  To see all dead letters, you need the right DESCRIBE on their topics.\n";
    }
    if jobs.is_paused {
        text += "  The queue is paused: set hutong.paused=false to let it go on.\n";
    }
    for cure in &jobs.obstacles {
        let cure = printable(cure.trim_end_matches('.'));
        text += &format!("  The queue can't write its dead letters: {cure}.\n");
    }
    if !jobs.first.is_empty() {
        let rows = jobs.first.iter().map(|job| {
            let (topic, partition) = &job.key;
            let record = job.record.as_ref();
            let state = state_name(&job.job_range);
            let record = or_dash(record.map(Preview::to_cell));
            [printable(topic), partition.to_string(), state.into(), record, printable(&job.words)]
        });
        text += &table(2, &["TOPIC", "PARTITION", "STATE", "RECORD", "JOB"], rows);
    }
    if jobs.has_more {
        text += "  There are more jobs: see --count, --partition and --from.\n";
    }
    if !letters.first.is_empty() {
        let rows = letters.first.iter().map(|letter| {
            let (topic, partition) = &letter.key;
            let age = Duration::from_millis(now_ms().saturating_sub(letter.died).max(0) as u64);
            let place = format!("{partition}:{}", letter.offset);
            let record = letter.record.to_cell();
            [printable(topic), place, human_age(age), record, printable(&letter.words)]
        });
        text += &table(2, &["LETTERS", "PLACE", "AGE", "RECORD", "JOB"], rows);
    }
    if letters.count.letters > 0 {
        text += "  'hutong group resend-dead' sends all letters back, and with --only PLACE one.\n";
    }
    text + &settings::to_text(set.as_deref().unwrap_or_default())
}

fn to_json(
    group: &str,
    QueueView { unfinished, jobs, letters, settings: set }: &QueueView,
) -> Value {
    let listed = jobs.first.iter().map(|job| {
        json!({
            "topic": job.key.0.as_str(),
            "partition": job.key.1,
            "offset": job.job_range.offsets.start,
            "last_offset": job.job_range.offsets.end - 1,
            "state": state_name(&job.job_range),
            "deliveries": job.job_range.deliveries,
            "delivery_limit": job.deliveries_max,
            "next_try": next_try(&job.job_range),
            "description": job.words,
            "record": job.record.as_ref().map(Preview::to_json),
        })
    });
    let unsent = letters.first.iter().map(|letter| {
        json!({
            "topic": letter.key.0.as_str(),
            "partition": letter.key.1,
            "offset": letter.offset,
            "timestamp": letter.died,
            "description": letter.words,
            "record": letter.record.to_json(),
        })
    });
    json!({
        "group": group,
        "unfinished": unfinished,
        "paused": jobs.is_paused,
        "letter_topics": jobs.letter_topics,
        "letter_problems": jobs.obstacles,
        "jobs": listed.collect::<Value>(),
        "more_jobs": jobs.has_more,
        "dead_letters": (!letters.hides_some).then_some(letters.count.letters),
        "letters": unsent.collect::<Value>(),
        "configs": set.as_deref().map(settings::to_json),
    })
}

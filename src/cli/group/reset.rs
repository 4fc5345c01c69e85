//! The `hutong group reset-offsets` command.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use anyhow::{Context, bail};
use clap::Args;
use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kafka_protocol::messages::{OffsetCommitRequest, TopicName};
use serde_json::json;

use super::describe::topic_names;
use super::plan::from_file;
use super::target::{Moment, Partitions};
use crate::cli::output::{or_dash, plural, print, print_json, table};
use hutong_client::cluster::Cluster;
use hutong_client::command_line::UsageError;
use hutong_client::connection::explained;
use hutong_client::group::consumer_group::group;
use hutong_client::group::coordinator::{Committed, Subject, committed, group_id};
use hutong_client::queue::describe::{alter_starts, queues, share_group, starts};
use hutong_client::topic::offsets::{Offsets, at_time, offsets};
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::model::text::printable;

#[derive(Debug, Args)]
#[command(
    about = "Set the offsets of a group without members, or show what would be set",
    long_about = "Set the offsets of a group without members. Without --execute nothing is \
                  changed: what would be is shown.\n\n\
                  Offsets before the first record or after the last are moved to there. A \
                  share group forgets its retries, and gets all records from the offset on.\n\n\
                  Examples:\n\n  \
                  hutong group reset-offsets billing --all-topics --to-earliest\n  \
                  hutong group reset-offsets billing --all-topics --to-time 2026-11-22T08:30Z\n  \
                  hutong group reset-offsets billing --topic orders:0 --shift-by -9 --execute\n  \
                  hutong group reset-offsets billing --from-file offsets.csv --execute"
)]
pub struct ResetArgs {
    /// The group's id
    #[arg(value_name = "GROUP")]
    group: String,
    /// A topic, or some of its partitions
    #[arg(long, value_name = "TOPIC[:PARTITION,...]")]
    topic: Vec<Partitions>,
    /// All topics that the group has committed offsets of
    #[arg(long, conflicts_with = "topic")]
    all_topics: bool,
    #[command(flatten)]
    to: To,
    /// Make a share group if there is no group of this id yet
    #[arg(long)]
    queue: bool,
    /// Change nothing, only show what would be set. This is what happens without --execute
    #[arg(long, conflicts_with = "execute")]
    dry_run: bool,
    /// Set the offsets
    #[arg(long)]
    execute: bool,
    /// Print JSON: an array with an object for each partition
    #[arg(long)]
    json: bool,
}

#[derive(Debug, Args)]
#[group(required = true, multiple = false)]
struct To {
    /// To the first record there is
    #[arg(long)]
    to_earliest: bool,
    /// To the end, to read only what comes
    #[arg(long)]
    to_latest: bool,
    /// To the first record of that time or later: milliseconds since 1970, or 2026-11-22T08:30:00Z
    #[arg(long, value_name = "TIME")]
    to_time: Option<Moment>,
    /// To this offset
    #[arg(long, value_name = "OFFSET", value_parser = clap::value_parser!(i64).range(0..))]
    to_offset: Option<i64>,
    /// Forward by this number of records, or back if it is negative
    #[arg(long, value_name = "N", allow_hyphen_values = true)]
    shift_by: Option<i64>,
    /// To the offsets in a file with lines of TOPIC,PARTITION,OFFSET, or with GROUP in front: also
    /// what 'kafka-consumer-groups.sh --reset-offsets --export' prints
    #[arg(long, value_name = "FILE", conflicts_with_all = ["topic", "all_topics"])]
    from_file: Option<PathBuf>,
}

type Key = (TopicName, i32);

/// Shows the new offsets, and sets them if `--execute` is given.
pub fn run(cluster: &mut Cluster, args: &ResetArgs) -> anyhow::Result<()> {
    let file = args.to.from_file.as_ref().map(|path| from_file(path, &args.group)).transpose()?;
    let is_share = args.queue || share_group(cluster, &args.group)?.is_some();
    let committed = match is_share {
        true => starts(&queues(cluster, &args.group)?),
        false => committed(cluster, &args.group)?,
    };
    let chosen = chosen(cluster, args, &committed, file.as_deref())?;
    let topics = cluster.metadata(Some(&topic_names(chosen.iter())))?.topics;
    let ends = offsets(cluster, &topics);
    let at = match args.to.to_time {
        Some(Moment(ms)) => at_time(cluster, &topics, ms),
        None => BTreeMap::new(),
    };
    let mut new = BTreeMap::new();
    for key in &chosen {
        let wanted = wanted(args, key, &committed, file.as_deref(), &at)?;
        new.insert(key.clone(), within(key, wanted, &ends)?);
    }
    if args.execute && is_share {
        let failed = || format!("can't set the offsets of group {}", printable(&args.group));
        alter_starts(cluster, &args.group, &new).with_context(failed)?;
    } else if args.execute {
        commit(cluster, &args.group, &new)?;
    }
    if args.json {
        return report_json(args, &committed, &new);
    }
    let has_members =
        !args.execute && group(cluster, &args.group).is_ok_and(|group| !group.members.is_empty());
    report(args, &committed, &new, has_members)
}

/// The partitions whose offsets are set.
fn chosen(
    cluster: &mut Cluster,
    args: &ResetArgs,
    committed: &Committed,
    file: Option<&[(Key, i64)]>,
) -> anyhow::Result<BTreeSet<Key>> {
    if let Some(lines) = file {
        return Ok(lines.iter().map(|(key, _)| key.clone()).collect());
    }
    if args.all_topics {
        if committed.is_empty() {
            bail!(
                "group {} has committed no offsets: name topics with --topic",
                printable(&args.group)
            );
        }
        return Ok(committed.keys().cloned().collect());
    }
    if args.topic.is_empty() {
        let why = "say which offsets: --topic TOPIC, --all-topics or --from-file FILE";
        return Err(UsageError(why.to_owned()).into());
    }
    let names: Vec<String> = args.topic.iter().map(|topic| topic.topic.clone()).collect();
    let mut chosen = BTreeSet::new();
    for topic in cluster.metadata(Some(&names))?.topics {
        let name = topic.name.clone().context("a topic without a name")?;
        if topic.error_code != 0 {
            bail!("can't read topic {}: {}", printable(&name), explained(topic.error_code));
        }
        for asked in args.topic.iter().filter(|asked| asked.topic == name.0.as_str()) {
            let all = topic.partitions.iter().map(|partition| partition.partition_index);
            let all: BTreeSet<i32> = all.collect();
            if let Some(missing) = asked.numbers.iter().find(|number| !all.contains(number)) {
                bail!("topic {} has no partition {missing}", printable(&name));
            }
            let some: BTreeSet<i32> = asked.numbers.iter().copied().collect();
            let numbers = if some.is_empty() { all } else { some };
            chosen.extend(numbers.into_iter().map(|number| (name.clone(), number)));
        }
    }
    Ok(chosen)
}

/// The offset that a partition should get. It may lie outside the partition.
fn wanted(
    args: &ResetArgs,
    key: &Key,
    committed: &Committed,
    file: Option<&[(Key, i64)]>,
    at: &BTreeMap<Key, Result<Option<i64>, String>>,
) -> anyhow::Result<i64> {
    let to = &args.to;
    if to.to_earliest {
        return Ok(0);
    }
    if to.to_latest {
        return Ok(i64::MAX);
    }
    if let Some(offset) = to.to_offset {
        return Ok(offset);
    }
    if let Some(shift) = to.shift_by {
        let from = committed.get(key).with_context(|| {
            format!("{} has no committed offset that could be shifted", place(key))
        })?;
        return Ok(from.saturating_add(shift));
    }
    if to.to_time.is_some() {
        return match at.get(key) {
            // No record is that late, so the offset is the partition's end.
            Some(Ok(offset)) => Ok(offset.unwrap_or(i64::MAX)),
            Some(Err(why)) => bail!("can't look for a time in {}: {why}", place(key)),
            None => bail!("there is no {}", place(key)),
        };
    }
    let lines = file.unwrap_or_default();
    let line = lines.iter().rev().find(|(named, _)| named == key);
    line.map(|(_, offset)| *offset).context("the file names it")
}

/// The readable offset that is nearest to the wanted one.
fn within(key: &Key, wanted: i64, ends: &Offsets) -> anyhow::Result<i64> {
    match ends.get(key) {
        Some(Ok(ends)) => Ok(wanted.clamp(ends.earliest, ends.latest)),
        Some(Err(why)) => bail!("can't find the ends of {}: {why}", place(key)),
        None => bail!("there is no {}", place(key)),
    }
}

fn place(key: &Key) -> String {
    format!("partition {} of topic {}", key.1, printable(&key.0))
}

fn commit(cluster: &mut Cluster, group: &str, new: &BTreeMap<Key, i64>) -> anyhow::Result<()> {
    let mut topics: BTreeMap<&TopicName, Vec<OffsetCommitRequestPartition>> = BTreeMap::new();
    for ((topic, partition), offset) in new {
        let partition = OffsetCommitRequestPartition::default()
            .with_partition_index(*partition)
            .with_committed_offset(*offset)
            .with_committed_leader_epoch(-1);
        topics.entry(topic).or_default().push(partition);
    }
    let topics = topics.into_iter().map(|(name, partitions)| {
        OffsetCommitRequestTopic::default().with_name(name.clone()).with_partitions(partitions)
    });
    let request = OffsetCommitRequest::default()
        .with_group_id(group_id(group))
        .with_generation_id_or_member_epoch(-1)
        .with_topics(topics.collect());
    let codes = |answer: &kafka_protocol::messages::OffsetCommitResponse| -> Vec<i16> {
        let partitions = answer.topics.iter().flat_map(|topic| &topic.partitions);
        partitions.map(|partition| partition.error_code).collect()
    };
    let answer = Subject::Group(group).ask(cluster, &request, codes)?;
    match codes(&answer).into_iter().map(ErrorCode).find(|code| !code.is_none()) {
        None => Ok(()),
        Some(ErrorCode::UNKNOWN_MEMBER_ID) => {
            bail!("group {} has members: stop them before its offsets are set", printable(group))
        }
        Some(ErrorCode(code)) => {
            bail!("can't set the offsets of group {}: {}", printable(group), explained(code))
        }
    }
}

fn report_json(args: &ResetArgs, old: &Committed, new: &BTreeMap<Key, i64>) -> anyhow::Result<()> {
    let objects = new.iter().map(|(key, offset)| {
        json!({
            "topic": key.0.0.to_string(), "partition": key.1,
            "old": old.get(key), "new": offset, "set": args.execute,
        })
    });
    print_json(&objects.collect())
}

fn report(
    args: &ResetArgs,
    old: &Committed,
    new: &BTreeMap<Key, i64>,
    has_members: bool,
) -> anyhow::Result<()> {
    let rows = new.iter().map(|(key, offset)| {
        [printable(&key.0), key.1.to_string(), or_dash(old.get(key)), offset.to_string()]
    });
    let count = plural(new.len(), "offset");
    let group = printable(&args.group);
    let last = if args.execute {
        format!("{count} of group {group} set\n")
    } else if has_members {
        let when = format!("once the members of group {group} are stopped");
        format!("nothing was changed: --execute sets {count} {when}\n")
    } else {
        format!("nothing was changed: --execute sets {count} of group {group}\n")
    };
    print(&(table(2, &["TOPIC", "PARTITION", "OLD", "NEW"], rows) + &last))
}

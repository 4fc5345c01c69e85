//! The `hutong group reset-offsets` command.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use anyhow::{Context, bail};
use clap::Args;
use serde_json::json;

use super::plan::from_file;
use super::target::PartitionsArg;
use crate::output::{or_dash, plural, print, print_json, table};
use crate::{complain, nearest};
use hutong_client::cluster::{Cluster, Key};
use hutong_client::command_line::UsageError;
use hutong_client::connection::explained;
use hutong_client::group::consumer_group::{find, group};
use hutong_client::group::coordinator::Committed;
use hutong_client::group::reset::{Reset, ResetTarget};
use hutong_client::moment::Moment;
use hutong_protocol::model::text::printable;

#[derive(Debug, Args)]
#[command(
    about = "Set the offsets of a consumer group or share group without members",
    long_about = "Set the offsets of a consumer group or share group without members. Without \
                  --execute nothing is changed: what would be is shown. A group that doesn't exist \
                  is created, with a warning.\n\n\
                  Offsets before the first record or after the last are moved to there. A share \
                  group forgets its retries, and gets all records from the offset on.\n\n\
                  Examples:\n\n  \
                  hutong group reset-offsets billing --all-topics --to-earliest\n  \
                  hutong group reset-offsets billing --all-topics --to-time 2026-11-22T08:30Z\n  \
                  hutong group reset-offsets billing --topic orders:0 --shift-by -9 --execute\n  \
                  hutong group reset-offsets billing --from-file offsets.csv --execute"
)]
pub struct ResetArgs {
    /// The group's id
    #[arg(value_name = "GROUP")]
    pub group: String,
    /// A topic, or some of its partitions
    #[arg(long, value_name = "TOPIC[:PARTITION,...]")]
    topic: Vec<PartitionsArg>,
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
    /// To the first record of that time or later: 2026-11-22T08:30Z, an age such as 15m, or seconds
    /// or milliseconds since 1970. Digits that spell a date need their unit, as in @2026112208s
    #[arg(long, value_name = "TIME", allow_hyphen_values = true)]
    to_time: Option<Moment>,
    /// To this offset
    #[arg(long, value_name = "OFFSET", value_parser = clap::value_parser!(i64).range(0..))]
    to_offset: Option<i64>,
    /// Forward by this number of records, or back if it is negative
    #[arg(long, value_name = "N", allow_hyphen_values = true)]
    shift_by: Option<i64>,
    /// To the offsets in a file with lines of TOPIC,PARTITION,OFFSET, or with GROUP in front: also
    /// what 'kafka-consumer-groups.sh --reset-offsets --export' prints. Below a heading with these
    /// names, the columns may be in any order, and others are ignored. - is standard input
    #[arg(long, value_name = "FILE", conflicts_with_all = ["topic", "all_topics"])]
    from_file: Option<PathBuf>,
}

/// Shows the new offsets, and sets them if `--execute` is given.
pub fn run(cluster: &mut Cluster, args: &ResetArgs) -> anyhow::Result<()> {
    let to = &args.to;
    let target = match (&to.from_file, to.to_time, to.shift_by) {
        (Some(path), ..) => ResetTarget::Each(from_file(path, &args.group)?.into_iter().collect()),
        (_, Some(Moment(ms)), _) => ResetTarget::Time(ms),
        (.., Some(shift)) => ResetTarget::Shift(shift),
        _ => ResetTarget::Offset(to.to_offset.unwrap_or(if to.to_latest { i64::MAX } else { 0 })),
    };
    let reset = Reset::new(cluster, &args.group, args.queue)?;
    let committed = &reset.old;
    let chosen = chosen(cluster, args, committed, &target)?;
    let new = reset.plan(cluster, &chosen, &target)?;
    let is_new = committed.is_empty() && matches!(find(cluster, &args.group), Ok(None));
    let groups = std::slice::from_ref(&args.group);
    let question = if is_new { nearest::group(cluster, groups) } else { String::new() };
    if args.execute {
        reset.execute(cluster, &new)?;
    }
    if is_new {
        complain(&match args.execute {
            true => format!("group {} is new: this command has created it{question}", args.group),
            false => format!("group {} is new: --execute would create it{question}", args.group),
        });
    }
    if args.json {
        return report_json(args, committed, &new);
    }
    let has_members =
        !args.execute && group(cluster, &args.group).is_ok_and(|group| !group.members.is_empty());
    report(args, committed, &new, has_members)
}

/// The partitions whose offsets are set.
fn chosen(
    cluster: &mut Cluster,
    args: &ResetArgs,
    committed: &Committed,
    target: &ResetTarget,
) -> anyhow::Result<BTreeSet<Key>> {
    if let ResetTarget::Each(offsets) = target {
        return Ok(offsets.keys().cloned().collect());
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
            let why = explained(topic.error_code);
            let question = nearest::topic(cluster, &names);
            bail!("can't read topic {}: {why}{question}", printable(&name));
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

fn report_json(args: &ResetArgs, old: &Committed, new: &BTreeMap<Key, i64>) -> anyhow::Result<()> {
    let objects = new.iter().map(|(key, offset)| {
        let (topic, partition) = key;
        json!({
            "topic": topic.as_str(), "partition": partition,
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
        let (topic, partition) = key;
        [printable(topic), partition.to_string(), or_dash(old.get(key)), offset.to_string()]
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

//! The `hutong topic trim` command.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use clap::Args;
use serde_json::json;

use crate::complain;
use crate::output::{human_count, print_as, table};
use hutong_client::cluster::Cluster;
use hutong_client::position::Position;
use hutong_client::records::leaders::Leaders;
use hutong_client::records::retry::RetryTimeout;
use hutong_client::settings::value_of;
use hutong_client::topic::change::trim;
use hutong_client::topic::settings::settings;

#[derive(Debug, Args)]
#[command(
    about = "Delete the first records of a topic, or show what would be deleted",
    long_about = "Delete the first records of a topic. Without --execute nothing is changed: what \
                  would be is shown. There is no way back. A topic that is only compacted can't be \
                  trimmed.\n\n\
                  Examples:\n\n  \
                  hutong topic trim orders --before 7d\n  \
                  hutong topic trim orders -p 3 --before 1200 --execute\n  \
                  hutong topic trim orders --before end --execute"
)]
pub struct TrimArgs {
    /// The topic's name
    pub name: String,
    /// Where each partition shall begin: at an offset, -N for N before the end, end, a time
    /// (2026-11-22T08:30Z), or an age (2h, 7d)
    #[arg(long, value_name = "POSITION", allow_hyphen_values = true)]
    before: Position,
    /// Trim only these partitions
    #[arg(short, long = "partition", value_name = "NUMBER,...", value_delimiter = ',')]
    partitions: Vec<i32>,
    /// Delete the records
    #[arg(long)]
    execute: bool,
    /// Print JSON: an array with an object for each partition
    #[arg(long)]
    json: bool,
}

/// Shows the new first offsets, and deletes what lies before them if `--execute` is given.
pub fn run(cluster: &mut Cluster, args: &TrimArgs) -> Result<()> {
    let name = &args.name;
    let Trim { old, new } =
        plan_and_trim(cluster, args).with_context(|| format!("can't trim topic {name}"))?;
    let rows =
        || new.iter().map(|(&partition, &new)| TrimRow { partition, old: old[&partition], new });
    let set = args.execute;
    let json = |TrimRow { partition, old, new }| {
        json!({
            "partition": partition, "old": old, "new": new, "set": set,
        })
    };
    let count = human_count(rows().map(|row| (row.new - row.old).max(0) as u64).sum());
    let last = match args.execute {
        true => format!("offsets deleted from topic {name}: {count}\n"),
        false => format!("nothing was changed; offsets that --execute deletes for good: {count}\n"),
    };
    let cells =
        rows().map(|row| [row.partition.to_string(), row.old.to_string(), row.new.to_string()]);
    let text = || table(2, &["PARTITION", "EARLIEST", "NEW"], cells) + &last;
    print_as(args.json, || rows().map(json).collect(), text)
}

/// The first offset of each partition, before and after a trim.
struct Trim {
    old: BTreeMap<i32, i64>,
    new: BTreeMap<i32, i64>,
}

/// One partition in the command's output, with its first offset before and after the trim.
struct TrimRow {
    partition: i32,
    old: i64,
    new: i64,
}

/// Finds the partitions' new first offsets. With `--execute`, it deletes the records before them.
fn plan_and_trim(cluster: &mut Cluster, args: &TrimArgs) -> Result<Trim> {
    let name = &args.name;
    let named = &args.partitions;
    let leaders = Leaders::find(cluster, name, false)?.context("it doesn't exist")?;
    named.iter().try_for_each(|partition| leaders.check_partition(*partition))?;
    check_policy(cluster, args)?;
    let chosen = (0..leaders.count()).filter(|number| named.is_empty() || named.contains(number));
    let chosen = Vec::from_iter(chosen);
    let (old, new) = with_retries(cluster, name, &leaders, |cluster| {
        let old = Position::BEGINNING.find(cluster, name, &chosen, false)?;
        Ok((old, args.before.find(cluster, name, &chosen, false)?))
    })?;
    // An offset beyond a partition's end is refused. Otherwise, a time in seconds that was typed
    // without its leading `@` would be taken as a huge offset, and delete all records.
    if let Position::Offset(wanted) = args.before
        && let Some((partition, end)) = new.iter().find(|(_, end)| **end < wanted)
    {
        anyhow::bail!(
            "partition {partition} ends at offset {end}: choose partitions with -p, or write \
             '--before end' for all records, or @ in front of a time"
        );
    }
    if args.execute {
        let mut left = new.clone();
        let outcome =
            with_retries(cluster, name, &leaders, |cluster| trim(cluster, name, &mut left));
        match new.len() - left.len() {
            0 => outcome?,
            done => outcome
                .with_context(|| format!("only {done} of {} partitions are done", new.len()))?,
        }
    }
    Ok(Trim { old, new })
}

/// Repeats `attempt` while leaders change, as at the end of a move. It fails once the topic is
/// another one than that of `first`, because the offsets are only meant for that topic.
fn with_retries<T>(
    cluster: &mut Cluster,
    name: &str,
    first: &Leaders,
    mut attempt: impl FnMut(&mut Cluster) -> Result<T>,
) -> Result<T> {
    let limit = Duration::from_millis(cluster.timeout_ms() as u64);
    let retry_timeout = RetryTimeout::new(limit, Arc::default(), complain).set_by("--timeout");
    let done = retry_timeout.retry(|| {
        let is_same = Leaders::find(cluster, name, false)?.is_some_and(|now| now.id == first.id);
        is_same.then(|| attempt(cluster)).transpose()
    })?;
    done.context("it was deleted meanwhile")
}

/// Fails if the topic is only compacted. Brokers refuse to trim such a topic, so a run without
/// `--execute` must not promise that.
fn check_policy(cluster: &mut Cluster, args: &TrimArgs) -> Result<()> {
    let told = settings(cluster, std::slice::from_ref(&args.name))?.into_values().next().flatten();
    match told.as_deref().and_then(|all| value_of(all, "cleanup.policy")) {
        Some(policy) => ensure!(
            policy.contains("delete") || !policy.contains("compact"),
            "it is only compacted: delete keys with tombstones, or set \
             cleanup.policy=compact,delete, with which its retention deletes records too"
        ),
        None if args.execute => {}
        None => complain(
            "--execute fails if the topic is only compacted, and checking that needs the right \
             DESCRIBE_CONFIGS",
        ),
    }
    Ok(())
}

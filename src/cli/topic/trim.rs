//! The `hutong topic trim` command.

use std::collections::BTreeMap;

use anyhow::{Context, Result};
use clap::Args;
use serde_json::json;

use crate::cli::output::{human_count, print_as, table};
use crate::cli::position::Position;
use hutong_client::cluster::Cluster;
use hutong_client::records::leaders::Leaders;
use hutong_client::topic::change::trim;

#[derive(Debug, Args)]
#[command(
    about = "Delete the first records of a topic, or show what would be deleted",
    long_about = "Delete the first records of a topic. Without --execute nothing is changed: what \
                  would be is shown. There is no way back.\n\n\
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
    let (old, new) = work(cluster, args).with_context(|| format!("can't trim topic {name}"))?;
    let rows = || new.iter().map(|(partition, new)| (partition, old[partition], new));
    let set = args.execute;
    let json = |(at, old, new)| json!({ "partition": at, "old": old, "new": new, "set": set });
    let count = human_count(rows().map(|(_, old, new)| (new - old).max(0) as u64).sum());
    let last = match args.execute {
        true => format!("offsets deleted from topic {name}: {count}\n"),
        false => format!("nothing was changed; offsets that --execute deletes for good: {count}\n"),
    };
    let cells =
        rows().map(|(number, old, new)| [number.to_string(), old.to_string(), new.to_string()]);
    let text = || table(2, &["PARTITION", "EARLIEST", "NEW"], cells) + &last;
    print_as(args.json, || rows().map(json).collect(), text)
}

type Starts = BTreeMap<i32, i64>;

/// Returns the old and the new first offsets.
fn work(cluster: &mut Cluster, args: &TrimArgs) -> Result<(Starts, Starts)> {
    let (name, named) = (&args.name, &args.partitions);
    let leaders = Leaders::find(cluster, name, false)?.context("it doesn't exist")?;
    named.iter().try_for_each(|partition| leaders.check_partition(*partition))?;
    let chosen = (0..leaders.count()).filter(|it| named.is_empty() || named.contains(it));
    let chosen = Vec::from_iter(chosen);
    let old = Position::BEGINNING.find(cluster, name, &chosen, false)?;
    let new = args.before.find(cluster, name, &chosen, false)?;
    // A time in seconds that lacks its @ would otherwise delete everything.
    if let Position::Offset(wanted) = args.before
        && let Some((partition, end)) = new.iter().find(|(_, end)| **end < wanted)
    {
        anyhow::bail!(
            "partition {partition} ends at offset {end}: choose partitions with -p, or write \
             '--before end' for all records, or @ in front of a time"
        );
    }
    if args.execute {
        trim(cluster, name, &new)?;
    }
    Ok((old, new))
}

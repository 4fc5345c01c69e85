//! The `hutong topic moves` command.

use anyhow::{Context, Result};
use clap::Args;
use serde_json::{Value, json};

use crate::cli::output::{human_bytes, or_dash, print_as, table};
use hutong_client::cluster::Cluster;
use hutong_client::topic::moves::{self, Moves, Partition};
use hutong_protocol::kafka::move_fields::{Listed, Listing};
use hutong_protocol::model::text::printable;

#[derive(Debug, Args)]
#[command(
    about = "Show the partitions that are moving to other Raft groups",
    long_about = "Show the partitions that are moving to other Raft groups, how much is left to \
                  copy, and why a move waits. A cancelled move is shown with its reason until its \
                  partition is moved again.\n\n\
                  Examples:\n\n  hutong topic moves\n  hutong topic moves --json"
)]
pub struct MovesArgs {
    /// Print JSON: an array with an object for each partition
    #[arg(long)]
    json: bool,
}

/// Prints the unfinished and the cancelled moves.
pub fn run(cluster: &mut Cluster, args: &MovesArgs) -> Result<()> {
    let mut all = moves::list(cluster, Listing::WithCancelled).context("can't list the moves")?;
    moves::add_progress(cluster, &mut all)?;
    print_as(args.json, || all.iter().map(to_json).collect(), || text(&all))
}

/// A move's state in one word, and the reason for it.
fn state(listed: &Listed) -> (&'static str, Option<String>) {
    match listed {
        Listed::Moving { progress, .. } => match progress.and_then(|it| it.obstacle) {
            Some(obstacle) => ("waits", Some(obstacle.to_string())),
            None => ("moving", None),
        },
        Listed::Cancelled(why) => ("cancelled", Some(why.to_string())),
        Listed::Proposed { motive, .. } => ("proposed", Some(motive.to_string())),
    }
}

/// A move's source and target, the size of its partition, and the bytes that are left to copy.
fn numbers(listed: &Listed) -> [Option<u64>; 4] {
    let Listed::Moving { from, to, progress } = listed else { return [None; 4] };
    let [from, to] = [from, to].map(|group| Some(u64::from(group.0)));
    [from, to, progress.map(|it| it.bytes), progress.map(|it| it.bytes_left)]
}

fn to_json(((topic, partition), listed): (&Partition, &Listed)) -> Value {
    let ((state, reason), [from, to, bytes, bytes_left]) = (state(listed), numbers(listed));
    json!({
        "topic": topic, "partition": partition, "state": state, "reason": reason,
        "from_group": from, "to_group": to, "bytes": bytes, "bytes_left": bytes_left,
    })
}

fn text(all: &Moves) -> String {
    if all.is_empty() {
        return "no partition is moving\n".to_owned();
    }
    let rows = all.iter().map(|((topic, partition), listed)| {
        let ((state, reason), [from, to, bytes, left]) = (state(listed), numbers(listed));
        let state = reason.map_or(state.to_owned(), |reason| format!("{state}, because {reason}"));
        let [bytes, left] = [bytes, left].map(|bytes| or_dash(bytes.map(human_bytes)));
        [printable(topic), partition.to_string(), or_dash(from), or_dash(to), bytes, left, state]
    });
    table(0, &["TOPIC", "PARTITION", "FROM GROUP", "TO GROUP", "SIZE", "LEFT", "STATE"], rows)
}

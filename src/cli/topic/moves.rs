//! The `hutong topic moves` command.

use anyhow::{Context, Result};
use clap::Args;

use crate::output::{human_bytes, or_dash, print_as, table};
use hutong_client::cluster::Cluster;
use hutong_client::topic::moves::{self, Moves, numbers, to_json};
use hutong_protocol::kafka::move_fields::Listing;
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

fn text(all: &Moves) -> String {
    if all.is_empty() {
        return "no partition is moving\n".to_owned();
    }
    let rows = all.iter().map(|((topic, partition), listed)| {
        let (state, reason) = listed.in_words();
        let [from, to, bytes, left] = numbers(listed);
        let state = reason.map_or(state.to_owned(), |reason| format!("{state}, because {reason}"));
        let [bytes, left] = [bytes, left].map(|bytes| or_dash(bytes.map(human_bytes)));
        [printable(topic), partition.to_string(), or_dash(from), or_dash(to), bytes, left, state]
    });
    let header =
        ["TOPIC", "PARTITION", "FROM RAFT GROUP", "TO RAFT GROUP", "SIZE", "LEFT", "STATE"];
    table(0, &header, rows)
}

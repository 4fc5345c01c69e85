//! The aims for moving partitions and for balancing by load, with a subcommand for each.
//!
//! `balancer` has the parts in which the cluster decides, `growth` adds nodes, `pause` times moves
//! with a `probe`, and `kills` disturbs them. All of them use the `nodes`.

mod balancer;
mod growth;
mod kills;
mod nodes;
mod pause;
mod probe;

use anyhow::Result;
use clap::{Args, Subcommand};

use super::table::say;

/// Shows whether moves of partitions and balancing by load meet their aims
///
/// All nodes run on this machine, with nothing pinned. A part ends with a line for each of its
/// aims, which says "met" or "missed". It fails if its run proves nothing, or if a record is wrong.
#[derive(Args)]
pub struct Moves {
    #[command(subcommand)]
    part: Part,
}

#[derive(Subcommand)]
enum Part {
    Shards(balancer::Shards),
    Nodes(growth::Growth),
    Pause(pause::Pause),
    Steady(balancer::Steady),
    Kills(kills::Kills),
}

impl Moves {
    pub fn run(&self) -> Result<()> {
        match &self.part {
            Part::Shards(it) => it.run(),
            Part::Nodes(it) => it.run(),
            Part::Pause(it) => it.run(),
            Part::Steady(it) => it.run(),
            Part::Kills(it) => it.run(),
        }
    }
}

fn judge(aim: &str, is_met: bool) -> Result<()> {
    say(&format!("{}: {aim}", if is_met { "met" } else { "missed" }))
}

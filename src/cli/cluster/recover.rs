//! `hutong cluster recover`: turns the last node of a cluster into a cluster of its own.

use std::path::PathBuf;

use anyhow::bail;
use clap::Args;

use crate::output::{plural, print};
use hutong_node::start::last_node::Recovery;

#[derive(Debug, Args)]
#[command(
    about = "Make the last node that is left a cluster of its own, when all others are lost for \
             good",
    long_about = "Make the last node that is left a cluster of its own, when all others are lost \
                  for good.\n\n\
                  A cluster goes on by itself as long as a majority of its nodes is there. This is \
                  for when it will never be again: it works on the data directory of the stopped \
                  node that is left, and asks no other. All topics, records, and offsets that it \
                  has stay, also those that were never acknowledged. What only the others had is \
                  lost, and they must never be started again with their old data directories: they \
                  would be a second cluster that goes another way.\n\n\
                  Start the node as before afterwards. Others join it with empty data directories \
                  and new numbers: see 'hutong cluster add --help'.\n\n\
                  A node without others needs this command if it has lost files, and you have no \
                  copy of them. It then goes on with what is left.\n\n\
                  Example:\n\n  \
                  hutong cluster recover /var/lib/hutong --give-up-other-nodes"
)]
pub struct RecoverArgs {
    /// The data directory of the node that is left
    #[arg(value_name = "DIR")]
    dir: PathBuf,
    /// Confirm that the other nodes are lost for good, with all that only they had
    #[arg(long)]
    give_up_other_nodes: bool,
    /// Confirm that the files are lost for good that a node without others lacks
    #[arg(long)]
    give_up_lost_records: bool,
}

/// Runs the command `hutong cluster recover`.
///
/// # Errors
/// Fails if the user hasn't confirmed the loss with an option, or if the node can't be recovered.
pub fn run(args: &RecoverArgs) -> anyhow::Result<()> {
    let recovery = Recovery::prepare(&args.dir)?;
    let alone = recovery.alone();
    let losses = alone.losses.iter().map(|(group, loss)| format!("Raft group {group}: {loss}"));
    let losses: Vec<String> = losses.collect();
    let (done, owners) = match alone.gone.is_empty() {
        true => (confirm_losses(args, &recovery, &losses.join("; "))?, "the lost files"),
        false => (confirm_nodes(args, &recovery)?, "other nodes"),
    };
    recovery.carry_out()?;
    print(&done)?;
    losses.iter().try_for_each(|loss| print(&format!("{loss}\n")))?;
    if !alone.emptied.is_empty() {
        print(&format!(
            "{owners} alone had partitions of these topics, which begin anew, empty: {}\n",
            alone.emptied_in_words()
        ))?;
    }
    for (topic, number) in &alone.partly_moved {
        print(&format!(
            "{owners} alone had the end of the move of partition {number} of topic {topic}: it \
             keeps the records that were copied until then. Transactions that are open in these \
             are aborted, with those that their producers have open in the same Raft group\n"
        ))?;
    }
    if !alone.emptied_coordinators.is_empty() {
        print(&format!(
            "{owners} alone had {} of the {} journals that store consumer groups and \
             transactional ids: those that 'hutong group list' lacks have lost their offsets\n",
            alone.emptied_coordinators.len(),
            alone.coordinators
        ))?;
    }
    Ok(())
}

/// Checks that the user has confirmed the loss of the other nodes. Returns the text to print after
/// the recovery.
fn confirm_nodes(args: &RecoverArgs, recovery: &Recovery) -> anyhow::Result<String> {
    let node = recovery.node();
    let alone = recovery.alone();
    let gone: Vec<String> = alone.gone.iter().map(ToString::to_string).collect();
    let gone = format!("{} {}", if gone.len() == 1 { "node" } else { "nodes" }, gone.join(", "));
    if !args.give_up_other_nodes {
        bail!(
            "nothing was changed: node {node} would be a cluster of its own, what only {gone} had \
             would be lost for good, and these must never be started again with their old data \
             directories. If that is what you want, say --give-up-other-nodes"
        );
    }
    Ok(format!(
        "node {node} is a cluster of its own now, with {} in {}\n\
         start it as before; never start {gone} again with the old data directories\n\
         'hutong cluster add' gives it others, with new numbers and empty data directories\n",
        plural(alone.topics, "topic"),
        plural(alone.groups.len(), "Raft group"),
    ))
}

/// Checks that the user has confirmed the loss of files, for a node without other nodes. Returns
/// the text to print after the recovery.
fn confirm_losses(args: &RecoverArgs, recovery: &Recovery, losses: &str) -> anyhow::Result<String> {
    if !args.give_up_lost_records {
        bail!(
            "nothing was changed: {losses}. The records in these files would be lost for good, and \
             new records would get their offsets. If that is what you want, say \
             --give-up-lost-records"
        );
    }
    Ok(format!(
        "node {} goes on with what is left, with {}\n\
         stop all clients, then start the node as before\n",
        recovery.node(),
        plural(recovery.alone().topics, "topic"),
    ))
}

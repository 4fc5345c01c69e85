//! The part `kills`: moves under `kill -9`, beside `hutong-load verify --transactions`.

use std::num::NonZeroU32;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use clap::Args;
use nix::sys::signal::Signal;
use serde::Deserialize;

use super::judge;
use super::nodes::Nodes;
use crate::bench::rig::*;
use crate::bench::table::Table;
use crate::child::Process;
use crate::client::json_in;

const PARTITIONS: usize = 6;
/// How many partitions begin to move before each kill.
const AT_ONCE: usize = 3;
/// A move raises a partition's leader epoch by about 100, and an election by about 1.
const EPOCHS_OF_A_MOVE: i64 = 50;
/// The seconds in which moves must end, once all nodes run again.
const MOVES_END_IN: f64 = 180.0;
/// After so many kills in a row without a move that counts, it gives up.
const FRUITLESS_MAX: u32 = 20;

/// Shows that moves under kill -9 lose and double nothing. Takes ten minutes
///
/// Three nodes get the load of `hutong-load verify --transactions`. In each round three partitions
/// begin to move, a random node is killed and started again, and the moves must end. A move counts
/// if it was unfinished just before the kill, and has then finished.
#[derive(Args)]
pub struct Kills {
    /// How many moves must count
    #[arg(long, default_value = "200")]
    moves: NonZeroU32,
    /// Records a second
    #[arg(long, default_value = "2000")]
    rate: NonZeroU32,
}

/// A move, as `hutong topic moves` shows it.
#[derive(Deserialize)]
struct Listed {
    partition: usize,
    state: String,
    reason: Option<String>,
}

impl Kills {
    pub fn run(&self) -> Result<()> {
        let mut nodes = Nodes::start(3, "")?;
        nodes.tell(&format!("topic create load --partitions {PARTITIONS}"))?;
        // A move waits for abandoned transactions, so their time-out is short.
        let mut verify = nodes.begin(&format!(
            "verify --topic load --transactions --transaction-timeout 3s --rate {} --settle 2m \
             --duration 24h",
            self.rate
        ))?;
        pause(3.0)?;
        let wanted = self.moves.get() as usize;
        let first = nodes.look()?;
        let mut counted = 0;
        let mut finished = 0;
        let mut kills = 0;
        let mut fruitless = 0;
        let mut halfway = first.clone();
        let mut span = 0.1_f64;
        while counted < wanted {
            if 2 * counted < wanted {
                halfway = nodes.look()?;
            }
            let (moved, hit) = round(&mut nodes, &mut verify, span * fastrand::f64())?;
            let new = moved.iter().filter(|partition| hit.contains(partition)).count();
            (counted, finished, kills) = (counted + new, finished + moved.len(), kills + 1);
            // The span follows the time that moves take, so that kills meet all of their steps.
            span = if hit.is_empty() { span / 2.0 } else { span * 1.25 }.max(0.01);
            fruitless = if new == 0 { fruitless + 1 } else { 0 };
            ensure!(
                fruitless < FRUITLESS_MAX,
                "in {FRUITLESS_MAX} rounds, no move has both met a kill and finished"
            );
        }
        let last = nodes.look()?;
        verify.signal(Signal::SIGTERM);
        let status = verify.wait(Duration::from_secs(3600), |_| {})?;
        let report = json_in(&verify.said()).map(Report);
        let report = report.with_context(|| verify.ended().unwrap_or_default())?;
        let mut anomalies = report.0["anomalies"].as_object().into_iter().flatten();
        if let Some((name, found)) = anomalies.find(|(_, found)| found["records"] != 0) {
            let count = &found["records"];
            let example = &found["examples"][0];
            bail!("after {finished} moves, verify found {count} records '{name}', as {example}");
        }
        ensure!(status.success(), "verify proves nothing: {}", report.0["failures"]);
        nodes.check([])?;
        let committed = report.get("transactions/committed")?;
        let is_fed = last.rates(&halfway).iter().all(|rate| *rate > 0.0);
        ensure!(committed > 0.0 && is_fed, "the producers didn't write until the last moves");

        let mut table = Table::new("moves under kill -9|measured");
        table.row("seconds", &[last.at - first.at]);
        table.row("finished moves", &[finished as f64]);
        table.row("those that were unfinished just before a kill", &[counted as f64]);
        table.row("kills", &[f64::from(kills)]);
        table.row("committed transactions", &[committed]);
        table.row("acknowledged records", &[report.get("acknowledged")?]);
        table.row("lost", &[report.get("anomalies/lost/records")?]);
        table.row("doubled", &[report.get("anomalies/duplicated/records")?]);
        table.show()?;
        judge(&format!("{counted} moves under kill -9 lose and double nothing"), true)
    }
}

/// Begins moves, and kills a node after a `delay` in seconds. Returns the partitions that have
/// moved, and those that were moving just before the kill.
fn round(nodes: &mut Nodes, verify: &mut Process, delay: f64) -> Result<(Vec<usize>, Vec<usize>)> {
    let groups = nodes.groups()?;
    let before = nodes.look()?;
    let group = fastrand::choice(groups).context("the cluster has only Raft group 0")?.group;
    let chosen = fastrand::choose_multiple(0..PARTITIONS, AT_ONCE);
    let chosen = Vec::from_iter(chosen.iter().map(usize::to_string)).join(",");
    nodes.tell(&format!("topic move load -p {chosen} --to-group {group} --wait 0"))?;
    pause(delay)?;
    let hit = unfinished(nodes)?.iter().map(|it| it.partition).collect();
    nodes.check([verify])?;
    let victim = &mut nodes.all[fastrand::usize(..3)];
    victim.stop(Signal::SIGKILL)?;
    // Sometimes the node is back before the others have new leaders, and sometimes after.
    pause(2.0 * fastrand::f64())?;
    *victim = Node::start(&victim.line)?;
    let back = now();
    while let Some(Listed { partition, reason, .. }) = unfinished(nodes)?.pop() {
        ensure!(
            now() < back + MOVES_END_IN,
            "the move of partition {partition} to group {group} doesn't end in {MOVES_END_IN} s: \
             {}",
            reason.as_deref().unwrap_or("it gives no reason")
        );
        nodes.check([verify])?;
        pause(0.2)?;
    }
    let after = nodes.look()?;
    let rise = |it: usize| after.partitions[it].leader_epoch - before.partitions[it].leader_epoch;
    Ok(((0..PARTITIONS).filter(|it| rise(*it) > EPOCHS_OF_A_MOVE).collect(), hit))
}

fn unfinished(nodes: &Nodes) -> Result<Vec<Listed>> {
    let all: Vec<Listed> = nodes.ask("topic moves")?;
    Ok(all.into_iter().filter(|listed| listed.state != "cancelled").collect())
}

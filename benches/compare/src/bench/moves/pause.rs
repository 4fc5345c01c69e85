//! The part `pause`: what the producers of a partition and of its neighbours notice of a move.

use std::num::NonZeroU32;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use clap::Args;
use hutong_hlog::log::LogReader;

use super::judge;
use super::nodes::{Group, Nodes};
use super::probe::{Change, Probe};
use crate::args::seconds;
use crate::bench::rig::*;
use crate::bench::table::Table;

/// Fewer latencies have no p99 that is worth the name.
const LATENCIES_MIN: u64 = 500;
const LOG: &str = "neighbours.hlog";

/// Shows the pause of a moved partition beside that of `cluster transfer`, and the p99 of its
/// neighbours. Takes three minutes
///
/// On three nodes, a partition moves back and forth between two Raft groups, which have a neighbour
/// each. Its pause is the longest time between two acknowledgements, for a producer that sends one
/// record at a time and tries the next node at once.
#[derive(Args)]
pub struct Pause {
    /// MiB that the partition has, at least
    #[arg(long, default_value = "256")]
    mib: NonZeroU32,
    /// How many moves there are, and how many transfers
    #[arg(long, default_value = "10")]
    rounds: NonZeroU32,
    /// Records of 1 KiB that the neighbours get in a second
    #[arg(long, default_value = "1000")]
    rate: NonZeroU32,
    /// Seconds in which the neighbours are measured before the first move
    #[arg(long, default_value = "10", value_parser = seconds)]
    seconds: f64,
}

impl Pause {
    pub fn run(&self) -> Result<()> {
        let mut nodes = Nodes::start(3, "")?;
        nodes.tell("cluster config set hutong.balance=off")?;
        // Leaders are evened out when all nodes are there.
        pause(5.0)?;
        let groups = self.place(&nodes)?;
        let mib = nodes.look()?.partitions[0].bytes as f64 / MIB;
        let probe = Probe::start(&nodes.addresses())?;
        let load = format!("produce --topic neighbours --rate {} --record-bytes 1024", self.rate);
        let load = format!("{load} --warmup 0s --duration 24h");
        let rounds = self.rounds.get() as usize;

        let mut neighbours = nodes.begin(&format!("{load} --interval 50ms --hlog {LOG}"))?;
        // The disks finish the work that the filling has left.
        pause(5.0)?;
        let began = now();
        pause(self.seconds)?;
        let before = (began, now());
        let mut copies = Vec::new();
        let mut moves = Vec::new();
        for Group { group, leader_node } in (1..=rounds).map(|round| groups[round % 2]) {
            let began = now();
            let action = || nodes.tell(&format!("topic move load --to-group {group}"));
            let change = probe.watch(leader_node, action)?;
            copies.push((began, change.at));
            moves.push(change);
        }
        nodes.check([&mut neighbours])?;
        // A refused request has no latency, so the p99 would be too good.
        let errors = &Report::stop(neighbours)?.0["errors"];
        let is_clean = errors.as_object().is_some_and(|all| all.values().all(|count| count == 0));
        ensure!(is_clean, "requests of the neighbours have failed: {errors}");
        let calm = p99(&[before], "--seconds")?;
        let beside = p99(&copies, "--mib")?;

        // Transfers move a neighbour, too. So this load only keeps the nodes as busy as before.
        let mut neighbours = nodes.begin(&load)?;
        let mut transfers = Vec::new();
        let group = groups[rounds % 2].group;
        pause(1.0)?;
        for node in (1..=rounds).map(|round| groups[(rounds + round) % 2].leader_node) {
            let action = || nodes.tell(&format!("cluster transfer {group} {node}"));
            transfers.push(probe.watch(node, action)?);
        }
        nodes.check([&mut neighbours])?;

        let mut table = Table::new("a partition moves|measured");
        table.row("MiB of the partition", &[mib]);
        copies.iter().for_each(|(from, to)| table.row("seconds of a move", &[to - from]));
        let moved = pauses(&mut table, "a move", &moves);
        let transferred = pauses(&mut table, "a transfer", &transfers);
        table.row("p99 in ms of the neighbours: before", &[calm]);
        table.row("during the copies", &[beside]);
        table.row("that, to the p99 before", &[beside / calm]);
        table.show()?;
        let aim = "the longest pause of a move is at most 50 ms above that of a transfer";
        judge(aim, moved <= transferred + 50.0)?;
        judge("the neighbours' p99 at most doubles during the copy", beside <= 2.0 * calm)
    }

    /// Returns two Raft groups with different leaders. Each has a neighbour, and the first has the
    /// filled partition.
    fn place(&self, nodes: &Nodes) -> Result<[Group; 2]> {
        let all = nodes.groups()?;
        let other = all.iter().find(|it| it.leader_node != all[0].leader_node);
        let groups = [*other.context("one node leads all Raft groups")?, all[0]];
        nodes.tell("topic create load --partitions 1")?;
        nodes.tell("topic create neighbours --partitions 2")?;
        nodes.tell(&format!("topic move load --to-group {}", groups[0].group))?;
        for (number, Group { group, .. }) in groups.iter().enumerate() {
            nodes.tell(&format!("topic move neighbours -p {number} --to-group {group}"))?;
        }
        nodes.all[0].fill(f64::from(self.mib.get()) * MIB, "")?;
        Ok(groups)
    }
}

/// Adds the rows for some changes of leader, and returns their longest pause in ms.
fn pauses(table: &mut Table, of: &str, changes: &[Change]) -> f64 {
    for change in changes {
        table.row(&format!("pause in ms of {of}: at the switch"), &[change.last_pause * 1e3]);
    }
    let longest = changes.iter().map(|it| it.longest_pause * 1e3).fold(0.0, f64::max);
    table.row(&format!("pause in ms of {of}: the longest at any time"), &[longest]);
    longest
}

/// The neighbours' p99 in ms, of the intervals that begin within these spans of time. The `option`
/// makes the spans longer.
fn p99(spans: &[(f64, f64)], option: &str) -> Result<f64> {
    let mut log = LogReader::open(Path::new(LOG))?.collect::<Result<Vec<_>, _>>()?;
    log.retain(|(it, _)| spans.iter().any(|(from, to)| (from..to).contains(&&it.start)));
    let count: u64 = log.iter().map(|(_, histogram)| histogram.len()).sum();
    let last = log.pop().filter(|_| count >= LATENCIES_MIN);
    let (_, mut all) = last.with_context(|| {
        format!("{count} requests of the neighbours are too few for a p99: raise {option}")
    })?;
    log.iter().try_for_each(|(_, histogram)| all.add(histogram))?;
    Ok(all.value_at_quantile(0.99) as f64 / 1e6)
}

//! Counts what Hutong's nodes do under a load. Counting takes time, so it has a round of its own.
//!
//! `perf` counts system calls and page faults, and `counts.c` allocations and copied bytes.

use std::fs;

use anyhow::{Context, Result};
use nix::sys::signal::Signal;

use super::Round;
use super::nodes::Nodes;
use crate::bench::rig::{run, spawn};
use crate::bench::table::Table;
use crate::client::GRACE;

pub(super) const HEAD: &str =
    "all nodes of Hutong together|requests|system calls|allocations|bytes copied|page faults";
const CALLS: &str = "raw_syscalls:sys_enter";
const FAULTS: &str = "page-faults";

/// The proof that the tools for counting are ready.
pub(super) struct Counter;

impl Counter {
    /// Compiles `counts.c`, and checks that `perf` works.
    pub fn build() -> Result<Counter> {
        fs::write("counts.c", include_str!("../../counts.c")).context("can't write counts.c")?;
        fs::write("counts", [0; 16]).context("can't write the file for counts")?;
        run("cc -O2 -fno-builtin -shared -fPIC -o counts.so counts.c")?;
        run(&format!("perf stat -e {CALLS} true")).context("counts need root and perf")?;
        Ok(Counter)
    }

    /// Runs a round, and adds its counts for an entry and for a request to the table.
    pub fn count(&self, round: Round<'_>, table: &mut Table) -> Result<()> {
        let nodes = Nodes::start(round, "LD_PRELOAD=./counts.so")?;
        let pids = Vec::from_iter(nodes.all.iter().map(|node| node.process.pid().to_string()));
        // Our children begin with SIGINT blocked.
        let mut perf = spawn(&format!(
            "env --default-signal=INT perf stat -x , -e {CALLS},{FAULTS} -p {}",
            pids.join(",")
        ))?;
        let entries = || nodes.all[0].metric_sum("hutong_group_entries_total");
        let entries_before = entries()?;
        let before = read_counters()?;
        let requests = nodes.measure()?.requests;
        let after = read_counters()?;
        perf.signal(Signal::SIGINT);
        perf.wait(GRACE, |_| {})?;
        let said = perf.said();
        let counted = |event: &str| {
            let line = said.lines().find(|line| line.contains(event));
            let count = line.and_then(|line| line.split(',').next()?.parse::<f64>().ok());
            count.with_context(|| format!("perf has counted no {event}: {said}"))
        };
        let allocations = after.allocations - before.allocations;
        let copied_bytes = after.copied_bytes - before.copied_bytes;
        let totals = [requests, counted(CALLS)?, allocations, copied_bytes, counted(FAULTS)?];
        for (unit, count) in [("an entry", entries()? - entries_before), ("a request", requests)] {
            table.row(&format!("{}: {unit}", round.title()), &totals.map(|total| total / count));
        }
        Ok(())
    }
}

/// The counters of `counts.c`.
struct LibcCounts {
    allocations: f64,
    copied_bytes: f64,
}

fn read_counters() -> Result<LibcCounts> {
    let bytes = fs::read("counts").context("can't read the counts")?;
    let counter = |index: usize| u64::from_ne_bytes(bytes.as_chunks().0[index]) as f64;
    Ok(LibcCounts { allocations: counter(0), copied_bytes: counter(1) })
}

//! What a broker on this machine uses, as the system tells it.

use std::time::Duration;

use anyhow::Context;

/// The CPU time that a process on this machine has used so far. The system counts it in steps of 10
/// ms.
pub fn cpu_of(pid: u32) -> anyhow::Result<Duration> {
    let stat = read(pid, "stat")?;
    // The fields follow the process name in parentheses, which may contain anything.
    let (_, fields) = stat.rsplit_once(')').context("the system tells of processes otherwise")?;
    let ticks = fields.split_whitespace().skip(11).take(2).map(str::parse::<u64>);
    let ticks: u64 = ticks.sum::<Result<u64, _>>()?;
    Ok(Duration::from_millis(ticks * 10))
}

/// The resident memory of a process in bytes. The kernel's memory for sockets is not a part of it.
pub fn memory_of(pid: u32) -> anyhow::Result<u64> {
    let status = read(pid, "status")?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"));
    let kib = line.and_then(|line| line.split_whitespace().next()?.parse::<u64>().ok());
    Ok(kib.with_context(|| format!("process {pid} has no memory: has it ended?"))? << 10)
}

fn read(pid: u32, file: &str) -> anyhow::Result<String> {
    let path = format!("/proc/{pid}/{file}");
    std::fs::read_to_string(&path)
        .with_context(|| format!("can't read {path}: is {pid} the broker's process id?"))
}

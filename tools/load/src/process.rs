//! What a broker on this machine uses, as the system tells it.

use std::time::Duration;

use anyhow::Context;
use nix::time::ClockId;
use nix::unistd::Pid;

/// The CPU time that a process on this machine has used so far.
pub fn cpu_of(pid: u32) -> anyhow::Result<Duration> {
    let used = ClockId::pid_cpu_clock_id(Pid::from_raw(pid.cast_signed())).and_then(ClockId::now);
    used.map(Duration::from)
        .with_context(|| format!("can't read the CPU time: is {pid} the broker's process id?"))
}

/// The resident memory of a process in bytes. The kernel's memory for sockets is not a part of it.
pub fn memory_of(pid: u32) -> anyhow::Result<u64> {
    let path = format!("/proc/{pid}/status");
    let status = std::fs::read_to_string(&path)
        .with_context(|| format!("can't read {path}: is {pid} the broker's process id?"))?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"));
    let kib = line.and_then(|line| line.split_whitespace().next()?.parse::<u64>().ok());
    Ok(kib.with_context(|| format!("process {pid} has no memory: has it ended?"))? << 10)
}

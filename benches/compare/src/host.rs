//! The machine: its description, and its counters.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::Context;
use nix::unistd::{SysconfVar, sysconf};
use serde_json::Value;

use crate::child::output_of;

/// The beginnings of the names of the doctor's measurements.
const MEASURED: [&str; 3] = ["disk.write", "disk.read", "network.loopback"];

/// Asks `hutong doctor` about the machine and the disk of `work`. Returns a description in one
/// line, and the speeds of the disk and the loopback.
///
/// # Errors
/// A sentence: the doctor can't be run, or prints no JSON.
pub fn examine(
    mut hutong: Command,
    work: &Path,
) -> anyhow::Result<(String, BTreeMap<String, String>)> {
    // The doctor's exit code only says whether it likes the machine.
    let output = hutong.args(["doctor", "--json"]).arg(work).output();
    let output = output.context("can't run hutong doctor")?;
    let found: Value =
        serde_json::from_slice(&output.stdout).context("hutong doctor printed no JSON")?;
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let checks = found["checks"].as_array().into_iter().flatten();
    let mut all: BTreeMap<_, _> =
        checks.map(|it| (text(&it["name"]), text(&it["value"]))).collect();
    let [cpu, disk, file_system] = ["cpu.layout", "disk.device", "disk.filesystem"]
        .map(|name| all.remove(name).unwrap_or_else(|| "unknown".into()));
    let file_system = file_system.split(' ').next().unwrap_or_default();
    let memory = fs::read_to_string("/proc/meminfo").unwrap_or_default();
    let kib = memory.split_whitespace().nth(1).and_then(|kib| kib.parse::<f64>().ok());
    let gib = kib.unwrap_or_default() / f64::from(1 << 20);
    let kernel = output_of(Command::new("uname").arg("-srm"))?;
    all.retain(|name, _| MEASURED.iter().any(|begin| name.starts_with(begin)));
    let model = cpu_model(&fs::read_to_string("/proc/cpuinfo").unwrap_or_default());
    Ok((format!("{cpu}{model}; {gib:.0} GiB; {file_system} on {disk}; {kernel}"), all))
}

/// The CPU's family and model, each after a comma. A hypervisor may give CPUs of very different
/// speeds the same name, and their results must not add up.
fn cpu_model(cpuinfo: &str) -> String {
    let fields = || cpuinfo.lines().filter_map(|line| line.split_once(':'));
    let field = |name: &str| {
        let (_, value) = fields().find(|(key, _)| key.trim() == name)?;
        Some(format!(", {} {}", name.trim_start_matches("cpu "), value.trim()))
    };
    ["cpu family", "model"].into_iter().filter_map(field).collect()
}

/// Bytes that went over the loopback, with the headers of their packets.
pub fn loopback_bytes() -> f64 {
    let devices = fs::read_to_string("/proc/net/dev").unwrap_or_default();
    let line = devices.lines().find_map(|line| line.trim_start().strip_prefix("lo:"));
    line.and_then(|line| line.split_whitespace().next()?.parse().ok()).unwrap_or_default()
}

/// CPU seconds that this machine has spent on anything, since it was started.
pub fn busy_cpu_seconds() -> f64 {
    let ticks_per_second = sysconf(SysconfVar::CLK_TCK).ok().flatten().unwrap_or(100) as f64;
    busy(&fs::read_to_string("/proc/stat").unwrap_or_default()) / ticks_per_second
}

/// User, nice, system, irq, softirq and steal of the first line; idle and iowait lie between.
fn busy(stat: &str) -> f64 {
    let fields = stat.lines().next().unwrap_or_default().split_whitespace().skip(1);
    let ticks: Vec<u64> = fields.filter_map(|field| field.parse().ok()).collect();
    [0, 1, 2, 5, 6, 7].iter().filter_map(|&at| ticks.get(at)).sum::<u64>() as f64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cpus_of_one_name_differ_by_their_family_and_model() {
        let cpuinfo = "cpu family\t: 23\nmodel name\t: AMD EPYC\nmodel\t\t: 1\n\ncpu family\t: 23";
        assert_eq!(cpu_model(cpuinfo), ", family 23, model 1");
        assert_eq!(cpu_model("CPU part\t: 0xd0c"), "");
    }

    #[test]
    fn idle_time_is_not_busy() {
        assert_eq!(busy("cpu  1 2 4 1000 2000 8 16 32 0 0\ncpu0 1"), 63.0);
        assert_eq!(busy(""), 0.0);
        assert!(busy_cpu_seconds() > 0.0);
    }
}

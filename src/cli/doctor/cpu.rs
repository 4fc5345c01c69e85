//! The CPUs that the broker may use, and what slows them down.

use std::collections::BTreeSet;
use std::fs;

use serde_json::json;

use super::report::Check;
use crate::output::plural;
use hutong_node::config::{ContainerLimits, allowed_cpus};
use hutong_protocol::model::text::printable;

/// Clock sources that are read without a system call.
const FAST_CLOCKS: [&str; 5] =
    ["tsc", "kvm-clock", "arch_sys_counter", "hyperv_clocksource_tsc_page", "riscv_clocksource"];

/// The CPUs that this process may use, by number.
pub fn allowed() -> Vec<usize> {
    allowed_cpus().unwrap_or_default()
}

/// Checks the layout, the quota, the frequency governor and the clock source of these CPUs.
pub fn checks(cpus: &[usize]) -> Vec<Check> {
    let mut checks = vec![layout(cpus), quota(cpus.len())];
    checks.extend(governor(cpus));
    checks.push(clock());
    checks
}

fn layout(cpus: &[usize]) -> Check {
    let name = "cpu.layout";
    let model = model().unwrap_or_else(|| "unknown model".to_owned());
    let nodes = numa_nodes().max(1);
    let cores = cores(cpus);
    let value = format!(
        "{} ({}) on {}, {}, {model}",
        plural(cpus.len(), "CPU"),
        ranges(cpus),
        plural(cores, "core"),
        plural(nodes, "NUMA node"),
    );
    let data = json!({ "allowed": cpus, "cores": cores, "numa_nodes": nodes, "model": model });
    let check = if cpus.is_empty() {
        Check::unknown(name, "the kernel doesn't tell which CPUs we may use")
    } else {
        Check::ok(name, value)
    };
    check.with(data)
}

fn model() -> Option<String> {
    let info = fs::read_to_string("/proc/cpuinfo").ok()?;
    let line = info.lines().find(|line| line.starts_with("model name"))?;
    Some(printable(line.split_once(':')?.1.trim()))
}

fn numa_nodes() -> usize {
    let Ok(entries) = fs::read_dir("/sys/devices/system/node") else { return 0 };
    let is_node =
        |name: &str| name.strip_prefix("node").is_some_and(|number| number.parse::<u32>().is_ok());
    entries.flatten().filter(|entry| is_node(&entry.file_name().to_string_lossy())).count()
}

/// How many physical cores these CPUs belong to. CPUs that share a core have the same list of
/// siblings.
fn cores(cpus: &[usize]) -> usize {
    let siblings = |cpu: &usize| {
        let path = format!("/sys/devices/system/cpu/cpu{cpu}/topology/thread_siblings_list");
        fs::read_to_string(path).map_or_else(|_| cpu.to_string(), |list| list.trim().to_owned())
    };
    cpus.iter().map(siblings).collect::<BTreeSet<_>>().len()
}

/// The numbers as ranges, such as `0-3,8`.
fn ranges(numbers: &[usize]) -> String {
    let runs = numbers.chunk_by(|number, next| number + 1 == *next).map(|run| match run {
        [first, .., last] => format!("{first}-{last}"),
        _ => run[0].to_string(),
    });
    runs.collect::<Vec<_>>().join(",")
}

/// How much CPU time the control groups of this process allow.
fn quota(cpus: usize) -> Check {
    let name = "cpu.quota";
    let Some(quota) = ContainerLimits::of_process().cpus else {
        return Check::ok(name, "none").with(json!({ "cpus": null }));
    };
    let value = format!("{quota:.2} CPUs");
    let advice = format!(
        "the control group stops all shards when they have used {quota:.2} CPUs' time, which \
         shows as pauses of tens of milliseconds: run no more than {} and pin the container \
         to them (cpuset), or lift the limit",
        plural((quota.floor() as usize).max(1), "shard")
    );
    Check::ok(name, value)
        .warn_if(quota + 0.01 < cpus as f64, advice)
        .with(json!({ "cpus": quota }))
}

/// The CPU's frequency governor. Most virtual machines have none, and then there is no check.
fn governor(cpus: &[usize]) -> Option<Check> {
    let cpu = cpus.first()?;
    let path = format!("/sys/devices/system/cpu/cpu{cpu}/cpufreq/scaling_governor");
    let governor = fs::read_to_string(path).ok()?.trim().to_owned();
    let data = json!({ "governor": governor });
    let name = "cpu.governor";
    let advice = "the CPUs may be slow to wake up: `cpupower frequency-set -g performance`";
    Some(Check::ok(name, &governor).warn_if(governor == "powersave", advice).with(data))
}

fn clock() -> Check {
    let name = "cpu.clock_source";
    let path = "/sys/devices/system/clocksource/clocksource0/current_clocksource";
    let source = match fs::read_to_string(path) {
        Ok(text) => text.trim().to_owned(),
        Err(error) => return Check::unknown(name, error),
    };
    let data = json!({ "source": source });
    let is_slow = !FAST_CLOCKS.contains(&source.as_str());
    let advice = "reading this clock takes a system call, and a shard reads it each turn: boot \
                  with `clocksource=tsc` if the CPU has a stable one";
    Check::ok(name, source).warn_if(is_slow, advice).with(data)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cpu_lists_are_short() {
        assert_eq!(ranges(&[]), "");
        assert_eq!(ranges(&[0, 1, 2, 5, 7, 8]), "0-2,5,7-8");
    }

    #[test]
    fn we_may_run_somewhere() {
        assert!(!allowed().is_empty());
    }
}

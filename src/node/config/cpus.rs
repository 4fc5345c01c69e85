//! Decides how many shards a node has, and on which CPUs they run.

use nix::sched::{CpuSet, sched_getaffinity};
use nix::unistd::Pid;

use super::checks::{ConfigError, within};
use hutong_protocol::limits::SHARDS_MAX;

/// Which CPUs the shards run on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CpuPlacement {
    /// Each shard is pinned to the CPU at its index.
    Pinned(Vec<usize>),
    /// The system chooses the CPUs.
    Unpinned,
}

/// Decides how many shards there are, and on which CPUs they run.
pub(super) fn placement(
    shards: Option<u16>,
    cpus: Option<&str>,
    no_pin: bool,
    allowed: &[usize],
) -> Result<(u16, CpuPlacement), ConfigError> {
    let chosen = match cpus {
        Some(list) => cpu_list(list, allowed)?,
        None => allowed.to_vec(),
    };
    let default = chosen.len().min(usize::from(SHARDS_MAX)) as u16;
    let shards = within("--shards", shards, default, 1, SHARDS_MAX)?;
    if no_pin {
        return Ok((shards, CpuPlacement::Unpinned));
    }
    if chosen.len() < usize::from(shards) {
        return Err(ConfigError::Invalid(format!(
            "{shards} shards need a CPU each, and there are {}: {}. Ask for fewer with --shards, \
             or add --no-pin to let them share.",
            chosen.len(),
            list(&chosen)
        )));
    }
    Ok((shards, CpuPlacement::Pinned(chosen[..usize::from(shards)].to_vec())))
}

/// Reads a list of CPUs such as `0-3,8`.
pub fn cpu_list(text: &str, allowed: &[usize]) -> Result<Vec<usize>, ConfigError> {
    let wrong = |part: &str| {
        ConfigError::Invalid(format!(
            "--cpus {text} can't be read at {part:?}: write numbers and ranges, such as 0-3,8."
        ))
    };
    let mut cpus = Vec::new();
    for part in text.split(',').map(str::trim) {
        let (first, last) = part.split_once('-').unwrap_or((part, part));
        let first: usize = first.parse().map_err(|_| wrong(part))?;
        let last: usize = last.parse().map_err(|_| wrong(part))?;
        if first > last || last > 1 << 20 {
            return Err(wrong(part));
        }
        for cpu in first..=last {
            if !allowed.contains(&cpu) {
                return Err(ConfigError::Invalid(format!(
                    "--cpus names CPU {cpu}, on which this process may not run; allowed are {}.",
                    list(allowed)
                )));
            }
            if cpus.contains(&cpu) {
                return Err(ConfigError::Invalid(format!(
                    "--cpus names CPU {cpu} twice; each shard needs one of its own."
                )));
            }
            cpus.push(cpu);
        }
    }
    Ok(cpus)
}

fn list(cpus: &[usize]) -> String {
    cpus.iter().map(usize::to_string).collect::<Vec<_>>().join(",")
}

/// The CPUs that this process may use.
pub fn allowed_cpus() -> Result<Vec<usize>, ConfigError> {
    let set = sched_getaffinity(Pid::from_raw(0)).map_err(|error| {
        ConfigError::Invalid(format!("can't ask which CPUs this process may run on: {error}."))
    })?;
    Ok((0..CpuSet::count()).filter(|cpu| set.is_set(*cpu).unwrap_or(false)).collect())
}

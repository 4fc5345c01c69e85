//! How fast the disk does durable writes. They are measured as the broker writes: by an executor,
//! with O_DIRECT, over blocks that were written before.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{RecvTimeoutError, sync_channel};
use std::time::Duration;

use anyhow::bail;
use serde_json::json;

use super::measure::{Run, Runs, measure};
use super::paced::{self, WritePace};
use super::report::Check;
use super::scratch::ScratchFile;
use crate::output::{human_bytes, human_count, human_duration};
use hutong_node::os::executor::start_executor;

/// The measurement takes about five seconds. Without a limit, a disk that hangs would make the
/// command hang, too.
const TIME_MAX: Duration = Duration::from_secs(30);

/// A durable write of one block should take no longer. A slower disk makes every producer wait.
const WRITE_GOOD: Duration = Duration::from_millis(2);

/// Measures with a scratch file in the directory.
pub fn checks(directory: &Path, cpu: Option<usize>) -> Vec<Check> {
    let measured = in_executor(directory, cpu, TIME_MAX, |path| async move {
        measure(&path).await.map(|runs| to_checks(&runs))
    });
    measured.unwrap_or_else(failed)
}

/// Writes at this pace to a scratch file in the directory.
pub fn paced_checks(directory: &Path, cpu: Option<usize>, pace: WritePace) -> Vec<Check> {
    let time_max = TIME_MAX + 2 * pace.time;
    let measured = in_executor(directory, cpu, time_max, move |path| async move {
        paced::write(&path, pace).await.map(|paced| paced.to_checks())
    });
    measured.unwrap_or_else(failed)
}

fn failed(error: anyhow::Error) -> Vec<Check> {
    let advice = "the broker does the same, so it may fail, too: the other checks of 'hutong \
                  doctor' may tell why";
    vec![Check::bad("disk.measured", format!("can't be measured: {error:#}"), advice)]
}

/// Runs a measurement on a thread of its own, and waits for it for `time_max` at most.
fn in_executor<F>(
    directory: &Path,
    cpu: Option<usize>,
    time_max: Duration,
    measure: impl FnOnce(PathBuf) -> F + Send + 'static,
) -> anyhow::Result<Vec<Check>>
where
    F: Future<Output = io::Result<Vec<Check>>> + 'static,
{
    let scratch = ScratchFile::create(directory)?;
    let path = scratch.path();
    let (tell, told) = sync_channel(1);
    start_executor("doctor", cpu, move || async move {
        // Sending the result to the main thread fails if the disk measurement took so long that the
        // command has stopped waiting for it.
        let _ = tell.send(measure(path).await);
    })?;
    match told.recv_timeout(time_max) {
        Ok(checks) => Ok(checks?),
        Err(RecvTimeoutError::Timeout) => {
            bail!("it was not done after {} seconds", time_max.as_secs())
        }
        Err(RecvTimeoutError::Disconnected) => bail!("its thread ended early"),
    }
}

fn to_checks(runs: &Runs) -> Vec<Check> {
    let mut checks = Vec::new();
    for run in &runs.dsync {
        let name = format!("disk.write_4k_dsync_x{}", run.plan.in_flight);
        let value = format!("{}, {}", latency(run), rate(run));
        let slow = run.plan.in_flight == 1 && run.quantile(0.5) > WRITE_GOOD;
        let advice = "every acknowledged record waits for such a write: use an SSD, best one \
                      with power-loss protection";
        checks.push(Check::ok(&name, value).warn_if(slow, advice).with(numbers(run)));
    }
    let synced = &runs.fdatasync;
    let value = format!("{}, {}", latency(synced), rate(synced));
    checks.push(Check::ok("disk.write_4k_fdatasync_x1", value).with(numbers(synced)));
    for (name, run) in
        [("disk.write_64k_dsync_x8", &runs.large), ("disk.read_128k_x4", &runs.reads)]
    {
        let value = format!("{}, {}", throughput(run), latency(run));
        checks.push(Check::ok(name, value).with(numbers(run)));
    }
    checks.push(limits(runs));
    checks
}

/// The two limits of a cloud volume: its bytes per second, measured with large reads, and its
/// operations per second, measured with small writes.
fn limits(runs: &Runs) -> Check {
    // Both limits are taken from late measurements. The earlier ones have put the same load on the
    // disk, and so have used up a cloud volume's burst credit.
    let operations = runs.dsync.last().map_or(0.0, Run::per_second) as u64;
    let bytes = (runs.reads.per_second() * runs.reads.plan.block_bytes as f64) as u64;
    let value = format!("{}/s, {} operations/s", human_bytes(bytes), human_count(operations));
    Check::ok("disk.limits", value)
        .with(json!({ "bytes_per_second": bytes, "operations_per_second": operations }))
}

fn latency(run: &Run) -> String {
    let at = |quantile| human_duration(run.quantile(quantile));
    format!("p50 {}, p99 {}", at(0.5), at(0.99))
}

fn rate(run: &Run) -> String {
    format!("{}/s", human_count(run.per_second() as u64))
}

fn throughput(run: &Run) -> String {
    format!("{}/s", human_bytes((run.per_second() * run.plan.block_bytes as f64) as u64))
}

fn numbers(run: &Run) -> serde_json::Value {
    let per_second = run.per_second();
    json!({
        "in_flight": run.plan.in_flight,
        "block_bytes": run.plan.block_bytes,
        "operations": run.operations(),
        "per_second": per_second.round(),
        "bytes_per_second": (per_second * run.plan.block_bytes as f64).round(),
        "p50_us": run.quantile(0.5).as_secs_f64() * 1e6,
        "p99_us": run.quantile(0.99).as_secs_f64() * 1e6,
    })
}

//! The `hutong mirror run` command.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Result, bail, ensure};
use clap::Args;

use super::choice::MirrorScope;
use super::metrics::Metrics;
use crate::complain;
use crate::output::{human_bytes, human_count, plural, print};
use crate::progress::ProgressLine;
use hutong_client::command_line::signals::stop_on_signal;
use hutong_client::connection::{ClientError, Endpoint};
use hutong_client::mirror::guard;
use hutong_client::mirror::run::{Mirror, Options};
use hutong_client::mirror::settings::follow;
use hutong_client::mirror::survey::{Pair, State};
use hutong_client::records::retry::RetryTimeout;
use hutong_protocol::model::units::size;

/// The pause between two steps of the mirror.
const TICK: Duration = Duration::from_millis(200);

#[derive(Debug, Args)]
#[command(
    about = "Copy topics, and go on until they are promoted",
    long_about = "Copy topics with their offsets and settings, also those that appear later, and \
                  the offsets of consumer groups, ACLs and quotas. Consumers can read a copy at \
                  once. Producers can't write to it until it is promoted.\n\n\
                  It refuses to copy from a cluster with ACLs into one whose ACLs are off. It \
                  removes the ACLs that it has copied, once the source lacks them.\n\n\
                  It keeps no state, and may be killed at any time. It waits out the faults of \
                  both clusters, and ends when its last topic is promoted. The exit code is 1 if a \
                  partition had stopped.\n\n\
                  Examples:\n\n  \
                  hutong mirror run --from kafka:9092\n  \
                  hutong mirror run --from-config kafka.properties --topics 'orders,shop[.].*'\n  \
                  hutong mirror run --from kafka:9092 --per-second 50MB --metrics 127.0.0.1:9645"
)]
pub struct RunArgs {
    #[command(flatten)]
    scope: MirrorScope,
    /// Read no more than this in a second [default: no limit]
    #[arg(long, value_name = "SIZE", value_parser = rate)]
    per_second: Option<u64>,
    /// Serve metrics for Prometheus at this address
    #[arg(long, value_name = "HOST:PORT")]
    metrics: Option<Endpoint>,
    /// Go on where the source has deleted records or tombstones before they were copied
    #[arg(long)]
    skip_lost: bool,
    /// At the start, copy the topics again that were promoted and then deleted
    #[arg(long)]
    anew: bool,
}

/// Reads the value of `--per-second`.
pub fn rate(text: &str) -> Result<u64, String> {
    match size(text.trim().trim_end_matches("/s"))? {
        ..1024 => Err("that is less than 1KiB: write it with a unit, as 50MB".into()),
        bytes => Ok(bytes),
    }
}

/// Runs `hutong mirror run`: copies until the process gets a signal, or until all topics are
/// promoted.
pub fn run(connect: &dyn Fn() -> Result<Pair>, args: &RunArgs) -> Result<()> {
    let scope = args.scope.clone();
    let choice = args.scope.choice.clone();
    let mut pair = wait_for_both(connect, &scope)?;
    let prefixes = choice.clone();
    if args.anew {
        copy_anew(&mut pair, &scope)?;
    }
    let stop = Arc::new(AtomicBool::new(false));
    stop_on_signal(stop.clone())?;
    let metrics = args.metrics.as_ref().map(Metrics::serve).transpose()?;
    let options = Options {
        is_wanted: Box::new(move |topic| choice.takes(topic)),
        is_prefix_wanted: Box::new(move |prefix| prefixes.has_prefix(prefix)),
        bytes_per_second: args.per_second,
        skips_lost: args.skip_lost,
        groups: !scope.no_groups,
        acls: !scope.no_acls,
        quotas: !scope.no_quotas,
        noted: scope.to_note(),
        has_group: Box::new(move |id| scope.has_group(id)),
    };
    let mut mirror = Mirror::new(pair, options, complain);
    let mut line = ProgressLine::new();
    let mut sampled_at = Instant::now();
    let mut sampled_bytes = 0;
    let mut per_second = 0;
    while !stop.load(Ordering::Relaxed) && !mirror.is_done {
        let has_worked = mirror.step()?;
        if let Some(metrics) = &metrics {
            metrics.update(&mirror, has_worked, !args.scope.no_groups);
        }
        let seconds = sampled_at.elapsed().as_secs_f64();
        let bytes = mirror.written_bytes();
        if seconds >= 1.0 {
            per_second = ((bytes - sampled_bytes) as f64 / seconds) as u64;
            sampled_at = Instant::now();
            sampled_bytes = bytes;
        }
        line.show(|| format!("{}, {}/s", summary(&mirror), human_bytes(per_second)));
        std::thread::sleep(TICK);
    }
    let stopped = mirror.stopped();
    let partitions = plural(stopped, "partition");
    ensure!(stopped == 0, "{partitions} had stopped: 'hutong mirror status' says why");
    let last = if mirror.is_done { "all topics are promoted".into() } else { summary(&mirror) };
    print(&format!("{last}\n"))
}

/// Connects to both clusters, and retries for as long as one is unreachable. A wrong option or
/// login ends the wait, and so does a malformed response, whose likely cause is a wrong port, or a
/// target that would open closed topics.
fn wait_for_both(connect: &dyn Fn() -> Result<Pair>, scope: &MirrorScope) -> Result<Pair> {
    let choice = &scope.choice;
    let attempt = || {
        let mut pair = connect()?;
        let topics = pair.survey(&|topic| choice.takes(topic))?;
        if !scope.no_acls {
            guard::check(&mut pair, &topics)?;
        }
        anyhow::Ok((topics, pair))
    };
    let (topics, pair) =
        RetryTimeout::new(Duration::MAX, Arc::default(), complain).retry(|| {
            match attempt() {
                Err(error) if error.is::<ClientError>() => Err(error),
                other => Ok(other),
            }
        })??;
    for name in choice.unmatched(topics.iter().map(|topic| topic.name.as_str())) {
        complain(&format!("the source has no topic {name} yet; waiting for it"));
    }
    Ok(pair)
}

fn copy_anew(pair: &mut Pair, scope: &MirrorScope) -> Result<()> {
    let topics = pair.survey(&|topic| scope.choice.takes(topic))?;
    let deleted = Vec::from_iter(topics.iter().filter(|topic| topic.state == State::Deleted));
    match follow(pair, &deleted, &scope.to_note(), false)?.failed.pop_first() {
        Some((name, why)) => bail!("topic {name}: {why}"),
        None => Ok(()),
    }
}

fn summary(mirror: &Mirror) -> String {
    let lag = mirror.progress.iter().fold(0, |sum, topic| topic.lag.saturating_add(sum));
    let topics = plural(mirror.progress.len(), "topic");
    let bytes = mirror.written_bytes();
    format!("{topics}, {} records to go, {} copied", human_count(lag as u64), human_bytes(bytes))
}

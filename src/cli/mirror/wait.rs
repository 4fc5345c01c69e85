//! Lets `promote` and `move-group` wait until the target has caught up with the source.

use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use clap::Args;

use crate::progress::ProgressLine;
use hutong_client::mirror::prefix_check::{Obstacle, check_prefixes};
use hutong_client::mirror::survey::{Ends, Pair, PartitionPair, State, Topic};
use hutong_protocol::model::text::printable;
use hutong_protocol::model::units::seconds;

/// The pause between two checks of the clusters. If both checks find the same end offsets, the
/// source's producers are taken to have stopped.
const PAUSE: Duration = Duration::from_secs(2);

/// An error that waiting can't cure, so [`WaitArgs::until`] returns it without another attempt.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct Hopeless(pub String);

// This is no doc comment, because clap would show it instead of the command's own description.
#[derive(Debug, Args)]
pub struct WaitArgs {
    /// How long to wait for that
    #[arg(long, value_name = "SECONDS", default_value_t = 120)]
    #[arg(value_parser = seconds::<0, { u32::MAX as u64 }>)]
    wait: u64,
}

impl WaitArgs {
    /// The value of `--wait`.
    pub fn limit(&self) -> Duration {
        Duration::from_secs(self.wait)
    }

    /// Calls `check` until it succeeds, fails with [`Hopeless`], or `--wait` has passed. A timeout
    /// only ends the wait after at least two calls.
    pub fn until<T>(&self, mut check: impl FnMut() -> Result<T>) -> Result<T> {
        let mut line = ProgressLine::new();
        let mut is_first = true;
        let began = Instant::now();
        loop {
            match check() {
                Err(why) if !why.is::<Hopeless>() => {
                    if !std::mem::take(&mut is_first) && began.elapsed().as_secs() >= self.wait {
                        return Err(why.context(format!("gave up after {} s (--wait)", self.wait)));
                    }
                    line.show(|| format!("waiting: {:.70}", printable(&format!("{why:#}"))));
                }
                done => return done,
            }
            std::thread::sleep(PAUSE);
        }
    }
}

/// Checks these partitions, and returns their start and end offsets. Fails if a copy isn't known to
/// be a prefix of its source.
pub fn checked_ends(pair: &mut Pair, parts: &[&PartitionPair]) -> Result<Vec<Ends>> {
    // The running mirror may have `--skip-lost`, so records that the source has lost are no error
    // in this check. A mirror without that option stops copying such a partition, which the caller
    // sees from the end offsets.
    let each =
        parts.iter().zip(check_prefixes(pair, parts, true)).map(|(part, finding)| match finding {
            Ok(verified) => Ok(verified.ends),
            Err(Obstacle::Waits(why)) => bail!("{part}: {why}"),
            Err(Obstacle::Stopped(why)) => bail!(Hopeless(format!("{part}: {why}"))),
        });
    each.collect()
}

/// The error message for a partition that is copied up to offset `end`, but must reach `goal`.
pub fn behind(part: &PartitionPair, end: i64, goal: i64) -> String {
    format!(
        "{part} is copied up to offset {end} of {goal}: 'hutong mirror run' must be running, open \
         transactions must end, and 'hutong mirror status' must not show the copy as stopped"
    )
}

/// Fails if the mirroring of a topic has stopped, or if the target's topic lacks partitions.
pub fn check_topic(topic: &Topic) -> Result<()> {
    let name = topic.name.as_str();
    match topic.state {
        State::Stopped(why) => bail!(Hopeless(format!("topic {name}: {why}"))),
        State::Mirrored if topic.parts.len() < topic.partitions => {
            bail!("the copy of topic {name} lacks partitions: 'hutong mirror run' must be running")
        }
        _ => Ok(()),
    }
}

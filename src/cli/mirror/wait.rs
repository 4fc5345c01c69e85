//! Waits until both clusters are ready for a move.

use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use clap::Args;

use crate::cli::progress::Progress;
use hutong_client::mirror::audit::{Trouble, audit};
use hutong_client::mirror::survey::{Ends, Pair, Part, State, Topic};
use hutong_protocol::model::text::printable;
use hutong_protocol::model::units::seconds;

/// The pause between two looks. The source counts as still if they find the same.
const PAUSE: Duration = Duration::from_secs(2);

/// Waiting doesn't help.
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
    /// Calls `look` until it succeeds, and at least twice before it gives up.
    pub fn until<T>(&self, mut look: impl FnMut() -> Result<T>) -> Result<T> {
        let (mut line, mut is_first, began) = (Progress::new(), true, Instant::now());
        loop {
            match look() {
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

/// The ends of these partitions, if each copy is the beginning of its source.
pub fn audited_ends(pair: &mut Pair, parts: &[&Part]) -> Result<Vec<Ends>> {
    // A running mirror may have been told to skip what is lost. If not, its copy stays behind.
    let each = parts.iter().zip(audit(pair, parts, true)).map(|(part, finding)| match finding {
        Ok(sound) => Ok(sound.ends),
        Err(Trouble::Waits(why)) => bail!("{part}: {why}"),
        Err(Trouble::Stopped(why)) => bail!(Hopeless(format!("{part}: {why}"))),
    });
    each.collect()
}

/// The error for a copy that hasn't reached an offset.
pub fn behind(part: &Part, end: i64, goal: i64) -> String {
    format!(
        "{part} is copied up to offset {end} of {goal}: 'hutong mirror run' must be running, open \
         transactions must end, and 'hutong mirror status' must not show the copy as stopped"
    )
}

/// Fails if a copy has stopped, or lacks partitions.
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

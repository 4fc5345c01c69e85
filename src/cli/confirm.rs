//! Says which records a command would delete at once, and lets it go on only with a confirmation.

use std::io::{IsTerminal, Write, stderr, stdin};

use anyhow::{Context, Result, ensure};

use super::complain;
use super::output::{plural, print};
use hutong_client::losses::{amount, in_words};
use hutong_protocol::kafka::admin_fields::Loss;

/// So many topics are named. The others only count in the total.
const TOPICS_NAMED: usize = 20;

/// Tells of the losses of a change, and fails unless the user accepts them. `changes` are the lines
/// that say what would change. With the option `--execute`, nobody is asked.
pub fn accept_losses(losses: &[Loss], changes: &str, execute: bool) -> Result<()> {
    let must_ask = !execute && !losses.is_empty();
    if must_ask {
        print(changes)?;
    }
    tell_of(losses);
    if must_ask { ask(&format!("delete {}", amount(losses))) } else { Ok(()) }
}

/// Names the topics that would lose records.
pub fn tell_of(losses: &[Loss]) {
    losses.iter().take(TOPICS_NAMED).for_each(|loss| complain(&in_words(loss)));
    if let Some(others) = losses.get(TOPICS_NAMED..).filter(|others| !others.is_empty()) {
        let records = amount(others);
        let topics = plural(others.len(), "more topic");
        complain(&format!("the change deletes {records} of {topics}"));
    }
}

/// Fails unless the user confirms an action, such as `delete 5 records`, on a terminal.
pub fn ask(action: &str) -> Result<()> {
    ensure!(
        stdin().is_terminal() && stderr().is_terminal(),
        "nothing was changed: add --execute to {action} for good"
    );
    let mut typed = String::new();
    write!(stderr(), "Type yes to {action} for good: ")
        .and_then(|()| stdin().read_line(&mut typed))
        .context("nothing was changed, since the terminal gives no answer")?;
    ensure!(typed.trim().eq_ignore_ascii_case("yes"), "nothing was changed");
    Ok(())
}

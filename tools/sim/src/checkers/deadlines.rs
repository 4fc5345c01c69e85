//! Checks that requests are answered within their timeouts, even if the disk hangs.

use crate::base::MS;
use crate::kafka::Asked;

/// The delay that turns and timers may add.
const SLACK: u64 = 2 * MS;

/// Checks a response that is sent, or still missing, at `now`. The node's clock may be slow by
/// `drift` millionths. An `excused` response may be late.
///
/// # Errors
/// If the response is too late.
pub fn given_out(asked: &Asked, now: u64, drift: u64, excused: bool) -> Result<(), String> {
    let slack = SLACK + asked.timeout.unwrap_or(0) * drift / 400_000;
    match asked.answer_by {
        Some(answer_by) if now > answer_by + slack && !excused => Err(late(asked, now, answer_by)),
        _ => Ok(()),
    }
}

fn late(asked: &Asked, now: u64, answer_by: u64) -> String {
    format!(
        "deadlines: a request was to be answered by {:.6} and wasn't at {:.6}: {asked:?}",
        answer_by as f64 / 1e9,
        now as f64 / 1e9
    )
}

//! Waits until nothing changes any more, so that one read of the whole topic can be taken as the
//! truth.

use std::thread;
use std::time::{Duration, Instant};

use crate::leaders::Leaders;
use crate::offsets::End;
use crate::topic::patiently;

/// The pause between two checks.
const PAUSE: Duration = Duration::from_millis(500);
/// How long the ends of the logs must stay the same to count as stable.
const STABLE: Duration = Duration::from_secs(2);

/// Where the log of each partition begins and ends.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Span {
    pub begins: Vec<i64>,
    pub ends: Vec<i64>,
}

/// Waits until every partition has a leader, and its log's end is stable and not before the one in
/// `acked_ends`. Those are the ends of the acknowledged records. After `timeout`, it accepts the
/// ends as they are. If something is missing, the checker will find that out.
///
/// # Errors
/// Why some partition couldn't be asked for its end until the timeout.
pub fn settle(leaders: &Leaders, acked_ends: &[i64], timeout: Duration) -> anyhow::Result<Span> {
    let deadline = Instant::now() + timeout;
    let mut still: Option<(Instant, Vec<i64>)> = None;
    loop {
        let found = leaders.offsets(End::End);
        let now = Instant::now();
        match found {
            Ok(ends) => {
                let since = match &still {
                    Some((since, before)) if *before == ends => *since,
                    _ => now,
                };
                let holds_all = ends.iter().zip(acked_ends).all(|(end, acked)| end >= acked);
                if (holds_all && now >= since + STABLE) || now >= deadline {
                    let begins = patiently(|| leaders.offsets(End::Start))?;
                    return Ok(Span { begins, ends });
                }
                still = Some((since, ends));
            }
            Err(error) if now >= deadline => {
                return Err(error.context(format!(
                    "the cluster has not settled within {} seconds",
                    timeout.as_secs()
                )));
            }
            Err(_) => still = None,
        }
        thread::sleep(PAUSE);
    }
}

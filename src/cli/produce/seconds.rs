//! Warns of timestamps that look like seconds.

use super::ProduceArgs;
use super::input::Entry;
use crate::complain;
use hutong_client::moment::looks_like_seconds;

/// Warns of the first of these records whose timestamp looks like seconds. Returns whether there is
/// one.
pub fn warn_of_seconds(args: &ProduceArgs, entries: &[Entry]) -> bool {
    let first = entries.iter().find(|entry| entry.timestamp.is_some_and(looks_like_seconds));
    first.is_some_and(|entry| {
        complain(&format!(
            "the timestamp of {} lies in 1970: timestamps count milliseconds, and this one looks \
             like seconds",
            entry.origin.describe(args)
        ));
        true
    })
}

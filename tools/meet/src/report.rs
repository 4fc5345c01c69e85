//! The report at the end: a line for people, or a JSON object for programs. All rates are by
//! the clock of the first account.

use std::time::Duration;

use serde_json::{Value, json};

use crate::dialogue::MEETING;
use crate::lane::Account;
use hutong_protocol::duplex::HEAD_BYTES;

/// How many sentences a meeting has.
pub const MEETING_MESSAGES: u64 = MEETING.len() as u64;

/// How many bytes a meeting takes in the TCP stream, with the heads of its frames.
pub const MEETING_BYTES: u64 = {
    let mut bytes = 0;
    let mut at = 0;
    while at < MEETING.len() {
        bytes += HEAD_BYTES + MEETING[at].len();
        at += 1;
    }
    bytes as u64
};

/// How many of something there were in a second, if a meeting has `each` of them.
fn per_second(account: &Account, each: u64) -> f64 {
    account.plan.meets.saturating_mul(each) as f64 / account.elapsed.as_secs_f64().max(1e-9)
}

/// The report as one line.
///
/// # Panics
/// If there is no account.
pub fn line(accounts: &[Account]) -> String {
    let first = &accounts[0];
    let places: Vec<String> = accounts
        .iter()
        .map(|Account { who, place, .. }| {
            let pinned = if place.pinned { "" } else { ", not pinned" };
            format!("{who} on CPU {}{pinned}", place.cpu)
        })
        .collect();
    format!(
        "{} meets in {}: {}, {}, {}; {} at a time; {}\n",
        first.plan.meets,
        time(first.elapsed),
        rate(per_second(first, 1), " meets"),
        rate(per_second(first, MEETING_MESSAGES), " messages"),
        rate(per_second(first, MEETING_BYTES), "B"),
        first.plan.in_flight,
        places.join("; ")
    )
}

/// The report as JSON, with some more details.
///
/// # Panics
/// If there is no account.
pub fn json(accounts: &[Account]) -> Value {
    let first = &accounts[0];
    let sides = accounts.iter().map(|account| {
        json!({
            "who": account.who.to_string(),
            "elapsed_ns": account.elapsed.as_nanos() as u64,
            "cpu": account.place.cpu,
            "pinned": account.place.pinned,
            "writes": account.effort.writes,
            "reads": account.effort.reads,
            "waits": account.effort.waits,
            "wait_ns_max": account.effort.wait_max.as_nanos() as u64,
            "unsent_bytes_max": account.effort.unsent_bytes_max,
        })
    });
    json!({
        "meets": first.plan.meets,
        "in_flight": first.plan.in_flight,
        "messages": first.plan.meets.saturating_mul(MEETING_MESSAGES),
        "bytes": first.plan.meets.saturating_mul(MEETING_BYTES),
        "elapsed_ns": first.elapsed.as_nanos() as u64,
        "meets_per_second": per_second(first, 1),
        "messages_per_second": per_second(first, MEETING_MESSAGES),
        "bytes_per_second": per_second(first, MEETING_BYTES),
        "sides": sides.collect::<Vec<_>>(),
    })
}

fn time(elapsed: Duration) -> String {
    match elapsed.as_secs_f64() {
        seconds if seconds < 1e-3 => format!("{:.1} us", seconds * 1e6),
        seconds if seconds < 1.0 => format!("{:.2} ms", seconds * 1e3),
        seconds => format!("{seconds:.3} s"),
    }
}

/// A number with three or four digits, a prefix such as `k` or `M`, and the unit.
fn rate(number: f64, what: &str) -> String {
    let (number, unit) = match number {
        number if number < 1e4 => (number, ""),
        number if number < 1e6 => (number / 1e3, "k"),
        number if number < 1e9 => (number / 1e6, "M"),
        number => (number / 1e9, "G"),
    };
    let digits = if number < 100.0 { 2 } else { 0 };
    format!("{number:.digits$} {}/s", format!("{unit}{what}").trim_start())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_meeting_is_counted_with_its_heads() {
        let words: usize = MEETING.iter().map(|sentence| sentence.len()).sum();
        assert_eq!((MEETING_MESSAGES, MEETING_BYTES), (6, words as u64 + 48));
    }

    #[test]
    fn numbers_are_short() {
        assert_eq!(rate(42_300_000.0, " messages"), "42.30 M messages/s");
        assert_eq!(rate(950.4, " meets"), "950 meets/s");
        assert_eq!(rate(123_456.0, "B"), "123 kB/s");
        assert_eq!(time(Duration::from_micros(14_237)), "14.24 ms");
        assert_eq!(time(Duration::from_millis(1423)), "1.423 s");
        assert_eq!(time(Duration::from_nanos(42_100)), "42.1 us");
    }
}

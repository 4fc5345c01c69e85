//! The one way in which a test leaves out what this machine can't do.

use std::fmt::Display;
use std::io::Write;

/// With this variable, a skip is a failure. `tests/steps/prepare.sh` sets it.
const SWITCH: &str = "HUTONG_NO_SKIPS";

/// Returns something that a test needs, or tells the user what is left out for lack of it.
#[track_caller]
pub fn or_skip<T>(left_out: &str, needed: Result<T, impl Display>) -> Option<T> {
    let why = match needed {
        Ok(needed) => return Some(needed),
        Err(why) => why,
    };
    let is_allowed = std::env::var_os(SWITCH).is_none_or(|value| value.is_empty());
    assert!(is_allowed, "{SWITCH} forbids to skip {left_out}: {why}");
    let line = format!("SKIP {left_out} ({}): {why}\n", std::panic::Location::caller());
    // The test harness would hide the output of `eprintln!`, because the test passes.
    std::io::stderr().write_all(line.as_bytes()).unwrap();
    None
}

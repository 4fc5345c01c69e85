//! Starts, follows and ends a run of `hutong-load verify`.

use std::time::{Duration, Instant};

use crate::waiting::LONG_PATIENCE;
use hutong_load::verify::{Report, Running};

/// Starts a load that goes on until it is told to stop. Requests are sent again after a second.
pub fn start_load(brokers: &str, flags: &str) -> Running {
    let line = format!("--brokers {brokers} --duration 1day --request-timeout 1s {flags}");
    Running::start(line.split_whitespace()).unwrap()
}

/// The flags with which no record is given up because this machine is slow.
pub const PERSISTENT: &str = "--idempotent --delivery-timeout 10m";

/// Stops the load, and prints its report.
pub fn finish(running: Running) -> Report {
    running.stop_sending();
    let report = running.finish().unwrap();
    println!("{report}");
    report
}

/// Stops the load. Each record must be acknowledged, and read once and in order.
pub fn finish_whole(running: Running) -> Report {
    let report = finish(running);
    assert!(report.is_clean(), "{report}");
    assert_eq!(report.acknowledged, report.sent, "no record is left without an outcome");
    assert_eq!(report.read, report.sent);
    report
}

/// Waits until this many more records are acknowledged and read. A run that has failed says why.
pub fn wait_for_records(running: &Running, records: u64) {
    let progress = &running.progress;
    let acknowledged = progress.acknowledged() + records;
    let read = progress.read() + records;
    let by = Instant::now() + LONG_PATIENCE;
    while progress.acknowledged() < acknowledged || progress.read() < read {
        assert!(!running.is_finished(), "the load has ended: {:?}", progress.failure());
        assert!(
            Instant::now() < by,
            "no {records} more records within {LONG_PATIENCE:?}: {progress:?}"
        );
        std::thread::sleep(Duration::from_millis(20));
    }
}

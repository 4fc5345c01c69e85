//! Waits for a run of `hutong-load verify`.

use std::time::{Duration, Instant};

use hutong_load::verify::Running;

const TIMEOUT: Duration = Duration::from_secs(120);

/// Waits until this many more records are acknowledged and read. A run that has failed says why.
pub fn wait_for_records(running: &Running, records: u64) {
    let progress = &running.progress;
    let (acknowledged, read) = (progress.acknowledged() + records, progress.read() + records);
    let by = Instant::now() + TIMEOUT;
    while progress.acknowledged() < acknowledged || progress.read() < read {
        assert!(!running.is_finished(), "the load has ended: {:?}", progress.failure());
        assert!(Instant::now() < by, "no {records} more records within {TIMEOUT:?}: {progress:?}");
        std::thread::sleep(Duration::from_millis(20));
    }
}

//! A job's *lease*: the time until which the job may run, because its record is locked for this
//! worker.

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

/// The log's words for a job that the worker has ended because its record's lock expired.
pub const LOST: &str = "it was ended, because its lock couldn't be renewed";
/// The log's words for a job that the worker has ended because it ran too long.
pub const TIMED_OUT: &str = "it took longer than --job-timeout";

/// The time until which a job may run, because its record is locked. The thread that renews the
/// lock and the thread that runs the job share this value.
#[derive(Clone)]
pub struct Lease {
    until: Arc<Mutex<Instant>>,
    pub length: Duration,
}

impl Lease {
    /// Starts a lease for a record that is locked for the time `lock`. The lease is a little
    /// shorter than the lock, which leaves time to end the job.
    pub fn new(lock: Duration) -> Lease {
        let length = lock - (lock / 10).min(Duration::from_secs(1));
        Lease { until: Arc::new(Mutex::new(Instant::now() + length)), length }
    }

    pub fn left(&self) -> Duration {
        self.until.lock().expect("nothing panics").saturating_duration_since(Instant::now())
    }

    pub fn is_lost(&self) -> bool {
        self.left().is_zero()
    }

    /// Extends the time for which a job may run, after the broker has confirmed a renewal of its
    /// record's lock. The renewal was sent at `sent`. A time that has already run out isn't
    /// extended.
    pub fn extend(&self, sent: Instant) {
        let mut until = self.until.lock().expect("nothing panics");
        if *until > Instant::now() {
            *until = (sent + self.length).max(*until);
        }
    }

    pub fn lose(&self) {
        *self.until.lock().expect("nothing panics") = Instant::now();
    }
}

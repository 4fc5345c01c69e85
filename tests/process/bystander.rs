//! Runs a well-behaved client while others misbehave. It produces and fetches, and must notice
//! nothing.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use crate::broker::Broker;
use crate::raw::{RawClient, one_record};
use crate::waiting::{Background, PATIENCE, wait_until};

/// The most resident memory that a broker may use, whatever clients do to it.
const RSS_MAX: u64 = 400 << 20;

/// A broker of one shard with a bystander. `finish` checks that both are well.
pub struct Arena {
    pub broker: Broker,
    open_files: usize,
    /// How many pairs of requests were answered.
    rounds: Arc<AtomicU64>,
    bystander: Background<Duration>,
}

impl Arena {
    pub fn new(flags: &[&str]) -> Arena {
        Arena::around(Broker::small(1, flags))
    }

    pub fn around(broker: Broker) -> Arena {
        let mut client = broker.with_topic("bystander", 1, &[]);
        // The first write and the first read may open files that stay open, so both come before the
        // count.
        assert_eq!(client.produce("bystander", 0, one_record(100)).0, 0);
        let open_files = broker.open_files();
        let rounds = Arc::new(AtomicU64::new(0));
        let counted = rounds.clone();
        let bystander = Background::start(move |goes_on| behave(client, goes_on, &counted));
        Arena { broker, open_files, rounds, bystander }
    }

    /// A connection of its own.
    pub fn client(&self) -> RawClient {
        self.broker.client()
    }

    /// Call this when the other clients are gone. Checks that the bystander noticed nothing, that
    /// memory is bounded and that files are closed.
    pub fn finish(self, what: &str) {
        let rss = self.check_memory();
        // Segments are opened when they are first used, so a few more files are no leak.
        let open_files_max = self.open_files + 8;
        wait_until("the clients' descriptors are closed", PATIENCE, || {
            self.broker.open_files() <= open_files_max
        });
        self.check_served();
        let worst = self.bystander.stop();
        println!(
            "{what}: the bystander made {} requests, the slowest took {:?}; {} MB resident, {} \
             files open",
            2 * self.rounds.load(Ordering::Relaxed),
            worst,
            rss >> 20,
            self.broker.open_files()
        );
    }

    /// Checks that the bystander is answered now. Call this while the other clients have their
    /// requests open.
    pub fn check_served(&self) {
        let before = self.rounds.load(Ordering::Relaxed);
        wait_until("the bystander goes on", PATIENCE, || {
            self.rounds.load(Ordering::Relaxed) > before + 10
        });
    }

    /// Checks that memory is bounded now. Returns how much the broker uses.
    pub fn check_memory(&self) -> u64 {
        let rss = self.broker.rss();
        assert!(rss < RSS_MAX, "{} MB resident", rss >> 20);
        rss
    }
}

/// Produces and fetches until it is stopped. Returns how long the slowest request took.
fn behave(mut client: RawClient, goes_on: &dyn Fn() -> bool, rounds: &AtomicU64) -> Duration {
    let mut worst = Duration::ZERO;
    let mut next = 1;
    while goes_on() {
        let began = Instant::now();
        assert_eq!(client.produce("bystander", 0, one_record(100)), (0, next));
        let produced = began.elapsed();
        let (error, high_watermark, _, records) = client.fetch("bystander", 0, next);
        assert_eq!((error, high_watermark), (0, next + 1));
        assert!(!records.is_empty());
        worst = worst.max(produced).max(began.elapsed() - produced);
        rounds.fetch_add(1, Ordering::Relaxed);
        next += 1;
        // The bystander needn't load the broker. It only has to be there all the time.
        std::thread::sleep(Duration::from_millis(2));
    }
    worst
}

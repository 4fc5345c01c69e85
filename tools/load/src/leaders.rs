//! The leaders of all partitions, shared by all threads of a run. One thread asks for them again
//! whenever another has found them to be outdated.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::Context;
use hutong_client::connection::Endpoint;
use hutong_client::login::Login;

use crate::routes::{Routes, look_up};

/// How often the thread checks whether it should ask.
const PAUSE: Duration = Duration::from_millis(50);
/// How often the thread asks even if nobody has complained.
const EVERY: Duration = Duration::from_secs(5);
/// How long a broker may take to respond. After that, another one is asked, because it may respond
/// at once.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);

/// The leaders as they were last known.
#[derive(Debug)]
pub struct Leaders {
    routes: Mutex<Arc<Routes>>,
    stale: AtomicBool,
    /// How to log in at each of them.
    pub login: Login,
}

impl Leaders {
    /// Begins with `routes`, and asks `brokers` and all brokers that they name. The thread ends
    /// when nobody holds the result any more.
    ///
    /// # Errors
    /// The system can't start a thread.
    pub fn start(
        brokers: Vec<Endpoint>,
        login: Login,
        topic: String,
        routes: Routes,
    ) -> anyhow::Result<Arc<Leaders>> {
        let routes = Mutex::new(Arc::new(routes));
        let leaders = Arc::new(Leaders { routes, stale: AtomicBool::new(false), login });
        let weak = Arc::downgrade(&leaders);
        thread::Builder::new()
            .name("leaders".into())
            .spawn(move || keep_asking(&weak, brokers, &topic))
            .context("can't start a thread")?;
        Ok(leaders)
    }

    /// The leaders as they are known now.
    pub fn routes(&self) -> Arc<Routes> {
        // The lock can't be poisoned, because nobody panics while holding it.
        self.routes.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Notes that the leaders may have changed: a request didn't reach its leader, or the broker
    /// said that it isn't the leader.
    pub fn are_stale(&self) {
        self.stale.store(true, Ordering::Relaxed);
    }
}

fn keep_asking(leaders: &Weak<Leaders>, mut brokers: Vec<Endpoint>, topic: &str) {
    let mut asked = Instant::now();
    loop {
        thread::sleep(PAUSE);
        let Some(leaders) = leaders.upgrade() else { return };
        if !leaders.stale.swap(false, Ordering::Relaxed) && asked.elapsed() < EVERY {
            continue;
        }
        asked = Instant::now();
        // The broker that was asked last may be the one that is wrong.
        brokers.rotate_left(1);
        match look_up(&brokers[0], &leaders.login, topic, ANSWER_TIMEOUT) {
            Ok(Some(routes)) => {
                brokers = routes.and_brokers(&brokers);
                let routes = Arc::new(routes.or_newer(&leaders.routes()));
                *leaders.routes.lock().unwrap_or_else(PoisonError::into_inner) = routes;
            }
            // This broker may be gone, or may not know the topic yet. The next one may know more.
            Ok(None) | Err(_) => leaders.are_stale(),
        }
    }
}

//! The leaders of a topic's partitions, shared by all threads of a run. These must not wait, so a
//! thread of its own asks for the leaders again whenever another has found them to be outdated.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};

use crate::args::NewTopicArgs;
use crate::offsets::{End, Positions};
use crate::routes::Routes;
use crate::topic::Topic;
use hutong_client::cluster::Cluster;
use hutong_client::connection::Endpoint;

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
    /// Its brokers include those that led its partitions at first.
    pub topic: Topic,
    /// How many partitions the topic had at first.
    pub partitions: usize,
    known: Mutex<Known>,
    stale: AtomicBool,
    has_thread: AtomicBool,
}

#[derive(Debug)]
struct Known {
    routes: Arc<Routes>,
    /// The last routes in which each partition had a leader, and when they were last asked for.
    complete: Arc<Routes>,
    complete_at: Instant,
    /// Why the last question has brought no such routes.
    failure: Option<String>,
    /// The partitions whose consumers wait for the first offset that exists.
    resets: Vec<(Arc<Positions>, u32)>,
}

impl Leaders {
    /// The leaders of a topic that is found, or created as `new` says.
    ///
    /// # Errors
    /// Those of [`Topic::prepare`].
    pub fn prepare(topic: Topic, new: Option<NewTopicArgs>) -> anyhow::Result<Arc<Leaders>> {
        let routes = topic.prepare(new)?;
        Ok(Leaders::new(Topic { brokers: routes.and_brokers(&topic.brokers), ..topic }, routes))
    }

    /// One partition on a server that doesn't speak Kafka, and so is never asked.
    pub fn fixed(name: &str, server: &Endpoint) -> Arc<Leaders> {
        Leaders::new(
            Topic { name: name.into(), ..Topic::default() },
            Routes::to_one(server.clone()),
        )
    }

    fn new(topic: Topic, routes: Routes) -> Arc<Leaders> {
        let partitions = routes.partitions();
        let routes = Arc::new(routes);
        let complete = routes.clone();
        let complete_at = Instant::now();
        let known = Known { routes, complete, complete_at, failure: None, resets: Vec::new() };
        let (stale, has_thread) = Default::default();
        Arc::new(Leaders { topic, partitions, known: Mutex::new(known), stale, has_thread })
    }

    /// The leaders as they are known now.
    pub fn routes(&self) -> Arc<Routes> {
        self.known().routes.clone()
    }

    /// The last leaders that were known for all partitions at once.
    pub fn complete(&self) -> Arc<Routes> {
        self.known().complete.clone()
    }

    /// Whether a broker has named leaders for all partitions after this moment.
    ///
    /// # Errors
    /// Why none has.
    pub fn confirmed_since(&self, moment: Instant) -> Result<(), String> {
        let known = self.known();
        if known.complete_at >= moment || self.topic.brokers.is_empty() {
            return Ok(());
        }
        Err(known.failure.clone().unwrap_or_else(|| "no broker names the leaders".into()))
    }

    /// Notes that the leaders may have changed: a request didn't reach its leader, or the broker
    /// said that it isn't the leader.
    pub fn are_stale(self: &Arc<Leaders>) {
        self.stale.store(true, Ordering::Relaxed);
        self.follow();
    }

    /// Lets consumers whose next record is gone continue with the first one that exists.
    pub fn reset(self: &Arc<Leaders>, positions: Arc<Positions>, partition: u32) {
        self.known().resets.push((positions, partition));
        self.are_stale();
    }

    /// Starts the thread, which ends when nobody holds the leaders any more. Without this call it
    /// starts at the first trouble, so that its questions aren't a part of what a run measures.
    pub fn follow(self: &Arc<Leaders>) {
        if !self.topic.brokers.is_empty() && !self.has_thread.swap(true, Ordering::Relaxed) {
            let weak = Arc::downgrade(self);
            let brokers = self.topic.brokers.clone();
            let builder = thread::Builder::new().name("leaders".into());
            let started = builder.spawn(move || keep_asking(&weak, brokers));
            self.has_thread.store(started.is_ok(), Ordering::Relaxed);
        }
    }

    /// Asks for the first or the last offset of each partition, and waits for them.
    ///
    /// # Errors
    /// A message about the first partition that can't be asked.
    pub fn offsets(&self, end: End) -> anyhow::Result<Vec<i64>> {
        self.topic.offsets(&mut self.topic.reach()?, self.partitions, end)
    }

    fn known(&self) -> MutexGuard<'_, Known> {
        // The lock can't be poisoned, because nobody panics while holding it.
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Asks the first of the brokers, and adds those that it names.
    fn ask(&self, brokers: &mut Vec<Endpoint>) -> anyhow::Result<()> {
        let topic = &self.topic;
        let asked = Instant::now();
        let mut cluster = Cluster::connect_as(&brokers[..1], ANSWER_TIMEOUT, &topic.login)?;
        let routes = topic.look_up(&mut cluster)?.with_context(|| topic.missing())?;
        *brokers = routes.and_brokers(brokers);
        let mut known = self.known();
        known.routes = Arc::new(routes.or_newer(&known.routes));
        ensure!(known.routes.is_complete(), topic.leaderless());
        if known.complete != known.routes {
            known.complete = known.routes.clone();
        }
        known.complete_at = asked;
        let resets = known.resets.len();
        drop(known);
        if resets > 0 {
            let starts = topic.offsets(&mut cluster, self.partitions, End::Start)?;
            for (positions, partition) in self.known().resets.drain(..resets) {
                positions.resume(partition, starts[partition as usize]);
            }
        }
        Ok(())
    }
}

fn keep_asking(leaders: &Weak<Leaders>, mut brokers: Vec<Endpoint>) {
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
        let failure = leaders.ask(&mut brokers).err().map(|error| format!("{error:#}"));
        // This broker may be gone, or may not know the topic yet. The next one may know more.
        leaders.stale.fetch_or(failure.is_some(), Ordering::Relaxed);
        leaders.known().failure = failure;
    }
}

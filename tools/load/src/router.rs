//! The thread that finds leaders, offsets and connections for the workers, because these must not
//! wait.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread;
use std::time::Instant;

use anyhow::Context;

use crate::login::{is_refusal, open};
use crate::net::connection::Connection;
use crate::offsets::{Positions, reset};
use crate::routes::{GIVE_UP_AFTER, RETRY_PAUSE, Routes, Share, TopicWish, prepare};

/// A request of a worker.
pub enum Ask {
    /// Find the current leaders of a topic, and connect the client with this token to its new
    /// broker.
    Reroute { worker: usize, token: usize, topic: usize, share: Share },
    /// A consumer's next record is gone. Let it continue with the first record that exists.
    Reset { worker: usize, topic: usize, partition: u32, positions: Arc<Positions> },
}

/// The router's reply to a worker.
pub enum Reply {
    /// The new leaders, and a connection to this client's broker.
    Rerouted { token: usize, routes: Arc<Routes>, connection: Connection },
    /// The new leaders, which another worker has asked for.
    Moved { topic: usize, routes: Arc<Routes> },
    /// The request failed, and the run is over.
    Failed(String),
}

/// Starts the thread. It ends when the last sender of requests is dropped.
///
/// # Errors
/// The system can't start a thread.
pub fn start_router(
    wishes: Vec<TopicWish>,
    workers: Vec<Sender<Reply>>,
) -> anyhow::Result<Sender<Ask>> {
    let (asks, inbox) = channel();
    let router = Router { wishes, workers, known: BTreeMap::new() };
    thread::Builder::new()
        .name("router".into())
        .spawn(move || router.run(&inbox))
        .context("can't start a thread")?;
    Ok(asks)
}

struct Router {
    wishes: Vec<TopicWish>,
    workers: Vec<Sender<Reply>>,
    /// The leaders of each topic, and when they were found.
    known: BTreeMap<usize, (Instant, Arc<Routes>)>,
}

impl Router {
    fn run(mut self, inbox: &Receiver<Ask>) {
        while let Ok(ask) = inbox.recv() {
            let deadline = Instant::now() + GIVE_UP_AFTER;
            let (Ask::Reroute { worker, .. } | Ask::Reset { worker, .. }) = &ask;
            loop {
                match self.answer(&ask) {
                    Ok(()) => break,
                    Err(error) if is_refusal(&error) => {
                        self.tell(*worker, Reply::Failed(format!("{error:#}")));
                        break;
                    }
                    Err(error) if Instant::now() > deadline => {
                        let seconds = GIVE_UP_AFTER.as_secs();
                        let reason = format!("{error:#}, for {seconds} seconds now");
                        self.tell(*worker, Reply::Failed(reason));
                        break;
                    }
                    Err(_) => {
                        self.known.clear();
                        thread::sleep(RETRY_PAUSE);
                    }
                }
            }
        }
    }

    /// Sends the reply. If the worker is gone, nobody needs it any more.
    fn tell(&self, worker: usize, reply: Reply) {
        let _ = self.workers[worker].send(reply);
    }

    fn answer(&mut self, ask: &Ask) -> anyhow::Result<()> {
        match ask {
            &Ask::Reroute { worker, token, topic, share } => {
                let routes = self.routes(topic)?;
                let (broker, _) = routes.pick(share).context("no partition has a leader")?;
                let connection = open(&broker, &self.wishes[topic].login)?;
                self.tell(worker, Reply::Rerouted { token, routes, connection });
                Ok(())
            }
            Ask::Reset { topic, partition, positions, .. } => {
                let routes = self.routes(*topic)?;
                reset(&self.wishes[*topic], &routes, *partition, positions)
            }
        }
    }

    /// The leaders of a topic. They are remembered for a moment, because many clients may lose
    /// their connections at once and ask for the same topic.
    fn routes(&mut self, topic: usize) -> anyhow::Result<Arc<Routes>> {
        if let Some((at, routes)) = self.known.get(&topic)
            && at.elapsed() < RETRY_PAUSE
        {
            return Ok(routes.clone());
        }
        let wish = self.wishes.get(topic).context("a lost connection can't be made anew")?;
        let routes = Arc::new(prepare(wish)?);
        let before = self.known.insert(topic, (Instant::now(), routes.clone()));
        if before.is_none_or(|(_, before)| before != routes) {
            for worker in 0..self.workers.len() {
                self.tell(worker, Reply::Moved { topic, routes: routes.clone() });
            }
        }
        Ok(routes)
    }
}

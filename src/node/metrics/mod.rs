//! Reports the node's metrics over HTTP, for Prometheus, `hutong top` or a load balancer.
//!
//! Each request that needs the shards has a thread, so that probes never wait behind a scrape. The
//! thread asks each shard through its mailbox, and the shard answers between two turns. A shard
//! that doesn't answer in time is reported as not up. [`families`] is the list of all metrics, and
//! [`collect`] fills in their values. [`lag`] finds out about consumer groups, and `queues` about
//! share groups. [`text`] and [`json`] are the two output formats, and [`crate::http`] is the
//! server. [`node_stats`] collects a few numbers of all nodes for the web UI, and `rules` asks the
//! catalog for records over HTTP.

use std::net::{SocketAddr, TcpListener};
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow};

use crate::access::NodeSecurity;
use crate::bucket::link::NodeBucket;
use crate::disk::budget::DiskBudget;
use crate::http::{Call, Jobs, Priority, Request, Response, Server, Site};
use crate::mail::{Mailbox, ShardMail, ShardQuestion};
use crate::net::wildcard;
use crate::registry::Schemas;
use collect::Page;
use hutong_protocol::limits::HTTP_JOBS_MAX;
use lag::LastSeen;
use queues::Queues;
use topics::TopicSizes;

pub mod collect;
pub mod families;
pub mod json;
pub mod lag;
pub mod node_stats;
mod queues;
mod ready;
mod rules;
mod schemas;
mod security;
pub mod text;
mod topics;

/// The most connections to a port with metrics at the same time.
pub const METRICS_CLIENTS_MAX: usize = 16;
/// How long a shard may take to answer before it counts as stuck.
const SHARD_TIMEOUT: Duration = Duration::from_secs(1);
/// A shard with this many unread messages isn't asked. It is stuck, and more messages would only
/// pile up.
const SHARD_MAIL_MAX: usize = 256;
/// The shortest time between two rounds of questions. So a client that asks without pause costs the
/// shards next to nothing.
const COLLECT_PAUSE: Duration = Duration::from_millis(10);

const PATHS: &str =
    "hutong: /metrics for Prometheus, /snapshot.json for `hutong top`, /healthz, /ready\n";

/// The parts of a running node that the metrics and the web UI report on.
#[derive(Clone, Debug)]
pub struct NodeFacts {
    pub node: u32,
    pub data_dir: PathBuf,
    pub shards: Vec<Mailbox>,
    pub security: NodeSecurity,
    pub disk: Arc<DiskBudget>,
    pub bucket: Option<NodeBucket>,
    pub schemas: Schemas,
}

/// Binds the address that `--metrics` names. Returns the socket and the address.
///
/// # Errors
/// A message with the address, if it is in use or doesn't belong to this machine.
pub fn bind(address: SocketAddr) -> Result<(TcpListener, SocketAddr)> {
    let listener = wildcard::listen(address).map_err(|error| {
        anyhow!("can't serve metrics at {address}: {error}. Choose another address with --metrics")
    })?;
    let bound = listener.local_addr().context("the metrics socket has no address")?;
    Ok((listener, bound))
}

/// Starts the thread that answers.
///
/// # Errors
/// If the system refuses a thread.
pub fn start(listener: TcpListener, facts: NodeFacts) -> Result<()> {
    serve(listener, Arc::new(MetricsSource::new(facts)))
}

fn serve(listener: TcpListener, asked: Arc<MetricsSource>) -> Result<()> {
    let scrapes = Jobs::new(HTTP_JOBS_MAX, Priority::Low);
    let port = Port { asked, scrapes, probes: Jobs::new(HTTP_JOBS_MAX, Priority::Usual) };
    Server::new("metrics", listener, || port).start().context("can't start the metrics thread")
}

/// The site at the address of `--metrics`.
struct Port {
    asked: Arc<MetricsSource>,
    scrapes: Jobs,
    probes: Jobs,
}

/// The source of a node's metrics. It asks the shards, and keeps costly results for the next
/// scrape.
pub struct MetricsSource {
    facts: NodeFacts,
    at: Mutex<Option<Instant>>,
    scraped: Mutex<Scraped>,
}

/// The results that one scrape keeps for the next.
struct Scraped {
    consumers: LastSeen,
    topics: TopicSizes,
    queues: Queues,
}

impl MetricsSource {
    /// Makes the source of a node's metrics, without any results so far.
    pub fn new(facts: NodeFacts) -> MetricsSource {
        let consumers = LastSeen::new(facts.security.tls.dialer());
        let scraped =
            Scraped { consumers, topics: TopicSizes::default(), queues: Queues::default() };
        MetricsSource { facts, at: Mutex::default(), scraped: Mutex::new(scraped) }
    }

    /// All metrics as `hutong top` reads them.
    pub fn snapshot(&self) -> Response {
        Response::ok("application/json", json::render(&self.page()))
    }

    /// Asks all shards at the same time, and waits no longer than one shard may take.
    fn ask_shards<T>(&self, question: fn(flume::Sender<T>) -> ShardQuestion) -> Vec<Option<T>> {
        let mut at = self.at.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(left) = at.map(|at| COLLECT_PAUSE.saturating_sub(at.elapsed())) {
            std::thread::sleep(left);
        }
        *at = Some(Instant::now());
        drop(at);
        let by = Instant::now() + SHARD_TIMEOUT;
        let asked: Vec<_> = self.facts.shards.iter().map(|shard| ask(shard, question)).collect();
        asked.into_iter().map(|answer| answer?.recv_deadline(by).ok()).collect()
    }

    fn page(&self) -> Page {
        let mut scraped = self.scraped.lock().unwrap_or_else(PoisonError::into_inner);
        let reports = self.ask_shards(ShardQuestion::Report);
        // Stuck shards aren't asked, since they would use up the time of the others.
        let shards = self.facts.shards.iter().zip(&reports);
        let shards: Vec<_> = shards.map(|(shard, report)| report.as_ref().map(|_| shard)).collect();
        let mut page = collect::page(&self.facts, &reports, scraped.consumers.now(&shards));
        scraped.topics.refresh(&shards);
        scraped.topics.report(&mut page);
        scraped.queues.refresh(&shards);
        scraped.queues.report(&mut page);
        page
    }
}

impl Site for Port {
    const CLIENT_TIMEOUT: Duration = Duration::from_secs(10);

    fn clients_max(&self) -> usize {
        METRICS_CLIENTS_MAX
    }

    async fn answer(&self, request: Request, call: Call) -> Response {
        if request.method != "GET" {
            return Response::only_get();
        }
        let asked = self.asked.clone();
        match request.path.as_str() {
            "/metrics" => {
                let scrape = move || Response::ok(text::CONTENT_TYPE, text::render(&asked.page()));
                self.scrapes.answer(&call, scrape).await
            }
            "/snapshot.json" => self.scrapes.answer(&call, move || asked.snapshot()).await,
            "/ready" => {
                let probe = move || ready::answer(&asked.ask_shards(ShardQuestion::Readiness));
                self.probes.answer(&call, probe).await
            }
            "/healthz" => Response::ok("text/plain", "ok\n".to_string()),
            "/" => Response::ok("text/plain", PATHS.to_string()),
            _ => Response::error(404, "there is /metrics\n"),
        }
    }
}

/// Asks a shard, unless it is stuck.
fn ask<T>(
    shard: &Mailbox,
    question: impl FnOnce(flume::Sender<T>) -> ShardQuestion,
) -> Option<flume::Receiver<T>> {
    if shard.len() >= SHARD_MAIL_MAX {
        return None;
    }
    let (reply, answer) = flume::bounded(1);
    shard.unbounded_send(ShardMail::Ask(question(reply))).ok().map(|()| answer)
}

#[cfg(test)]
mod tests;

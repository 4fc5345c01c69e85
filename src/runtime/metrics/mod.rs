//! Reports the node's metrics over HTTP, for Prometheus, `hutong top` or a load balancer.
//!
//! One thread does everything. It asks each shard through its mailbox, and the shard answers
//! between two turns. A shard that doesn't answer in time is reported as not up. [`families`] is
//! the list of all metrics, and [`collect`] fills in their values. [`lag`] finds out about consumer
//! groups. [`text`] and [`json`] are the two output formats, and [`http`] is the server.
//! [`pulses`] collects a few numbers of all nodes for the page.

use std::net::{SocketAddr, TcpListener};
use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow};

use crate::model::ids::GroupId;
use crate::runtime::access::NodeSecurity;
use crate::runtime::counters::Counters;
use crate::runtime::mesh::ShardMail;
use crate::runtime::metrics::collect::Page;
use crate::runtime::metrics::http::{Answer, Request, Response, Site};
use crate::runtime::metrics::lag::LastSeen;
use crate::runtime::metrics::topics::Topics;
use crate::shard::boundary::ends::EndsPart;
use crate::shard::peers::pulse::Pulse;
use crate::shard::report::lag::{OffsetsFrom, OffsetsPart};
use crate::shard::report::numbers::{ShardNumbers, TransactionNumbers};
use crate::shard::report::pulse::Surroundings;
use crate::shard::report::topics::{TopicsFrom, TopicsPart};

pub mod collect;
pub mod families;
pub mod http;
pub mod json;
pub mod lag;
pub mod process;
pub mod pulses;
mod security;
pub mod text;
mod topics;

/// How long a shard may take to answer before it counts as stuck.
const SHARD_TIMEOUT: Duration = Duration::from_secs(1);
/// A shard with this many unread messages isn't asked. It is stuck, and more messages would only
/// pile up.
const SHARD_MAIL_MAX: usize = 256;
/// The shortest time between two rounds of questions. So a client that asks without pause costs the
/// shards next to nothing.
const COLLECT_PAUSE: Duration = Duration::from_millis(10);

/// The report of a shard's thread.
#[derive(Debug)]
pub struct ShardReport {
    pub core: ShardNumbers,
    pub transactions: Vec<(GroupId, TransactionNumbers)>,
    pub counters: Counters,
    /// The CPU time that the thread has used.
    pub cpu: Duration,
}

/// A question to a shard.
#[derive(Debug)]
pub enum Question {
    /// Ask for the shard's counters.
    Report(flume::Sender<Box<ShardReport>>),
    /// See [`Shard::committed_offsets`](crate::shard::Shard::committed_offsets).
    Offsets(OffsetsFrom, flume::Sender<OffsetsPart>),
    /// See [`Shard::ends`](crate::shard::Shard::ends).
    Ends(GroupId, u32, flume::Sender<EndsAnswer>),
    /// See [`Shard::topic_sizes`](crate::shard::Shard::topic_sizes).
    Topics(TopicsFrom, flume::Sender<TopicsPart>),
    /// See [`Shard::pulse`](crate::shard::Shard::pulse).
    Pulse(flume::Sender<Pulse>),
    /// See [`Shard::surroundings`](crate::shard::Shard::surroundings).
    Surroundings(flume::Sender<Option<Surroundings>>),
}

/// The ends of a group's partitions. Or the address of the group's leader, if it has one.
type EndsAnswer = std::result::Result<EndsPart, Option<(String, u16)>>;

/// What is known about the node besides its shards.
#[derive(Clone, Debug)]
pub struct NodeFacts {
    pub node: u32,
    pub data_dir: PathBuf,
    pub shards: Vec<flume::Sender<ShardMail>>,
    pub security: NodeSecurity,
}

/// Binds the address that `--metrics` names. Returns the socket and the address.
///
/// # Errors
/// A message with the address, if it is in use or doesn't belong to this machine.
pub fn bind(address: SocketAddr) -> Result<(TcpListener, SocketAddr)> {
    let listener = TcpListener::bind(address).map_err(|error| {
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
    let consumers = LastSeen::new(facts.security.tls.dialer());
    let asked = Asked { facts, at: None, consumers, topics: Topics::default() };
    http::start("metrics", listener, asked).context("can't start the metrics thread")
}

type Reports = Vec<Option<Box<ShardReport>>>;

/// The node, and when its shards were last asked.
struct Asked {
    facts: NodeFacts,
    at: Option<Instant>,
    consumers: LastSeen,
    topics: Topics,
}

impl Asked {
    fn reports(&mut self) -> Reports {
        if let Some(left) = self.at.map(|at| COLLECT_PAUSE.saturating_sub(at.elapsed())) {
            std::thread::sleep(left);
        }
        let reports = ask_shards(&self.facts.shards);
        self.at = Some(Instant::now());
        reports
    }

    fn page(&mut self) -> Page {
        let reports = self.reports();
        // Stuck shards aren't asked, since they would use up the time of the others.
        let shards = self.facts.shards.iter().zip(&reports);
        let shards: Vec<_> = shards.map(|(shard, it)| it.as_ref().map(|_| shard)).collect();
        let mut page = collect::page(&self.facts, &reports, self.consumers.now(&shards));
        self.topics.refresh(&shards);
        self.topics.report(&mut page);
        page
    }
}

impl Site for Asked {
    const CLIENTS_MAX: usize = 16;
    const CLIENT_TIMEOUT: Duration = Duration::from_secs(10);

    fn answer(&mut self, request: Request) -> Answer {
        Answer::Now(match request.method.as_str() {
            "GET" => answer(&request.path, self),
            _ => Response::only_get(),
        })
    }
}

fn answer(path: &str, asked: &mut Asked) -> Response {
    match path {
        "/metrics" => Response::ok(text::CONTENT_TYPE, text::render(&asked.page())),
        "/snapshot.json" => Response::ok("application/json", json::render(&asked.page())),
        "/healthz" => Response::ok("text/plain", "ok\n".to_string()),
        "/ready" => ready(&asked.reports()),
        "/" => Response::ok(
            "text/plain",
            "hutong: /metrics for Prometheus, /snapshot.json for `hutong top`, /healthz, /ready\n"
                .to_string(),
        ),
        _ => Response::error(404, "there is /metrics\n"),
    }
}

/// Whether all shards serve and accept records.
fn ready(reports: &[Option<Box<ShardReport>>]) -> Response {
    let there = || reports.iter().flatten().map(|report| &report.core);
    let count = there().filter(|core| core.serving).count();
    let line = format!("{count} of {} shards serve\n", reports.len());
    let full = there().flat_map(|core| &core.groups).filter(|group| group.disk_full).count();
    match (count == reports.len(), full) {
        (true, 0) => Response::ok("text/plain", line),
        (_, 0) => Response::error(503, line),
        _ => {
            let why = format!(
                "{line}the disk is full: records for {full} groups are refused until there is \
                 room. Delete a topic, lower retention.bytes or retention.ms, or give the disk \
                 more space\n"
            );
            Response::error(503, why)
        }
    }
}

/// Asks all shards at the same time, and waits no longer than one shard may take.
fn ask_shards(shards: &[flume::Sender<ShardMail>]) -> Reports {
    let by = Instant::now() + SHARD_TIMEOUT;
    let asked: Vec<_> = shards.iter().map(|shard| ask(shard, Question::Report)).collect();
    asked.into_iter().map(|answer| answer?.recv_deadline(by).ok()).collect()
}

/// Asks a shard, unless it is stuck.
fn ask<T>(
    shard: &flume::Sender<ShardMail>,
    question: impl FnOnce(flume::Sender<T>) -> Question,
) -> Option<flume::Receiver<T>> {
    if shard.len() >= SHARD_MAIL_MAX {
        return None;
    }
    let (reply, answer) = flume::bounded(1);
    shard.send(ShardMail::Ask(question(reply))).ok().map(|()| answer)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runtime::metrics::lag::ConsumerGroups;

    #[test]
    fn a_shard_that_does_not_answer_is_told_of_and_not_buried() {
        let (stuck, inbox) = flume::unbounded();
        let (gone, _) = flume::unbounded();
        let facts = NodeFacts {
            node: 7,
            data_dir: std::env::temp_dir(),
            shards: vec![stuck, gone],
            security: NodeSecurity::default(),
        };
        assert!(ask_shards(&facts.shards).iter().all(Option::is_none));
        let consumers = ConsumerGroups::default();
        let page = collect::page(&facts, &ask_shards(&facts.shards), &consumers);
        let text = text::render(&page);
        assert!(text.contains("\nhutong_shard_up{shard=\"0\"} 0\n"), "{text}");
        assert!(text.contains("\nhutong_shard_up{shard=\"1\"} 0\n"), "{text}");
        let before = inbox.len();
        for _ in before..SHARD_MAIL_MAX {
            facts.shards[0].send(ShardMail::Shutdown).unwrap();
        }
        ask_shards(&facts.shards);
        assert_eq!(inbox.len(), SHARD_MAIL_MAX, "no more is asked of one who doesn't listen");
        let mut asked =
            Asked { facts, at: None, consumers: LastSeen::default(), topics: Topics::default() };
        let ready = answer("/ready", &mut asked);
        assert_eq!(ready.status, 503);
    }
}

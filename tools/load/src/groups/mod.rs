//! Consumer groups: how many offset commits per second a broker makes durable, and what the
//! heartbeats of many groups cost it.
//!
//! One thread talks to each group's coordinator. Both commands print a few lines at the end.

mod commits;
mod heartbeats;

pub use commits::{CommitsArgs, commits};
pub use heartbeats::{HeartbeatsArgs, heartbeats};

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use kafka_protocol::messages::DescribeGroupsRequest;

use crate::args::{Bootstrap, NewTopicArgs};
use crate::login::is_refusal;
use crate::net::links::Links;
use crate::process::cpu_of;
use hutong_client::connection::{Endpoint, check};
use hutong_client::group::coordinator::{GROUP_KEY, find, group_id};
use hutong_client::login::Login;
use hutong_client::records::retry::RetryTimeout;
use hutong_protocol::kafka::error_code::ErrorCode;

/// The topic that the groups subscribe to.
const TOPIC: &str = "hutong-load-groups";
/// How many groups one request names.
const FOUND_AT_ONCE: usize = 1000;
/// How long coordinators may take until they serve their groups.
const SERVED_TIMEOUT: Duration = Duration::from_secs(30);

/// Creates the topic unless it exists, names `count` groups, and returns them by their
/// coordinators. Waits until these serve the groups, because a broker that is asked for the first
/// time may have to create a topic for them.
fn groups(
    bootstrap: &Bootstrap,
    login: &Login,
    name: &str,
    count: usize,
) -> anyhow::Result<Vec<(Endpoint, Vec<String>)>> {
    let topic = bootstrap.topic(TOPIC, login.clone());
    topic.prepare(Some(NewTopicArgs { partitions: None, replication: -1 }))?;
    let mut cluster = topic.reach()?;
    let retry_timeout = RetryTimeout::new(SERVED_TIMEOUT, Arc::default(), |_| ());
    let all: Vec<String> = (0..count).map(|number| format!("{name}-{number}")).collect();
    let mut by_broker: BTreeMap<i32, Vec<String>> = BTreeMap::new();
    for some in all.chunks(FOUND_AT_ONCE) {
        let ids: Vec<&str> = some.iter().map(String::as_str).collect();
        let found = retry_timeout.retry(|| {
            let found = find(&mut cluster, GROUP_KEY, &ids)?;
            found.iter().try_for_each(|it| check(it.error_code, None)).map(|()| found)
        });
        for it in found.context("can't find the groups' coordinators")? {
            by_broker.entry(*it.node_id).or_default().push(it.key.to_string());
        }
    }
    // This gets the brokers' addresses.
    cluster.metadata(Some(&[]))?;
    let served = |(broker, ids): (i32, Vec<String>)| {
        let coordinator = cluster.dialer(broker)?.at;
        for some in ids.chunks(FOUND_AT_ONCE) {
            let ids = some.iter().map(|id| group_id(id)).collect();
            let request = DescribeGroupsRequest::default().with_groups(ids);
            let described = retry_timeout.retry(|| {
                let groups = cluster.broker(broker)?.send(&request)?.groups;
                let codes = groups.iter().map(|it| ErrorCode(it.error_code));
                let mut codes = codes.filter(|code| *code != ErrorCode::GROUP_ID_NOT_FOUND);
                codes.try_for_each(|code| check(code.code(), None))
            });
            described.with_context(|| format!("{coordinator} doesn't serve its groups"))?;
        }
        Ok((coordinator, ids))
    };
    by_broker.into_iter().map(served).collect()
}

/// Makes one more connection, and returns the number of its link.
fn connect(links: &mut Links, at: &Endpoint) -> anyhow::Result<usize> {
    let count = links.len();
    links.connect(at).map_err(|error| match is_refusal(&error) {
        true => error,
        false => error.context(format!("connection {count} (`ulimit -n` bounds their number)")),
    })
}

/// Sends a frame at once.
fn send(links: &mut Links, link: usize, frame: &[u8]) {
    if let Some(connection) = links.up(link) {
        connection.put(frame);
    }
    links.flush(link);
}

/// Like [`Links::hear`], but the first link that breaks ends the run.
fn hear(
    links: &mut Links,
    timeout: Duration,
    take: impl FnMut(usize, &[u8]) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    links.hear(timeout, take)?;
    match links.next_broken().map(|broken| broken.cause) {
        Some(cause) if cause.is::<io::Error>() => Err(cause.context("the broker broke off")),
        Some(cause) => Err(cause),
        None => Ok(()),
    }
}

/// Measures how much of a core the broker uses.
struct Cpu(Option<(u32, Duration)>);

impl Cpu {
    fn begin(pid: Option<u32>) -> anyhow::Result<Cpu> {
        Ok(Cpu(pid.map(|pid| Ok::<_, anyhow::Error>((pid, cpu_of(pid)?))).transpose()?))
    }

    /// The result as a line for people. It is empty if no process id was given.
    fn end(&self, took: Duration) -> anyhow::Result<String> {
        let Some((pid, before)) = self.0 else { return Ok(String::new()) };
        let used = cpu_of(pid)?.saturating_sub(before);
        let share = 100.0 * used.as_secs_f64() / took.as_secs_f64();
        Ok(format!("the broker used {share:.1} % of a core\n"))
    }
}

//! Consumer groups: how many offset commits per second a broker makes durable, and what the
//! heartbeats of many groups cost it.
//!
//! One thread talks to each group's coordinator. Both commands print a few lines at the end.

mod commits;
mod heartbeats;
mod wire;

pub use commits::{CommitsArgs, commits};
pub use heartbeats::{HeartbeatsArgs, heartbeats};

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use kafka_protocol::messages::{DescribeGroupsRequest, FindCoordinatorRequest, GroupId};
use kafka_protocol::protocol::StrBytes;

use crate::process::cpu_of;
use crate::routes::{ANSWER_TIMEOUT, TopicWish, prepare};
use hutong_client::cluster::text;
use hutong_client::connection::{Connection, Endpoint, explained};
use hutong_client::login::Login;
use hutong_protocol::kafka::error_code::ErrorCode;

/// The topic that the groups subscribe to.
const TOPIC: &str = "hutong-load-groups";
/// How many groups one request names.
const FOUND_AT_ONCE: usize = 1000;
/// The error codes of a coordinator that is still loading its groups, isn't available yet, or has
/// just moved.
const NOT_YET: [ErrorCode; 3] = [
    ErrorCode::COORDINATOR_LOAD_IN_PROGRESS,
    ErrorCode::COORDINATOR_NOT_AVAILABLE,
    ErrorCode::NOT_COORDINATOR,
];
/// How long coordinators may take until they serve their groups, and the pause between two
/// requests.
const SERVED_TIMEOUT: Duration = Duration::from_secs(30);
const ASKED_AGAIN: Duration = Duration::from_millis(200);

/// Creates the topic with one partition, unless it exists.
fn create_topic(brokers: &[Endpoint], login: &Login) -> anyhow::Result<()> {
    let wish = TopicWish {
        brokers: brokers.to_vec(),
        login: login.clone(),
        name: TOPIC.to_owned(),
        partitions: None,
        create: true,
        replication: -1,
    };
    prepare(&wish).map(drop)
}

/// Names `count` groups and returns them by their coordinators. Waits until these serve the groups,
/// because a broker that is asked for the first time may have to create a topic for them.
fn groups(
    brokers: &[Endpoint],
    login: &Login,
    name: &str,
    count: usize,
) -> anyhow::Result<Vec<(Endpoint, Vec<String>)>> {
    let all: Vec<String> = (0..count).map(|number| format!("{name}-{number}")).collect();
    let mut found: BTreeMap<(String, u16), Vec<String>> = BTreeMap::new();
    let mut connection = Connection::open_first_as(brokers, ANSWER_TIMEOUT, login)?;
    let patience = Instant::now() + SERVED_TIMEOUT;
    for some in all.chunks(FOUND_AT_ONCE) {
        let keys: Vec<StrBytes> = some.iter().map(|id| text(id)).collect();
        let request = FindCoordinatorRequest::default().with_coordinator_keys(keys);
        let coordinators = try_until(patience, || {
            let answer = connection.send(&request)?;
            let codes = answer.coordinators.iter().map(|it| it.error_code);
            Ok((first_error(codes), answer.coordinators))
        });
        for coordinator in coordinators.context("can't find the groups' coordinators")? {
            let port = u16::try_from(coordinator.port).context("a port that is none")?;
            let at = (coordinator.host.to_string(), port);
            found.entry(at).or_default().push(coordinator.key.to_string());
        }
    }
    let found = found.into_iter().map(|((host, port), ids)| (Endpoint { host, port }, ids));
    let found: Vec<(Endpoint, Vec<String>)> = found.collect();
    for (coordinator, ids) in &found {
        let mut connection = Connection::open_as(coordinator, ANSWER_TIMEOUT, login)?;
        for some in ids.chunks(FOUND_AT_ONCE) {
            let ids = some.iter().map(|id| GroupId(text(id))).collect();
            let request = DescribeGroupsRequest::default().with_groups(ids);
            try_until(patience, || {
                let answer = connection.send(&request)?;
                let codes = answer.groups.iter().map(|it| it.error_code);
                let codes = codes.filter(|code| ErrorCode(*code) != ErrorCode::GROUP_ID_NOT_FOUND);
                Ok((first_error(codes), ()))
            })
            .context(format!("{coordinator} doesn't serve its groups"))?;
        }
    }
    Ok(found)
}

fn first_error(mut codes: impl Iterator<Item = i16>) -> i16 {
    codes.find(|code| *code != 0).unwrap_or(0)
}

/// Repeats the request until `patience` is over, as long as the coordinator isn't available yet.
fn try_until<T>(
    patience: Instant,
    mut ask: impl FnMut() -> anyhow::Result<(i16, T)>,
) -> anyhow::Result<T> {
    loop {
        match ask()? {
            (0, found) => return Ok(found),
            (code, _) if NOT_YET.contains(&ErrorCode(code)) && Instant::now() < patience => {
                std::thread::sleep(ASKED_AGAIN);
            }
            (code, _) => bail!(explained(code)),
        }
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

//! The topic of a run: finds or creates it, and asks for its offsets. All of this blocks.

use std::time::{Duration, Instant};
use std::{slice, thread};

use anyhow::{Context, bail, ensure};
use kafka_protocol::messages::CreateTopicsRequest;
use kafka_protocol::messages::create_topics_request::CreatableTopic;

use crate::args::NewTopicArgs;
use crate::login::Denied;
use crate::offsets::End;
use crate::routes::Routes;
use hutong_client::cluster::{Cluster, topic};
use hutong_client::connection::{Endpoint, error_name};
use hutong_client::login::Login;
use hutong_client::topic::offsets::at_time;
use hutong_protocol::kafka::error_code::ErrorCode;

/// How long to wait for a response about the cluster.
pub const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a new topic may take until it has its leaders.
const LEADERS_TIMEOUT: Duration = Duration::from_secs(30);
/// The pause between two tries.
pub const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// The topic that a workload needs.
#[derive(Clone, Debug, Default)]
pub struct Topic {
    /// Any brokers of the cluster. The first that answers is asked.
    pub brokers: Vec<Endpoint>,
    pub login: Login,
    pub name: String,
}

impl Topic {
    /// Connects to the cluster.
    ///
    /// # Errors
    /// A message that says why the last broker couldn't be reached.
    pub fn reach(&self) -> anyhow::Result<Cluster> {
        Cluster::connect_as(&self.brokers, ANSWER_TIMEOUT, &self.login)
    }

    /// The leaders, as this cluster's broker knows them. `None` if it doesn't know the topic.
    ///
    /// # Errors
    /// A message that names the broker, or the missing right.
    pub fn look_up(&self, cluster: &mut Cluster) -> anyhow::Result<Option<Routes>> {
        let metadata = cluster.metadata(Some(slice::from_ref(&self.name)))?;
        let mut codes = metadata.topics.iter().map(|topic| ErrorCode(topic.error_code));
        ensure!(codes.all(|code| code != ErrorCode::TOPIC_AUTHORIZATION_FAILED), Denied::DESCRIBE);
        Ok(Routes::of(cluster, &metadata))
    }

    /// Finds the topic, or creates it as `new` says. Waits until each partition has a leader that
    /// knows about it.
    ///
    /// # Errors
    /// A message, if no broker can be reached, the topic can't be created, or it has another number
    /// of partitions.
    pub fn prepare(&self, new: Option<NewTopicArgs>) -> anyhow::Result<Routes> {
        let mut cluster = self.reach()?;
        let name = &self.name;
        let mut created = false;
        let deadline = Instant::now() + LEADERS_TIMEOUT;
        loop {
            match self.look_up(&mut cluster)? {
                Some(routes) if routes.is_complete() => {
                    let have = routes.partitions();
                    let want = new.and_then(|new| new.partitions);
                    if let Some(want) = want.filter(|want| *want as usize != have) {
                        bail!(
                            "topic {name} has {have} partition{}, not {want}; choose another \
                             --topic, or leave --partitions out",
                            if have == 1 { "" } else { "s" },
                        );
                    }
                    // For a while, Kafka names the leaders of a new topic before these brokers know
                    // about it themselves.
                    match created.then(|| self.offsets(&mut cluster, have, End::End)) {
                        None | Some(Ok(_)) => return Ok(routes),
                        Some(Err(error)) if Instant::now() > deadline => return Err(error),
                        Some(Err(_)) => {}
                    }
                }
                Some(_) => {}
                None if created => {}
                None => {
                    created = self.create(&mut cluster, new.with_context(|| self.missing())?)?
                }
            }
            ensure!(Instant::now() <= deadline, self.leaderless());
            thread::sleep(RETRY_PAUSE);
        }
    }

    /// Says that the cluster doesn't know the topic.
    pub fn missing(&self) -> String {
        format!("there is no topic {}", self.name)
    }

    /// Says that some partitions have no leader.
    pub fn leaderless(&self) -> String {
        format!("topic {} has no leader for some partitions yet; is the cluster up?", self.name)
    }

    /// Returns false if the topic must be requested again, because the controller is moving.
    fn create(&self, cluster: &mut Cluster, new: NewTopicArgs) -> anyhow::Result<bool> {
        if cluster.controller_id().is_err() {
            return Ok(false);
        }
        let creatable = CreatableTopic::default()
            .with_name(topic(&self.name))
            .with_num_partitions(new.partitions.unwrap_or(1))
            .with_replication_factor(new.replication);
        let request = CreateTopicsRequest::default()
            .with_topics(vec![creatable])
            .with_timeout_ms(LEADERS_TIMEOUT.as_millis() as i32);
        let mut answer = cluster.ask_controller(&request, |answer| {
            answer.topics.iter().map(|topic| topic.error_code).collect()
        })?;
        let topic = answer.topics.pop().unwrap_or_default();
        match ErrorCode(topic.error_code) {
            ErrorCode::NONE | ErrorCode::TOPIC_ALREADY_EXISTS => Ok(true),
            ErrorCode::NOT_CONTROLLER | ErrorCode::REQUEST_TIMED_OUT => Ok(false),
            ErrorCode::TOPIC_AUTHORIZATION_FAILED => bail!(Denied::CREATE),
            ErrorCode(code) => {
                let why = topic.error_message.map(|text| format!(": {text}")).unwrap_or_default();
                bail!("can't create topic {}: {}{why}", self.name, error_name(code))
            }
        }
    }

    /// The first or the last offset of each of so many partitions, as its present leader says.
    ///
    /// # Errors
    /// A message about the first partition that can't be asked.
    pub fn offsets(
        &self,
        cluster: &mut Cluster,
        partitions: usize,
        end: End,
    ) -> anyhow::Result<Vec<i64>> {
        let name = &self.name;
        let key = topic(&self.name);
        let topics = cluster.metadata(Some(slice::from_ref(name)))?.topics;
        ensure!(topics.first().is_some_and(|topic| topic.error_code == 0), self.missing());
        let mut found = at_time(cluster, &topics, end as i64);
        let offset = |number| match found.remove(&(key.clone(), number)) {
            Some(Ok(Some(offset))) => Ok(offset),
            Some(Ok(None)) => bail!("nobody knows partition {number} of {name}"),
            Some(Err(why)) => bail!("partition {number} of {name} can't tell its offsets: {why}"),
            None => bail!("partition {number} of {name} has no leader"),
        };
        (0..partitions as i32).map(offset).collect()
    }
}

/// Repeats a question to the leaders until it is answered, because they can move at any moment.
///
/// # Errors
/// The last failure, after `LEADERS_TIMEOUT`.
pub fn patiently<T>(mut ask: impl FnMut() -> anyhow::Result<T>) -> anyhow::Result<T> {
    let deadline = Instant::now() + LEADERS_TIMEOUT;
    loop {
        match ask() {
            Err(_) if Instant::now() < deadline => thread::sleep(RETRY_PAUSE),
            result => return result,
        }
    }
}

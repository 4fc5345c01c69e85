//! Finds out which broker leads which partition, and does everything else that must wait for a
//! response.
//!
//! Workers never block. A thread of its own makes connections, asks for the leaders, and passes the
//! results to them.

use std::collections::BTreeMap;
use std::net::{TcpStream, ToSocketAddrs};
use std::time::{Duration, Instant};
use std::{slice, thread};

use anyhow::{Context, anyhow, bail};
use kafka_protocol::messages::create_topics_request::CreatableTopic;
use kafka_protocol::messages::{CreateTopicsRequest, MetadataResponse};

use crate::login::Denied;
use crate::offsets::{End, offsets};
use hutong_client::cluster::{Cluster, topic};
use hutong_client::connection::{Endpoint, error_name};
use hutong_client::login::Login;
use hutong_protocol::kafka::error_code::ErrorCode;

/// How long to wait for a response about the cluster.
pub const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);
/// How long to wait for a TCP connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a new topic may take until it has its leaders.
const LEADERS_TIMEOUT: Duration = Duration::from_secs(30);
/// The pause between two tries.
pub const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// How long a broker may be unreachable before the run gives up.
pub const GIVE_UP_AFTER: Duration = Duration::from_secs(10);

/// The topic that a workload needs.
#[derive(Clone, Debug)]
pub struct TopicWish {
    /// Any brokers of the cluster. The first that answers is asked.
    pub brokers: Vec<Endpoint>,
    pub login: Login,
    pub name: String,
    /// How many partitions the topic is created with, or must have. `None` means one, or as many as
    /// it has.
    pub partitions: Option<i32>,
    /// Whether it may be created.
    pub create: bool,
    /// How many replicas each partition gets if the topic is created. -1 means the broker's
    /// default.
    pub replication: i16,
}

/// Which partitions a client uses. Clients are spread evenly over the brokers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Share {
    /// All partitions that its broker leads, as for producers.
    All { client: usize },
    /// A part of these partitions that none of the other clients has, as for consumers. There are
    /// `of` clients.
    Part { client: usize, of: usize },
}

/// The leaders of a topic's partitions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Routes {
    /// For each partition, the broker that leads it.
    leaders: Vec<Option<Endpoint>>,
    /// For each partition, the leader's epoch. It is -1 if the broker doesn't say.
    epochs: Vec<i32>,
}

impl Routes {
    /// A topic of one partition, which this broker leads.
    pub fn to_one(broker: Endpoint) -> Routes {
        Routes { leaders: vec![Some(broker)], epochs: vec![0] }
    }

    /// How many partitions the topic has.
    pub fn partitions(&self) -> usize {
        self.leaders.len()
    }

    /// The broker that leads this partition.
    pub fn leader(&self, partition: u32) -> Option<&Endpoint> {
        self.leaders.get(partition as usize)?.as_ref()
    }

    /// These leaders, but with the leader from `known` where that is newer. A broker that is cut
    /// off from the others still names the old leaders.
    pub fn or_newer(mut self, known: &Routes) -> Routes {
        for partition in 0..self.partitions().min(known.partitions()) {
            if known.epochs[partition] > self.epochs[partition] {
                self.epochs[partition] = known.epochs[partition];
                self.leaders[partition].clone_from(&known.leaders[partition]);
            }
        }
        self
    }

    /// The partitions that a broker leads.
    pub fn led_by(&self, broker: &Endpoint) -> impl Iterator<Item = u32> {
        let leads = move |leader: &Option<Endpoint>| leader.as_ref() == Some(broker);
        let led = self.leaders.iter().enumerate().filter(move |(_, leader)| leads(leader));
        led.map(|(partition, _)| partition as u32)
    }

    /// The brokers that lead partitions, each once, in the order of their first partitions.
    pub fn brokers(&self) -> Vec<&Endpoint> {
        let mut brokers: Vec<&Endpoint> = Vec::new();
        for leader in self.leaders.iter().flatten() {
            if !brokers.contains(&leader) {
                brokers.push(leader);
            }
        }
        brokers
    }

    /// The `known` brokers, and behind them all others that lead partitions.
    pub fn and_brokers(&self, known: &[Endpoint]) -> Vec<Endpoint> {
        let others = self.brokers().into_iter().filter(|broker| !known.contains(broker));
        known.iter().chain(others).cloned().collect()
    }

    /// A client's broker, and the partitions that it uses there. `None` if no partition has a
    /// leader.
    pub fn pick(&self, share: Share) -> Option<(Endpoint, Vec<u32>)> {
        match share {
            Share::All { client } => self.share(client),
            Share::Part { client, of } => {
                let (broker, led) = self.share(client)?;
                let brokers = self.brokers().len();
                let here = of.saturating_sub(client % brokers).div_ceil(brokers).max(1);
                let mine = led.into_iter().skip(client / brokers).step_by(here).collect();
                Some((broker, mine))
            }
        }
    }

    /// The broker of client number `client`, and the partitions that it sends to. Clients are
    /// spread evenly over the brokers, and each sends to all partitions that its broker leads.
    /// `None` if no partition has a leader.
    pub fn share(&self, client: usize) -> Option<(Endpoint, Vec<u32>)> {
        let brokers = self.brokers();
        let broker = (*brokers.get(client % brokers.len().max(1))?).clone();
        let partitions = self.led_by(&broker).collect();
        Some((broker, partitions))
    }
}

/// Finds or creates the topic, and waits until each partition has a leader that knows about it.
///
/// # Errors
/// A message, if no broker can be reached, the topic can't be created, or it has another number of
/// partitions.
pub fn prepare(wish: &TopicWish) -> anyhow::Result<Routes> {
    let mut cluster = reach(&wish.brokers, &wish.login)?;
    let mut created = false;
    let deadline = Instant::now() + LEADERS_TIMEOUT;
    loop {
        let metadata = cluster.metadata(Some(std::slice::from_ref(&wish.name)))?;
        if metadata
            .topics
            .iter()
            .any(|topic| ErrorCode(topic.error_code) == ErrorCode::TOPIC_AUTHORIZATION_FAILED)
        {
            bail!(Denied::DESCRIBE);
        }
        match routes_of(&metadata, &wish.name) {
            Some(routes) if routes.leaders.iter().all(Option::is_some) => {
                let (have, want) = (routes.partitions(), wish.partitions);
                if want.is_some_and(|want| want as usize != have) {
                    bail!(
                        "topic {} has {have} partition{}, not {}; choose another --topic, or \
                         leave --partitions out",
                        wish.name,
                        if have == 1 { "" } else { "s" },
                        want.unwrap_or_default()
                    );
                }
                // For a while, Kafka names the leaders of a new topic before these brokers know
                // about it themselves.
                match created.then(|| offsets(wish, &routes, End::End)) {
                    None | Some(Ok(_)) => return Ok(routes),
                    Some(Err(error)) if Instant::now() > deadline => return Err(error),
                    Some(Err(_)) => {}
                }
            }
            Some(_) => {}
            None if created => {}
            None if !wish.create => bail!("there is no topic {}", wish.name),
            None => created = create(&mut cluster, wish)?,
        }
        if Instant::now() > deadline {
            bail!("topic {} has no leader for some partitions yet; is the cluster up?", wish.name);
        }
        thread::sleep(RETRY_PAUSE);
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

/// The leaders of a topic, as this broker knows them. `None` if it doesn't know the topic.
///
/// # Errors
/// A message that names the broker.
pub fn look_up(
    broker: &Endpoint,
    login: &Login,
    name: &str,
    timeout: Duration,
) -> anyhow::Result<Option<Routes>> {
    let metadata = Cluster::connect_as(slice::from_ref(broker), timeout, login)?
        .metadata(Some(&[name.to_owned()]))?;
    Ok(routes_of(&metadata, name))
}

/// Connects to a cluster through the first of these brokers that answers.
///
/// # Errors
/// A message that says why the last broker couldn't be reached.
pub fn reach(brokers: &[Endpoint], login: &Login) -> anyhow::Result<Cluster> {
    Cluster::connect_as(brokers, ANSWER_TIMEOUT, login)
}

/// Returns false if the topic must be requested again, because the controller is moving.
fn create(cluster: &mut Cluster, wish: &TopicWish) -> anyhow::Result<bool> {
    if cluster.controller_id().is_err() {
        return Ok(false);
    }
    let creatable = CreatableTopic::default()
        .with_name(topic(&wish.name))
        .with_num_partitions(wish.partitions.unwrap_or(1))
        .with_replication_factor(wish.replication);
    let request = CreateTopicsRequest::default()
        .with_topics(vec![creatable])
        .with_timeout_ms(LEADERS_TIMEOUT.as_millis() as i32);
    let answer = cluster.ask_controller(&request, |answer| {
        answer.topics.iter().map(|topic| topic.error_code).collect()
    })?;
    for topic in answer.topics {
        if ErrorCode(topic.error_code) == ErrorCode::TOPIC_AUTHORIZATION_FAILED {
            bail!(Denied::CREATE);
        }
        if [ErrorCode::NOT_CONTROLLER, ErrorCode::REQUEST_TIMED_OUT]
            .contains(&ErrorCode(topic.error_code))
        {
            return Ok(false);
        }
        if topic.error_code != 0 && ErrorCode(topic.error_code) != ErrorCode::TOPIC_ALREADY_EXISTS {
            let why = topic.error_message.map(|text| format!(": {text}")).unwrap_or_default();
            bail!("can't create topic {}: {}{why}", wish.name, error_name(topic.error_code));
        }
    }
    Ok(true)
}

fn routes_of(metadata: &MetadataResponse, name: &str) -> Option<Routes> {
    let brokers: BTreeMap<i32, Endpoint> = metadata
        .brokers
        .iter()
        .filter_map(|broker| {
            let port = u16::try_from(broker.port).ok()?;
            Some((*broker.node_id, Endpoint { host: broker.host.to_string(), port }))
        })
        .collect();
    let wanted = |topic: &&_| {
        let topic: &kafka_protocol::messages::metadata_response::MetadataResponseTopic = topic;
        topic.name.as_ref().is_some_and(|found| found.as_str() == name)
    };
    let topic = metadata.topics.iter().find(wanted)?;
    if topic.partitions.is_empty() {
        return None;
    }
    let mut leaders = vec![None; topic.partitions.len()];
    let mut epochs = vec![-1; topic.partitions.len()];
    for partition in &topic.partitions {
        let number = usize::try_from(partition.partition_index).ok()?;
        *leaders.get_mut(number)? = brokers.get(&*partition.leader_id).cloned();
        epochs[number] = partition.leader_epoch;
    }
    Some(Routes { leaders, epochs })
}

/// Connects to a broker. Tries each address of its name.
///
/// # Errors
/// A message that names the broker.
pub fn connect(at: &Endpoint) -> anyhow::Result<TcpStream> {
    let mut failure = None;
    let addresses = (at.host.as_str(), at.port)
        .to_socket_addrs()
        .with_context(|| format!("can't find {at}"))?;
    for address in addresses {
        match TcpStream::connect_timeout(&address, CONNECT_TIMEOUT) {
            Ok(stream) => return Ok(stream),
            Err(error) => failure = Some(error),
        }
    }
    let error = failure.map_or(anyhow!("the name has no address"), Into::into);
    Err(error.context(format!("can't reach {at}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_partition_has_one_consumer_and_all_producers_of_its_broker() {
        let broker = |port| Endpoint { host: "localhost".into(), port };
        for (brokers, partitions, clients) in [(1, 1, 1), (1, 7, 3), (3, 16, 7), (2, 5, 9)] {
            let leaders = (0..partitions).map(|p| Some(broker(p as u16 % brokers))).collect();
            let routes = Routes { leaders, epochs: vec![0; partitions] };
            let (mut parts, mut all) = (vec![0; partitions], vec![0; partitions]);
            for client in 0..clients {
                let (at, part) = routes.pick(Share::Part { client, of: clients }).unwrap();
                let whole = routes.pick(Share::All { client }).unwrap();
                assert_eq!(whole.0, at);
                part.iter().for_each(|&p| parts[p as usize] += 1);
                whole.1.iter().for_each(|&p| all[p as usize] += 1);
                assert!(part.iter().all(|p| whole.1.contains(p)));
            }
            assert!(parts.iter().all(|&n| n == 1), "{brokers} {partitions} {clients}: {parts:?}");
            assert!(all.iter().all(|&n| n >= 1));
        }
    }

    #[test]
    fn a_newer_leader_is_not_forgotten_for_an_older_one() {
        let at = |port| Some(Endpoint { host: "localhost".into(), port });
        let known = Routes { leaders: vec![at(1), at(1), None], epochs: vec![3, 3, 4] };
        let told = Routes { leaders: vec![at(2), at(2), at(2)], epochs: vec![2, 4, 3] };
        let expected = Routes { leaders: vec![at(1), at(2), None], epochs: vec![3, 4, 4] };
        assert_eq!(told.or_newer(&known), expected);
    }
}

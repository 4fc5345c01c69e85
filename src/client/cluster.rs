//! A Kafka cluster as its clients see it: who its brokers are, and which of them to ask.
//!
//! Admin requests go to the controller, and requests for offsets go to the partitions' leaders.
//! Both can move meanwhile. So when a broker says that it is the wrong one, the cluster is asked
//! for its metadata again.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::{Context, anyhow, bail};
use clap::Args;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::{MetadataRequest, MetadataResponse, TopicName};
use kafka_protocol::protocol::Request;

use super::login::{Login, LoginArgs};
use crate::connection::{Connection, Endpoint, in_words};
use hutong_protocol::kafka::admin_fields::UP_TO_DATE_TAG;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::kafka::mirror::SOURCE_TAG;
use hutong_protocol::kafka::replica_fields::REASSIGNMENT_TAG;
pub use hutong_protocol::kafka::text;
use hutong_protocol::model::units::seconds;
use hutong_protocol::security::scram::Hash;
use hutong_protocol::security::secret::Secret;

/// How many attempts are made to find the controller, which may be changing in an election.
const CONTROLLER_TRIES: u32 = 6;

/// The pause before the second attempt to find the controller. It grows with each attempt.
const CONTROLLER_PAUSE: Duration = Duration::from_millis(150);

// The options that say how to reach a cluster. This is no doc comment, because clap would show it
// instead of the command's own description.
#[derive(Debug, Args)]
pub struct ConnectArgs {
    /// Brokers of the cluster, any of them; the first that answers is asked about the others
    #[arg(
        long,
        global = true,
        value_name = "HOST:PORT,...",
        default_value = "127.0.0.1:9092",
        value_delimiter = ','
    )]
    bootstrap: Vec<Endpoint>,
    /// How long to wait for each answer
    #[arg(long, global = true, value_name = "SECONDS", default_value_t = 15,
          value_parser = seconds::<1, 3600>)]
    timeout: u64,
    #[command(flatten)]
    login: LoginArgs,
}

impl ConnectArgs {
    /// Connects and logs in.
    pub fn connect(&self) -> anyhow::Result<Cluster> {
        self.connector()?()
    }

    /// Connects and logs in. If the command `makes_changes`, it also turns to a broker with current
    /// metadata, because the command decides by what it reads.
    pub fn connect_for(&self, makes_changes: bool) -> anyhow::Result<Cluster> {
        let mut cluster = self.connect()?;
        if makes_changes {
            cluster.turn_to_up_to_date()?;
        }
        Ok(cluster)
    }

    /// A function that connects and logs in. A password is only asked for once.
    pub fn connector(&self) -> anyhow::Result<impl Fn() -> anyhow::Result<Cluster>> {
        let login = self.login.login()?;
        Ok(move || Cluster::connect_as(&self.bootstrap, self.timeout(), &login))
    }

    /// The brokers that are asked first.
    pub fn bootstrap(&self) -> &[Endpoint] {
        &self.bootstrap
    }

    /// The options of the login.
    pub fn login_args(&self) -> &LoginArgs {
        &self.login
    }

    /// How long to wait for each answer.
    pub fn timeout(&self) -> Duration {
        Duration::from_secs(self.timeout)
    }
}

/// Connections to a cluster, made when first needed.
pub struct Cluster {
    timeout: Duration,
    login: Login,
    bootstrap: Vec<Endpoint>,
    seed: Connection,
    connections: BTreeMap<i32, Connection>,
    brokers: BTreeMap<i32, Endpoint>,
    /// The addresses to use for some brokers instead of those that they advertise, by broker id.
    detours: BTreeMap<i32, Endpoint>,
    controller: Option<i32>,
}

impl Cluster {
    /// Connects to the first of these brokers that answers, with TLS and SASL as `login` has them.
    pub fn connect_as(
        bootstrap: &[Endpoint],
        timeout: Duration,
        login: &Login,
    ) -> anyhow::Result<Cluster> {
        let seed = Connection::open_first_as(bootstrap, timeout, login)?;
        Ok(Cluster {
            timeout,
            login: login.clone(),
            bootstrap: bootstrap.to_vec(),
            seed,
            connections: BTreeMap::new(),
            brokers: BTreeMap::new(),
            detours: BTreeMap::new(),
            controller: None,
        })
    }

    /// Connects to the same cluster again, for another thread.
    pub fn another(&self) -> anyhow::Result<Cluster> {
        let known = Vec::from_iter(self.bootstrap.iter().chain(self.brokers.values()).cloned());
        Cluster::connect_as(&known, self.timeout, &self.login)
    }

    /// The login of all connections.
    pub fn login(&self) -> &Login {
        &self.login
    }

    /// The user as whom this client has logged in with a password.
    pub fn user(&self) -> Option<&str> {
        self.login.user()
    }

    /// Checks whether a user can log in with this password by both SCRAM mechanisms. Returns `None`
    /// unless this client has itself logged in with a password.
    pub fn takes_password(&self, user: &str, password: &Secret) -> anyhow::Result<Option<bool>> {
        for hash in Hash::ALL {
            let Some(login) = self.login.for_user(hash, user, password.clone()) else {
                return Ok(None);
            };
            match Connection::open_as(&self.seed.at, self.timeout, &login) {
                Err(error) if error.is_refusal() => return Ok(Some(false)),
                opened => drop(opened?),
            }
        }
        Ok(Some(true))
    }

    /// Makes later metadata requests go to a broker that knows of all changes. A node that was
    /// removed or is cut off still answers, but with out-of-date metadata.
    pub fn turn_to_up_to_date(&mut self) -> anyhow::Result<()> {
        let request = up_to_date_request();
        // Kafka doesn't say whether its metadata is current, so a response without the field is
        // accepted.
        let will_do = |answer: MetadataResponse| {
            answer.unknown_tagged_fields.get(&UP_TO_DATE_TAG).is_none_or(|told| told[..] == [1])
        };
        let began = Instant::now();
        let mut failure = None;
        for tried in 1..=CONTROLLER_TRIES {
            let first = self.send_metadata(&request).map(will_do);
            if matches!(first, Ok(true)) {
                return Ok(());
            }
            // The other brokers are asked in turn. Each response updates the list of brokers to
            // try, and says which is the controller.
            let mut asked = vec![self.seed.at.clone()];
            while began.elapsed() < 2 * self.timeout
                && let Some(at) = self.next_to_ask(&asked)
            {
                let opened = match self.controller.map(|id| self.dialer(id)) {
                    Some(Ok(dialer)) if dialer.at == at => {
                        dialer.open().map_err(|why| failure = Some(why))
                    }
                    _ => Connection::open_as(&at, self.timeout, &self.login).map_err(drop),
                };
                asked.push(at);
                let Ok(other) = opened else { continue };
                self.seed = other;
                if self.send_metadata(&request).is_ok_and(will_do) {
                    return Ok(());
                }
            }
            if self.seed.broken_at().is_some() {
                first?;
            }
            std::thread::sleep(CONTROLLER_PAUSE * tried);
        }
        Err(failure.unwrap_or_else(|| anyhow!("the cluster has no controller now")))
    }

    fn next_to_ask(&self, asked: &[Endpoint]) -> Option<Endpoint> {
        let controller = self.controller.and_then(|id| self.brokers.get(&id));
        let mut known = controller.into_iter().chain(&self.bootstrap).chain(self.brokers.values());
        known.find(|at| !asked.contains(at)).cloned()
    }

    /// Runs `ask` with a shorter timeout for metadata requests, and then restores the usual one.
    pub fn hurried<T>(&mut self, timeout: Duration, ask: impl FnOnce(&mut Cluster) -> T) -> T {
        let usual = self.timeout;
        let short = usual.min(timeout);
        self.timeout = short;
        self.seed.timeout = short;
        let answer = ask(self);
        self.timeout = usual;
        self.seed.timeout = usual;
        answer
    }

    /// Asks for these topics, or for all, and remembers the brokers that the answer names.
    pub fn metadata(&mut self, topics: Option<&[String]>) -> anyhow::Result<MetadataResponse> {
        // Looking at a topic must not create it.
        self.ask_metadata(topics, false)
    }

    /// Like [`metadata`](Cluster::metadata). With `create`, the cluster may make missing topics.
    pub(crate) fn ask_metadata(
        &mut self,
        topics: Option<&[String]>,
        create: bool,
    ) -> anyhow::Result<MetadataResponse> {
        self.send_metadata(&metadata_request(topics, create))
    }

    /// Sends a Metadata request that the caller has built, and remembers the brokers and the
    /// controller that the response names.
    pub(crate) fn send_metadata(
        &mut self,
        request: &MetadataRequest,
    ) -> anyhow::Result<MetadataResponse> {
        self.replace_broken_seed()?;
        let answer = self.seed.metadata(request)?;
        if answer.error_code != 0 {
            bail!("the cluster can't tell its topics: {}", in_words(answer.error_code));
        }
        for broker in &answer.brokers {
            let port = u16::try_from(broker.port)
                .with_context(|| format!("broker {} has port {}", *broker.node_id, broker.port))?;
            let endpoint = Endpoint { host: broker.host.to_string(), port };
            let known = self.brokers.insert(*broker.node_id, endpoint.clone());
            if known.is_some_and(|known| known != endpoint) {
                self.connections.remove(&*broker.node_id);
            }
        }
        self.controller = Some(*answer.controller_id).filter(|&id| id >= 0);
        Ok(answer)
    }

    /// Turns to another broker if the one that tells the metadata has failed.
    fn replace_broken_seed(&mut self) -> anyhow::Result<()> {
        let Some(failed) = self.seed.broken_at() else { return Ok(()) };
        let brokers = self.brokers.iter().map(|(id, at)| self.detours.get(id).unwrap_or(at));
        let mut known: Vec<_> = brokers.chain(&self.bootstrap).cloned().collect();
        known.sort_by_key(|at| (at.host == failed.host, at == failed));
        self.seed = Connection::open_first_as(&known, self.timeout, &self.login)?;
        Ok(())
    }

    /// The connection to a broker that the metadata named.
    pub fn broker(&mut self, id: i32) -> anyhow::Result<&mut Connection> {
        if !self.connections.contains_key(&id) {
            let connection = self.dialer(id)?.open()?;
            self.connections.insert(id, connection);
        }
        self.connections.get_mut(&id).ok_or_else(|| anyhow!("broker {id} is gone"))
    }

    /// Makes new connections to a broker go to this address, whichever it advertises.
    pub fn reach_at(&mut self, broker: i32, at: Endpoint) {
        self.detours.insert(broker, at);
    }

    /// Returns a [`Dialer`], with which any thread can connect to a broker that the metadata named.
    pub fn dialer(&self, id: i32) -> anyhow::Result<Dialer> {
        let at = self.detours.get(&id).or(self.brokers.get(&id)).cloned();
        let at = at.ok_or_else(|| anyhow!("the cluster names broker {id} but not its address"))?;
        Ok(Dialer { id, at, timeout: self.timeout, login: self.login.clone() })
    }

    /// The connection to the controller that the cluster last named. If there is none, as during an
    /// election, it waits for one.
    pub fn controller(&mut self) -> anyhow::Result<&mut Connection> {
        let id = self.controller_id()?;
        self.broker(id)
    }

    /// The broker id of the controller. If there is none, as during an election, this waits for
    /// one.
    pub fn controller_id(&mut self) -> anyhow::Result<i32> {
        for tried in 1..=CONTROLLER_TRIES {
            if self.controller.is_none() {
                self.metadata(Some(&[]))?;
            }
            if self.controller.is_some() {
                break;
            }
            std::thread::sleep(CONTROLLER_PAUSE * tried);
        }
        self.controller.ok_or_else(|| anyhow!("the cluster has no controller now"))
    }

    /// Sends an admin request to the controller. If the broker responds that it isn't the
    /// controller (any more), the request goes to the next one. `codes` takes the error codes out
    /// of the response.
    pub fn ask_controller<R: Request>(
        &mut self,
        request: &R,
        codes: impl Fn(&R::Response) -> Vec<i16>,
    ) -> anyhow::Result<R::Response> {
        for tried in 1.. {
            let answer = self.controller()?.send(request)?;
            let codes = codes(&answer);
            let wrong_broker = !codes.is_empty()
                && codes.iter().all(|&code| ErrorCode(code) == ErrorCode::NOT_CONTROLLER);
            if !wrong_broker || tried == CONTROLLER_TRIES {
                return Ok(answer);
            }
            std::thread::sleep(CONTROLLER_PAUSE * tried);
            self.controller = None;
        }
        Err(anyhow!("the controller moved too often"))
    }

    /// The timeout in the form that admin requests carry.
    pub fn timeout_ms(&self) -> i32 {
        i32::try_from(self.timeout.as_millis()).unwrap_or(i32::MAX)
    }

    /// A connection to any broker.
    pub fn any(&mut self) -> &mut Connection {
        &mut self.seed
    }
}

/// Connects to one broker, from any thread.
pub struct Dialer {
    id: i32,
    /// Where the broker listens.
    pub at: Endpoint,
    timeout: Duration,
    login: Login,
}

impl Dialer {
    /// Connects and logs in.
    pub fn open(&self) -> anyhow::Result<Connection> {
        Connection::open_as(&self.at, self.timeout, &self.login)
            .with_context(|| format!("the cluster says that broker {} is at {}", self.id, self.at))
    }
}

/// Builds a Metadata request for these topics, or for all. Hutong's response to it also says which
/// topics are mirrored, and which partitions are being reassigned.
pub fn metadata_request(topics: Option<&[String]>, create: bool) -> MetadataRequest {
    let named = |name: &String| MetadataRequestTopic::default().with_name(Some(topic(name)));
    MetadataRequest::default()
        .with_topics(topics.map(|names| names.iter().map(named).collect()))
        .with_allow_auto_topic_creation(create)
        .with_unknown_tagged_field(SOURCE_TAG, bytes::Bytes::new())
        .with_unknown_tagged_field(REASSIGNMENT_TAG, bytes::Bytes::new())
}

/// A metadata request for no topic, which asks a broker whether it knows of all changes. A broker
/// that can tell answers in the field `UP_TO_DATE_TAG`.
pub fn up_to_date_request() -> MetadataRequest {
    let request = metadata_request(Some(&[]), false);
    request.with_unknown_tagged_field(UP_TO_DATE_TAG, bytes::Bytes::new())
}

/// A topic's name in the type that the protocol uses.
pub fn topic(name: &str) -> TopicName {
    TopicName(text(name))
}

/// A partition, by its topic and its number.
pub type Key = (TopicName, i32);

//! The connections of one caller to the brokers. They are made when they are needed, and kept for
//! the caller's next requests.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use kafka_protocol::messages::{MetadataRequest, MetadataResponse};
use kafka_protocol::protocol::Request;

use super::files::{IdleLinks, PortFiles, lacks_files};
use super::limits::{PORT_BROKER_TIMEOUT, PORT_DIALS_MAX, PORT_LINK_IDLE};
use super::link::{ConnectionPurpose, Link};
use crate::shared::entrance::Entrance;
use hutong_client::connection::{Connection, Endpoint, in_words};
use hutong_client::login::Login;
use hutong_node::config::RestApi;
use hutong_node::http::{Jobs, Priority, Refusal};
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::model::ids::{NodeId, ShardId, broker_id, node_and_shard_of};

// The nodes of this release and of the one before it know this version.
const METADATA_VERSION: i16 = 12;

/// The node, as all callers share it.
pub struct LocalNode {
    pub entrance: Arc<Entrance>,
    pub api: RestApi,
    pub files: PortFiles,
    /// The threads that connect. Another node may hang, and must not hold up those to this one.
    own_dials: Jobs,
    other_dials: Jobs,
    first_dials: Jobs,
}

impl LocalNode {
    pub fn new(entrance: Entrance, api: RestApi) -> LocalNode {
        let jobs = || Jobs::new(PORT_DIALS_MAX, Priority::Usual);
        let files = PortFiles::new(entrance.facts.shards.len());
        let entrance = Arc::new(entrance);
        LocalNode {
            entrance,
            api,
            files,
            own_dials: jobs(),
            other_dials: jobs(),
            first_dials: jobs(),
        }
    }

    /// The broker id of this node's first shard.
    pub fn first_broker(&self) -> i32 {
        broker_id(NodeId(self.entrance.facts.node), ShardId(0))
    }
}

/// Connects with a caller's login, on any thread.
struct Dialer {
    entrance: Arc<Entrance>,
    login: Login,
    /// The login with TLS, and how often the node had reloaded its certificates when it was made.
    secured: Mutex<Option<(u64, Login)>>,
}

impl Dialer {
    /// Fails with 401 if a broker refuses the login.
    fn open(&self, at: &Endpoint) -> Result<Connection, Refusal> {
        let login = self.secured().map_err(|error| Refusal::new(503, format!("{error:#}")))?;
        Connection::open_as(at, PORT_BROKER_TIMEOUT, &login).map_err(|error| {
            let is_refused = error.is_refusal() && login.mechanism().is_some();
            Refusal::new(if is_refused { 401 } else { 503 }, error.to_string())
        })
    }

    fn secured(&self) -> anyhow::Result<Login> {
        let (reloads, _) = self.entrance.facts.security.tls.reloads();
        let mut secured = self.secured.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((_, login)) = secured.as_ref().filter(|(made_at, _)| *made_at == reloads) {
            return Ok(login.clone());
        }
        Ok(secured.insert((reloads, self.entrance.secured(self.login.clone())?)).1.clone())
    }
}

/// The brokers, as one caller reaches them.
pub struct Brokers {
    pub node: Rc<LocalNode>,
    dialer: Arc<Dialer>,
    addresses: RefCell<BTreeMap<i32, Endpoint>>,
    idle: Rc<IdleLinks>,
    /// Whether a broker of this node has refused the login since it was last checked.
    pub is_refused: Cell<bool>,
}

impl Brokers {
    pub fn new(node: Rc<LocalNode>, login: Login) -> Brokers {
        let dialer = Dialer { entrance: node.entrance.clone(), login, secured: Mutex::default() };
        let (addresses, is_refused) = Default::default();
        let idle = node.files.new_idle_list();
        Brokers { node, dialer: Arc::new(dialer), addresses, idle, is_refused }
    }

    /// Logs in at this node on a new connection. A login that has never worked waits in a line of
    /// its own, since brokers delay their refusals.
    pub async fn log_in(&self, is_first: bool) -> Result<(), Refusal> {
        let jobs = if is_first { &self.node.first_dials } else { &self.node.own_dials };
        let broker = self.node.first_broker();
        let at = self.node.entrance.shard(0);
        let link = self.dial(jobs, broker, ConnectionPurpose::Questions, at).await;
        self.is_refused.set(link.as_ref().is_err_and(|refusal| refusal.status == 401));
        let link = link?;
        // The new connection replaces an old one, so that checks don't pile them up.
        drop(self.take_idle(broker, ConnectionPurpose::Questions));
        self.keep(link);
        Ok(())
    }

    /// A connection for one request. [`Brokers::keep`] takes it back.
    pub async fn link(&self, broker: i32, purpose: ConnectionPurpose) -> Result<Link, Refusal> {
        if let Some(link) = self.take_idle(broker, purpose) {
            return Ok(link);
        }
        let node = &self.node;
        let (jobs, at) = match node_and_shard_of(broker) {
            None => return Err(Refusal::new(503, in_words(ErrorCode::LEADER_NOT_AVAILABLE.0))),
            // In a container, the address that clients are told may only work from outside.
            Some((of, shard)) if of.0 == node.entrance.facts.node => {
                (&node.own_dials, Some(node.entrance.shard(shard.0)))
            }
            Some(_) => (&node.other_dials, self.addresses.borrow().get(&broker).cloned()),
        };
        let at = at.ok_or_else(|| Refusal::new(503, format!("broker {broker} is down")))?;
        match self.dial(jobs, broker, purpose, at).await {
            // Another node may not know the user yet, or may show a wrong certificate.
            Err(Refusal { status: 401, why }) => {
                self.log_in(false).await.map_err(|refusal| match refusal.status {
                    401 => {
                        Refusal::new(401, "the login no longer works: check the user or the token")
                    }
                    _ => refusal,
                })?;
                Err(Refusal::new(503, why))
            }
            link => link,
        }
    }

    /// Keeps a connection for a later request, unless other requests may wait for its file.
    pub fn keep(&self, link: Link) {
        if !self.node.files.are_used_up(link.purpose) {
            self.idle.borrow_mut().push(link);
        }
    }

    /// Closes the connections that weren't used for a while. Returns whether any are left.
    pub fn tidy(&self) -> bool {
        let mut idle = self.idle.borrow_mut();
        idle.retain(|link| link.paused_until.max(link.used).elapsed() < PORT_LINK_IDLE);
        !idle.is_empty()
    }

    /// Asks a broker for metadata, and notes the addresses in it.
    pub async fn metadata(
        &self,
        broker: i32,
        request: &MetadataRequest,
    ) -> Result<MetadataResponse, Refusal> {
        let answer = self.ask(broker, METADATA_VERSION, request).await?;
        self.addresses.borrow_mut().extend(answer.brokers.iter().map(|broker| {
            (*broker.node_id, Endpoint { host: broker.host.to_string(), port: broker.port as u16 })
        }));
        Ok(answer)
    }

    /// Sends a request that a broker answers at once.
    pub async fn ask<R: Request>(
        &self,
        broker: i32,
        version: i16,
        request: &R,
    ) -> Result<R::Response, Refusal> {
        let link = self.link(broker, ConnectionPurpose::Questions).await?;
        let (link, answer) = link.ask(version, request, Duration::ZERO).await?;
        self.keep(link);
        Ok(answer)
    }

    fn take_idle(&self, broker: i32, purpose: ConnectionPurpose) -> Option<Link> {
        let mut idle = self.idle.borrow_mut();
        loop {
            let at =
                idle.iter().rposition(|link| link.broker == broker && link.purpose == purpose)?;
            let mut link = idle.remove(at);
            if link.is_open() {
                return Some(link);
            }
        }
    }

    async fn dial(
        &self,
        jobs: &Jobs,
        broker: i32,
        purpose: ConnectionPurpose,
        at: Endpoint,
    ) -> Result<Link, Refusal> {
        let file = self.node.files.take(purpose).await?;
        let dialer = self.dialer.clone();
        let connection = jobs.run(move || dialer.open(&at)).await??;
        let link = Link::new(broker, purpose, connection, file);
        let link = link.map_err(|error| Refusal::new(503, error.to_string()))?;
        self.node.files.admits(link.descriptor()).then_some(link).ok_or_else(lacks_files)
    }
}

/// The refusal of a node that doesn't know what its cluster does.
pub fn is_behind() -> Refusal {
    Refusal::new(503, "this node lags behind its cluster, or reaches no majority of it")
}

//! The identity and the rights of each client.
//!
//! Every accepted connection has a *session* with a principal. It comes from a certificate or from
//! a SASL login (`login`), and is `User:ANONYMOUS` otherwise. Handlers ask `rights` before they
//! look anything up. `quotas` slows down clients that use too much.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use rustc_hash::FxHashMap;
use slab::Slab;

use crate::metadata::Catalog;
use crate::shard::boundary::access::AccessConfig;
use crate::shard::boundary::gossip::Staleness;
use crate::shard::peers::trust::Trust;
use hutong_protocol::model::ids::{ConnectionId, ListenerId};
use hutong_protocol::model::time::Time;
use hutong_protocol::security::names::{ANONYMOUS, Protocol, TlsPeer, USER_PREFIX, principal_of};
use hutong_protocol::security::secret::Secret;
use login::{LOGIN_TIME, LoggedIn, LoginStage};
use rights::{Asker, Denial, Rights};
use writable::Writable;

pub mod audit;
pub mod checks;
mod gate;
pub mod login;
pub mod needs;
pub mod quotas;
pub mod rights;
mod writable;

/// The sessions of a shard.
#[derive(Default)]
pub struct Sessions {
    config: AccessConfig,
    slots: Slab<Session>,
    by_id: FxHashMap<ConnectionId, usize>,
    /// Whether the node's own settings can refuse a client, whatever the catalog says.
    is_strict: bool,
    staleness: Staleness,
    /// The slot of the session whose requests are being read.
    entered: usize,
    /// A copy of the first 64 bits of the [`Writable`] (one bit for each topic) of the connection
    /// whose requests are being read. It saves most Produce requests a lookup.
    entered_writable: u64,
    /// Whether each request of the connection that is being read needs extra checks before it is
    /// handled, such as those of its login or its quotas.
    pub inspects: bool,
    /// Whether ACLs apply to the requests of the connection that is being read.
    pub checks_writes: bool,
    /// The client whose request is being handled.
    pub asker: Option<Asker>,
    /// The denials that are still to be reported. They are in a `Cell` because `Rights` only has a
    /// shared reference: handlers check rights while they borrow other parts of the shard.
    denials: Cell<Vec<Denial>>,
    deadlines: BTreeSet<(Time, ConnectionId)>,
    /// How many clients each address has, if that is limited.
    by_address: BTreeMap<String, u32>,
    /// A counter from which, together with the node's secret, `random` derives its bytes.
    drawn: u64,
}

/// A client's identity.
#[derive(Clone, Debug)]
pub struct Client {
    pub principal: String,
    /// The client's IP address.
    pub host: String,
    pub listener: ListenerId,
}

struct Session {
    connection: ConnectionId,
    client: Rc<Client>,
    /// Whether the client has shown a certificate of the nodes' CA.
    is_node: bool,
    /// Whether the connection was counted towards the limit for its address.
    is_counted: bool,
    step: LoginStage,
    logged_in: Option<LoggedIn>,
    /// From this time on, the client must log in again before any other request.
    expires: Time,
    /// When the connection must be closed, for example because its login takes too long.
    deadline: Option<Time>,
    /// The connection's rights in the peer protocol, if it speaks that.
    link: Option<Trust>,
    writable: Writable,
}

impl Client {
    /// The principal without its type.
    pub fn user(&self) -> &str {
        self.principal.strip_prefix(USER_PREFIX).unwrap_or(&self.principal)
    }
}

impl Sessions {
    /// Starts without sessions.
    pub fn new(config: &AccessConfig) -> Sessions {
        let has_sasl = config.listeners.iter().any(|listener| listener.protocol.has_sasl());
        Sessions {
            is_strict: has_sasl || config.connections_per_address_max.is_some(),
            config: config.clone(),
            ..Sessions::default()
        }
    }

    /// Adds the session of a new connection.
    pub fn open(&mut self, connection: ConnectionId, host: &str, listener: ListenerId, now: Time) {
        let must_log_in = self.protocol(listener).has_sasl();
        let slot = self.slots.insert(Session {
            connection,
            client: Rc::new(Client { principal: ANONYMOUS.into(), host: host.into(), listener }),
            is_node: false,
            is_counted: false,
            step: if must_log_in { LoginStage::Fresh { requests: 0 } } else { LoginStage::Done },
            logged_in: None,
            expires: Time::NEVER,
            deadline: None,
            link: None,
            writable: Writable::default(),
        });
        self.by_id.insert(connection, slot);
        self.close_at(connection, must_log_in.then(|| now + LOGIN_TIME));
    }

    /// Notes the result of a TLS handshake.
    pub fn secured(&mut self, connection: ConnectionId, peer: &TlsPeer, now: Time) {
        let Some(session) = self.get_mut(connection) else { return };
        session.is_node = *peer == TlsPeer::Node;
        match (&session.step, peer) {
            (LoginStage::Done, TlsPeer::User(name)) => {
                Rc::make_mut(&mut session.client).principal = principal_of(name);
            }
            (LoginStage::Done, _) => {}
            // A client that must log in with SASL gets its identity from there. Its certificate
            // only lets it connect (KIP-684).
            _ => self.close_at(connection, Some(now + LOGIN_TIME)),
        }
    }

    /// Removes the session of a closed connection.
    fn closed(&mut self, connection: ConnectionId) {
        self.close_at(connection, None);
        let Some(slot) = self.by_id.remove(&connection) else { return };
        let Session { client, is_counted, .. } = self.slots.remove(slot);
        if is_counted && let Some(count) = self.by_address.get_mut(&client.host) {
            *count -= 1;
            if *count == 0 {
                self.by_address.remove(&client.host);
            }
        }
    }

    /// Counts a connection for its address. Returns whether the address is within its limit, or
    /// `None` if the connection was counted before.
    pub fn count(&mut self, connection: ConnectionId) -> Option<bool> {
        let session = &mut self.slots[*self.by_id.get(&connection)?];
        if std::mem::replace(&mut session.is_counted, true) {
            return None;
        }
        Some(self.config.connections_per_address_max.is_none_or(|max| {
            let count = self.by_address.entry(session.client.host.clone()).or_default();
            *count += 1;
            *count <= max
        }))
    }

    /// Makes a connection the *entered* one, whose requests are handled next, and caches which
    /// checks they need. This runs once for all requests that were read together.
    #[inline]
    pub fn enter(&mut self, connection: ConnectionId, catalog: &Catalog, now: Time) {
        let access = catalog.access();
        if !self.is_strict && access.version == 0 {
            return;
        }
        let session = match self.slots.get_mut(self.entered) {
            Some(session) if session.connection == connection => Some(session),
            _ => {
                self.entered = self.by_id.get(&connection).copied().unwrap_or(usize::MAX);
                self.slots.get_mut(self.entered)
            }
        };
        self.checks_writes = access.authorizer;
        (self.entered_writable, self.inspects) = session.map_or((0, true), |session| {
            let is_known = matches!(session.step, LoginStage::Done) && now < session.expires;
            let inspects = !is_known
                || !session.is_counted
                || !access.quotas.is_empty()
                || self.staleness != Staleness::Current;
            (session.writable.follow(catalog.version), inspects)
        });
    }

    /// Notes whether this node's catalog is out of date. While it is, every request takes the slow
    /// path with all checks.
    pub(crate) fn follow_staleness(&mut self, staleness: Staleness) {
        self.staleness = staleness;
        self.inspects = staleness != Staleness::Current;
    }

    /// The rights of the client whose request is being handled.
    #[inline]
    pub fn rights<'a>(&'a self, catalog: &'a Catalog) -> Rights<'a> {
        Rights::new(self, catalog)
    }

    /// The client at the other end of a connection.
    pub fn client(&self, connection: ConnectionId) -> Option<&Rc<Client>> {
        self.get(connection).map(|session| &session.client)
    }

    /// The client at the other end of a connection, unless its first login is still to come.
    pub(crate) fn known_client(&self, connection: ConnectionId) -> Option<&Rc<Client>> {
        let is_known = |session: &&Session| {
            matches!(session.step, LoginStage::Done) || session.logged_in.is_some()
        };
        self.get(connection).filter(is_known).map(|session| &session.client)
    }

    /// Whether there are denials to report.
    #[inline]
    pub(crate) fn has_denials(&mut self) -> bool {
        !self.denials.get_mut().is_empty()
    }

    /// Takes the denials since the last call.
    pub(crate) fn take_denials(&mut self) -> Vec<Denial> {
        self.denials.take()
    }

    /// Bytes that nobody can predict.
    pub fn random(&mut self) -> Secret {
        self.drawn += 1;
        self.config.secret.derive(&[b"random", &self.drawn.to_le_bytes()])
    }

    /// The earliest time at which a connection must be closed.
    pub fn next_deadline(&self) -> Option<Time> {
        self.deadlines.first().map(|(deadline, _)| *deadline)
    }

    fn close_at(&mut self, connection: ConnectionId, deadline: Option<Time>) {
        let Some(session) = self.get_mut(connection) else { return };
        if let Some(old) = std::mem::replace(&mut session.deadline, deadline) {
            self.deadlines.remove(&(old, connection));
        }
        self.deadlines.extend(deadline.map(|deadline| (deadline, connection)));
    }

    fn protocol(&self, listener: ListenerId) -> Protocol {
        let listener = self.config.listeners.get(usize::from(listener.0));
        listener.map_or(Protocol::Plaintext, |listener| listener.protocol)
    }

    fn get(&self, connection: ConnectionId) -> Option<&Session> {
        self.slots.get(*self.by_id.get(&connection)?)
    }

    fn get_mut(&mut self, connection: ConnectionId) -> Option<&mut Session> {
        self.slots.get_mut(*self.by_id.get(&connection)?)
    }
}

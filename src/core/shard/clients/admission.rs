//! Admits clients, and applies changes of users, ACLs and quotas.
//!
//! A node with a stale catalog closes the connections of its clients, as a starting node does, so
//! that they ask another node. `cluster/leaders` transfers the leadership of its groups.

use std::collections::VecDeque;
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::messages::ApiKey;

use crate::metadata::access::quota::QuotaKey;
use crate::metadata::access::{AccessChange, UserChange};
use crate::metadata::{Applied, CatalogError, Command};
use crate::shard::boundary::config::ShardConfig;
use crate::shard::boundary::gossip::Staleness;
use crate::shard::boundary::message::ShardMessage;
use crate::shard::boundary::output::{LogLevel, Output};
use crate::shard::boundary::request_ids::RequestId;
use crate::shard::boundary::state::State;
use crate::shard::clients::Clients;
use crate::shard::clients::access::audit::{BY_CERTIFICATE, Reported};
use crate::shard::clients::access::checks::Checks;
use crate::shard::clients::access::login::Login;
use crate::shard::cluster::Cluster;
use crate::shard::cluster::catalog_control::CatalogControl;
use crate::shard::counters::ShardMetrics;
use crate::shard::peers::{Peers, wire};
use hutong_protocol::kafka::api::DecodeError;
use hutong_protocol::kafka::frame::LENGTH_BYTES;
use hutong_protocol::kafka::header::RequestHeader;
use hutong_protocol::kafka::produce::PRODUCE_KEY;
use hutong_protocol::model::ids::{CATALOG_SHARD, ConnectionId, ListenerId};
use hutong_protocol::model::time::{Now, Time};
use hutong_protocol::security::names::{ANONYMOUS, PeerSecurity, TlsPeer};

/// How long to wait before the first user is proposed again.
const FIRST_USER_PAUSE: Duration = Duration::from_millis(200);

/// The shortest time between two log lines about invalid requests.
const WARNING_PAUSE: Duration = Duration::from_secs(1);

/// The requests by which `hutong cluster status` finds out what is wrong with a node.
const ABOUT_NODES: [ApiKey; 6] = [
    ApiKey::ApiVersions,
    ApiKey::SaslHandshake,
    ApiKey::SaslAuthenticate,
    ApiKey::DescribeCluster,
    ApiKey::DescribeQuorum,
    ApiKey::DescribeLogDirs,
];

/// A shard's progress in applying the catalog's users, ACLs and quotas, and in checking logins.
#[derive(Default)]
pub(crate) struct AccessMaintenance {
    /// The version of users, ACLs and quotas when the sessions were last compared with them.
    pub followed: Option<u64>,
    /// The warning about users and ACLs that was logged last.
    warning: Option<&'static str>,
    /// The first user isn't proposed before this time.
    first_user_from: Time,
    /// Whether the last proposal for `--bootstrap-user` was to turn ACLs on.
    has_proposed_acls: bool,
    /// The earliest timer of the sessions, the quotas and the audit log.
    pub deadline: Option<Time>,
    pub login_checks: Checks,
    pub reported: Reported,
}

/// The parts of the shard that admitting clients needs.
pub(crate) struct Admission<'a> {
    pub config: &'a ShardConfig,
    pub state: State,
    pub clients: &'a mut Clients,
    pub cluster: &'a Cluster,
    pub peers: &'a mut Peers,
    pub metrics: &'a mut ShardMetrics,
    pub outputs: &'a mut VecDeque<Output>,
    pub again: &'a mut bool,
}

impl Clients {
    #[inline]
    pub(crate) fn next_access_deadline(&self) -> Option<Time> {
        let at = |deadline: Option<Time>| deadline.unwrap_or(Time::NEVER);
        let first = at(self.sessions.next_deadline())
            .min(at(self.quotas.next_deadline()))
            .min(at(self.access.reported.next_deadline()));
        (first != Time::NEVER).then_some(first)
    }
}

impl Admission<'_> {
    fn login(&mut self, now: Now) -> Login<'_> {
        let catalog = &self.cluster.control.catalog;
        self.clients.login(now, self.config, catalog, self.metrics, self.outputs)
    }

    /// Takes a new connection of a client or of another node.
    pub(crate) fn accept(&mut self, id: ConnectionId, host: String, by: ListenerId, now: Now) {
        self.clients.sessions.open(id, &host, by, now.time);
        self.clients.connections.open(id, host, by);
        // The limits on connections from one client address don't apply to other nodes. Only a
        // connection's first bytes show that it comes from a node. So on the listener that nodes
        // use, the limits are applied once those bytes have come.
        if by != ListenerId(0) || !self.cluster.view.has_others() || !self.limits_addresses() {
            self.is_within_limits(id, now);
        }
    }

    /// Takes the result of a connection's TLS handshake.
    pub(crate) fn on_secured(&mut self, connection: ConnectionId, peer: &TlsPeer, now: Now) {
        self.clients.sessions.secured(connection, peer, now.time);
        if *peer != TlsPeer::Node && !self.is_within_limits(connection, now) {
            return;
        }
        let client =
            self.clients.sessions.client(connection).filter(|client| client.principal != ANONYMOUS);
        if let Some(client) = client.cloned() {
            self.login(now).audit.logged_in(&client, BY_CERTIFICATE);
        }
    }

    /// Writes to the audit log that a TLS handshake has failed because of the client's certificate.
    pub(crate) fn on_certificate_refused(&mut self, connection: ConnectionId, why: &str, now: Now) {
        if let Some(client) = self.clients.sessions.client(connection).cloned() {
            self.login(now).audit.certificate_refused(&client, why);
        }
    }

    fn limits_addresses(&self) -> bool {
        self.config.access.connections_per_address_max.is_some()
            || !self.cluster.control.catalog.access().quotas.is_empty()
    }

    /// Applies the limits for a client's address to its connection, once. Closes the connection if
    /// the address is over a limit.
    fn is_within_limits(&mut self, connection: ConnectionId, now: Now) -> bool {
        let Some(has_room) = self.clients.sessions.count(connection) else { return true };
        if !self.limits_addresses() {
            return true;
        }
        let Some(client) = self.clients.sessions.client(connection).cloned() else { return true };
        let access = self.cluster.control.catalog.access();
        let why = if !has_room {
            "its address has as many connections as --max-connections-per-ip allows"
        } else if let Some(wait) = self.clients.quotas.connect(&client.host, access, now.time) {
            if !wait.is_zero() {
                self.clients.connections.throttle(connection, now.time + wait);
            }
            return true;
        } else {
            "its address connects faster than its connection_creation_rate allows"
        };
        self.login(now).audit.turned_away(&client, why);
        self.clients.connections.close(connection);
        false
    }

    /// Applies the checks for logins, quotas and a stale catalog to a frame. Returns whether the
    /// frame may be handled.
    ///
    /// It is only called if the client hasn't logged in, may have a quota, or if this node's
    /// catalog is out of date.
    #[inline(never)]
    pub(crate) fn inspect(&mut self, now: Now, request_id: RequestId, frame: &[u8]) -> bool {
        let connection = request_id.connection;
        let header = RequestHeader::decode(frame);
        if header.is_err() && wire::is_hello(frame) {
            // The peer protocol checks the rights of its connections itself.
            return true;
        }
        if !self.may_answer(header.as_ref().ok().map(|header| header.api_key)) {
            self.clients.connections.close(connection);
            return false;
        }
        if !self.is_within_limits(connection, now) || !self.login(now).admits(request_id, frame) {
            return false;
        }
        let access = self.cluster.control.catalog.access();
        if !access.quotas.is_empty()
            && let (Ok(header), Some(client)) =
                (header, self.clients.sessions.known_client(connection))
        {
            let client_id = header.client_id(frame).unwrap_or_default();
            self.clients.quotas.meter(connection, client, client_id, access);
            let key = QuotaKey::ProducedBytes;
            let is_produce = header.api_key == PRODUCE_KEY;
            if is_produce && self.clients.quotas.spend(connection, key, frame.len(), now.time) {
                let connections = &mut self.clients.connections;
                self.clients.quotas.throttle(connection, key, now.time, connections);
            }
        }
        true
    }

    /// Writes to the audit log that the client of a connection was denied an action.
    pub(crate) fn report_denial(
        &mut self,
        connection: ConnectionId,
        action: &str,
        why: &str,
        now: Now,
    ) {
        if let Some(client) = self.clients.sessions.client(connection).cloned() {
            self.login(now).audit.denied(&client, action, why);
        }
    }

    /// Ends the logins that take too long, and writes the audit log.
    pub(crate) fn expire_logins(&mut self, now: Now) {
        while let Some(connection) = self.login(now).expire_next() {
            self.peers.dismiss(connection, now.time);
        }
        for denial in self.clients.sessions.take_denials() {
            self.login(now).audit.denied(&denial.client, &denial.action, &denial.why);
        }
        let is_due = |at: Time| at <= now.time || self.state == State::Stopping;
        if self.clients.access.reported.next_deadline().is_some_and(is_due) {
            self.login(now).audit.flush();
        }
    }

    /// Tells the other shards how much of their quotas the clients have used here.
    pub(crate) fn tell_quotas(&mut self, now: Now) {
        if let Some(spent) = self.clients.quotas.take_untold(now.time) {
            for to in self.cluster.view.other_shards() {
                let message = ShardMessage::QuotasSpent { spent: spent.clone() };
                self.outputs.push_back(Output::SendShard { to, message });
            }
        }
        self.clients.access.deadline = self.clients.next_access_deadline();
    }

    /// Applies changed users, ACLs and quotas to the connections that are open.
    pub(crate) fn follow_access(&mut self, now: Now) {
        let access = self.cluster.control.catalog.access();
        if self.clients.access.followed.replace(access.version) == Some(access.version) {
            return;
        }
        for connection in self.clients.connections.throttled() {
            let client = self.clients.sessions.client(connection);
            if client
                .is_some_and(|client| self.clients.quotas.has_changed(connection, client, access))
            {
                self.clients.connections.end_throttle(connection);
            }
        }
        if access.quotas.is_empty() {
            self.clients.quotas.clear();
        }
        self.login(now).end_deleted_users();
        for connection in self.clients.sessions.distrusted(&self.cluster.control, now.time) {
            self.peers.dismiss(connection, now.time);
        }
        let warning = if self.config.shard == CATALOG_SHARD { self.access_warning() } else { None };
        if std::mem::replace(&mut self.clients.access.warning, warning) != warning {
            let log = |line: &str| Output::Log { level: LogLevel::Warn, line: line.into() };
            self.outputs.extend(warning.map(log));
        }
    }

    /// A warning for the operator, if the catalog's users and ACLs don't fit the node's options.
    fn access_warning(&self) -> Option<&'static str> {
        let config = &self.config.access;
        let access = self.cluster.control.catalog.access();
        let needs_certificates =
            has_acls_and_other_nodes(self.config, &self.cluster.control) == Some(true);
        let has_users = !access.users.is_empty() || !config.super_users.is_empty();
        if needs_certificates && config.peers != PeerSecurity::Required {
            Some(
                "ACLs are on, so nodes without a certificate are refused: start this node with \
                 --peer-security required",
            )
        } else if !access.authorizer && has_users {
            Some("ACLs are off, so every user may do everything: 'hutong acl enable' changes that")
        } else {
            None
        }
    }

    /// The command that creates the user of `--bootstrap-user`, if this shard must propose it now.
    pub(crate) fn first_user_command(&mut self, now: Now) -> Option<Command> {
        let is_due = self.config.shard == CATALOG_SHARD
            && self.lacks_first_user()
            && self.clients.access.first_user_from <= now.time;
        let user = self.config.access.first_user.as_ref().filter(|_| is_due)?;
        // ACLs are turned on before the user is created, so that nobody can log in while ACLs are
        // off.
        self.clients.access.has_proposed_acls =
            self.config.access.must_enable_acls(&self.cluster.control.catalog);
        let command = Command::Access(match self.clients.access.has_proposed_acls {
            true => AccessChange::Settings {
                authorizer: Some(true),
                open_without_acl: None,
                super_users: None,
            },
            false => AccessChange::User(UserChange {
                name: user.name.clone(),
                set: user.credentials.clone(),
                delete: Vec::new(),
                is_first: true,
                random: self.clients.sessions.random(),
            }),
        });
        self.clients.access.first_user_from = Time::NEVER;
        if let Err(error) = self.cluster.control.catalog.check(&command) {
            let reason = format!("--bootstrap-user can't be created: {error}");
            self.outputs.push_back(Output::Fatal { reason });
            return None;
        }
        Some(command)
    }

    /// Handles the result of the command for `--bootstrap-user` that was proposed at the time `at`.
    pub(crate) fn on_first_user(&mut self, at: Time, result: &Result<Applied, CatalogError>) {
        if result.is_err() {
            self.clients.access.first_user_from = at + FIRST_USER_PAUSE;
            return;
        }
        self.clients.access.first_user_from = at;
        *self.again = true;
        let line = match self.clients.access.has_proposed_acls {
            true => "ACLs are on: except for super users, clients need an ACL for everything",
            false => "the user of --bootstrap-user was created, as a super user",
        };
        self.outputs.push_back(Output::Log { level: LogLevel::Info, line: line.into() });
    }

    /// Whether the user of `--bootstrap-user` is about to be created.
    pub(crate) fn lacks_first_user(&self) -> bool {
        let catalog = &self.cluster.control.catalog;
        self.config.access.first_user.is_some() && catalog.access().users.is_empty()
    }

    /// Follows a change in how current this node's catalog is. Disconnects all clients if it is
    /// stale.
    pub(crate) fn follow_staleness(&mut self, now: Time) {
        let overview = &self.cluster.view.overview;
        self.clients.sessions.follow_staleness(overview.own);
        if overview.own != Staleness::Current {
            // All connections are closed, since the requests that wait on them were checked against
            // the old catalog.
            self.clients.connections.close_all();
            for connection in self.clients.sessions.distrusted(&self.cluster.control, now) {
                self.peers.dismiss(connection, now);
            }
        }
    }

    /// Whether this node's catalog is new enough for a request of this API.
    pub(crate) fn may_answer(&self, api: Option<i16>) -> bool {
        match self.cluster.view.overview.own {
            Staleness::Current => true,
            Staleness::OutOfDate => ABOUT_NODES.iter().any(|key| Some(*key as i16) == api),
            Staleness::RightsOutOfDate => false,
        }
    }

    /// Moves a connection from the Kafka clients to the peer protocol, because its first message is
    /// the hello of another node or of an admin client.
    pub(crate) fn adopt_peer(
        &mut self,
        connection: ConnectionId,
        read: &Bytes,
        frame: Range<usize>,
        now: Now,
    ) {
        self.clients.connections.hand_over(connection, self.outputs);
        let trust = self.clients.sessions.hand_over(connection, &self.cluster.control, now.time);
        // The first frame is passed on with its length prefix, like all later ones.
        let frame = frame.start - LENGTH_BYTES..frame.end;
        self.peers.adopt(connection, read.slice(frame), trust, now.time);
    }

    /// Closes a connection because its client sent something invalid. It logs one line a second at
    /// most, because many clients may have the same problem at once.
    pub(crate) fn refuse(&mut self, now: Now, request_id: RequestId, why: DecodeError) {
        self.metrics.bad_requests += 1;
        self.clients.connections.close(request_id.connection);
        if self.clients.warnings.allows(now.time, WARNING_PAUSE) {
            let line = format!(
                "closed connection {}: {why} ({} bad requests so far)",
                request_id.connection, self.metrics.bad_requests
            );
            self.outputs.push_back(Output::Log { level: LogLevel::Warn, line });
        }
    }
}

/// Whether ACLs are on in a cluster of several nodes. `None` on all shards but shard 0, and
/// until the catalog is complete.
pub(crate) fn has_acls_and_other_nodes(
    config: &ShardConfig,
    control: &CatalogControl,
) -> Option<bool> {
    let catalog = &control.catalog;
    (config.shard == CATALOG_SHARD && control.has_catalog())
        .then(|| catalog.access().authorizer && catalog.layout().nodes.len() > 1)
}

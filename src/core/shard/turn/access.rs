//! The part of a turn that admits clients, and applies changes of users, ACLs and quotas.

use std::time::Duration;

use crate::metadata::access::quota::QuotaKey;
use crate::metadata::access::{AccessChange, UserChange};
use crate::metadata::{Applied, CatalogError, Command};
use crate::shard::boundary::message::ShardMessage;
use crate::shard::boundary::output::{LogLevel, Output};
use crate::shard::boundary::request_ids::RequestId;
use crate::shard::clients::access::Client;
use crate::shard::clients::access::audit::{BY_CERTIFICATE, Reported};
use crate::shard::clients::access::checks::Checks;
use crate::shard::cluster::catalog_control::CommandWaiter;
use crate::shard::peers::wire;
use crate::shard::{Shard, State};
use hutong_protocol::kafka::header::RequestHeader;
use hutong_protocol::kafka::produce::PRODUCE_KEY;
use hutong_protocol::model::ids::{CATALOG_SHARD, ConnectionId, ListenerId};
use hutong_protocol::model::time::{Now, Time};
use hutong_protocol::security::names::{ANONYMOUS, PeerSecurity, TlsPeer};

/// How long to wait before the first user is proposed again.
const FIRST_USER_PAUSE: Duration = Duration::from_millis(200);

/// A shard's progress in applying the catalog's users, ACLs and quotas, and in checking logins.
#[derive(Default)]
pub(crate) struct AccessMaintenance {
    /// The version of users, ACLs and quotas when the sessions were last compared with them.
    followed: Option<u64>,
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

impl Shard {
    /// Takes a new connection of a client or of another node.
    pub(crate) fn accept(&mut self, id: ConnectionId, host: String, by: ListenerId, now: Now) {
        self.sessions.open(id, &host, by, now.time);
        self.connections.open(id, host, by);
        // The limits on connections from one client address don't apply to other nodes. Only a
        // connection's first bytes show that it comes from a node. So on the listener that nodes
        // use, the limits are applied once those bytes have come.
        if by != ListenerId(0) || !self.cluster.has_others() || !self.limits_addresses() {
            self.is_within_limits(id, now);
        }
    }

    /// Takes the result of a connection's TLS handshake.
    pub(crate) fn on_secured(&mut self, connection: ConnectionId, peer: &TlsPeer, now: Now) {
        self.sessions.secured(connection, peer, now.time);
        if *peer != TlsPeer::Node && !self.is_within_limits(connection, now) {
            return;
        }
        let client =
            self.sessions.client(connection).filter(|client| client.principal != ANONYMOUS);
        if let Some(client) = client.cloned() {
            self.login(now).audit.logged_in(&client, BY_CERTIFICATE);
        }
    }

    /// Writes to the audit log that a TLS handshake has failed because of the client's certificate.
    pub(crate) fn on_certificate_refused(&mut self, connection: ConnectionId, why: &str, now: Now) {
        if let Some(client) = self.sessions.client(connection).cloned() {
            self.login(now).audit.certificate_refused(&client, why);
        }
    }

    fn limits_addresses(&self) -> bool {
        self.config.access.connections_per_address_max.is_some()
            || !self.control.catalog.access().quotas.is_empty()
    }

    /// Applies the limits for a client's address to its connection, once. Closes the connection if
    /// the address is over a limit.
    fn is_within_limits(&mut self, connection: ConnectionId, now: Now) -> bool {
        let Some(has_room) = self.sessions.count(connection) else { return true };
        if !self.limits_addresses() {
            return true;
        }
        let Some(client) = self.sessions.client(connection).cloned() else { return true };
        let access = self.control.catalog.access();
        let why = if !has_room {
            "its address has as many connections as --max-connections-per-ip allows"
        } else if let Some(wait) = self.quotas.connect(&client.host, access, now.time) {
            if !wait.is_zero() {
                self.connections.throttle(connection, now.time + wait);
            }
            return true;
        } else {
            "its address connects faster than its connection_creation_rate allows"
        };
        self.login(now).audit.turned_away(&client, why);
        self.connections.close(connection);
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
            self.connections.close(connection);
            return false;
        }
        if !self.is_within_limits(connection, now) || !self.login(now).admits(request_id, frame) {
            return false;
        }
        let access = self.control.catalog.access();
        if !access.quotas.is_empty()
            && let (Ok(header), Some(client)) = (header, self.sessions.known_client(connection))
        {
            let client_id = header.client_id(frame).unwrap_or_default();
            self.quotas.meter(connection, client, client_id, access);
            let key = QuotaKey::ProducedBytes;
            let is_produce = header.api_key == PRODUCE_KEY;
            if is_produce && self.quotas.spend(connection, key, frame.len(), now.time) {
                self.quotas.throttle(connection, key, now.time, &mut self.connections);
            }
        }
        true
    }

    /// Runs `work`. The audit log names the client of `connection` for the changes that it makes.
    pub(crate) fn on_behalf_of(
        &mut self,
        connection: ConnectionId,
        now: Now,
        work: impl FnOnce(&mut Self),
    ) {
        let client = match self.config.access.audit {
            true => self.sessions.client(connection).cloned(),
            false => None,
        };
        self.with_author(client.as_deref(), now, work);
    }

    fn with_author(&mut self, author: Option<&Client>, now: Now, work: impl FnOnce(&mut Self)) {
        self.control.changes.author =
            author.map(|client| self.login(now).audit.event("change", client, ""));
        work(self);
        self.control.changes.author = None;
    }

    /// Writes to the audit log that the client of a connection was denied an action.
    pub(crate) fn report_denial(
        &mut self,
        connection: ConnectionId,
        action: &str,
        why: &str,
        now: Now,
    ) {
        if let Some(client) = self.sessions.client(connection).cloned() {
            self.login(now).audit.denied(&client, action, why);
        }
    }

    /// Runs the pending work on sessions, quotas and the audit log, if there is any.
    #[inline]
    pub(crate) fn poll_access(&mut self, now: Now) {
        let is_idle = self.access.followed == Some(self.control.catalog.access().version)
            && self.config.access.first_user.is_none()
            && !self.sessions.has_denials()
            && !self.control.changes.has_done();
        self.access.deadline = self.next_access_deadline();
        let is_due = |at: Time| at <= now.time || self.state == State::Stopping;
        if !is_idle || self.access.deadline.is_some_and(is_due) {
            self.do_access_work(now);
        }
    }

    #[inline]
    fn next_access_deadline(&self) -> Option<Time> {
        let at = |deadline: Option<Time>| deadline.unwrap_or(Time::NEVER);
        let first = at(self.sessions.next_deadline())
            .min(at(self.quotas.next_deadline()))
            .min(at(self.access.reported.next_deadline()));
        (first != Time::NEVER).then_some(first)
    }

    #[inline(never)]
    fn do_access_work(&mut self, now: Now) {
        if self.control.has_catalog() {
            self.follow_access(now);
            self.create_first_user(now);
        }
        while let Some(connection) = self.login(now).expire_next() {
            self.peers.dismiss(connection, now.time);
        }
        for denial in self.sessions.take_denials() {
            self.login(now).audit.denied(&denial.client, &denial.action, &denial.why);
        }
        let is_due = |at: Time| at <= now.time || self.state == State::Stopping;
        if self.access.reported.next_deadline().is_some_and(is_due) {
            self.login(now).audit.flush();
        }
        self.control.changes.give_out(&mut self.outputs);
        if let Some(spent) = self.quotas.take_untold(now.time) {
            for to in self.cluster.other_shards() {
                let message = ShardMessage::QuotasSpent { spent: spent.clone() };
                self.outputs.push_back(Output::SendShard { to, message });
            }
        }
        self.access.deadline = self.next_access_deadline();
    }

    /// Applies changed users, ACLs and quotas to the connections that are open.
    fn follow_access(&mut self, now: Now) {
        let access = self.control.catalog.access();
        if self.access.followed.replace(access.version) == Some(access.version) {
            return;
        }
        for connection in self.connections.throttled() {
            let client = self.sessions.client(connection);
            if client.is_some_and(|client| self.quotas.has_changed(connection, client, access)) {
                self.connections.end_throttle(connection);
            }
        }
        if access.quotas.is_empty() {
            self.quotas.clear();
        }
        self.login(now).end_deleted_users();
        for connection in self.sessions.distrusted(&self.control, now.time) {
            self.peers.dismiss(connection, now.time);
        }
        let warning = if self.config.shard == CATALOG_SHARD { self.access_warning() } else { None };
        if std::mem::replace(&mut self.access.warning, warning) != warning {
            let log = |line: &str| Output::Log { level: LogLevel::Warn, line: line.into() };
            self.outputs.extend(warning.map(log));
        }
    }

    /// Whether ACLs are on in a cluster of several nodes. `None` on all shards but shard 0, and
    /// until the catalog is complete.
    pub fn has_acls_and_other_nodes(&self) -> Option<bool> {
        let catalog = &self.control.catalog;
        (self.config.shard == CATALOG_SHARD && self.control.has_catalog())
            .then(|| catalog.access().authorizer && catalog.layout().nodes.len() > 1)
    }

    /// A warning for the operator, if the catalog's users and ACLs don't fit the node's options.
    fn access_warning(&self) -> Option<&'static str> {
        let (catalog, config) = (&self.control.catalog, &self.config.access);
        let access = catalog.access();
        let needs_certificates = self.has_acls_and_other_nodes() == Some(true);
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

    /// Whether the user of `--bootstrap-user` is about to be created.
    pub(crate) fn lacks_first_user(&self) -> bool {
        let catalog = &self.control.catalog;
        self.config.access.first_user.is_some() && catalog.access().users.is_empty()
    }

    fn create_first_user(&mut self, now: Now) {
        if !self.control.catalog.access().users.is_empty() {
            // The user of `--bootstrap-user` is forgotten once any user exists, so that it doesn't
            // come back at once if it is deleted later.
            self.config.access.first_user = None;
        }
        let is_due = self.config.shard == CATALOG_SHARD
            && self.lacks_first_user()
            && self.access.first_user_from <= now.time;
        if !is_due {
            return;
        }
        let Some(user) = &self.config.access.first_user else { return };
        // ACLs are turned on before the user is created, so that nobody can log in while ACLs are
        // off. These are two separate commands, which releases before level 6 know, too.
        self.access.has_proposed_acls = self.config.access.must_enable_acls(&self.control.catalog);
        let command = Command::Access(match self.access.has_proposed_acls {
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
                random: self.sessions.random(),
            }),
        });
        self.access.first_user_from = Time::NEVER;
        if let Err(error) = self.control.catalog.check(&command) {
            let reason = format!("--bootstrap-user can't be created: {error}");
            return self.outputs.push_back(Output::Fatal { reason });
        }
        let waiter = CommandWaiter::FirstUser { at: now.time };
        self.propose_for_option("--bootstrap-user", command, waiter, now);
    }

    /// Proposes a catalog command on behalf of one of the node's options. The audit log names the
    /// option as the command's author.
    pub(super) fn propose_for_option(
        &mut self,
        option: &str,
        command: Command,
        waiter: CommandWaiter,
        now: Now,
    ) {
        let (principal, host) = (option.into(), String::new());
        let operator = Client { principal, host, listener: ListenerId(0) };
        self.with_author(self.config.access.audit.then_some(&operator), now, |shard| {
            let groups = &mut shard.groups;
            shard.control.propose(command, waiter, &shard.cluster, groups, &mut shard.outputs);
        });
        self.again = true;
    }

    /// Handles the result of the command for `--bootstrap-user` that was proposed at the time `at`.
    pub(crate) fn on_first_user(&mut self, at: Time, result: &Result<Applied, CatalogError>) {
        if result.is_err() {
            self.access.first_user_from = at + FIRST_USER_PAUSE;
            return;
        }
        self.access.first_user_from = at;
        self.again = true;
        let line = match self.access.has_proposed_acls {
            true => "ACLs are on: except for super users, clients need an ACL for everything",
            false => "the user of --bootstrap-user was created, as a super user",
        };
        self.outputs.push_back(Output::Log { level: LogLevel::Info, line: line.into() });
    }
}

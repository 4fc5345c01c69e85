//! The security work that would hold a shard up, and so runs on threads of its own.
//!
//! - [`handshakes`]: computes TLS handshakes
//! - [`logins`]: checks passwords and tokens
//! - [`keys`]: reads the identity provider's keys
//! - [`audit_log`]: writes the audit log
//! - `acl_mark`: records in the data directory that ACLs are on
//! - [`exposure`]: warns of listeners that are open to other machines
//!
//! A shard serves its other connections while these threads work. But it hands the work over
//! through queues that have a lock. The threads for handshakes and logins have low priority, so on
//! busy CPUs one of them can be preempted while it holds that lock, and the shard then waits for
//! it.

use anyhow::Result;

use crate::config::Config;
use crate::config::security::exposure::Exposure;
use crate::config::security::{BootstrapUser, Security};
use crate::data_dir::{random, read_facts};
use crate::mail::Mailbox;
use hutong_core::shard::Shard;
use hutong_core::shard::boundary::access::{AccessConfig, FirstUser, ListenerAccess};
use hutong_protocol::model::ids::{ConnectionId, ListenerId};
use hutong_protocol::security::audit::AuditEvent;
use hutong_protocol::security::check::{LoginCheck, LoginResult};
use hutong_protocol::security::names::Mechanism;
use hutong_protocol::security::scram::{Credential, Hash, ITERATIONS_DEFAULT, SALT_BYTES};
use hutong_protocol::security::secret::Secret;
use hutong_tls::NodeTls;

mod acl_mark;
pub mod audit_log;
pub mod exposure;
pub mod handshakes;
pub mod keys;
pub mod logins;

use acl_mark::AclMark;
use audit_log::AuditLog;
use handshakes::Handshakes;
use keys::Keys;
use logins::{LoginAsker, Logins};

/// The security state that the shards, the metrics and the signal thread of a node share.
#[derive(Clone, Debug, Default)]
pub struct NodeSecurity {
    pub tls: NodeTls,
    pub helpers: AccessHelpers,
    pub exposure: Exposure,
}

impl NodeSecurity {
    /// Opens the files that the settings name, and starts the threads that they need. These inherit
    /// the CPUs of the calling thread, so that must not be a shard's.
    ///
    /// # Errors
    /// If a file can't be used, or the system refuses a thread.
    pub fn start(config: &Config) -> Result<NodeSecurity> {
        let tls = NodeTls::load(config.security.tls())
            .map_err(|error| crate::config::ConfigError::Invalid(format!("{error:#}")))?;
        let helpers = AccessHelpers::start(config, &tls)?;
        tls.watch()?;
        Ok(NodeSecurity { tls, helpers, exposure: Exposure::of(config) })
    }

    /// Asks the threads to open the certificates, the keys for tokens and the audit log again.
    pub fn reload(&self) {
        self.tls.reload();
        if let Some(keys) = &self.helpers.keys {
            keys.reload();
        }
        if let Some(log) = &self.helpers.audit_log {
            log.reopen();
        }
    }
}

/// The handles of a node's security threads. The default has none, for a node without security.
#[derive(Clone, Debug, Default)]
pub struct AccessHelpers {
    handshakes: Option<Handshakes>,
    logins: Option<Logins>,
    keys: Option<Keys>,
    audit_log: Option<AuditLog>,
    acl_mark: Option<AclMark>,
}

impl AccessHelpers {
    fn start(config: &Config, tls: &NodeTls) -> Result<AccessHelpers> {
        let Security { listeners, oauth, audit_log, .. } = &config.security;
        let acl_mark = AclMark::start(config)?;
        let has_tls = (0..listeners.len()).any(|id| tls.may_shake_hands(ListenerId(id as u8)));
        let handshakes = has_tls.then(|| Handshakes::start(config.shards));
        let keys = oauth.clone().map(Keys::start).transpose()?;
        let has_plain =
            listeners.iter().any(|listener| listener.mechanisms.contains(&Mechanism::Plain));
        let logins = (has_plain || keys.is_some()).then(|| Logins::start(keys.clone()));
        let audit_log = audit_log.clone().map(|target| AuditLog::start(target, config.node_id));
        Ok(AccessHelpers {
            handshakes: handshakes.transpose()?,
            logins: logins.transpose()?,
            keys,
            audit_log: audit_log.transpose()?,
            acl_mark,
        })
    }

    /// The threads for TLS handshakes. A node has them if any of its listeners may use TLS.
    pub fn handshakes(&self) -> Option<Handshakes> {
        self.handshakes.clone()
    }

    /// Begins to check a password or a token. The mailbox gets exactly one answer.
    pub(crate) fn check_login(
        &self,
        connection: ConnectionId,
        check: Box<LoginCheck>,
        mailbox: Mailbox,
    ) {
        let asker = LoginAsker { connection, mailbox };
        match &self.logins {
            Some(logins) => logins.check(asker, check),
            None => asker.answer(LoginResult::Refused("no listener has this mechanism".into())),
        }
    }

    /// Records in the data directory whether the cluster has ACLs and several nodes, which the next
    /// start must know. It is called after each turn of a shard.
    #[inline]
    pub fn follow(&mut self, shard: &Shard) {
        if let Some(mark) = &mut self.acl_mark
            && let Some(wanted) = shard.has_acls_and_other_nodes()
        {
            mark.keep(wanted);
        }
    }

    /// Hands an event to the audit log.
    pub fn audit(&self, event: Box<AuditEvent>) {
        if let Some(log) = &self.audit_log {
            log.write(event);
        }
    }

    /// Waits a limited time until the audit log has all events so far.
    pub fn flush(&self) {
        if let Some(log) = &self.audit_log {
            log.flush();
        }
    }

    /// How many lines the audit log has lost.
    pub(crate) fn audit_lines_lost(&self) -> u64 {
        self.audit_log.as_ref().map_or(0, AuditLog::lost)
    }

    /// How often the identity provider's keys couldn't be read.
    pub(crate) fn key_failures(&self) -> u64 {
        self.keys.as_ref().map_or(0, Keys::failures)
    }
}

/// The security settings of each shard. Each shard gets a random secret of its own.
///
/// # Errors
/// If the system gives no random bytes, or if `hutong.json` can't be read.
pub(crate) fn of_shards(config: &Config) -> Result<Vec<AccessConfig>> {
    let security = &config.security;
    let first_user = security.bootstrap_user.as_ref().map(first_user).transpose()?;
    let facts = read_facts(&config.data_dir)?;
    let begins_with_acls =
        security.wants_acls() && facts.is_some_and(|facts| facts.founded_with_logins);
    let listeners = security.listeners.iter().map(|listener| ListenerAccess {
        protocol: listener.protocol,
        mechanisms: listener.mechanisms.clone(),
        session_max: listener.session_max,
    });
    let of_shard = |_| {
        Ok(AccessConfig {
            listeners: listeners.clone().collect(),
            super_users: security.super_users.clone(),
            peers: security.peers,
            first_user: first_user.clone(),
            begins_with_acls,
            secret: Secret::new(random::<32>()?),
            audit: security.audit_log.is_some(),
            connections_per_address_max: security.connections_per_address_max,
            insecure: security.insecure,
        })
    };
    (0..config.shards).map(of_shard).collect()
}

fn first_user(user: &BootstrapUser) -> Result<FirstUser> {
    let password = user.password.expose();
    if password.trim_ascii().len() < password.len() {
        tracing::warn!(
            "the password of --bootstrap-user begins or ends with a space, which counts"
        );
    }
    if !password.is_ascii() {
        tracing::warn!(
            "the password of --bootstrap-user isn't ASCII: clients that normalize passwords may \
             fail to log in with it"
        );
    }
    let mut credentials = Vec::new();
    for hash in Hash::ALL {
        let salt = random::<SALT_BYTES>()?.to_vec();
        credentials.push(Credential::from_password(hash, &user.password, salt, ITERATIONS_DEFAULT));
    }
    Ok(FirstUser { name: user.name.clone(), credentials })
}

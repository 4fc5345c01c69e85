//! The validated settings about TLS, logins and the audit log.
//!
//! Half a configuration is refused. So is an option that would protect nothing, because its author
//! believes that the node is protected. Certificates and key sets aren't opened here: they change
//! while the node runs, so the runtime reads them.

use std::path::PathBuf;

use super::checks::{ConfigError, items, one_of, within};
use crate::config::listeners::Listener;
use crate::config::rest::RestApi;
use hutong_protocol::limits::USER_NAME_BYTES_MAX;
use hutong_protocol::model::ids::ListenerId;
use hutong_protocol::security::names::{
    ANONYMOUS, Mechanism, PeerSecurity, Protocol, USER_PREFIX, is_user_name,
};
use hutong_protocol::security::secret::Secret;
use hutong_tls::{secret_file, settings};

pub mod exposure;
mod listener;
mod oauth;
mod options;
#[cfg(test)]
mod tests;

pub use listener::ListenerSecurity;
pub use oauth::{KeySource, Oauth};
pub use options::{LoginOptions, PASSWORD_VARIABLE, SecurityOptions};
pub use settings::{ClientAuth, ListenerTls, PeerFiles};

/// The meaning of all options about security. The default is a node that is open to everybody.
#[derive(Clone, Debug, Default)]
pub struct Security {
    /// In the order of `Config::listeners`.
    pub listeners: Vec<ListenerSecurity>,
    /// The TLS of the web UI, if it has any.
    pub page: Option<ListenerTls>,
    /// The TLS of the port for records over HTTP, if it has any.
    pub rest: Option<ListenerTls>,
    /// The TLS of the schema registry's port, if it has any.
    pub registry: Option<ListenerTls>,
    pub peers: PeerSecurity,
    /// `None` if `peers` is off.
    pub peer_files: Option<PeerFiles>,
    /// `None` if no listener offers OAUTHBEARER.
    pub oauth: Option<Oauth>,
    /// Principals, such as `User:admin`.
    pub super_users: Vec<String>,
    pub bootstrap_user: Option<BootstrapUser>,
    /// The most connections from one address to each shard.
    pub connections_per_address_max: Option<u32>,
    pub insecure: bool,
    pub audit_log: Option<AuditTarget>,
}

/// The user to create while the cluster has none.
#[derive(Clone, Debug)]
pub struct BootstrapUser {
    pub name: String,
    /// The first user's password, which is never empty.
    pub password: Secret,
}

/// Where the audit log is written.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AuditTarget {
    Stderr,
    File(PathBuf),
}

impl Security {
    /// The id under which [`Security::tls`] has the web UI's certificate.
    pub fn page_id(&self) -> ListenerId {
        ListenerId(self.listeners.len() as u8)
    }

    /// The id under which [`Security::tls`] has the certificate of an API, if it has one.
    pub fn rest_id(&self, api: RestApi) -> Option<ListenerId> {
        let at = self.web_ports().position(|(name, _)| name == api.name())?;
        Some(ListenerId(self.page_id().0 + at as u8))
    }

    /// The names of the ports with HTTP that have TLS, in the order of their ids.
    fn web_ports(&self) -> impl Iterator<Item = (&'static str, &Option<ListenerTls>)> {
        let rest = RestApi::Records.name();
        let registry = RestApi::Registry.name();
        let all = [("page", &self.page), (rest, &self.rest), (registry, &self.registry)];
        all.into_iter().filter(|(_, tls)| tls.is_some())
    }

    /// Whether all listeners need a login.
    pub(crate) fn needs_logins(&self) -> bool {
        self.listeners.iter().all(ListenerSecurity::needs_login)
    }

    /// Whether a new cluster with these settings begins with ACLs on. A client of a listener
    /// without a login would be locked out.
    pub(crate) fn wants_acls(&self) -> bool {
        self.bootstrap_user.is_some() && self.needs_logins()
    }

    /// The settings about TLS, for all listeners, the ports with HTTP and the other nodes.
    pub fn tls(&self) -> settings::TlsSettings {
        let listeners = self.listeners.iter().map(|listener| settings::TlsListener {
            name: listener.name.clone(),
            protocol: listener.protocol,
            tls: listener.tls.clone(),
        });
        let web = self.web_ports().map(|(name, tls)| settings::TlsListener {
            name: name.into(),
            protocol: Protocol::Ssl,
            tls: tls.clone(),
        });
        let peers = self.peers;
        let peer_files = self.peer_files.clone();
        settings::TlsSettings { listeners: listeners.chain(web).collect(), peers, peer_files }
    }

    /// Validates the options of a node with these listeners. `is_alone` says that `--peers` names
    /// no other node.
    pub(super) fn new(
        options: &SecurityOptions,
        listeners: &[Listener],
        is_alone: bool,
    ) -> Result<Security, ConfigError> {
        let secured = listener::secure_all(options, listeners)?;
        let takes_tokens =
            secured.iter().any(|listener| listener.mechanisms.contains(&Mechanism::OauthBearer));
        let (peers, peer_files) = between_nodes(options)?;
        let first = &listeners[0];
        if !is_alone && peers == PeerSecurity::Off && first.protocol != Protocol::Plaintext {
            return Err(ConfigError::Invalid(format!(
                "other nodes connect to the listener {}, which has {}, and nodes prove who they \
                 are by certificates: add --peer-certificate, --peer-key and --peer-ca ('hutong \
                 cert' makes the files).",
                first.name,
                first.protocol.name()
            )));
        }
        let per_address = |max| within("--max-connections-per-ip", Some(max), 1, 1, u32::MAX);
        Ok(Security {
            listeners: secured,
            page: None,
            rest: None,
            registry: None,
            peers,
            peer_files,
            oauth: Oauth::new(options, takes_tokens)?,
            super_users: super_users(options.super_users.as_deref().unwrap_or_default())?,
            bootstrap_user: bootstrap_user(options)?,
            connections_per_address_max: options
                .max_connections_per_ip
                .map(per_address)
                .transpose()?,
            insecure: options.insecure == Some(true),
            audit_log: options.audit_log.clone().map(|path| {
                match path.as_os_str().eq_ignore_ascii_case("stderr") {
                    true => AuditTarget::Stderr,
                    false => AuditTarget::File(path),
                }
            }),
        })
    }
}

fn between_nodes(
    options: &SecurityOptions,
) -> Result<(PeerSecurity, Option<PeerFiles>), ConfigError> {
    let SecurityOptions { peer_certificate, peer_key, peer_ca, .. } = options;
    let has_files = peer_certificate.is_some() || peer_key.is_some() || peer_ca.is_some();
    let modes = [
        ("off", PeerSecurity::Off),
        ("accept", PeerSecurity::Accept),
        ("required", PeerSecurity::Required),
    ];
    let mode = match &options.peer_security {
        Some(typed) => one_of("--peer-security", typed, modes)?,
        None if has_files => PeerSecurity::Required,
        None => PeerSecurity::Off,
    };
    if mode == PeerSecurity::Off {
        return Ok((mode, None));
    }
    let needed = |flag: &str, file: &Option<PathBuf>| {
        file.clone().ok_or_else(|| {
            ConfigError::Invalid(format!(
                "{flag} is missing: TLS between nodes needs --peer-certificate, --peer-key and \
                 --peer-ca ('hutong cert' makes the files)."
            ))
        })
    };
    let files = PeerFiles {
        certificate: needed("--peer-certificate", peer_certificate)?,
        key: needed("--peer-key", peer_key)?,
        ca: needed("--peer-ca", peer_ca)?,
    };
    Ok((mode, Some(files)))
}

fn super_users(typed: &str) -> Result<Vec<String>, ConfigError> {
    let checked = |principal: &str| {
        // A certificate's subject has commas, so a list of principals with commas would be mistaken
        // for a single name.
        let is_list = principal.split(',').skip(1).any(|part| part.trim().starts_with(USER_PREFIX));
        let is_user = principal.strip_prefix(USER_PREFIX).is_some_and(is_user_name);
        if principal == ANONYMOUS || is_user && !is_list {
            return Ok(principal.to_string());
        }
        Err(ConfigError::Invalid(format!(
            "--super-users can't be read at {principal:?}: name each user, with semicolons in \
             between, as in 'User:alice;User:bob'."
        )))
    };
    items(typed, ';').map(checked).collect()
}

fn bootstrap_user(options: &SecurityOptions) -> Result<Option<BootstrapUser>, ConfigError> {
    let Some(name) = options.bootstrap_user.clone() else {
        return match options.bootstrap_password_file {
            Some(_) => Err(ConfigError::Invalid(
                "--bootstrap-password-file has no user: add --bootstrap-user NAME.".into(),
            )),
            None => Ok(None),
        };
    };
    // The name goes into `super.users`, which is split at semicolons and trimmed.
    let fits_list = !name.contains(';') && name.trim() == name;
    if !is_user_name(&name) || !fits_list || name.starts_with(USER_PREFIX) {
        return Err(ConfigError::Invalid(format!(
            "--bootstrap-user {name:?} can't be a user's name: take one such as admin, of at most \
             {USER_NAME_BYTES_MAX} bytes, without '{USER_PREFIX}' and without semicolons."
        )));
    }
    let password = match (&options.bootstrap_password_file, &options.bootstrap_password) {
        (Some(file), _) => secret_file::read_password(file)
            .map_err(|why| ConfigError::Invalid(format!("--bootstrap-password-file: {why}.")))?,
        (None, Some(given)) => secret_file::password(given.expose())
            .map_err(|why| ConfigError::Invalid(format!("{PASSWORD_VARIABLE} {why}.")))?,
        (None, None) => {
            return Err(ConfigError::Invalid(format!(
                "--bootstrap-user {name} has no password: add --bootstrap-password-file FILE, or \
                 set {PASSWORD_VARIABLE}."
            )));
        }
    };
    Ok(Some(BootstrapUser { name, password }))
}

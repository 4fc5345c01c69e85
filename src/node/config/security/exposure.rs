//! Finds what the settings leave open to other machines, and the two command lines that close it.
//! The log, the metrics and `hutong doctor` all report these findings. A new node refuses the
//! worst of them.

use serde::{Deserialize, Serialize};

use crate::config::listeners::{Listener, protocol_option};
use crate::config::{Config, ConfigError};
use hutong_protocol::security::names::{PeerSecurity, Protocol};

/// A protection that a listener beyond loopback lacks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Risk {
    /// Clients needn't prove who they are.
    NoLogin,
    /// Clients log in, but anybody on the way can listen.
    LoginWithoutTls,
    /// Any client can act as a node of the cluster.
    PeerProtocol,
}

impl Risk {
    /// All risks that a listener can have.
    pub const ALL: [Risk; 3] = [Risk::NoLogin, Risk::LoginWithoutTls, Risk::PeerProtocol];

    /// The value of the metric's label.
    pub fn name(self) -> &'static str {
        match self {
            Risk::NoLogin => "no_login",
            Risk::LoginWithoutTls => "login_without_tls",
            Risk::PeerProtocol => "peer_protocol",
        }
    }

    fn words(self) -> &'static str {
        match self {
            Risk::NoLogin => "needs no login",
            Risk::LoginWithoutTls => "takes logins without TLS",
            Risk::PeerProtocol => "asks nodes for no certificate",
        }
    }
}

/// The protections that a node lacks.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Exposure {
    /// The name of each listener, with its risks.
    pub listeners: Vec<(String, Vec<Risk>)>,
    /// Whether `--insecure` was given.
    pub is_meant: bool,
    /// The command lines that make certificates and start a closed node. Empty if nothing is open.
    pub cure: Vec<String>,
}

impl Exposure {
    /// Examines the settings.
    pub fn of(config: &Config) -> Exposure {
        let mut listeners = Vec::new();
        let mut open = Vec::new();
        for (listener, secured) in config.listeners.iter().zip(&config.security.listeners) {
            let has = |risk: &Risk| match risk {
                _ if listener.is_loopback() => false,
                Risk::NoLogin => !secured.needs_login(),
                Risk::LoginWithoutTls => listener.protocol == Protocol::SaslPlaintext,
                Risk::PeerProtocol => {
                    *listener == config.listeners[0]
                        && listener.protocol == Protocol::Plaintext
                        && config.security.peers != PeerSecurity::Required
                }
            };
            let risks: Vec<Risk> = Risk::ALL.into_iter().filter(has).collect();
            if !risks.is_empty() {
                open.push(listener);
            }
            listeners.push((listener.name.clone(), risks));
        }
        let cure = if open.is_empty() { Vec::new() } else { cure(config, &open) };
        Exposure { listeners, is_meant: config.security.insecure, cure }
    }

    /// The risks in words. `None` if there are none.
    pub fn findings(&self) -> Option<String> {
        let open = self.listeners.iter().filter(|(_, risks)| !risks.is_empty());
        let findings = open.map(|(name, risks)| {
            let risks: Vec<&str> = risks.iter().map(|risk| risk.words()).collect();
            format!("the listener {name} {}", risks.join(" and "))
        });
        findings.reduce(|all, next| format!("{all}; {next}"))
    }
}

/// Refuses the settings with which a new data directory would be open by accident. An existing one
/// only gets a warning, or an upgrade would stall.
pub(crate) fn check_new_node(config: &Config) -> Result<(), ConfigError> {
    let Exposure { listeners, is_meant, cure } = Exposure::of(config);
    let open = listeners.iter().find(|(_, risks)| risks.contains(&Risk::NoLogin));
    if let Some((name, _)) = open.filter(|_| !is_meant) {
        return Err(ConfigError::Invalid(format!(
            "the listener {name} would let other machines read and delete records without a login: \
             say with --insecure that this is meant, or add a login with: {}",
            cure.join(" && ")
        )));
    }
    let founds_with_others = config.peers.len() > 1 && !config.join;
    if founds_with_others
        && config.security.wants_acls()
        && config.security.peers != PeerSecurity::Required
    {
        return Err(ConfigError::Invalid(
            "a new cluster with --bootstrap-user has ACLs on, so its nodes must prove who they \
             are: start them with --peer-security required."
                .into(),
        ));
    }
    Ok(())
}

fn cure(config: &Config, open: &[&Listener]) -> Vec<String> {
    let host = |listener: &&Listener| match listener.reach.advertise_host.split_once('.') {
        Some((_, domain)) if listener.reach.has_one_port() => format!("'*.{domain}'"),
        _ => listener.reach.advertise_host.clone(),
    };
    let mut hosts: Vec<String> = open.iter().map(host).collect();
    hosts.dedup();
    let make = |dir: &str, hosts: &str| {
        format!("hutong cert create-ca {dir} && hutong cert create-node {dir} --host {hosts}")
    };
    let mut files = make("certs", &hosts.join(" --host "));
    let protocols =
        protocol_option(&config.listeners, Protocol::SaslSsl, |listener| open.contains(&listener));
    let mut serve = format!(
        "hutong serve ... {protocols} --ssl-certificate certs/node.crt --ssl-key certs/node.key"
    );
    if config.security.bootstrap_user.is_none() {
        serve += " --bootstrap-user admin --bootstrap-password-file FILE";
    }
    let carries_nodes = config.peers.len() > 1 && open.contains(&&config.listeners[0]);
    if carries_nodes && config.security.peers == PeerSecurity::Off {
        // One certificate with all hosts serves every node.
        let mut hosts: Vec<&str> = config.peers.iter().map(|peer| peer.host.as_str()).collect();
        hosts.dedup();
        files += &format!(" && {}", make("peers", &hosts.join(" --host ")));
        serve += " --peer-certificate peers/node.crt --peer-key peers/node.key";
        serve += " --peer-ca peers/ca.crt";
    }
    vec![files, serve]
}

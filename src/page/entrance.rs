//! The Kafka listener through which the web UI connects its visitors to the cluster, and the rules
//! on who may use it that way. Records over HTTP take the same listener.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};

use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use serde_json::Value;

use super::limits::WEB_UI_BROKER_TIMEOUT;
use super::problem::{Problem, Result};
use hutong_client::cluster::Cluster;
use hutong_client::connection::{ClientError, Endpoint};
use hutong_client::login::Login;
use hutong_node::config::Config;
use hutong_node::config::security::{ListenerSecurity, Security};
use hutong_node::http::ConnectionEnds;
use hutong_node::metrics::NodeFacts;
use hutong_node::start::node::Started;
use hutong_protocol::model::ids::{NodeId, ShardId, broker_id};

/// The listener of this node to which the web UI's Kafka clients connect.
pub struct Entrance {
    pub facts: NodeFacts,
    pub listener: ListenerSecurity,
    /// The addresses of shard 0.
    bound: Vec<SocketAddr>,
    /// The host name of each shard if all shards share one port, and empty otherwise.
    names: Vec<String>,
    pub security: Security,
}

impl Entrance {
    /// Chooses the first listener with a login. An open listener beside it is usually meant for a
    /// few trusted clients, so it isn't used even if the web UI can't log in at any other.
    pub fn new(config: &Config, Started { facts, bound, .. }: &Started) -> Entrance {
        let security = config.security.clone();
        let rank = |listener: &ListenerSecurity| match (
            listener.needs_certificate(),
            listener.protocol.has_sasl(),
        ) {
            (false, true) => 0,
            (true, _) => 1,
            (false, false) => 2,
        };
        let all = security.listeners.iter().cloned().zip(bound).zip(&config.listeners);
        let ((listener, bound), chosen) =
            all.min_by_key(|((listener, _), _)| rank(listener)).expect("a node has a listener");
        let names = (0..facts.shards.len() as u16).filter_map(|shard| chosen.reach.name_of(shard));
        let facts = facts.clone();
        let bound = bound.clone();
        Entrance { names: names.collect(), facts, listener, bound, security }
    }

    /// Refuses a visitor who would get further than a Kafka client on the same machine, or whose
    /// password would cross a network in plain text.
    pub fn admit(&self, route: ConnectionEnds) -> Result<()> {
        let reaches = |at: &SocketAddr| at.ip().is_unspecified() || at.ip() == route.server;
        let is_overheard = self.security.page.is_none() && !self.security.insecure;
        let why = if self.listener.needs_certificate() {
            "every listener with a login asks for a client's certificate, and the web UI has none: \
             add a SASL_SSL listener that doesn't"
        } else if route.client.is_loopback() {
            return Ok(());
        } else if self.listener.protocol.has_sasl() && is_overheard {
            "the web UI has no TLS, so your password would cross the network in plain text: use an \
             SSH tunnel, or start the node with --page-tls or --page-certificate"
        } else if self.listener.tls.is_some() && is_overheard {
            "the web UI has no TLS, so records would cross the network in plain text: use an SSH \
             tunnel, or start the node with --page-tls"
        } else if !self.bound.iter().any(reaches) && !self.security.insecure {
            "the node takes no clients at this address, so its web UI doesn't either: use an SSH \
             tunnel, or start the node with --insecure"
        } else if self.facts.surroundings()?.acls_name_hosts {
            "some ACLs name hosts, and the brokers would see the node's address instead of yours: \
             open the page on the node's machine, or through an SSH tunnel"
        } else {
            return Ok(());
        };
        Err(Problem::Forbidden(why.to_owned()))
    }

    /// Adds the listener's TLS to a login.
    pub fn secured(&self, mut login: Login) -> anyhow::Result<Login> {
        if let Some(tls) = &self.listener.tls {
            let peers = self.security.peer_files.as_ref();
            login = login.with_tls(self.facts.security.tls.client_of(tls, peers)?);
        }
        for shard in 0..self.names.len() as u16 {
            login.resolve(self.shard(shard), self.ip());
        }
        Ok(login)
    }

    /// Connects to the cluster and logs in.
    pub fn connect(&self, login: Login) -> Result<Cluster> {
        let login = self.secured(login)?.of_web_ui();
        let connected = Cluster::connect_as(&[self.shard(0)], WEB_UI_BROKER_TIMEOUT, &login);
        let mut cluster = connected.map_err(|error| match error.downcast_ref() {
            Some(ClientError::Refused { why, .. }) if login.mechanism().is_some() => {
                // Kafka's error code, in brackets at the end, tells a visitor nothing more.
                Problem::Unknown(why.split(" (SASL_").next().unwrap_or_default().to_owned())
            }
            _ => error.into(),
        })?;
        // In a container, the address that clients are told may only work from outside.
        for shard in 0..self.facts.shards.len() as u16 {
            cluster.reach_at(broker_id(NodeId(self.facts.node), ShardId(shard)), self.shard(shard));
        }
        Ok(cluster)
    }

    /// The user of a token that a broker has accepted.
    pub fn user_of(&self, token: &str) -> Option<String> {
        let claims = BASE64_URL_SAFE_NO_PAD.decode(token.trim().split('.').nth(1)?).ok()?;
        let claims: Value = serde_json::from_slice(&claims).ok()?;
        Some(claims[&self.security.oauth.as_ref()?.rules.user_claim].as_str()?.to_owned())
    }

    /// Where a shard of this node is reached from here.
    pub fn shard(&self, shard: u16) -> Endpoint {
        let port = self.bound[0].port();
        match self.names.get(usize::from(shard)) {
            Some(name) => Endpoint { host: name.clone(), port },
            None => Endpoint { host: self.ip().to_string(), port: port + shard },
        }
    }

    fn ip(&self) -> IpAddr {
        match self.bound[0].ip() {
            IpAddr::V4(Ipv4Addr::UNSPECIFIED) => Ipv4Addr::LOCALHOST.into(),
            // A container with IPv6 turned off has no ::1, but a listener at [::] takes IPv4, too.
            IpAddr::V6(Ipv6Addr::UNSPECIFIED) => match UdpSocket::bind((Ipv6Addr::LOCALHOST, 0)) {
                Ok(_) => Ipv6Addr::LOCALHOST.into(),
                Err(_) => Ipv4Addr::LOCALHOST.into(),
            },
            ip => ip,
        }
    }
}

//! The Kafka listener through which the web UI and the HTTP APIs reach their own cluster.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};

use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use serde_json::Value;

use hutong_client::connection::Endpoint;
use hutong_client::login::Login;
use hutong_node::config::Config;
use hutong_node::config::security::{ListenerSecurity, Security};
use hutong_node::metrics::NodeFacts;
use hutong_node::start::node::Started;

/// The listener of this node to which the Kafka clients of the HTTP ports connect.
pub struct Entrance {
    pub facts: NodeFacts,
    pub listener: ListenerSecurity,
    /// The addresses of shard 0.
    pub bound: Vec<SocketAddr>,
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

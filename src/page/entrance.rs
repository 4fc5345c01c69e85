//! The listener by which visitors enter the cluster, and who may use it through the page.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use super::limits::PAGE_BROKER_TIMEOUT;
use super::problem::{Problem, Result};
use hutong_client::cluster::Cluster;
use hutong_client::connection::{ClientError, Endpoint};
use hutong_client::login::Login;
use hutong_node::config::security::{ListenerSecurity, Security};
use hutong_node::http::Route;
use hutong_node::metrics::NodeFacts;
use hutong_node::start::node::Started;
use hutong_protocol::model::ids::{NodeId, ShardId, broker_id};
use hutong_tls::settings::ClientAuth;

/// A listener of this node.
pub struct Entrance {
    pub facts: NodeFacts,
    pub listener: ListenerSecurity,
    /// The addresses of shard 0.
    bound: Vec<SocketAddr>,
    security: Security,
}

impl Entrance {
    /// Chooses the first listener with a login. An open listener beside it is usually meant for a
    /// few trusted clients.
    pub fn new(security: Security, node: Started) -> Entrance {
        let all = security.listeners.iter().cloned().zip(node.bound);
        let chosen = all.min_by_key(|(it, _)| (needs_certificate(it), !it.protocol.has_sasl()));
        let (listener, bound) = chosen.expect("a node has a listener");
        Entrance { facts: node.facts, listener, bound, security }
    }

    /// Refuses a visitor who would get further than a Kafka client on the same machine, or whose
    /// password would cross a network in plain text.
    pub fn admit(&self, route: Route) -> Result<()> {
        let reaches = |at: &SocketAddr| at.ip().is_unspecified() || at.ip() == route.server;
        let why = if needs_certificate(&self.listener) {
            "every listener asks for a client's certificate, and the page has none: add a \
             SASL_SSL listener that doesn't"
        } else if route.client.is_loopback() {
            return Ok(());
        } else if self.listener.protocol.has_sasl() && !self.security.insecure {
            "the page has no TLS, so your password would cross the network in plain text: use an \
             SSH tunnel or a TLS proxy on the node's machine, or start the node with --insecure"
        } else if self.listener.tls.is_some() && !self.security.insecure {
            "the page has no TLS, so records would cross the network in plain text: use an SSH \
             tunnel or a TLS proxy on the node's machine, or start the node with --insecure"
        } else if !self.bound.iter().any(reaches) && !self.security.insecure {
            "the node takes no clients at this address, so its page doesn't either: use an SSH \
             tunnel, or start the node with --insecure"
        } else if self.facts.surroundings()?.acls_name_hosts {
            "some ACLs name hosts, and the brokers would see the node's address instead of yours: \
             open the page on the node's machine, or through an SSH tunnel"
        } else {
            return Ok(());
        };
        Err(Problem::Forbidden(why.to_owned()))
    }

    /// Connects to the cluster and logs in.
    pub fn connect(&self, mut login: Login) -> Result<Cluster> {
        if let Some(tls) = &self.listener.tls {
            let peers = self.security.peer_files.as_ref();
            login = login.with_tls(self.facts.security.tls.client_of(tls, peers)?);
        }
        let connected = Cluster::connect_as(&[self.shard(0)], PAGE_BROKER_TIMEOUT, &login);
        let mut cluster = connected.map_err(|error| match error.downcast_ref() {
            Some(ClientError::Refused { why, .. }) if login.mechanism().is_some() => {
                Problem::Unknown(why.clone())
            }
            _ => error.into(),
        })?;
        // In a container, the address that clients are told may only work from outside.
        for shard in 0..self.facts.shards.len() as u16 {
            cluster.reach_at(broker_id(NodeId(self.facts.node), ShardId(shard)), self.shard(shard));
        }
        Ok(cluster)
    }

    fn shard(&self, shard: u16) -> Endpoint {
        let ip = match self.bound[0].ip() {
            IpAddr::V4(Ipv4Addr::UNSPECIFIED) => Ipv4Addr::LOCALHOST.into(),
            IpAddr::V6(Ipv6Addr::UNSPECIFIED) => Ipv6Addr::LOCALHOST.into(),
            ip => ip,
        };
        Endpoint { host: ip.to_string(), port: self.bound[0].port() + shard }
    }
}

fn needs_certificate(listener: &ListenerSecurity) -> bool {
    listener.tls.as_ref().is_some_and(|tls| tls.client_auth == ClientAuth::Required)
}

//! Admits the web UI's visitors by their address, and logs them in at its Kafka listener.

use std::net::SocketAddr;

use super::limits::WEB_UI_BROKER_TIMEOUT;
use super::problem::{Problem, Result};
use crate::shared::entrance::Entrance;
use hutong_client::cluster::Cluster;
use hutong_client::connection::ClientError;
use hutong_client::login::Login;
use hutong_node::http::ConnectionEnds;
use hutong_protocol::model::ids::{NodeId, ShardId, broker_id};

impl Entrance {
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
}

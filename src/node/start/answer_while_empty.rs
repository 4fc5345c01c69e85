//! Listens for other nodes while this one has no data, and hasn't decided yet to found a cluster.
//!
//! Empty nodes wait for each other's answers, so each must answer while it waits. It says that it
//! has no layout, and its hello has no data directory. The port also shows whether a cluster
//! already counts on a node at this address: the nodes of that cluster keep dialing it.

use std::sync::{Arc, OnceLock};

use anyhow::{Result, bail};

use super::early_port::{Conversation, EarlyPort};
use crate::config::Config;
use crate::data_dir::facts::named;
use crate::net::listener::bind_all;
use crate::os::program;
use hutong_core::shard::peers::hello::{ADMIN_CLIENT, FeatureLevels, Hello, put_hello_answer};
use hutong_core::shard::peers::refusal::refusal_of_admin_client;
use hutong_core::shard::peers::wire::Request;
use hutong_protocol::model::ids::NodeId;
use hutong_protocol::model::release::FeatureLevel;
use hutong_tls::NodeTls;

/// The port at which other nodes look for this one. It is closed when this is dropped.
pub(super) struct EmptyPort {
    caller: Arc<OnceLock<NodeId>>,
    _port: EarlyPort,
}

impl EmptyPort {
    /// Listens at the address of shard 0.
    ///
    /// # Errors
    /// If that address can't be bound.
    pub fn open(config: &Config, tls: &NodeTls) -> Result<EmptyPort> {
        let bound = bind_all(&config.listeners[0].reach.listen, 1)?;
        let level = config.level_of_new_dir();
        let known = FeatureLevel::NEWEST;
        let hello = Hello {
            node: config.node_id,
            formed: named(config).into_iter().map(NodeId).collect(),
            release: program::name().into(),
            levels: FeatureLevels { known, formed: level, marked: level, current: level },
            ..Hello::of_admin_client(config.cluster_id.as_deref().unwrap_or_default())
        };
        let answers = EmptyAnswers { hello, caller: Arc::default() };
        let caller = answers.caller.clone();
        let port = EarlyPort::open(tls, &bound.sockets, move || answers.clone());
        Ok(EmptyPort { caller, _port: port })
    }

    /// The first node with this node's cluster id that has dialed it as a member of its cluster.
    pub fn caller(&self) -> Option<NodeId> {
        self.caller.get().copied()
    }
}

#[derive(Clone)]
struct EmptyAnswers {
    hello: Hello,
    caller: Arc<OnceLock<NodeId>>,
}

impl Conversation for EmptyAnswers {
    fn answer(&mut self, request: Request<'_>) -> Result<Vec<u8>> {
        let mut payload = Vec::new();
        match request {
            // Commands name no cluster. To them, this node is one that doesn't serve yet.
            Request::Hello(hello) if hello.node == ADMIN_CLIENT && !hello.cluster_id.is_empty() => {
                let answer = match refusal_of_admin_client(&self.hello, &hello) {
                    Some(why) => Err(why.into()),
                    None => Ok(self.hello.clone()),
                };
                put_hello_answer(&answer, &mut payload);
            }
            Request::Hello(hello) if hello.cluster_id == self.hello.cluster_id => {
                self.caller.get_or_init(|| hello.node);
                bail!("an empty node works with no other");
            }
            Request::Layout => {}
            _ => bail!("nothing else is answered here"),
        }
        Ok(payload)
    }
}

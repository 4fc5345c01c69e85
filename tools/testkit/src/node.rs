//! A cluster of one node. Its disks and the messages between its shards take no time.

use bytes::Bytes;
use kafka_protocol::protocol::Request;

use crate::cluster::Cluster;
use crate::cluster::clients::Call;
use crate::errors::{Errors, errors};
use crate::requests::create_topic;
use crate::wire::{decode, frame};
use hutong_core::shard::boundary::access::{ListenerAccess, TlsPeer};
use hutong_core::shard::input::{DiskSpace, Input};
use hutong_core::shard::{Endpoint, Endpoints, ShardConfig};
use hutong_protocol::kafka::api::api;
use hutong_protocol::kafka::produce::{PRODUCE_KEY, PRODUCE_TOPIC_IDS_FROM};
use hutong_protocol::model::ids::{ConnectionId, ListenerId, ShardId};
use hutong_protocol::model::release::FeatureLevel;
use hutong_protocol::security::names::{Mechanism, Protocol};
use hutong_protocol::security::secret::Secret;

pub const PLAINTEXT: ListenerId = ListenerId(0);
pub const SSL: ListenerId = ListenerId(1);
/// This listener only has SCRAM.
pub const SASL_PLAINTEXT: ListenerId = ListenerId(2);
pub const SASL_SSL: ListenerId = ListenerId(3);
/// The address of clients, unless a test names another.
pub const HOST: &str = "192.0.2.7";

/// The total and free space that the node's disk reports.
pub const DISK: DiskSpace = DiskSpace { total: 1 << 40, free: 1 << 39 };

/// A node with one group on each of its shards.
pub struct Node {
    /// Its "nodes" are the shards.
    pub cluster: Cluster,
    /// The configuration for the next start.
    pub config: ShardConfig,
    starts: u8,
    /// How long a client waits for an answer.
    patience_ms: u64,
}

/// Gives a node the four listeners above, and the super user `root`.
pub fn add_listeners(config: &mut ShardConfig) {
    let listener = |protocol| {
        let mechanisms = match protocol {
            Protocol::SaslSsl => Mechanism::ALL.to_vec(),
            Protocol::SaslPlaintext => Mechanism::ALL[..2].to_vec(),
            _ => Vec::new(),
        };
        ListenerAccess { protocol, mechanisms, session_max: None }
    };
    let endpoints = Protocol::ALL.iter().zip((9092..).step_by(100)).map(|(protocol, port)| {
        Endpoint { listener: protocol.name().into(), host: "localhost".into(), port }
    });
    config.endpoints = Endpoints::new(endpoints.collect()).unwrap();
    config.access.listeners = Protocol::ALL.map(listener).to_vec();
    (config.access.super_users, config.access.audit) = (vec!["User:root".into()], true);
}

impl Node {
    /// A node with one shard and a listener of each kind, whose ACLs are off.
    pub fn start() -> Node {
        Node::start_with(|_| {})
    }

    pub fn start_with(change: impl FnOnce(&mut ShardConfig)) -> Node {
        let node = Node::plain_with(|config| {
            add_listeners(config);
            change(config);
        });
        // This is less than the time for a login, whose end would close the connection, too.
        Node { patience_ms: 8000, ..node }
    }

    /// A node with one shard and only the listener [`PLAINTEXT`]. It must answer within a second.
    pub fn plain() -> Node {
        Node::plain_with(|_| {})
    }

    /// The same in a cluster that was formed at this level.
    pub fn plain_at(level: FeatureLevel) -> Node {
        Node::plain_with(|config| (config.formed_level, config.marked_level) = (level, level))
    }

    pub fn plain_with(change: impl FnOnce(&mut ShardConfig)) -> Node {
        let mut config = ShardConfig {
            endpoints: Endpoints::unnamed("localhost", 9092),
            segment_bytes: 64 << 20,
            is_frozen: false,
            auto_create_topics: true,
            seed: 0,
            ..Cluster::config(0, 1)
        };
        config.nodes[0].host = "localhost".into();
        change(&mut config);
        config.groups = config.shards.into();
        let mut cluster = Cluster::boot_shards(config.shards, |_| {});
        cluster.client_id = "test";
        (0..cluster.node_count()).for_each(|shard| cluster.disk(shard).space = Some(DISK));
        let mut node = Node { cluster, config, starts: 0, patience_ms: 1000 };
        node.restart();
        node
    }

    /// Kills the process, and starts another one from the disks.
    pub fn restart(&mut self) {
        self.reopen();
        self.cluster.run_until_idle();
    }

    /// Like `restart`, but the new shards haven't had a turn yet.
    pub fn reopen(&mut self) {
        self.starts += 1;
        self.cluster.ready = 0;
        self.cluster.sockets.values_mut().for_each(|socket| socket.closed = true);
        for shard in 0..self.cluster.node_count() {
            self.cluster.kill(shard);
            self.cluster.reconfigure(shard, |config| {
                *config = ShardConfig { shard: ShardId(shard as u16), ..self.config.clone() };
                config.access.secret = Secret::new([self.starts, shard as u8].repeat(16));
                config.seed += shard as u64;
            });
            self.cluster.restart(shard);
        }
    }

    /// Stops the process in order, so that it writes its checkpoints.
    pub fn stop(&mut self) {
        (0..self.cluster.node_count()).for_each(|shard| self.cluster.tell(shard, Input::Shutdown));
        self.cluster.run_until_idle();
    }

    /// Lets milliseconds pass.
    pub fn pass(&mut self, ms: u64) {
        self.cluster.pass_until(ms, |_| false);
    }

    pub fn open(
        &mut self,
        shard: usize,
        listener: ListenerId,
        host: &str,
        peer: Option<TlsPeer>,
    ) -> ConnectionId {
        let connection = self.cluster.connect_from(host, shard, listener);
        if let Some(peer) = peer {
            self.cluster.tell(shard, Input::Secured { connection, peer });
        }
        connection
    }

    /// Connects to shard 0 without a certificate.
    pub fn connect(&mut self, listener: ListenerId) -> ConnectionId {
        let access = self.config.access.listeners.get(usize::from(listener.0));
        let has_tls = access.is_some_and(|access| access.protocol.has_tls());
        self.open(0, listener, HOST, has_tls.then_some(TlsPeer::Anonymous))
    }

    /// Connects to shard 0 with a user's certificate.
    pub fn client(&mut self, user: &str) -> ConnectionId {
        self.client_at(0, user)
    }

    pub fn client_at(&mut self, shard: usize, user: &str) -> ConnectionId {
        self.open(shard, SSL, HOST, Some(TlsPeer::User(user.into())))
    }

    /// Sends frames, as [`Cluster::write`] does.
    pub fn send(&mut self, connection: ConnectionId, frames: &[u8]) {
        self.cluster.write(connection, frames);
    }

    /// Waits for the next frame. `None` if the node closes the connection instead.
    #[track_caller]
    pub fn receive(&mut self, connection: ConnectionId) -> Option<Bytes> {
        self.receive_within(connection, self.patience_ms)
    }

    /// The same with another limit for the time.
    #[track_caller]
    pub fn receive_within(&mut self, connection: ConnectionId, ms: u64) -> Option<Bytes> {
        let has_reacted = |cluster: &Cluster| {
            let socket = &cluster.sockets[&connection];
            socket.closed || !socket.answers.is_empty()
        };
        self.cluster.pass_until(ms, has_reacted);
        assert!(has_reacted(&self.cluster), "neither an answer nor a close");
        self.cluster.take_answer(connection)
    }

    /// The answer to an earlier request, which must come within this time.
    #[track_caller]
    pub fn answer<R: Request>(&mut self, call: &Call<R>, ms: u64) -> R::Response {
        decode(call.version, self.receive_within(call.connection, ms).expect("an answer"))
    }

    /// Asks on a new connection to [`PLAINTEXT`].
    #[track_caller]
    pub fn call<R: Request>(&mut self, version: i16, request: &R) -> R::Response {
        let connection = self.connect(PLAINTEXT);
        self.ask(connection, version, request)
    }

    /// Creates a topic with one partition.
    pub fn with_topic(mut self, name: &str) -> Node {
        assert_eq!(self.call(5, &create_topic(name, 1, 1, &[])).topics[0].error_code, 0);
        self
    }

    #[track_caller]
    pub fn try_ask<R: Request>(
        &mut self,
        connection: ConnectionId,
        version: i16,
        request: &R,
    ) -> Option<R::Response> {
        self.send(connection, &frame(version, request));
        self.receive(connection).map(|answer| decode(version, answer))
    }

    #[track_caller]
    pub fn ask<R: Request>(
        &mut self,
        connection: ConnectionId,
        version: i16,
        request: &R,
    ) -> R::Response {
        let Some(response) = self.try_ask(connection, version, request) else {
            panic!("closed at API {} version {version}: {:#?}", R::KEY, self.cluster.log_of(0));
        };
        response
    }

    /// Asks on a new connection, in the newest version that the broker and the codec know. For
    /// Produce it is the newest one that has the names of topics.
    #[track_caller]
    pub fn ask_as<R: Request>(&mut self, user: &str, request: &R) -> R::Response {
        let connection = self.client(user);
        let newest = match R::KEY {
            PRODUCE_KEY => PRODUCE_TOPIC_IDS_FROM - 1,
            key => api(key).unwrap().max.min(R::VERSIONS.max),
        };
        let response = self.ask(connection, newest, request);
        self.cluster.hang_up(connection);
        response
    }

    /// Asks as a super user, and expects no error.
    #[track_caller]
    pub fn must<R: Request<Response: Errors>>(&mut self, request: &R) -> R::Response {
        let response = self.ask_as("root", request);
        assert!(errors(&response).is_empty(), "{response:?}");
        response
    }
}

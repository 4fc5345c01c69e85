//! A node with a listener of each kind, and the driver's part for its shards.
//!
//! A shard only gets a turn for an input or at its own deadline. So a deadline that the core
//! forgets to tell makes a test fail.

use std::collections::{BTreeMap, VecDeque};
use std::fmt::Debug;
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::messages::ResponseHeader;
use kafka_protocol::protocol::{Decodable, HeaderVersion, Request};

use crate::common::{self, request_frame};
use crate::disk::Disk;
use crate::sasl::verdict;
use hutong::journal::page::{MemoryPage, Page};
use hutong::journal::source::GroupFiles;
use hutong::kafka::api::api;
use hutong::kafka::frame::next_frame;
use hutong::kafka::produce::{PRODUCE_KEY, PRODUCE_TOPIC_IDS_FROM};
use hutong::model::ids::{ConnectionId, ListenerId, RaftGroupId, ShardId};
use hutong::model::time::{Now, Time, Wallclock};
use hutong::security::audit::AuditEvent;
use hutong::security::check::LoginCheck;
use hutong::security::names::{Mechanism, Protocol};
use hutong::security::secret::Secret;
use hutong::shard::boundary::access::{AccessConfig, ListenerAccess, TlsPeer};
use hutong::shard::input::Input;
use hutong::shard::output::{Output, ResponseSlice};
use hutong::shard::{Endpoint, Endpoints, Shard, ShardConfig};

pub const PLAINTEXT: ListenerId = ListenerId(0);
pub const SSL: ListenerId = ListenerId(1);
/// This listener only has SCRAM.
pub const SASL_PLAINTEXT: ListenerId = ListenerId(2);
pub const SASL_SSL: ListenerId = ListenerId(3);
/// The address of clients, unless a test names another.
pub const HOST: &str = "192.0.2.7";

const START: Now = Now { time: Time(1_000_000_000), wallclock: Wallclock(1_700_000_000_000) };

/// The driver's state of a connection.
#[derive(Default)]
pub struct Socket {
    shard: usize,
    /// Frames that the client has sent, and the driver hasn't read yet.
    unread: Vec<u8>,
    /// Frames for the client, without their lengths.
    pub answers: VecDeque<Bytes>,
    pub paused: bool,
    pub closed: bool,
    pub admitted: bool,
}

pub struct Node {
    pub config: ShardConfig,
    shards: Vec<Shard<MemoryPage>>,
    /// Each shard has one group, on a disk of its own.
    pub disks: Vec<Disk>,
    inputs: Vec<Vec<Input<MemoryPage>>>,
    pub now: Now,
    pub sockets: BTreeMap<ConnectionId, Socket>,
    starts: u8,
    pub ready: usize,
    pub journal_writes: u64,
    pub shard_messages: u64,
    pub audit: Vec<AuditEvent>,
    pub log: Vec<String>,
    /// While this is a list, checks of logins wait in it.
    pub held_checks: Option<Vec<(ConnectionId, LoginCheck)>>,
}

fn config() -> ShardConfig {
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
    let access = AccessConfig {
        listeners: Protocol::ALL.map(listener).to_vec(),
        super_users: vec!["User:root".into()],
        audit: true,
        ..AccessConfig::default()
    };
    let endpoints = Endpoints::new(endpoints.collect()).unwrap();
    ShardConfig { access, endpoints, ..common::config() }
}

impl Node {
    /// A node with one shard, whose ACLs are off.
    pub fn start() -> Node {
        Node::start_with(|_| {})
    }

    pub fn start_with(change: impl FnOnce(&mut ShardConfig)) -> Node {
        let mut config = config();
        change(&mut config);
        config.groups = config.shards.into();
        let mut node = Node {
            shards: Vec::new(),
            disks: vec![Disk::default(); config.shards.into()],
            inputs: Vec::new(),
            now: START,
            sockets: BTreeMap::new(),
            starts: 0,
            ready: 0,
            journal_writes: 0,
            shard_messages: 0,
            audit: Vec::new(),
            log: Vec::new(),
            held_checks: None,
            config,
        };
        node.restart();
        node
    }

    /// Kills the process, and starts another one from the disks.
    pub fn restart(&mut self) {
        self.reopen();
        self.run_until_idle();
    }

    /// Like `restart`, but the new shards haven't had a turn yet.
    pub fn reopen(&mut self) {
        self.starts += 1;
        self.ready = 0;
        self.sockets.values_mut().for_each(|socket| socket.closed = true);
        self.inputs = self.disks.iter().map(|_| Vec::new()).collect();
        self.shards.clear();
        for (number, disk) in (0u8..).zip(&mut self.disks) {
            let mut config = ShardConfig { shard: ShardId(number.into()), ..self.config.clone() };
            config.access.secret = Secret::new([self.starts, number].repeat(16));
            config.seed += u64::from(number);
            let files = GroupFiles { group: RaftGroupId(number.into()), ..disk.files() };
            self.shards.push(Shard::open(config, vec![files], disk, self.now).unwrap());
        }
    }

    /// Stops the process in order, so that it writes its checkpoints.
    pub fn stop(&mut self) {
        self.inputs.iter_mut().for_each(|inputs| inputs.push(Input::Shutdown));
        self.run_until_idle();
    }

    /// Runs turns until no shard has anything to do now.
    pub fn run_until_idle(&mut self) {
        for _ in 0..10_000 {
            if (0..self.shards.len()).filter(|shard| self.turn(*shard)).count() == 0 {
                return;
            }
        }
        panic!("the shards don't come to rest");
    }

    fn turn(&mut self, number: usize) -> bool {
        let shard = &mut self.shards[number];
        let is_due = shard.next_deadline().is_some_and(|at| at <= self.now.time);
        if !is_due && self.inputs[number].is_empty() {
            return false;
        }
        self.inputs[number].drain(..).for_each(|input| shard.handle(self.now, input));
        shard.advance(self.now);
        while let Some(output) = self.shards[number].poll_output() {
            let input = self.perform(number, output);
            self.inputs[number].extend(input);
        }
        true
    }

    /// Lets milliseconds pass.
    pub fn pass(&mut self, ms: u64) {
        self.pass_until(ms, |_| false);
    }

    /// Lets up to `ms` milliseconds pass, until `done`. Returns how many have passed.
    pub fn pass_until(&mut self, ms: u64, done: impl Fn(&Node) -> bool) -> u64 {
        let (start, end) = (self.now.time, self.now.time + Duration::from_millis(ms));
        self.run_until_idle();
        while self.now.time < end && !done(self) {
            let time = self.shards.iter().filter_map(Shard::next_deadline).fold(end, Time::min);
            let wallclock = START.wallclock.0 + time.since(START.time).as_millis() as i64;
            self.now = Now { time, wallclock: Wallclock(wallclock) };
            self.run_until_idle();
        }
        self.now.time.since(start).as_millis() as u64
    }

    fn perform(&mut self, shard: usize, output: Output<MemoryPage>) -> Option<Input<MemoryPage>> {
        match output {
            Output::Respond { connection, parts } => return self.respond(connection, &parts),
            Output::CloseConnection { connection } => self.hang_up(connection),
            Output::PauseReading { connection } => self.pause(connection, true),
            Output::ResumeReading { connection } => self.pause(connection, false),
            Output::Admit { connection } => self.socket(connection).admitted = true,
            Output::CheckLogin { connection, check } => match &mut self.held_checks {
                Some(held) => held.push((connection, *check)),
                None => return Some(Input::LoginChecked { connection, verdict: verdict(&check) }),
            },
            Output::Audit(event) => self.audit.push(*event),
            Output::SendShard { to, message } => {
                self.shard_messages += 1;
                let from = ShardId(shard as u16);
                self.inputs[usize::from(to.0)].push(Input::FromShard { from, message });
            }
            Output::WriteJournal { group, write, segment, at, page } => {
                self.journal_writes += 1;
                self.disks[shard].write(segment, at, page.bytes());
                return Some(Input::JournalWritten { group, write, result: Ok(()) });
            }
            Output::Dial { connection, .. } => {
                return Some(Input::DialFailed { connection, reason: "nobody listens".into() });
            }
            Output::Log { line, .. } => self.log.push(line),
            Output::Ready => self.ready += 1,
            Output::Fatal { reason } => panic!("{reason}"),
            other => return self.disks[shard].perform(other),
        }
        None
    }

    fn respond(
        &mut self,
        connection: ConnectionId,
        parts: &[ResponseSlice<MemoryPage>],
    ) -> Option<Input<MemoryPage>> {
        let slices = parts.iter().map(|part| match part {
            ResponseSlice::Bytes(bytes) => &bytes[..],
            ResponseSlice::Page { page, start, end } => &page.bytes()[*start..*end],
        });
        let mut rest = Bytes::from(slices.collect::<Vec<_>>().concat());
        let bytes = rest.len();
        let socket = self.sockets.get_mut(&connection).filter(|socket| !socket.closed)?;
        socket.answers.extend(std::iter::from_fn(|| next_frame(&mut rest)));
        Some(Input::Sent { connection, bytes })
    }

    fn pause(&mut self, connection: ConnectionId, paused: bool) {
        let was = std::mem::replace(&mut self.socket(connection).paused, paused);
        assert_ne!(was, paused, "a connection is paused or resumed twice");
        self.send(connection, &[]);
    }

    /// Finishes the checks of logins that were held, and holds no more.
    pub fn release_checks(&mut self) {
        for (connection, check) in self.held_checks.take().unwrap() {
            let shard = self.socket(connection).shard;
            self.inputs[shard].push(Input::LoginChecked { connection, verdict: verdict(&check) });
        }
        self.run_until_idle();
    }

    pub fn socket(&mut self, connection: ConnectionId) -> &mut Socket {
        self.sockets.get_mut(&connection).expect("a connection that was opened")
    }

    pub fn open(
        &mut self,
        shard: usize,
        listener: ListenerId,
        host: &str,
        peer: Option<TlsPeer>,
    ) -> ConnectionId {
        let connection = ConnectionId(1 + self.sockets.len() as u64);
        self.sockets.insert(connection, Socket { shard, ..Socket::default() });
        self.inputs[shard].push(Input::ConnectionOpened {
            connection,
            host: host.into(),
            listener,
        });
        self.inputs[shard].extend(peer.map(|peer| Input::Secured { connection, peer }));
        connection
    }

    /// Connects to shard 0 without a certificate.
    pub fn connect(&mut self, listener: ListenerId) -> ConnectionId {
        let has_tls = self.config.access.listeners[usize::from(listener.0)].protocol.has_tls();
        self.open(0, listener, HOST, has_tls.then_some(TlsPeer::Anonymous))
    }

    /// Connects to shard 0 with a user's certificate.
    pub fn client(&mut self, user: &str) -> ConnectionId {
        self.client_at(0, user)
    }

    pub fn client_at(&mut self, shard: usize, user: &str) -> ConnectionId {
        self.open(shard, SSL, HOST, Some(TlsPeer::User(user.into())))
    }

    pub fn hang_up(&mut self, connection: ConnectionId) {
        let socket = self.sockets.get_mut(&connection).unwrap();
        if !std::mem::replace(&mut socket.closed, true) {
            self.inputs[socket.shard].push(Input::ConnectionClosed { connection });
        }
    }

    /// Sends frames. They reach the shard together, once it reads from the connection.
    pub fn send(&mut self, connection: ConnectionId, frames: &[u8]) {
        let socket = self.sockets.get_mut(&connection).unwrap();
        socket.unread.extend(frames);
        if !socket.paused && !socket.closed && !socket.unread.is_empty() {
            let frames = std::mem::take(&mut socket.unread).into();
            self.inputs[socket.shard].push(Input::Frames { connection, frames });
        }
    }

    /// Waits for the next frame. `None` if the node closes the connection instead.
    #[track_caller]
    pub fn receive(&mut self, connection: ConnectionId) -> Option<Bytes> {
        let has_news = |node: &Node| {
            let socket = &node.sockets[&connection];
            socket.closed || !socket.answers.is_empty()
        };
        // This is less than the time for a login, whose end would close the connection, too.
        self.pass_until(8000, has_news);
        assert!(has_news(self), "neither an answer nor a close");
        self.socket(connection).answers.pop_front()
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
            panic!("closed at API {} version {version}: {:#?}", R::KEY, self.log);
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
        self.hang_up(connection);
        response
    }

    /// Asks as a super user, and expects no error.
    #[track_caller]
    pub fn must<R: Request<Response: Debug>>(&mut self, request: &R) -> R::Response {
        let response = self.ask_as("root", request);
        assert!(errors(&response).is_empty(), "{response:?}");
        response
    }
}

pub fn frame<R: Request>(version: i16, request: &R) -> Vec<u8> {
    request_frame(R::KEY, version, request)
}

/// The bytes with their length in front.
pub fn with_length(bytes: &[u8]) -> Vec<u8> {
    [&(bytes.len() as u32).to_be_bytes(), bytes].concat()
}

pub fn decode<M: Decodable + HeaderVersion>(version: i16, mut answer: Bytes) -> M {
    ResponseHeader::decode(&mut answer, M::header_version(version)).unwrap();
    let response = M::decode(&mut answer, version).unwrap();
    assert!(answer.is_empty(), "bytes are left behind a response");
    response
}

/// The error codes other than 0 anywhere in a response, in their order.
pub fn errors(response: &dyn Debug) -> Vec<i16> {
    let printed = format!("{response:?}").replace("partition_error_code", "error_code");
    let code = |rest: &str| rest.split([',', ' ']).next().unwrap().parse().unwrap();
    printed.split(" error_code: ").skip(1).map(code).filter(|code| *code != 0).collect()
}

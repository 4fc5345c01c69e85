//! A small language for tests of a shard. Commands become the shard's inputs, and its outputs
//! become lines of text.
//!
//! A script starts with one shard, one group, a topic `t` with one partition, and client `1`, which
//! is connected. Votes, checkpoints, reads and segments complete at once unless the script says
//! otherwise. Journal writes wait until the script completes them. A client that sends nothing for
//! an hour is disconnected. Each line is one turn:
//!
//! ```text
//! connect C                     client C connects
//! disconnect C                  client C disconnects
//! begin C                       part of a request has arrived from client C
//! rubbish C                     client C sends a frame that is no request
//! produce C [acks=A] [records=N] [bytes=N] [partition=N] [timeout=MS] [pid=P] [seq=S]
//!     [at=MS]                   the records' timestamp, counted from the script's start; -1: none
//!     [named=MS]                the largest timestamp according to the batch header, since 1970
//! fetch C [from=O] [wait=MS]
//!     [max=BYTES]               the limit for the whole response
//!     [each=BYTES]              the limit for each partition
//! list C at=MS                  the first offset at that time; -3: that of the largest timestamp
//! latest C                      the end offset, and its leader epoch
//! epoch C asked=E               the offset at which leader epoch E ended
//! delete C before=O [partition=N]
//! commit C [times=N]            N offset commits, one after the other
//! fill N [partitions=P]         N records of 10,000 bytes for each partition, in turn
//! drain C [partitions=P]        fetches everything from the start; the disk completes one read at
//!                               a time
//! grow N [timeout=MS]           gives the topic N partitions
//! renew                         deletes the topic and creates it again
//! written W... | written all    completes journal writes
//! failed W                      a journal write fails
//! reads held | reads done       holds back journal reads, and completes them
//! disk full | disk free         whether new segments find room
//! disk holds N                  the disk has room for N segments
//! wait MS                       time passes
//! restart                       kills the process and starts it again
//! stop                          shuts the shard down
//! ```

mod fetch_sessions;

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::messages::{FetchRequest, FetchResponse, ProduceResponse};
use kafka_protocol::protocol::Request;

use hutong_core::shard::Endpoints;
use hutong_core::shard::input::{Input, IoFailure};
use hutong_core::shard::output::Output;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::kafka::record_batch::{self, BatchProducer, build_batch};
use hutong_protocol::model::ids::{ConnectionId, RaftGroupId, WriteFor, WriteId};
use hutong_testkit::node::PLAINTEXT;
use hutong_testkit::requests::{
    commit, create_partitions, create_topic, delete_before, delete_topics, fetch_from,
    leader_epochs, list_offsets_at, produce_batch,
};
use hutong_testkit::{Node, decode, frame, unless, with_length};

/// Runs a script on a node with one shard and compares its outputs.
pub fn check(script: &str, expected: &str) {
    check_with(1, script, expected);
}

/// Like [`check`], but on shard 0 of a node with this many shards, groups and partitions.
pub fn check_with(shards: u16, script: &str, expected: &str) {
    let mut rig = Rig::new(shards);
    for line in script.lines().map(str::trim).filter(|line| !line.is_empty()) {
        rig.lines.push(format!("> {line}"));
        rig.command(line);
    }
    let said: Vec<&str> = rig.lines.iter().map(String::as_str).collect();
    let wanted: Vec<&str> =
        expected.lines().map(str::trim).filter(|line| !line.is_empty()).collect();
    let outputs: Vec<&str> = said.iter().copied().filter(|line| !line.starts_with('>')).collect();
    assert_eq!(outputs, wanted, "the whole run:\n{}", said.join("\n"));
}

/// Takes the response to a request.
type Awaited = Box<dyn FnOnce(&mut Rig, Bytes)>;

/// A node whose first shard's outputs all pass through the script.
struct Rig {
    node: Node,
    /// The time of day at the script's start.
    start_ms: i64,
    clients: BTreeMap<u64, ConnectionId>,
    awaited: BTreeMap<ConnectionId, VecDeque<Awaited>>,
    /// Journal writes that aren't completed, by their numbers.
    writes: BTreeMap<u64, Output>,
    /// Journal reads that are held back. `None` if reads complete at once.
    held: Option<Vec<Output>>,
    /// How many offset commits got each error code.
    commits: BTreeMap<&'static str, usize>,
    /// Each client's last response to a fetch that the test looks at itself.
    fetches: BTreeMap<u64, FetchResponse>,
    /// Bytes read back from the journal.
    bytes_read: usize,
    lines: Vec<String>,
}

impl Rig {
    fn new(shards: u16) -> Rig {
        let mut node = Node::plain_with(|config| {
            (config.shards, config.auto_create_topics) = (shards, false);
            (config.segment_bytes, config.journal_cache_bytes) = (32 << 20, 1 << 20);
            config.endpoints = Endpoints::unnamed("host", 9092);
            config.nodes[0].host = "host".into();
            config.connections_max_idle = Some(Duration::from_secs(3600));
        });
        node.cluster.hang(0, |_| true);
        let mut rig = Rig {
            start_ms: node.cluster.clocks().wallclock.0,
            node,
            clients: BTreeMap::new(),
            awaited: BTreeMap::new(),
            writes: BTreeMap::new(),
            held: None,
            commits: BTreeMap::new(),
            fetches: BTreeMap::new(),
            bytes_read: 0,
            lines: Vec::new(),
        };
        rig.command("connect 1");
        rig.create_topic();
        rig
    }

    fn create_topic(&mut self) {
        let settings = [("max.message.bytes", "16777216")];
        self.prepare(7, &create_topic("t", self.node.config.shards.into(), 1, &settings));
    }

    /// Sends a request as client 1, and completes its writes. The response isn't shown.
    fn prepare<R: Request>(&mut self, version: i16, request: &R) {
        self.send(1, version, request, |_, _| {});
        self.run_until_idle();
    }

    fn command(&mut self, line: &str) {
        let words: Vec<&str> = line.split_whitespace().collect();
        let value = |name: &str| {
            let found = words.iter().find_map(|word| word.strip_prefix(name)?.strip_prefix('='));
            found.map(|value| value.parse::<i64>().expect("a number"))
        };
        let client = words.get(1).and_then(|word| word.parse::<u64>().ok()).unwrap_or(0);
        match words[0] {
            "connect" => drop(self.clients.insert(client, self.node.connect(PLAINTEXT))),
            "begin" => self.tell(Input::Receiving { connection: self.clients[&client] }),
            "disconnect" => self.node.cluster.hang_up(self.clients[&client]),
            "produce" => self.produce(client, value),
            "fetch" => self.fetch(client, value),
            "written" if words[1] == "all" => self.run_until_idle(),
            "written" => {
                words[1..].iter().for_each(|it| self.complete(it.parse().expect("a write")))
            }
            "failed" => {
                self.writes.remove(&client).expect("a write that is out");
                let write = WriteId { purpose: WriteFor::Append, number: client };
                let result = Err(IoFailure::Failed("Input/output error".into()));
                self.tell(Input::JournalWritten { group: RaftGroupId(0), write, result });
            }
            "fill" => self.fill(client, value("partitions").unwrap_or(1)),
            "drain" => self.drain(client, value("partitions").unwrap_or(1)),
            "wait" => self.node.cluster.skip_ms(client),
            "list" => self.list(client, Some(value("at").expect("a time"))),
            "latest" => self.list(client, None),
            "epoch" => self.epoch(client, value("asked").expect("an epoch") as i32),
            "delete" => self.delete(client, value),
            "reads" if words[1] == "held" => self.held = Some(Vec::new()),
            "reads" => {
                self.held.take().expect("they are held").into_iter().for_each(|it| self.output(it))
            }
            "commit" => self.commit(client, value("times").unwrap_or(1)),
            "disk" if words[1] == "holds" => {
                self.node.cluster.limit_disk(0, words[2].parse().expect("a number"))
            }
            "disk" => self.node.cluster.fill_disk(0, words[1] == "full"),
            "grow" => self.grow(client as i32, value("timeout").unwrap_or(60_000) as i32),
            "renew" => {
                self.prepare(5, &delete_topics(5, &["t"]));
                self.create_topic();
            }
            "stop" => self.tell(Input::Shutdown),
            "rubbish" => self.node.send(self.clients[&client], &with_length(b"rubbis")),
            "restart" => self.restart(),
            other => panic!("unknown command {other}"),
        }
        self.turn();
    }

    /// A timestamp that is counted from the script's start. Negative ones have special meanings.
    fn timestamp(&self, at: i64) -> i64 {
        if at < 0 { at } else { self.start_ms + at }
    }

    fn produce(&mut self, client: u64, value: impl Fn(&str) -> Option<i64>) {
        let payload = vec![b'v'; value("bytes").unwrap_or(10) as usize];
        let records = vec![(None, payload.as_slice()); value("records").unwrap_or(1) as usize];
        let producer = BatchProducer {
            id: value("pid").unwrap_or(-1),
            epoch: if value("pid").is_some() { 0 } else { -1 },
            base_sequence: value("seq").unwrap_or(-1) as i32,
        };
        let mut batch = build_batch(&records, self.timestamp(value("at").unwrap_or(0)), producer);
        if let Some(named) = value("named") {
            record_batch::set_max_timestamp(&mut batch, named);
        }
        let request = produce_batch("t", value("partition").unwrap_or(0) as i32, batch)
            .with_acks(value("acks").unwrap_or(-1) as i16)
            .with_timeout_ms(value("timeout").unwrap_or(60_000) as i32);
        self.show(client, 11, &request, produced);
        if request.acks == 0 {
            self.awaited.entry(self.clients[&client]).or_default().pop_back();
        }
    }

    fn fetch(&mut self, client: u64, value: impl Fn(&str) -> Option<i64>) {
        let from = value("from").unwrap_or(0);
        let mut request = fetch_from("t", &[(0, from)])
            .with_max_wait_ms(value("wait").unwrap_or(0) as i32)
            .with_max_bytes(value("max").unwrap_or(1 << 20) as i32);
        request.topics[0].partitions[0].partition_max_bytes =
            value("each").unwrap_or(1 << 20) as i32;
        self.show(client, 12, &request, move |response| {
            let part = &response.responses[0].partitions[0];
            let last = record_batch::batches(part.records.as_deref().unwrap_or_default()).last();
            let line = match last {
                Some((_, batch)) => format!("fetched {from}..{}", batch.last_offset() + 1),
                None => format!("fetched nothing of {}", part.high_watermark),
            };
            or_error(part.error_code, line)
        });
    }

    /// Asks for the first offset at a time, or else for the end.
    fn list(&mut self, client: u64, at: Option<i64>) {
        let request = list_offsets_at(&["t"], self.timestamp(at.unwrap_or(-1)));
        self.show(client, 7, &request, move |response| {
            let part = &response.topics[0].partitions[0];
            let line = match at {
                Some(_) => format!("found at {}", part.offset),
                None => format!("the end is {}, of epoch {}", part.offset, part.leader_epoch),
            };
            or_error(part.error_code, line)
        });
    }

    fn epoch(&mut self, client: u64, asked: i32) {
        let mut request = leader_epochs(&["t"]);
        request.topics[0].partitions[0].leader_epoch = asked;
        self.show(client, 4, &request, |response| {
            let part = &response.topics[0].partitions[0];
            let line = format!("epoch {} ends at {}", part.leader_epoch, part.end_offset);
            or_error(part.error_code, line)
        });
    }

    fn delete(&mut self, client: u64, value: impl Fn(&str) -> Option<i64>) {
        let partition = value("partition").unwrap_or(0) as i32;
        let request = delete_before("t", partition, value("before").expect("an offset"));
        self.show(client, 2, &request.with_timeout_ms(60_000), |response| {
            let part = &response.topics[0].partitions[0];
            or_error(part.error_code, format!("begins at {}", part.low_watermark))
        });
    }

    fn grow(&mut self, partitions: i32, timeout_ms: i32) {
        let request = create_partitions(&["t"], partitions).with_timeout_ms(timeout_ms);
        self.show(1, 3, &request, |it| or_error(it.results[0].error_code, "grown".into()));
    }

    fn commit(&mut self, client: u64, times: i64) {
        for _ in 0..times {
            self.send(client, 8, &commit("g", &["t"], 1), |rig, response| {
                let code = ErrorCode(response.topics[0].partitions[0].error_code);
                *rig.commits.entry(code.name()).or_default() += 1;
            });
            self.run_until_idle();
        }
        for (answer, count) in std::mem::take(&mut self.commits) {
            self.lines.push(format!("{client}: {count} commits: {answer}"));
        }
    }

    fn fill(&mut self, records: u64, partitions: i64) {
        let shown = self.lines.len();
        for partition in (0..records).flat_map(|_| 0..partitions) {
            self.command(&format!("produce 1 bytes=10000 partition={partition}"));
            self.run_until_idle();
        }
        self.lines.truncate(shown);
    }

    /// Fetches all records. Like Kafka's clients, it names the partitions that have just returned
    /// records last in its next request, so that the others get their turn.
    fn drain(&mut self, client: u64, partitions: i64) {
        let mut next: Vec<(i32, i64)> = (0..partitions as i32).map(|number| (number, 0)).collect();
        let mut fetches = 0;
        let mut reads = 0;
        (self.bytes_read, self.held) = (0, Some(Vec::new()));
        loop {
            let before = next.clone();
            self.begin_fetch(
                client,
                12,
                &fetch_from("t", &next).with_min_bytes(0).with_max_bytes(8 << 20),
            );
            while let Some(held) = self.held.as_mut().filter(|held| !held.is_empty()) {
                reads = reads.max(held.len());
                self.node.cluster.carry_out(0, held.remove(0));
                self.turn();
            }
            for part in &self.fetches.remove(&client).expect("an answer").responses[0].partitions {
                assert_eq!(part.error_code, 0, "{part:?}");
                let (_, next) = next.iter_mut().find(|it| it.0 == part.partition_index).unwrap();
                for (_, batch) in record_batch::batches(part.records.as_deref().unwrap_or_default())
                {
                    assert_eq!(batch.base_offset, *next, "each record once and in order");
                    *next = batch.last_offset() + 1;
                }
            }
            if next == before {
                break;
            }
            fetches += 1;
            next.sort_by_key(|partition| !before.contains(partition));
        }
        self.held = None;
        let records = next.iter().map(|it| it.1).sum::<i64>();
        let read = self.bytes_read >> 20;
        self.lines.push(format!(
            "drained {records} records by {fetches} fetches, {read} MiB read, {reads} at once"
        ));
    }

    fn begin_fetch(&mut self, client: u64, version: i16, request: &FetchRequest) {
        self.send(client, version, request, move |rig, it| drop(rig.fetches.insert(client, it)));
        self.turn();
    }

    /// Sends a request whose response becomes a line.
    fn show<R: Request>(
        &mut self,
        client: u64,
        version: i16,
        request: &R,
        line: impl FnOnce(R::Response) -> String + 'static,
    ) {
        self.send(client, version, request, move |rig, response| {
            rig.lines.push(format!("{client}: {}", line(response)));
        });
    }

    /// Gives the shard a request, even if it has paused the connection.
    fn send<R: Request>(
        &mut self,
        client: u64,
        version: i16,
        request: &R,
        then: impl FnOnce(&mut Rig, R::Response) + 'static,
    ) {
        let connection = self.clients[&client];
        let awaited = move |rig: &mut Rig, answer| then(rig, decode(version, answer));
        self.awaited.entry(connection).or_default().push_back(Box::new(awaited));
        self.tell(Input::Frames { connection, frames: frame(version, request).into() });
    }

    fn tell(&mut self, input: Input) {
        self.node.cluster.tell(0, input);
    }

    fn complete(&mut self, write: u64) {
        self.node.cluster.carry_out(0, self.writes.remove(&write).expect("a write that is out"));
    }

    /// Completes all journal writes, and those that follow from them.
    fn run_until_idle(&mut self) {
        self.turn();
        while !self.writes.is_empty() {
            Vec::from_iter(self.writes.keys().copied())
                .into_iter()
                .for_each(|it| self.complete(it));
            self.turn();
        }
    }

    /// Kills the process and starts it again. Journal writes that weren't completed are lost.
    fn restart(&mut self) {
        self.writes.clear();
        self.node.reopen();
        self.run_until_idle();
        self.command("connect 1");
    }

    /// Runs turns until the shard has nothing to do at the current time.
    fn turn(&mut self) {
        for _ in 0..1000 {
            self.node.cluster.run_until_idle();
            let outputs = self.node.cluster.take_hanging(0);
            if outputs.is_empty() {
                return;
            }
            outputs.into_iter().for_each(|output| self.output(output));
        }
        panic!("the shard never comes to rest");
    }

    fn say_of(&mut self, connection: ConnectionId, what: &str) {
        let client = self.clients.iter().find(|(_, it)| **it == connection).expect("a client").0;
        self.lines.push(format!("{client}: {what}"));
    }

    fn output(&mut self, output: Output) {
        match output {
            Output::Respond { connection, .. } => {
                self.node.cluster.carry_out(0, output);
                while let Some(answer) = self.node.cluster.take_answer(connection) {
                    let awaited = self.awaited.entry(connection).or_default().pop_front();
                    awaited.expect("somebody asked")(self, answer);
                }
                return;
            }
            Output::CloseConnection { connection } => self.say_of(connection, "closed"),
            Output::PauseReading { connection } => self.say_of(connection, "paused"),
            Output::ResumeReading { connection } => self.say_of(connection, "resumed"),
            Output::WriteJournal { write, .. } => {
                return drop(self.writes.insert(write.number, output));
            }
            Output::ReadJournal { bytes, .. } => {
                self.bytes_read += bytes;
                if let Some(held) = &mut self.held {
                    return held.push(output);
                }
            }
            // Only the first segment may begin as a part of its file.
            Output::GrowSegment { group, segment, .. } if segment.0 > 0 => {
                let result = Err(IoFailure::NoSpace);
                return self.tell(Input::SegmentCreated { group, segment, result });
            }
            Output::Fatal { .. } => return self.lines.push("fatal".into()),
            Output::Stopped => self.lines.push("stopped".into()),
            _ => {}
        }
        self.node.cluster.carry_out(0, output);
    }
}

/// The line, or the name of the error.
fn or_error(code: i16, line: String) -> String {
    unless(code, line).unwrap_or_else(|code| code.name().into())
}

fn produced(response: ProduceResponse) -> String {
    let part = &response.responses[0].partition_responses[0];
    let hint = response.node_endpoints.iter().map(|node| {
        let leader = part.current_leader.leader_id.0;
        format!(", {leader} leads, {} is {}:{}", node.node_id.0, node.host.as_str(), node.port)
    });
    or_error(part.error_code, format!("produced at {}", part.base_offset))
        + &hint.collect::<String>()
}

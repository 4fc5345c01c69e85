//! Pushes on the pools of a node at once, under a real memory limit, beside a producer whose
//! records must all be stored.

use std::time::{Duration, Instant};

use kafka_protocol::messages::{InitProducerIdRequest, OffsetCommitRequest};
use kafka_protocol::protocol::Request;
use serde_json::json;

use crate::broker::Broker;
use crate::cgroup::Cgroup;
use crate::program::ask;
use crate::raw::{FETCH, PRODUCE, RawClient, fetch, frame_of, now_ms, one_record, produce};
use crate::rest::caller::Caller;
use crate::scrape::{Scrape, get, metrics_address};
use crate::waiting::{Background, LONG_PATIENCE, wait_for, wait_until};
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::kafka::record_batch::{self, BatchProducer, build_batch};
use hutong_testkit::or_skip;
use hutong_testkit::requests::{commit, text};
use hutong_testkit::shares::beat;

const LIMIT_BYTES: u64 = 256 << 20;
const PARTITIONS: i32 = 100;
const FLAGS: &str = "--http 127.0.0.1:0 --registry 127.0.0.1:0 --metrics 127.0.0.1:0 \
                     --segment-bytes 32MiB --journal-bytes 128MiB";

/// The addresses of the node, and the number of the round.
struct Round<'a> {
    kafka: &'a str,
    caller: &'a Caller,
    registry: &'a Caller,
    number: usize,
}

/// Sends the requests without waiting for each response.
fn call_all<R: Request>(
    client: &mut RawClient,
    version: i16,
    requests: impl Iterator<Item = R>,
) -> Vec<R::Response> {
    let mut responses = Vec::new();
    for some in Vec::from_iter(requests).chunks(50) {
        client.send(&Vec::from_iter(some.iter().flat_map(|it| frame_of(version, 1, it))));
        responses.extend(some.iter().map(|_| client.try_receive::<R>(version, 1).unwrap()));
    }
    responses
}

fn commit_all(group: &str) -> OffsetCommitRequest {
    let mut request = commit(group, &["wide"], 0);
    let first = request.topics[0].partitions[0].clone();
    let all = (0..PARTITIONS).map(|number| first.clone().with_partition_index(number));
    request.topics[0].partitions = all.collect();
    request
}

impl Round<'_> {
    fn one_off_groups(&self) {
        let client = &mut RawClient::connect(self.kafka);
        let ids = (0..2000).map(|job| format!("job-{}-{job}", self.number));
        let commits = ids.chain(["first".to_owned()]).map(|id| commit_all(&id));
        let answers = call_all(client, 8, commits);
        let codes = answers.iter().map(|it| ErrorCode(it.topics[0].partitions[0].error_code));
        assert_eq!(Vec::from_iter(codes)[1999..], [ErrorCode::POLICY_VIOLATION, ErrorCode::NONE]);
    }

    fn one_off_producers(&self) {
        let ids = (0..40_000).map(|id| (1 << 40) + 40_000 * self.number as i64 + id);
        let requests = ids.map(|id| {
            let producer = BatchProducer { id, epoch: 0, base_sequence: 0 };
            let batch = build_batch(&[(None, b"x")], now_ms(), producer);
            produce("wide", (id % i64::from(PARTITIONS)) as i32, -1, batch)
        });
        let answers = call_all(&mut RawClient::connect(self.kafka), PRODUCE, requests);
        assert!(answers.iter().all(|it| it.responses[0].partition_responses[0].error_code == 0));
    }

    fn transactional_ids(&self) {
        let requests = (0..2000).map(|id| {
            InitProducerIdRequest::default()
                .with_transactional_id(Some(text(&format!("id-{}-{id}", self.number))))
                .with_transaction_timeout_ms(60_000)
                .with_producer_id((-1).into())
                .with_producer_epoch(-1)
        });
        call_all(&mut RawClient::connect(self.kafka), 5, requests);
    }

    fn share_groups(&self) {
        let beats = (0..100).map(|id| format!("queue-{}-{id}", self.number));
        let beats = beats.map(|group| beat(&group, "member", 0, &["wide"]));
        call_all(&mut RawClient::connect(self.kafka), 1, beats);
    }

    /// Producers fill the queues and the journal, while consumers read from far behind.
    fn large_batches(&self) {
        let write_and_read = |partition| {
            let client = &mut RawClient::connect(self.kafka);
            let batch = one_record(900_000);
            let requests = (0..25).map(|_| produce("bulk", partition, -1, batch.clone()));
            let answers = call_all(client, PRODUCE, requests);
            let first = answers[0].responses[0].partition_responses[0].base_offset;
            let fetches = (first..first + 25).map(|at| fetch("bulk", partition, at, 4 << 20, 0));
            call_all(client, FETCH, fetches);
        };
        std::thread::scope(|scope| {
            (0..8).for_each(|it| _ = scope.spawn(move || write_and_read(it)))
        });
    }

    /// Readers with different sizes can't share their response.
    fn long_polls(&self) {
        let end = self.caller.get("news/records?from=end").ok();
        let cursor = end["next"].as_str().unwrap();
        let poll = |reader: usize| {
            let records_max = 1 + reader.saturating_sub(250);
            let query = format!("cursor={cursor}&wait=30s&max_records={records_max}");
            let line = format!("GET /topics/news/records?{query}");
            let answer = wait_for(&line, LONG_PATIENCE, || {
                Some(self.caller.raw_answer(&line, b""))
                    .filter(|it| !it.starts_with("HTTP/1.1 503"))
            });
            let has_record = (900_000..901_000).contains(&answer.len());
            assert!(answer.starts_with("HTTP/1.1 200") && has_record, "{answer:.300}");
        };
        std::thread::scope(|scope| {
            (0..300).for_each(|reader| _ = scope.spawn(move || poll(reader)));
            std::thread::sleep(Duration::from_secs(2));
            self.caller.post("news/records", "x".repeat(900_000)).ok();
        });
    }

    fn large_schemas(&self) {
        let register = |subject: usize| {
            let field = |number| {
                let pattern = format!("^{}-{subject}-{number}-[a-z]{{2,20}}$", self.number);
                (format!("field{number}"), json!({ "type": "string", "pattern": pattern }))
            };
            let fields = serde_json::Map::from_iter((0..1500).map(field));
            let schema = json!({ "type": "object", "properties": fields }).to_string();
            let body = json!({ "schemaType": "JSON", "schema": schema }).to_string();
            let line = format!("POST /subjects/s{}-{subject}/versions", self.number);
            let reply = self.registry.send(&line, body.as_bytes());
            if reply.status != 200 {
                reply.expect(422, "registry is full");
            }
        };
        std::thread::scope(|scope| (0..8).for_each(|it| _ = scope.spawn(move || register(it))));
    }
}

/// Each record of the topic `ledger` must have its offset as its value.
fn check_ledger(client: &mut RawClient, end: i64) {
    let mut next = 0;
    while next < end {
        let (code, .., batches) = client.fetch("ledger", 0, next);
        assert_eq!(code, 0);
        for (place, batch) in record_batch::batches(&batches) {
            assert_eq!(batch.base_offset, next);
            assert!(batches[place].ends_with(format!("<{next}>\0").as_bytes()));
            next += 1;
        }
    }
}

/// A load that pushes on one pool.
type Push = fn(&Round<'_>);

const ON_STATE: [Push; 4] = [
    |round| round.one_off_groups(),
    |round| round.one_off_producers(),
    |round| round.transactional_ids(),
    |round| round.share_groups(),
];
const ON_WORK: [Push; 3] =
    [|round| round.long_polls(), |round| round.large_batches(), |round| round.large_schemas()];

#[test]
fn a_node_stays_within_its_limit_while_clients_fill_its_budget_for_state() {
    push(&ON_STATE, 0);
}

#[test]
#[ignore = "it needs both CPUs, for HUTONG_SOAK_MINUTES"]
fn a_node_stays_within_its_limit_while_clients_push_on_all_its_pools() {
    let minutes = std::env::var("HUTONG_SOAK_MINUTES").map_or(3, |text| text.parse().unwrap());
    push(&[&ON_STATE[..], &ON_WORK].concat(), minutes);
}

/// Runs rounds of all `pushes` for so many minutes, and at least one round.
fn push(pushes: &[Push], minutes: u64) {
    let Some(cgroup) = or_skip("a memory limit", Cgroup::with_memory(LIMIT_BYTES)) else { return };
    let mut node = Broker::start_in_cgroup(&cgroup.path, &Vec::from_iter(FLAGS.split_whitespace()));
    let mut client = node.with_topic("wide", PARTITIONS, &[]);
    client.create_topic("bulk", 8, &[("retention.bytes", "50000000")]);
    client.create_topic("ledger", 1, &[]);
    client.create_topic("news", 1, &[("retention.bytes", "10000000")]);
    client.call(8, &commit_all("first"));
    let kafka = &node.address();
    let metrics = metrics_address(&node);
    let said = node.said();
    let address = said.rsplit_once("registry at http://").unwrap().1.split('/').next().unwrap();
    let mut registry = Caller::at(&node).with("Content-Type: application/json");
    registry.address = address.to_owned();
    let ledger = Background::start(move |goes_on| {
        let acknowledged = (0..).take_while(|_| goes_on()).inspect(|offset| {
            let value = format!("{:1000}<{offset}>", "");
            let producer = BatchProducer { id: 1 << 39, epoch: 0, base_sequence: *offset as i32 };
            let batch = build_batch(&[(None, value.as_bytes())], now_ms(), producer);
            assert_eq!(client.produce("ledger", 0, batch), (0, *offset));
            if offset % 100 == 0 {
                get(&metrics, "/ready");
            }
        });
        acknowledged.count() as i64
    });

    let began = Instant::now();
    let mut most_bytes = 0;
    for number in
        (0..).take_while(|number| *number == 0 || began.elapsed().as_secs() < 60 * minutes)
    {
        let round = &Round { kafka, caller: &Caller::at(&node), registry: &registry, number };
        std::thread::scope(|scope| {
            let running =
                Vec::from_iter(pushes.iter().map(|push| scope.spawn(move || push(round))));
            while !running.iter().all(|push| push.is_finished()) {
                most_bytes = most_bytes.max(cgroup.used_bytes());
                std::thread::sleep(Duration::from_millis(20));
            }
        });
        Scrape::of(&node);
    }
    let end = ledger.stop();
    assert!(end > 0);
    println!("{end} records, at most {} MiB", most_bytes >> 20);

    let warning = "consumer groups and their offsets take";
    node.wait_for_line(warning, LONG_PATIENCE);
    ask(kafka, "cluster status").expect(0, warning);
    let used = |node: &Broker| {
        Scrape::of(node).sum("hutong_limit_used_ratio", &[("limit", "offset_memory")])
    };
    assert!(used(&node) >= 1.0);
    node.kill_and_restart();
    check_ledger(&mut node.client(), end);
    println!("{} MiB after a restart", cgroup.used_bytes() >> 20);

    let delete = "group delete --match job-.* --idle 1ms";
    ask(kafka, delete).expect(1, "nothing was changed: add --execute");
    ask(kafka, "group delete --idle 1h --execute").expect(0, "there is no such group");
    ask(kafka, &format!("{delete} --execute")).expect(0, " groups deleted");
    wait_until("there is room again", LONG_PATIENCE, || used(&node) < 0.1);
    assert!(ask(kafka, "group list --type classic").ok().contains("first"));
}

//! Tests that a broker's metrics are right, and that clients which misuse their port do no harm.

use std::collections::BTreeSet;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kafka_protocol::messages::{ApiVersionsRequest, GroupId, OffsetCommitRequest, TopicName};
use kafka_protocol::protocol::StrBytes;
use rdkafka::producer::Producer;

use crate::broker::{Broker, Scratch, serve};
use crate::nodes::Nodes;
use crate::program::{Ran, ask, hutong};
use crate::raw::{RawClient, create_topic, frame_around, one_record};
use crate::records;
use crate::records::{Ledger, producer, send};
use crate::scrape::{METRICS, Scrape, exchange, get, metrics_address};
use crate::tls::Ca;
use crate::waiting::{PATIENCE, wait_until};
use hutong_protocol::kafka::record_batch::{self, build_batch};

/// These need a cluster, a bucket or schemas in use. The tests of those features read them.
const SAMPLED_ELSEWHERE: [&str; 5] = [
    "hutong_schema_checks_total",
    "hutong_rack_groups_at_risk",
    "hutong_peer_up",
    "hutong_bucket_backup_time_seconds",
    "hutong_topic_bucket_bytes",
];

const RECORDS: usize = 1000;
const PARTITIONS: i32 = 4;

fn start(shards: u16) -> Broker {
    Broker::small(shards, &METRICS)
}

fn produce_and_read(broker: &Broker, topic: &str) {
    let bootstrap = broker.address();
    records::create_topic(&bootstrap, topic, PARTITIONS);
    let producer = producer(&bootstrap, &[("linger.ms", "1")], &Ledger::default());
    for number in 0..RECORDS {
        send(&producer, topic, number as i32 % PARTITIONS, &format!("record {number}"));
    }
    producer.flush(Duration::from_secs(60)).unwrap();
    let read = (0..PARTITIONS).map(|p| records::read_partition(&bootstrap, topic, p).len());
    assert_eq!(read.sum::<usize>(), RECORDS);
}

#[test]
fn what_was_sent_is_what_is_counted() {
    let broker = start(2);
    produce_and_read(&broker, "counted");
    let told = Scrape::of(&broker);
    let sum = |name: &str| told.sum(name, &[]);
    let of = |name: &str, label: &str, value: &str| told.sum(name, &[(label, value)]);
    assert_eq!(sum("hutong_shard_up"), 2.0);
    assert_eq!(sum("hutong_shard_serving"), 2.0);
    assert_eq!(sum("hutong_group_records_total"), RECORDS as f64);
    assert!(sum("hutong_fetched_records_total") >= RECORDS as f64);
    assert!(sum("hutong_fetched_bytes_total") >= sum("hutong_group_record_bytes_total"));
    assert_eq!(sum("hutong_fetch_cache_misses_total"), 0.0);
    assert!(sum("hutong_fetch_cache_hits_total") >= f64::from(PARTITIONS));
    // librdkafka sends one batch in each request, and each request passes every stage.
    let requests = of("hutong_requests_total", "api", "Produce");
    assert!(requests >= f64::from(PARTITIONS), "{requests}");
    assert_eq!(sum("hutong_group_batches_total"), requests);
    for stage in ["queue", "flush", "commit", "release", "total"] {
        let count = of("hutong_stage_seconds_count", "stage", stage);
        assert_eq!(count, requests, "{stage}");
    }
    let time = |stage| of("hutong_stage_seconds_sum", "stage", stage);
    let parts = time("queue") + time("flush") + time("commit");
    assert!((parts - time("total")).abs() <= 0.03 * time("total") + 1e-4, "{parts}");
    let writes = sum("hutong_journal_write_seconds_count");
    assert_eq!(sum("hutong_journal_write_size_bytes_count"), writes);
    assert!(writes >= sum("hutong_group_entries_total"));
    let written = sum("hutong_journal_write_size_bytes_sum");
    assert!(written >= 0.98 * sum("hutong_group_entry_bytes_total"), "{written}");
    let bytes = of("hutong_request_bytes_total", "api", "Produce");
    assert!(bytes > sum("hutong_group_record_bytes_total"), "{bytes}");
    assert!(sum("hutong_received_bytes_total") > bytes);
    assert!(of("hutong_response_bytes_total", "api", "Produce") >= 20.0 * requests);
    for position in ["flush", "received", "commit", "apply"] {
        assert_eq!(of("hutong_group_lag_bytes", "position", position), 0.0, "{position}");
    }
    let append = of("hutong_group_position_bytes", "position", "append");
    let start = of("hutong_group_position_bytes", "position", "start");
    assert_eq!(sum("hutong_group_journal_bytes"), append - start);
    assert_eq!(
        of("hutong_topic_bytes", "topic", "counted"),
        sum("hutong_group_record_bytes_total")
    );
    assert_eq!(sum("hutong_group_partitions"), f64::from(PARTITIONS));
    assert_eq!(sum("hutong_group_pending_responses"), 0.0);
    assert!(sum("hutong_data_dir_free_bytes") <= sum("hutong_data_dir_size_bytes"));
    assert!(sum("process_start_time_seconds") > 1.7e9);
    // A lone node wins one election for each group, and has no other nodes to talk to.
    assert_eq!(sum("hutong_group_elections_won_total"), 2.0);
    assert_eq!(sum("hutong_group_leaderships_lost_total"), 0.0);
    assert_eq!(of("hutong_group_replica_lag_entries", "node", "0"), 0.0);
    assert_eq!(sum("hutong_uncached_read_bytes_total"), 0.0);
    let cached = sum("hutong_journal_cache_bytes");
    assert!(cached >= sum("hutong_group_record_bytes_total"), "{cached}");
    assert!(cached <= sum("hutong_journal_cache_limit_bytes"), "{cached}");
    assert!(sum("hutong_journal_cache_time_seconds") > 0.0);
    assert_eq!(sum("hutong_peers_connected") + sum("hutong_peer_sent_bytes_total"), 0.0);
}

#[test]
fn what_one_client_does_is_counted_to_the_byte() {
    let broker = start(1);
    let mut client = broker.with_topic("exact", 1, &[]);
    let mut bytes = 0;
    for size in [10, 200, 3000] {
        let batch = one_record(size);
        bytes += batch.len();
        assert_eq!(client.produce("exact", 0, batch).0, 0);
    }
    let (_, _, _, records) = client.fetch("exact", 0, 0);
    assert_eq!(records.len(), bytes);
    client.fetch("exact", 0, 2);
    let told = Scrape::of(&broker);
    let sum = |name: &str| told.sum(name, &[]);
    assert_eq!(sum("hutong_group_records_total"), 3.0);
    assert_eq!(sum("hutong_group_record_bytes_total"), bytes as f64);
    assert_eq!(sum("hutong_fetched_records_total"), 4.0);
    assert_eq!(sum("hutong_fetch_cache_hits_total"), 2.0);
    assert_eq!(sum("hutong_connections"), 1.0);
    for (api, count) in [("Produce", 3.0), ("Fetch", 2.0), ("CreateTopics", 1.0)] {
        assert_eq!(told.sum("hutong_requests_total", &[("api", api)]), count, "{api}");
    }
    assert_eq!(sum("hutong_requests_total"), 6.0);
    // Received bytes include the four bytes of length in front of each request. Response bytes
    // include them already.
    let received = sum("hutong_request_bytes_total") + 4.0 * 6.0;
    assert_eq!(sum("hutong_received_bytes_total"), received);
    assert_eq!(sum("hutong_sent_bytes_total"), sum("hutong_response_bytes_total"));
    assert_eq!(sum("hutong_errors_total"), 0.0);
}

#[test]
fn the_size_of_a_topic_follows_its_compaction() {
    let broker = start(1);
    let mut client = broker.with_topic("prices", 1, &[("segment.ms", "1"), ("retention.ms", "-1")]);
    let batch = |key| build_batch(&[(key, &[7; 100])], 1, record_batch::BatchProducer::NONE);
    let keyless = batch(None);
    let keyed = batch(Some(&b"tea"[..]));
    for batch in [&keyless, &keyed, &keyed] {
        assert_eq!(client.produce("prices", 0, batch.clone()).0, 0);
    }
    let described = ask(&broker.address(), "topic describe prices").ok();
    let size = format!("  {} B", keyless.len() + 2 * keyed.len());
    assert_eq!(described.matches(&size).count(), 3, "topic, partition, producer: {described}");
    let said =
        ask(&broker.address(), "topic alter prices --config cleanup.policy=compact --execute").ok();
    assert!(said.contains("records without a key will vanish"), "{said}");
    wait_until("one record is left", Duration::from_secs(120), || {
        let told = Scrape::of(&broker);
        let of = |name| told.sum(name, &[("topic", "prices")]);
        of("hutong_topic_bytes") == keyed.len() as f64
            && of("hutong_topic_settled_bytes") == keyed.len() as f64
            && of("hutong_topic_dirty_ratio") == 0.0
            && of("hutong_topic_compaction_partitions") == 1.0
    });
    let told = Scrape::of(&broker);
    for name in ["dense_files", "dense_bytes", "settled_bytes_total", "compacted_bytes_total"] {
        assert!(told.sum(&format!("hutong_group_{name}"), &[]) > 0.0, "{name}");
    }
    let described = ask(&broker.address(), "topic describe prices --json").ok();
    let described: serde_json::Value = serde_json::from_str(&described).unwrap();
    assert_eq!(described[0]["bytes"], keyed.len());
}

#[test]
fn errors_are_counted_by_api_and_name() {
    let broker = start(1);
    let mut client = broker.with_topic("there", 1, &[]);
    for _ in 0..3 {
        client.produce("missing", 0, one_record(10));
    }
    let mut damaged = one_record(10);
    *damaged.last_mut().unwrap() ^= 1;
    client.produce("there", 0, damaged);
    client.fetch("there", 0, 1000);
    client.call(5, &create_topic("there", 1, &[]));
    // After each of these two requests the broker closes the connection.
    broker.client().send(&[0x7f; 100]);
    let mut unknown = broker.client();
    unknown.send(&frame_around(999, 0, false, b""));
    unknown.answer();
    wait_until("all is counted", PATIENCE, || {
        let told = Scrape::of(&broker);
        told.sum("hutong_bad_frames_total", &[]) == 1.0
            && told.sum("hutong_bad_requests_total", &[]) == 1.0
            && told.sum("hutong_connections_closed_total", &[]) == 2.0
    });
    let told = Scrape::of(&broker);
    for (api, error, count) in [
        ("Produce", "UNKNOWN_TOPIC_OR_PARTITION", 3.0),
        ("Produce", "CORRUPT_MESSAGE", 1.0),
        ("Fetch", "OFFSET_OUT_OF_RANGE", 1.0),
        ("CreateTopics", "TOPIC_ALREADY_EXISTS", 1.0),
    ] {
        let labels = [("api", api), ("error", error)];
        assert_eq!(told.sum("hutong_errors_total", &labels), count, "{api} {error}");
    }
    assert_eq!(told.sum("hutong_errors_total", &[]), 6.0);
    client.call(3, &ApiVersionsRequest::default());
}

/// Commits offset 0 for the first `partitions` partitions of a topic. Returns whether the broker
/// accepted that.
fn commit(client: &mut RawClient, group: &str, topic: &'static str, partitions: i32) -> bool {
    let partition = |number| {
        OffsetCommitRequestPartition::default()
            .with_partition_index(number)
            .with_committed_metadata(Some(StrBytes::default()))
    };
    let topic = OffsetCommitRequestTopic::default()
        .with_name(TopicName(StrBytes::from_static_str(topic)))
        .with_partitions((0..partitions).map(partition).collect());
    let commit = OffsetCommitRequest::default()
        .with_group_id(GroupId(StrBytes::from_string(group.to_owned())))
        .with_generation_id_or_member_epoch(-1)
        .with_topics(vec![topic]);
    let answer = client.call(8, &commit);
    answer.topics[0].partitions.iter().all(|partition| partition.error_code == 0)
}

#[test]
fn a_wide_consumer_group_is_told_and_hides_no_other() {
    const WIDE: i32 = 10_001;
    let broker = start(1);
    let mut client = broker.with_topic("wide", WIDE, &[]);
    for partition in [0, WIDE - 1] {
        assert_eq!(client.produce("wide", partition, one_record(10)).0, 0);
    }
    assert!(commit(&mut client, "all", "wide", WIDE));
    assert!(commit(&mut client, "some", "wide", 3));
    let told = Scrape::of(&broker);
    for (group, partitions, lag, told_each) in [("all", WIDE, 2.0, 0.0), ("some", 3, 1.0, 1.0)] {
        let of = |name: &str| told.sum(name, &[("consumer_group", group)]);
        assert_eq!(of("hutong_consumer_group_partitions"), f64::from(partitions), "{group}");
        assert_eq!(of("hutong_consumer_group_total_lag_records"), lag, "{group}");
        assert_eq!(of("hutong_consumer_group_lag_records"), told_each, "{group}");
    }
    // A shard tells of so many partitions in several parts.
    assert_eq!(told.sum("hutong_topic_bytes", &[]), 2.0 * one_record(10).len() as f64);
    assert_eq!(told.sum("hutong_consumer_lag_omitted_partitions", &[]), f64::from(WIDE));
    assert_eq!(told.sum("hutong_consumer_lag_unknown_partitions", &[]), 0.0);
}

/// Each partition is on three of four nodes. So a group's coordinator may lack some of the
/// partitions that the group reads.
#[test]
fn lag_has_partitions_in_it_that_the_coordinator_does_not_hold() {
    const WIDTH: i32 = 8;
    let nodes = Nodes::start(4, &METRICS);
    let mut clients: Vec<RawClient> = nodes.all.iter().map(Broker::client).collect();
    clients[0].create_topic("spread", WIDTH, &[]);
    let mut anywhere = |what: &str, is_done: &dyn Fn(&mut RawClient) -> bool| {
        wait_until(what, PATIENCE, || clients.iter_mut().any(is_done));
    };
    for partition in 0..WIDTH {
        anywhere("a record is taken", &|client| {
            client.produce("spread", partition, one_record(10)).0 == 0
        });
    }
    let groups: Vec<String> = (0..8).map(|number| format!("reader-{number}")).collect();
    for group in &groups {
        anywhere("offsets are committed", &|client| commit(client, group, "spread", WIDTH));
    }
    wait_until("each group lacks a record of each partition", PATIENCE, || {
        let told: Vec<Scrape> = nodes.all.iter().map(Scrape::of).collect();
        let sum = |name: &str, group: &str| -> f64 {
            told.iter().map(|node| node.sum(name, &[("consumer_group", group)])).sum()
        };
        groups.iter().all(|group| {
            sum("hutong_consumer_group_total_lag_records", group) == f64::from(WIDTH)
                && sum("hutong_consumer_group_lag_records", group) == f64::from(WIDTH)
        })
    });
}

#[test]
fn the_documents_name_what_there_is() {
    // There is a metric of certificates only if there is a certificate.
    let files = Scratch::new();
    let own = Ca::new(&files.path, "ca").issue("node");
    let mut flags = vec!["--metrics", "127.0.0.1:0", "--segment-bytes", "32MiB"];
    flags.extend(["--listeners", "PLAINTEXT://127.0.0.1:{port},SSL://127.0.0.1:0"]);
    let bucket = format!("--bucket=file://{}", files.path.display());
    flags.extend(["--ssl-certificate", &own.certificate, "--ssl-key", &own.key, &bucket]);
    let broker = Broker::start(1, &flags);
    let mut client = broker.client();
    client.produce("missing", 0, one_record(10));
    // There are metrics of consumer groups only with a group, and of compaction with such a topic.
    client.create_topic("read", 1, &[("cleanup.policy", "compact")]);
    assert!(commit(&mut client, "reader", "read", 1));
    crate::console::produce(&broker.address(), "jobs", "one\n");
    crate::console::consume(&broker.address(), "jobs --queue workers --from beginning");
    let told = Scrape::of(&broker);
    let root = std::path::Path::new(env!("CARGO_MANIFEST_DIR"));
    let document = std::fs::read_to_string(root.join("docs/reference/metrics.md")).unwrap();
    let mut documented = BTreeSet::new();
    let is_metric = |line: &&str| line.starts_with("- `hutong_") || line.starts_with("- `process_");
    let generated = document.split("<!-- end -->").next().unwrap();
    for line in generated.lines().filter(is_metric) {
        // A line has the form: - `NAME` (KIND, `LABEL`, `LABEL`): MEANING
        let (name, rest) = line["- `".len()..].split_once("` (").expect(line);
        let (kind_and_labels, meaning) = rest.split_once("): ").expect(line);
        let (kind, labels) = kind_and_labels.split_once(", ").unwrap_or((kind_and_labels, ""));
        documented.insert(name.to_string());
        let (told_kind, help) = told.families.get(name).unwrap_or_else(|| panic!("no {name}"));
        assert_eq!((kind, meaning), (told_kind.as_str(), help.as_str()), "{name}");
        let labels: BTreeSet<String> = labels
            .split(", ")
            .filter(|l| !l.is_empty())
            .map(|l| l.trim_matches('`').into())
            .collect();
        if !SAMPLED_ELSEWHERE.contains(&name) {
            assert_eq!(told.labels(name), labels, "{name}");
        }
    }
    let exposed: BTreeSet<String> = told.families.keys().cloned().collect();
    assert_eq!(documented, exposed, "docs/reference/metrics.md has a line for each metric");
    let dashboard = std::fs::read_to_string(root.join("docs/grafana-dashboard.json")).unwrap();
    let dashboard: serde_json::Value = serde_json::from_str(&dashboard).unwrap();
    let mut expressions = Vec::new();
    for panel in dashboard["panels"].as_array().unwrap() {
        for target in panel["targets"].as_array().into_iter().flatten() {
            expressions.push(target["expr"].as_str().unwrap().to_string());
        }
    }
    for variable in dashboard["templating"]["list"].as_array().unwrap() {
        expressions.extend(variable["definition"].as_str().map(str::to_string));
    }
    assert!(expressions.len() > 30);
    for expression in &expressions {
        let words = expression.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
        let names = words.filter(|w| w.starts_with("hutong_") || w.starts_with("process_"));
        let names: Vec<&str> = names.collect();
        assert!(!names.is_empty(), "{expression}");
        for name in names {
            let of_histogram = ["_bucket", "_sum", "_count"].into_iter().any(|suffix| {
                let family = name.strip_suffix(suffix).and_then(|name| told.families.get(name));
                family.is_some_and(|(kind, _)| kind == "histogram")
            });
            let exact = told.families.get(name).is_some_and(|(kind, _)| kind != "histogram");
            assert!(of_histogram || exact, "{name} in {expression}");
        }
    }
}

#[test]
fn bad_manners_at_the_metrics_port_harm_nobody() {
    let broker = start(1);
    let address = metrics_address(&broker);
    let starts = |request: &[u8], status: &str| {
        let answer = exchange(&address, request);
        assert!(answer.starts_with(&format!("HTTP/1.1 {status} ")), "{request:?}: {answer:?}");
    };
    starts(b"POST /metrics HTTP/1.1\r\nContent-Length: 3\r\n\r\nabc", "405");
    starts(b"GET /nothing HTTP/1.1\r\n\r\n", "404");
    starts(b"GET /metrics\r\n\r\n", "400");
    starts(b"\xff\x00\x01\x02", "400");
    starts(&[b"GET / HTTP/1.1\r\nX: ".as_slice(), &[b'x'; 20_000]].concat(), "431");
    starts(b"GET /ready HTTP/1.1\r\n\r\n", "200");
    assert_eq!(get(&address, "/healthz"), "ok\n");
    // A Kafka client that uses the wrong port, seventy clients that never finish their requests,
    // and seventy that send a request and never read the response.
    starts(&frame_around(18, 0, false, b""), "400");
    let mut crowd = Vec::new();
    for number in 0..140 {
        let mut stream = TcpStream::connect(&address).unwrap();
        let request: &[u8] = if number % 2 == 0 {
            b"GET /metrics HTTP/1.1\r\nHost:"
        } else {
            b"GET /metrics HTTP/1.1\r\n\r\n"
        };
        let _ = stream.write_all(request);
        crowd.push(stream);
    }
    let told = Scrape::of(&broker);
    assert!(told.sum("process_open_fds", &[]) < 100.0, "connections are bounded");
    let mut client = broker.with_topic("fine", 1, &[]);
    assert_eq!(client.produce("fine", 0, one_record(10)), (0, 0));
    // The oldest connections were closed to make room.
    let mut first = crowd.swap_remove(0);
    first.set_read_timeout(Some(Duration::from_secs(30))).unwrap();
    assert!(matches!(first.read(&mut [0; 10]), Ok(0) | Err(_)));
}

#[test]
fn an_address_that_cannot_be_had_is_told_in_a_sentence() {
    let broker = start(1);
    let taken = metrics_address(&broker);
    let scratch = Scratch::new();
    for (address, code, parts) in [
        (taken.as_str(), 1, [taken.as_str(), "in use", "--metrics"]),
        ("nonsense", 2, ["nonsense", "127.0.0.1:9644", "--metrics"]),
        ("192.0.2.1:1", 1, ["192.0.2.1:1", "assign", "--metrics"]),
    ] {
        let mut command = serve(&scratch.path.join("data"), 0, 1);
        let ran = Ran::of(command.args(["--no-pin", "--metrics", address]));
        assert_eq!(ran.code, code, "{ran:?}");
        let said = ran.err;
        let last = said.lines().last().unwrap();
        assert!(last.starts_with("hutong: "), "{said}");
        assert!(parts.iter().all(|part| last.contains(part)), "{said}");
    }
}

#[test]
fn top_shows_what_goes_on() {
    let broker = start(2);
    produce_and_read(&broker, "shown");
    let address = metrics_address(&broker);
    let top = |flags: &[&str]| {
        let command = ["top", &address, "--once", "--interval", "0.1"];
        hutong(&[&command, flags].concat()).ok()
    };
    let text = top(&[]);
    for word in
        ["SHARD", "STAGE", "flush", "p99.99", "COMMIT LAG", "TERM", "REPLICAS LACK", "leader"]
    {
        assert!(text.contains(word), "{text}");
    }
    assert!(!text.contains('\x1b'), "no terminal, no colours");
    let report: serde_json::Value = serde_json::from_str(&top(&["--json"])).unwrap();
    assert_eq!(report["shards"].as_array().unwrap().len(), 2);
    assert!(text.contains("CACHE COVERS") && !text.contains("FROM DISK"), "{text}");
    assert!(report["cache"]["shards"][1]["bytes"].as_u64() > Some(0), "{report}");
    let told = Scrape::of(&broker);
    for (at, group) in report["groups"].as_array().unwrap().iter().enumerate() {
        let labels = [("group", at.to_string()), ("position", "append".to_string())];
        let labels = labels.each_ref().map(|(label, value)| (*label, value.as_str()));
        let append = told.sum("hutong_group_position_bytes", &labels);
        assert_eq!(group["positions"]["append"].as_f64(), Some(append));
        assert_eq!(group["leads"], true);
        assert_eq!(group["replica_lag_entries"]["0"], 0);
    }
    // The guard's ticks wake the shard, so there are turns even without clients.
    assert!(report["shards"][0]["nanoseconds"]["turn"]["count"].is_u64());
}

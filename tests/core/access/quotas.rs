//! Quotas and limits of connections. The clients here ignore throttle times, as librdkafka does.

use kafka_protocol::messages::describe_client_quotas_request::ComponentData;
use kafka_protocol::messages::*;

use crate::access::code::*;
use hutong_protocol::model::ids::ConnectionId;
use hutong_testkit::admin::quota;
use hutong_testkit::node::*;
use hutong_testkit::requests::*;
use hutong_testkit::{errors, frame};

const PRODUCED: &str = "producer_byte_rate";
const CONSUMED: &str = "consumer_byte_rate";
const MUTATIONS: &str = "controller_mutation_rate";
const CONNECTIONS: &str = "connection_creation_rate";
const RECORD_BYTES: usize = 5000;

/// A node whose topic `orders` has a partition on each shard.
fn node_of(shards: u16) -> Node {
    let mut node = Node::start_with(|config| config.shards = shards);
    node.must(&create_topics(&["orders"], shards.into()));
    node
}

fn remove(entity: &str, key: &str) -> AlterClientQuotasRequest {
    let mut request = quota(entity, key, 0.0);
    request.entries[0].ops[0].remove = true;
    request
}

/// A client that repeats a request as soon as it is answered, but at most 100 times a second.
struct Eager {
    client: ConnectionId,
    request: Vec<u8>,
}

fn producer(node: &mut Node, user: &str, shard: usize) -> Eager {
    let partitions = node.must(&metadata(&["orders"])).topics.remove(0).partitions;
    let led = partitions.iter().find(|it| it.leader_id.0 == shard as i32).unwrap();
    let mut request = produce(&["orders"], RECORD_BYTES);
    request.topic_data[0].partition_data[0].index = led.partition_index;
    let eager = Eager { client: node.client_at(shard, user), request: frame(9, &request) };
    node.send(eager.client, &eager.request);
    eager
}

/// Each client's bytes a second in both directions, over six seconds. Three seconds pass before.
fn rates(node: &mut Node, clients: &[Eager]) -> Vec<usize> {
    let mut bytes = vec![0; clients.len()];
    for step in 0..900 {
        node.pass(10);
        for (Eager { client, request }, bytes) in clients.iter().zip(&mut bytes) {
            if let Some(answer) = node.cluster.socket(*client).answers.pop_front() {
                *bytes += if step < 300 { 0 } else { request.len() + answer.len() };
                node.send(*client, request);
            }
        }
    }
    bytes.iter().map(|bytes| bytes / 6).collect()
}

#[track_caller]
fn add_up_to(rates: &[usize], quota: usize) {
    assert!(rates.iter().sum::<usize>().abs_diff(quota) <= quota / 10, "{rates:?} for {quota}");
}

#[test]
fn a_quota_is_for_the_node_however_its_clients_are_spread_over_shards() {
    for (shards, used) in [(1, &[0, 0, 0][..]), (4, &[2]), (4, &[0, 1, 2, 3]), (8, &[1, 6])] {
        let mut node = node_of(shards);
        node.must(&quota("user=ann", PRODUCED, 100_000.0));
        let clients: Vec<_> = used.iter().map(|shard| producer(&mut node, "ann", *shard)).collect();
        let all = rates(&mut node, &clients);
        add_up_to(&all, 100_000);
        assert!(*all.iter().max().unwrap() <= 2 * all.iter().min().unwrap(), "{all:?}");
        // The others have stopped, so their shares go to the one that is left.
        add_up_to(&rates(&mut node, &clients[..1]), 100_000);
    }
}

#[test]
fn a_default_is_for_each_user_and_a_quota_of_a_client_id_is_for_all_together() {
    let mut node = node_of(2);
    let clients = [producer(&mut node, "ann", 0), producer(&mut node, "bob", 1)];
    node.must(&quota("client-id=test", PRODUCED, 100_000.0));
    add_up_to(&rates(&mut node, &clients), 100_000);
    node.must(&quota("user", PRODUCED, 80_000.0));
    rates(&mut node, &clients).chunks(1).for_each(|one| add_up_to(one, 80_000));
}

#[test]
fn the_most_exact_quota_counts() {
    let mut node = node_of(1);
    let quotas = [
        ("user=ann,client-id=test", 100_000),
        ("user=ann,client-id", 30_000),
        ("user=ann", 130_000),
        ("user,client-id=test", 40_000),
        ("user,client-id", 170_000),
        ("user", 55_000),
        ("client-id=test", 220_000),
        ("client-id", 75_000),
    ];
    for (entity, rate) in [("user=bob", 1), ("user=ann,client-id=other", 1)].iter().chain(&quotas) {
        node.must(&quota(entity, PRODUCED, *rate as f64));
    }
    node.must(&quota(quotas[0].0, CONSUMED, 1.0));
    let ann = [producer(&mut node, "ann", 0)];
    for (entity, rate) in quotas {
        add_up_to(&rates(&mut node, &ann), rate);
        node.must(&remove(entity, PRODUCED));
    }
    add_up_to(&rates(&mut node, &ann), 100 * RECORD_BYTES);
}

#[test]
fn a_producer_is_answered_at_once_and_then_not_heard_for_the_time_that_it_is_told() {
    // A second's worth is free. No debt makes a client wait for more than 30 s.
    for (version, bytes, expected) in [(3, 30_000, 2000..3100), (11, 900_000, 30_000..30_001)] {
        let mut node = node_of(1);
        node.must(&quota("user=ann", PRODUCED, 10_000.0));
        let ann = node.client("ann");
        let start = node.cluster.clocks().time;
        let answer = node.ask(ann, version, &produce(&["orders"], bytes));
        assert!(
            errors(&answer).is_empty() && expected.contains(&answer.throttle_time_ms),
            "{answer:?}"
        );
        assert_eq!(node.ask_as("bob", &produce(&["orders"], bytes)).throttle_time_ms, 0);
        assert_eq!(node.cluster.clocks().time, start);
        node.send(ann, &frame(12, &metadata(&[])));
        let waited =
            node.cluster.pass_until(60_000, |cluster| !cluster.sockets[&ann].answers.is_empty());
        assert!(waited.abs_diff(answer.throttle_time_ms as u64) <= 1, "{waited} ms: {answer:?}");
    }
}

#[test]
fn neither_one_large_read_nor_a_new_connection_gets_round_a_quota() {
    let mut node = node_of(1);
    node.must(&quota("user=ann", PRODUCED, 10_000.0));
    let ann = node.client("ann");
    node.send(ann, &frame(9, &produce(&["orders"], RECORD_BYTES).with_acks(0)).repeat(100));
    node.pass(5000);
    let written = node.must(&list_offsets(&["orders"])).topics[0].partitions[0].offset;
    assert!((10..=14).contains(&written), "{written}");
    node.must(&quota("user=bob", PRODUCED, 10_000.0));
    node.ask_as("bob", &produce(&["orders"], 200_000));
    node.pass(5000);
    node.must(&quota("user=eve", PRODUCED, 10_000.0));
    assert!(node.ask_as("bob", &produce(&["orders"], 100)).throttle_time_ms > 10_000);
}

#[test]
fn a_consumer_gets_its_rate_and_no_records_on_a_new_connection_while_in_debt() {
    let mut node = node_of(1);
    node.must(&produce(&["orders"], RECORD_BYTES));
    node.must(&quota("user", CONSUMED, 50_000.0));
    let ann = Eager { client: node.client("ann"), request: frame(12, &fetch(&["orders"])) };
    node.send(ann.client, &ann.request);
    add_up_to(&rates(&mut node, &[ann]), 50_000);
    // A batch of several seconds' worth must still get through.
    node.must(&produce(&["orders"], 200_000));
    let mut request = fetch_by_id(node.topic_id("orders"));
    request.topics[0].partitions[0].fetch_offset = 1;
    let [first, second] = [(); 2].map(|()| node.ask_as("bob", &request));
    let bytes = |it: &FetchResponse| -> usize {
        let partitions = it.responses.iter().flat_map(|topic| &topic.partitions);
        partitions.flat_map(|partition| &partition.records).map(|records| records.len()).sum()
    };
    assert!(bytes(&first) > 200_000 && bytes(&second) == 0);
    assert!(first.throttle_time_ms > 2000 && second.throttle_time_ms > 2000);
}

#[test]
fn shards_only_talk_about_quotas_that_are_in_use() {
    let mut node = node_of(2);
    let messages = |node: &mut Node| {
        let bob = [producer(node, "bob", 1)];
        let before = node.cluster.shard_messages;
        rates(node, &bob);
        node.cluster.shard_messages - before
    };
    let usual = messages(&mut node);
    node.must(&quota("user=ann", PRODUCED, 100_000.0));
    let ann = [0, 1].map(|shard| producer(&mut node, "ann", shard));
    rates(&mut node, &ann);
    node.pass(60_000);
    assert!(messages(&mut node) <= usual);
}

#[test]
fn too_many_new_partitions_are_refused_in_new_versions_and_slowed_in_old_ones() {
    let mut node = node_of(1);
    node.must(&quota("user=ann", MUTATIONS, 2.0));
    node.ask_as("ann", &create_topics(&["trial"], 40).with_validate_only(true));
    assert_eq!(errors(&node.ask_as("ann", &create_topics(&["large"], 40))), FINE);
    let refused = (
        node.ask_as("ann", &create_topics(&["small"], 1)),
        node.ask_as("ann", &create_partitions(&["orders"], 2)),
        node.ask_as("ann", &delete_topics(6, &["orders"])),
    );
    assert_eq!([errors(&refused.0), errors(&refused.1), errors(&refused.2)], [[QUOTA_EXCEEDED]; 3]);
    assert!(refused.0.throttle_time_ms.min(refused.1.throttle_time_ms) > 0);
    assert!(refused.2.throttle_time_ms > 0);
    node.ask_as("ann", &metadata(&["automatic"]));
    assert_eq!(node.topics_of("root"), ["large", "orders"]);
    let old = node.client("ann");
    let slowed = node.ask(old, 5, &create_topics(&["old"], 1));
    assert!(errors(&slowed).is_empty() && slowed.throttle_time_ms > 0, "{slowed:?}");
    node.pass(slowed.throttle_time_ms as u64 + 1);
    assert_eq!(errors(&node.ask_as("ann", &create_topics(&["small"], 1))), FINE);
}

#[test]
fn an_address_opens_connections_at_its_rate() {
    for entity in ["ip=198.51.100.1", "ip"] {
        let mut node = node_of(1);
        node.must(&quota(entity, CONNECTIONS, 5.0));
        let crowd: Vec<_> =
            (0..40).map(|_| node.open(0, PLAINTEXT, "198.51.100.1", None)).collect();
        let other = node.connect(PLAINTEXT);
        assert!(node.serves(other));
        // Five are free, and five more only have to wait for up to a second.
        let served = crowd.into_iter().filter(|client| node.serves(*client)).count();
        assert!((5..=11).contains(&served), "{served}");
        node.pass(2000);
        let later = node.open(0, PLAINTEXT, "198.51.100.1", None);
        assert!(node.serves(later), "closed connections leave no debt");
    }
}

#[test]
fn an_address_has_only_so_many_connections() {
    let mut node = Node::start_with(|config| config.access.connections_per_address_max = Some(2));
    for _ in 0..2 {
        let clients = [(); 3].map(|()| node.connect(PLAINTEXT));
        assert_eq!(clients.map(|client| node.serves(client)), [true, true, false]);
        let other = node.open(0, PLAINTEXT, "198.51.100.1", None);
        assert!(node.serves(other));
        clients.into_iter().for_each(|client| node.cluster.hang_up(client));
        node.cluster.run_until_idle();
    }
}

#[test]
fn connections_with_tls_count_for_their_address_before_they_ask_anything() {
    let mut node = Node::start_with(|config| config.access.connections_per_address_max = Some(2));
    let clients = [node.connect(SASL_SSL), node.client("ann"), node.client("bob")];
    node.cluster.run_until_idle();
    assert_eq!(clients.map(|client| node.cluster.socket(client).closed), [false, false, true]);
}

#[test]
fn invalid_quotas_are_refused() {
    let mut node = Node::start();
    let long = format!("client-id={}", "n".repeat(30_000));
    let entities = ["", "planet=mars", "user=a,user=b", "user=a,ip", "ip", &long];
    let values = [0.0, -1.0, f64::NAN, f64::INFINITY];
    let keys = ["request_percentage", "no_such_rate", CONNECTIONS];
    let requests = (entities.iter().map(|entity| quota(entity, PRODUCED, 10.0)))
        .chain(values.map(|value| quota("user=ann", PRODUCED, value)))
        .chain(keys.map(|key| quota("user=ann", key, 10.0)))
        .chain([quota("ip=no address", CONNECTIONS, 10.0)]);
    for (number, request) in requests.enumerate() {
        assert_eq!(errors(&node.ask_as("root", &request)), [INVALID_REQUEST], "case {number}");
    }
    node.must(&quota("user=ann", PRODUCED, 10.0).with_validate_only(true));
    assert_eq!(node.must(&DescribeClientQuotasRequest::default()).entries, Some(Vec::new()));
}

/// Strimzi's operator names all four quotas of a user in each request.
#[test]
fn the_removal_of_request_percentage_does_nothing() {
    let mut node = Node::start();
    let with_removal = |entity, key, removed| {
        let mut request = quota(entity, key, 10.0);
        let removal = quota(entity, removed, 0.0).entries.remove(0).ops.remove(0);
        request.entries[0].ops.push(removal.with_remove(true));
        request
    };
    for request in [
        with_removal("user=ann", PRODUCED, "no_such_rate"),
        with_removal("ip", CONNECTIONS, "request_percentage"),
    ] {
        assert_eq!(errors(&node.ask_as("root", &request)), [INVALID_REQUEST]);
    }
    let mut request = with_removal("user=ann", PRODUCED, "request_percentage");
    for _ in ["with a rate", "alone"] {
        node.must(&request);
        let entries = node.must(&DescribeClientQuotasRequest::default()).entries.unwrap();
        let values = entries.iter().flat_map(|it| &it.values).map(|it| (it.key.as_str(), it.value));
        assert_eq!(values.collect::<Vec<_>>(), [(PRODUCED, 10.0)]);
        request.entries[0].ops.remove(0);
    }
}

#[test]
fn extreme_rates_do_not_stop_the_node() {
    let mut node = node_of(2);
    for (number, value) in [f64::MIN_POSITIVE, 1e-9, 1.0, 9e18, f64::MAX].into_iter().enumerate() {
        for key in [PRODUCED, MUTATIONS] {
            node.ask_as("root", &quota("user=ann", key, value));
        }
        let created = node.ask_as("ann", &create_topics(&[&format!("t{number}")], 2));
        let produced = node.ask_as("ann", &produce(&["orders"], RECORD_BYTES));
        for time in [created.throttle_time_ms, produced.throttle_time_ms] {
            assert!((0..=30_000).contains(&time), "{time} ms at {value}");
        }
        node.pass(1000);
    }
}

#[test]
fn quotas_are_described_by_filters() {
    let mut node = Node::start();
    for (entity, rate) in
        ["user=ann", "user", "user=ann,client-id=app", "client-id=app"].iter().zip(1..)
    {
        node.must(&quota(entity, PRODUCED, f64::from(rate)));
    }
    let filter = |kind, how, name: Option<&str>| {
        let mut part = ComponentData::default().with_entity_type(text(kind)).with_match_type(how);
        part._match = name.map(text);
        DescribeClientQuotasRequest::default().with_components(vec![part])
    };
    let exact = 0;
    let default = 1;
    let any = 2;
    for (request, expected) in [
        (filter("user", exact, Some("ann")), &[1, 3][..]),
        (filter("user", exact, Some("ann")).with_strict(true), &[1]),
        (filter("user", default, None), &[2]),
        (filter("user", any, None), &[1, 2, 3]),
        (filter("client-id", any, None).with_strict(true), &[4]),
        (filter("ip", any, None), &[]),
    ] {
        let entries = node.must(&request).entries.unwrap();
        let mut found: Vec<i32> = entries.iter().map(|it| it.values[0].value as i32).collect();
        found.sort_unstable();
        assert_eq!(found, expected, "{request:?}");
    }
    for bad in [filter("user", 9, None), filter("user", exact, None), filter("planet", any, None)] {
        assert_ne!(node.ask_as("root", &bad).error_code, 0, "{bad:?}");
    }
}

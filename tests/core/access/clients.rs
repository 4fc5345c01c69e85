//! The list of a shard's clients. Kafka has no such request.

use std::collections::BTreeSet;

use kafka_protocol::messages::*;

use crate::access::code::*;
use crate::access::transactions::begin;
use hutong_protocol::kafka::client_fields::{ClientPage, DescribedClient, TopicUse, WantedClients};
use hutong_protocol::kafka::trash_fields::Deletion;
use hutong_protocol::limits::{CLIENT_ID_BYTES_MAX, CLIENTS_PAGE_ITEMS, DEPARTED_CLIENTS_MAX};
use hutong_protocol::model::ids::ConnectionId;
use hutong_testkit::admin::On::{Cluster, Topic};
use hutong_testkit::admin::*;
use hutong_testkit::frame;
use hutong_testkit::node::{HOST, Node, PLAINTEXT, SASL_PLAINTEXT};
use hutong_testkit::requests::*;
use hutong_testkit::shares::{beat, share_fetch};

/// A node without ACLs, whose topics `a` and `b` have two partitions and no records.
fn start() -> Node {
    let mut node = Node::start();
    node.must(&create_topics(&["a", "b"], 2));
    node
}

fn page(node: &mut Node, user: &str, wanted: &WantedClients) -> ClientPage {
    let answer = node.ask_as(user, &wanted.request());
    ClientPage::of(&answer).expect("the field").unwrap()
}

/// The wanted clients that have used a topic, as `user` is told them.
fn listed_for(node: &mut Node, user: &str, mut wanted: WantedClients) -> Vec<DescribedClient> {
    let mut all = Vec::new();
    loop {
        let ClientPage { clients, next, .. } = page(node, user, &wanted);
        all.extend(
            clients.into_iter().filter(|client| client.writes.len() + client.reads.len() > 0),
        );
        let Some(next) = next else { return all };
        wanted.from = next;
    }
}

fn listed(node: &mut Node) -> Vec<DescribedClient> {
    listed_for(node, "root", WantedClients::default())
}

fn of_topic(name: &str) -> WantedClients {
    WantedClients { topic: Some(name.into()), ..WantedClients::default() }
}

fn bytes_by_topic(uses: &[TopicUse]) -> Vec<(&str, u64)> {
    Vec::from_iter(BTreeSet::from_iter(uses.iter().map(|used| (&*used.topic, used.bytes))))
}

/// Writes a record to each topic, and returns the size of one's batch.
fn write(node: &mut Node, on: ConnectionId, topics: &[&str], bytes: usize) -> u64 {
    let request = produce(topics, bytes);
    let answer = node.ask(on, 9, &request);
    assert_eq!(hutong_testkit::errors(&answer), FINE);
    request.topic_data[0].partition_data[0].records.as_ref().unwrap().len() as u64
}

#[test]
fn a_producer_is_listed_with_who_it_is_and_what_it_writes() {
    let node = &mut start();
    let till = node.client("ann");
    node.cluster.client_id = "till-17";
    let hello = api_versions(3).with_client_software_name(text("kiosk"));
    node.cluster.send_on(till, 3, &hello).answer(&mut node.cluster);
    let mut request = produce(&["a", "b"], 1000);
    let second = request.topic_data[0].partition_data[0].clone().with_index(1);
    let batch = second.records.as_ref().unwrap().len() as u64;
    request.topic_data[0].partition_data.push(second);
    for _ in 0..12 {
        node.cluster.send_on(till, 9, &request).answer(&mut node.cluster);
        node.pass(1000);
    }
    let [client] = &listed(node)[..] else { panic!("there is one") };
    let who = &client.identity;
    let who = [&who.client_id, &who.user, &who.address, &who.library, &who.version];
    assert_eq!(
        (who, client.connections),
        (["till-17", "ann", HOST, "kiosk", "1"].map(String::from).each_ref(), 1)
    );
    assert_eq!(bytes_by_topic(&client.writes), [("a", 24 * batch), ("b", 12 * batch)]);
    for used in &client.writes {
        let ratio = used.bytes_per_second as f64 / (used.bytes / 12) as f64;
        assert!((0.8..1.25).contains(&ratio), "{used:?}");
    }

    node.pass(10_000);
    let used = listed(node).remove(0).writes.remove(0);
    assert_eq!((used.bytes_per_second, used.idle_ms.map(|ms| ms / 1000)), (0, Some(11)));
}

#[test]
fn pipelined_writes_count_for_their_own_client_and_topic_also_if_it_is_cut_off() {
    let node = &mut start();
    let [ann, bob] = ["ann", "bob"].map(|user| node.client(user));
    let batch = write(node, ann, &["a"], 10);
    let frames = |topics: &[&str]| {
        Vec::from_iter(topics.iter().flat_map(|topic| frame(9, &produce(&[*topic], 10))))
    };
    node.send(ann, &frames(&["a", "a", "b", "a", "b"]));
    let undecodable = vec![0, 0, 0, 1, 0];
    node.send(bob, &[frames(&["a", "a", "a"]), undecodable].concat());
    node.pass(100);
    let mut all = listed(node);
    all.sort_by_key(|client| client.identity.user.clone());
    assert_eq!(bytes_by_topic(&all[0].writes), [("a", 4 * batch), ("b", 2 * batch)]);
    assert_eq!((bytes_by_topic(&all[1].writes), all[1].connections), (vec![("a", 3 * batch)], 0));
}

#[test]
fn each_kind_of_write_counts_and_a_refused_one_does_not() {
    let node = &mut start();
    let client = node.connect(PLAINTEXT);
    let id = node.topic_id("a");
    let batch = write(node, client, &["a"], 10);
    node.ask(client, 13, &with_ids(produce(&["a"], 10), &[id]));
    node.cluster.send_on(client, 9, &produce(&["a"], 10).with_acks(0));
    node.ask(client, 9, &produce(&["b"], 2 << 20));
    node.ask(client, 9, &produce(&["a", "absent"], 10));
    assert_eq!(bytes_by_topic(&listed(node)[0].writes), [("a", 4 * batch)]);

    begin(node, &["b"], "group");
    let of_b = listed_for(node, "root", of_topic("b"));
    assert!(of_b.len() == 1 && of_b[0].writes[0].bytes > 0, "{of_b:?}");
}

#[test]
fn consumers_of_all_kinds_are_listed_also_before_their_first_record() {
    let node = &mut start();
    let writer = node.client("writer");
    let batch = write(node, writer, &["a"], 100);
    let ids = ["a", "b"].map(|name| node.topic_id(name));
    let both = fetch(&["a", "b", "absent"]);
    for (user, request) in [("plain", both.clone()), ("session", both.with_session_epoch(0))] {
        let client = node.client(user);
        node.ask(client, 12, &request);
    }
    let by_id = node.client("by-id");
    let worker = node.client("worker");
    node.ask(worker, 1, &beat("workers", "member", 0, &["a", "b"]));
    node.pass(100);
    let mut request = share_fetch("workers", "member", (ids[0], 0));
    request.topics.extend(share_fetch("workers", "member", (ids[1], 0)).topics);
    node.ask(worker, 1, &request);
    let mut request = fetch_by_id(ids[0]);
    request.topics.extend(fetch_by_id(ids[1]).topics);
    node.ask(by_id, 13, &request);

    for user in ["plain", "session", "by-id", "worker"] {
        let wanted = WantedClients { user: Some(user.into()), ..WantedClients::default() };
        let [client] = &listed_for(node, "root", wanted)[..] else { panic!("{user} is one") };
        assert_eq!(bytes_by_topic(&client.reads), [("a", batch), ("b", 0)], "{user}");
        assert!(client.reads.iter().all(|used| used.idle_ms.is_some() == (used.bytes > 0)));
        assert!(client.writes.is_empty());
    }
    let of_b = listed_for(node, "root", of_topic("b"));
    assert_eq!(
        Vec::from_iter(of_b.iter().map(|client| bytes_by_topic(&client.reads))),
        [[("b", 0)]; 4]
    );
}

#[test]
fn the_closed_connections_of_a_client_add_up_until_newer_clients_need_the_room() {
    let node = &mut start();
    let run = |node: &mut Node, user: &str| {
        let client = node.client(user);
        let bytes = write(node, client, &["a"], 10);
        node.cluster.hang_up(client);
        bytes
    };
    let bytes = (0..3).map(|_| run(node, "cron")).sum();
    node.pass(60_000);
    let [client] = &listed(node)[..] else { panic!("there is one") };
    assert_eq!((&*client.identity.user, client.connections), ("cron", 0));
    assert_eq!(bytes_by_topic(&client.writes), [("a", bytes)]);

    (0..DEPARTED_CLIENTS_MAX).for_each(|number| _ = run(node, &format!("user-{number}")));
    let all = listed(node);
    assert!(
        all.len() == DEPARTED_CLIENTS_MAX
            && all.iter().all(|client| client.identity.user != "cron")
    );
}

#[test]
fn a_client_that_the_node_has_disconnected_is_remembered() {
    let mut node = Node::start_with(|config| {
        config.connections_max_idle = Some(std::time::Duration::from_secs(2));
    });
    node.must(&create_topics(&["a"], 1));
    let client = node.client("ann");
    write(&mut node, client, &["a"], 10);
    node.pass(3000);
    assert!(node.cluster.hung_up(client));
    let gone = listed(&mut node).remove(0);
    assert_eq!((&*gone.identity.user, gone.connections), ("ann", 0));
}

#[test]
fn a_deleted_topic_is_not_taken_for_a_new_one_of_its_name() {
    let node = &mut start();
    let client = node.client("ann");
    let old = write(node, client, &["a", "b"], 10);
    node.must(&delete_topics(6, &["a"]));
    node.must(&Deletion::Final.tag(delete_topics(6, &["b"])));
    node.must(&create_topics(&["a", "b"], 1));
    let new = write(node, client, &["a"], 20);
    let uses = listed(node).remove(0).writes;
    let uses =
        BTreeSet::from_iter(uses.iter().map(|used| (&*used.topic, used.is_deleted, used.bytes)));
    assert_eq!(Vec::from_iter(uses), [("a", false, new), ("a", true, old)]);
}

#[test]
fn the_list_needs_a_right_on_the_cluster_and_only_names_allowed_topics() {
    let node = &mut Node::guarded();
    node.grant(&[allow("ann", DESCRIBE, Topic("orders"))]);
    let denied = node.ask_as("ann", &WantedClients::default().request());
    assert!(denied.error_code == CLUSTER_DENIED && ClientPage::of(&denied).is_none());
    node.grant(&[allow("ann", DESCRIBE, Cluster)]);
    let told = format!("{:?}", listed_for(node, "ann", WantedClients::default()));
    assert!(told.contains("orders") && !told.contains("hidden"), "{told}");
    let [hidden, absent] = ["hidden", "absent"].map(|name| page(node, "ann", &of_topic(name)));
    assert_eq!(hidden, absent);
    assert_eq!(listed_for(node, "root", of_topic("hidden")).len(), 1);
}

#[test]
fn a_long_client_id_is_cut_and_nobody_is_listed_before_a_login() {
    let node = &mut start();
    node.cluster.client_id = "€".repeat(10_000).leak();
    for listener in [PLAINTEXT, SASL_PLAINTEXT] {
        let client = node.connect(listener);
        node.cluster.send_on(client, 0, &api_versions(0)).answer(&mut node.cluster);
    }
    node.connect(PLAINTEXT);
    let mut all = page(node, "root", &WantedClients::default()).clients;
    all.retain(|client| client.identity.user != "root");
    let [client] = &all[..] else { panic!("{all:?}") };
    assert_eq!(client.identity.client_id, "€".repeat(CLIENT_ID_BYTES_MAX / 3));
    assert_eq!((&*client.identity.user, &*client.identity.library), ("ANONYMOUS", ""));
}

#[test]
fn ten_thousand_connections_come_in_pages_and_none_is_missed_that_closes_meanwhile() {
    const COUNT: usize = 10_000;
    let node = &mut start();
    let all = Vec::from_iter((0..COUNT).map(|number| node.client(&format!("user-{number}"))));
    all.iter().for_each(|client| _ = node.cluster.send_on(*client, 9, &produce(&["a"], 1)));
    node.pass(100);
    let mut wanted = of_topic("a");
    let mut users = BTreeSet::new();
    let mut closing = all.chunks(50).rev();
    loop {
        let ClientPage { clients, next, .. } = page(node, "root", &wanted);
        assert!(clients.len() <= CLIENTS_PAGE_ITEMS);
        users.extend(clients.into_iter().map(|client| client.identity.user));
        let Some(next) = next else { break };
        wanted.from = next;
        closing.next().unwrap().iter().for_each(|client| node.cluster.hang_up(*client));
    }
    assert_eq!(users.len(), COUNT);
}

#[test]
fn a_field_that_can_not_be_read_is_refused() {
    let request = DescribeClusterRequest::default().with_unknown_tagged_field(10_000, "x".into());
    assert_eq!(start().ask_as("root", &request).error_code, INVALID_REQUEST);
}

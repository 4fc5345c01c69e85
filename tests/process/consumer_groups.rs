//! Tests consumer groups with real consumers, while the broker and members are killed.

use std::collections::BTreeSet;
use std::time::Instant;

use rdkafka::admin::{AdminClient, AdminOptions, AlterConfig, ResourceSpecifier};
use rdkafka::client::DefaultClientContext;
use rdkafka::error::RDKafkaErrorCode;
use rdkafka::producer::Producer;

use crate::broker::Broker;
use crate::group_members::{
    GROUP, Member, MemberProcess, PARTITIONS, PATIENCE, Protocol, Seen, TOPIC, share,
};
use crate::nodes::Nodes;
use crate::program::ask;
use crate::records::{IDEMPOTENT, Ledger, config, create_topic, producer, send};
use crate::waiting::wait_until;

fn produce(bootstrap: &str, from: usize, to: usize) {
    let producer = producer(bootstrap, &IDEMPOTENT, &Ledger::default());
    for number in from..to {
        send(&producer, TOPIC, number as i32 % PARTITIONS, &number.to_string());
    }
    producer.flush(PATIENCE).unwrap();
}

fn committed(bootstrap: &str) -> Vec<i64> {
    crate::records::committed(bootstrap, GROUP, TOPIC, PARTITIONS)
}

fn wait_until_committed(bootstrap: &str, offset: i64) {
    let mut last = Vec::new();
    let until = Instant::now() + PATIENCE;
    while last != vec![offset; PARTITIONS as usize] {
        assert!(Instant::now() < until, "{last:?} is committed, and {offset} of each was read");
        last = committed(bootstrap);
    }
}

/// Shortens the sessions of group members, so that the test needn't wait long for one to expire.
fn shorten_sessions(bootstrap: &str, broker: i32) {
    let admin: AdminClient<DefaultClientContext> = config(bootstrap).create().unwrap();
    let wanted = AlterConfig::new(ResourceSpecifier::Broker(broker))
        .set("group.consumer.session.timeout.ms", "6000")
        .set("group.consumer.heartbeat.interval.ms", "500");
    let options = AdminOptions::new().operation_timeout(Some(PATIENCE));
    wait_until("sessions are short", PATIENCE, || {
        let altered = futures_lite::future::block_on(admin.alter_configs([&wanted], &options));
        let altered = altered.unwrap();
        // Leadership may just be moving, as after a start.
        let passes = |(_, why): &(_, RDKafkaErrorCode)| *why == RDKafkaErrorCode::NotController;
        let is_as_it_may = altered.iter().all(|it| it.as_ref().err().is_none_or(passes));
        assert!(is_as_it_may, "{altered:?}");
        altered.iter().all(Result::is_ok)
    });
}

/// Starts two members, and waits until they have read and committed the first 300 records.
fn two_members(bootstrap: &str, protocol: Protocol) -> (Seen, [Member; 2]) {
    produce(bootstrap, 0, 300);
    let seen = Seen::default();
    let members = [(); 2].map(|()| Member::start(bootstrap, protocol, &seen));
    wait_until("two members share", PATIENCE, || share(&members.each_ref()));
    wait_until("all is read", PATIENCE, || seen.has_all(300));
    wait_until_committed(bootstrap, 50);
    (seen, members)
}

#[test]
fn members_share_and_go_on_while_the_broker_and_members_are_killed() {
    share_and_go_on(Protocol::Classic);
}

#[test]
fn members_of_the_new_protocol_share_and_go_on_as_well() {
    share_and_go_on(Protocol::Consumer);
}

fn share_and_go_on(protocol: Protocol) {
    let mut broker = Broker::small(2, &[]);
    let bootstrap = broker.address();
    create_topic(&bootstrap, TOPIC, PARTITIONS);
    shorten_sessions(&bootstrap, 0);
    let (seen, [first, second]) = two_members(&bootstrap, protocol);

    // Committed offsets are back after the restart, and the members go on by themselves.
    broker.kill_and_restart();
    assert_eq!(committed(&bootstrap), vec![50; 6], "committed offsets are back after a kill");
    produce(&bootstrap, 300, 600);
    wait_until("all is read after a kill", PATIENCE, || seen.has_all(600));
    wait_until("they share again", PATIENCE, || share(&[&first, &second]));

    // A third member joins. Then one leaves, and the others take over its partitions.
    let third = Member::start(&bootstrap, protocol, &seen);
    wait_until("three members share", PATIENCE, || share(&[&first, &second, &third]));
    drop(second);
    wait_until("two are left", PATIENCE, || share(&[&first, &third]));
    produce(&bootstrap, 600, 900);
    wait_until("all is read by two", PATIENCE, || seen.has_all(900));
    wait_until_committed(&bootstrap, 150);

    // A killed member can't say that it leaves: its session must expire first.
    let killed = MemberProcess::start(&bootstrap, protocol, &seen);
    wait_until("a process has a share", PATIENCE, || {
        let first = first.owns();
        let third = third.owns();
        first.is_disjoint(&third) && first.len() + third.len() == 4
    });
    produce(&bootstrap, 900, 1200);
    wait_until("all is read by three", PATIENCE, || seen.has_all(1200));
    assert!(killed.has_read(), "what a process had a share of, others have read");
    drop(killed);
    wait_until("two have its share", PATIENCE, || share(&[&first, &third]));
    produce(&bootstrap, 1200, 1500);
    wait_until("all is read by the two that are left", PATIENCE, || seen.has_all(1500));
    wait_until_committed(&bootstrap, 250);
    drop((first, third));

    the_command_line_sees_it(&broker, protocol);
    broker.stop_and_restart();
    assert_eq!(committed(&bootstrap), vec![20; 6], "a stop keeps what was set");
}

/// Checks what `hutong group` says about the group after all members have left.
fn the_command_line_sees_it(broker: &Broker, protocol: Protocol) {
    let group = |line: &str| ask(&broker.address(), &format!("group {line}"));
    wait_until("the group is empty", PATIENCE, || {
        group("list").out.lines().any(|line| line.starts_with(GROUP) && line.contains("Empty"))
    });
    let described = group(&format!("describe {GROUP} --json")).said();
    let described: serde_json::Value = serde_json::from_str(&described).unwrap();
    let kind = if protocol == Protocol::Classic { "classic" } else { "consumer" };
    assert_eq!(described[0]["type"], kind, "{described}");
    let partitions = described[0]["partitions"].as_array().unwrap();
    assert_eq!(partitions.len(), PARTITIONS as usize, "{described}");
    assert!(partitions.iter().all(|p| p["lag"] == 0 && p["committed"] == 250), "{described}");

    let reset = format!("reset-offsets {GROUP} --topic {TOPIC} --to-offset 20");
    group(&reset).expect(0, "nothing was changed");
    assert_eq!(committed(&broker.address()), vec![250; 6], "a dry run changes nothing");
    group(&format!("{reset} --execute")).expect(0, "6 offsets of group group set");
    assert_eq!(committed(&broker.address()), vec![20; 6]);

    assert_eq!(described[0]["configs"], serde_json::json!({}));
    let alter = format!("alter {GROUP} --config consumer.session.timeout.ms");
    group(&format!("{alter}=5")).expect(1, "must be from 6000 to 1800000");
    group(&format!("{alter}=7000")).expect(0, "group group: 1 setting changed");
    // Another shard may answer, whose catalog is a moment behind.
    wait_until("the setting is shown", PATIENCE, || {
        group(&format!("describe {GROUP}")).said().contains("session.timeout.ms  7000   group")
    });

    group("describe nobody").expect(1, "there is no such group");
    group("delete nobody").expect(1, "can't delete group nobody");
}

/// The node that coordinates the group.
fn coordinator(nodes: &Nodes) -> Option<usize> {
    let node = nodes.all.iter().find(|node| node.runs())?;
    let described = ask(&node.address(), &format!("group describe {GROUP} --json")).said();
    let described: serde_json::Value = serde_json::from_str(&described).ok()?;
    // Nodes are numbered from 1. A broker's id is a thousand times its node's number, plus the
    // shard.
    Some(described[0]["coordinator"].as_u64()? as usize / 1000 - 1)
}

#[test]
fn classic_members_go_on_where_another_node_coordinates() {
    go_on_elsewhere(Protocol::Classic);
}

#[test]
fn members_of_the_new_protocol_go_on_where_another_node_coordinates() {
    go_on_elsewhere(Protocol::Consumer);
}

fn go_on_elsewhere(protocol: Protocol) {
    let mut nodes = Nodes::start(3, &[]);
    let bootstrap = nodes.bootstrap();
    nodes.all[0].with_topic(TOPIC, PARTITIONS, &[]);
    shorten_sessions(&bootstrap, 1000);
    let (seen, [first, second]) = two_members(&bootstrap, protocol);
    for round in 0..2 {
        wait_until("somebody coordinates", PATIENCE, || coordinator(&nodes).is_some());
        let node = coordinator(&nodes).unwrap();
        nodes.all[node].kill();
        assert_eq!(committed(&bootstrap), vec![50 + 50 * round; 6], "offsets are there at once");
        let read = 600 + 300 * round as usize;
        produce(&bootstrap, read - 300, read);
        wait_until("all is read elsewhere", PATIENCE, || seen.has_all(read));
        wait_until("they share again", PATIENCE, || share(&[&first, &second]));
        wait_until_committed(&bootstrap, 100 + 50 * round);
        nodes.all[node].spawn();
    }
    drop(first);
    let all: BTreeSet<i32> = (0..PARTITIONS).collect();
    wait_until("the one that is left has all", PATIENCE, || second.owns() == all);
}

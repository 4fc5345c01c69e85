//! Tests members, the administration of share groups, their settings, rights and quotas.

use kafka_protocol::messages::ListGroupsRequest;

use crate::queues::*;
use hutong_protocol::kafka::share::Flags;
use hutong_protocol::kafka::share::Verdict::Accept;
use hutong_testkit::admin::{READ, allow, delete_acl, quota};
use hutong_testkit::node::Node;
use hutong_testkit::requests::{commit, delete_groups, join, produce, subscribe};
use hutong_testkit::shares::*;
use hutong_testkit::transactions::LAYOUTS;

/// The partitions of each member, in the order of their ids.
fn assignments(cluster: &mut Cluster) -> Vec<Vec<i32>> {
    let members = cluster.ask_coordinator(G, &describe_share_group(G)).groups.remove(0).members;
    members.into_iter().map(|mut it| it.assignment.topic_partitions.remove(0).partitions).collect()
}

#[test]
fn members_share_the_partitions_and_silent_ones_go() {
    let cluster = &mut lone(&[]);
    worker(cluster).leave(cluster);
    let join_all = |cluster: &mut Cluster, names: &[&str]| {
        for name in names.iter().chain(names) {
            assert_eq!(cluster.ask_coordinator(G, &beat(G, name, 0, &["t", "none"])).error_code, 0);
        }
        assignments(cluster)
    };
    assert_eq!(join_all(cluster, &["a", "b"]), [[0, 1, 2]; 2]);
    cluster.call(0, 3, &hutong_testkit::requests::create_partitions(&["t"], 500));
    let teams = [0, 1, 0, 1].map(|first| Vec::from_iter((first..500).step_by(2)));
    assert_eq!(join_all(cluster, &["a", "b", "c", "d"]), teams);
    cluster.pass_until(30_000, |_| false);
    let epoch = cluster.ask_coordinator(G, &beat(G, "d", 0, &["t"])).member_epoch;
    assert_eq!(cluster.ask_coordinator(G, &beat(G, "d", epoch, &[])).assignment, None);
    cluster.pass_until(16_000, |_| false);
    let answer = cluster.ask_coordinator(G, &beat(G, "d", epoch, &[]));
    assert!(answer.member_epoch > epoch && assignments(cluster) == [Vec::from_iter(0..500)]);
    assert!(
        cluster.ask_coordinator(G, &beat(G, "d", epoch, &[])).assignment.is_some(),
        "it missed one"
    );
    let long = "x".repeat(37);
    for (group, member, epoch, code) in [
        (G, "d", 999, 110),
        (G, "a", 1, 25),
        ("none", "a", 1, 69),
        (G, "", 0, 42),
        (G, &long, 0, 42),
        (G, "a", -2, 42),
    ] {
        assert_eq!(
            cluster.ask_coordinator(group, &beat(group, member, epoch, &["t"])).error_code,
            code
        );
    }
}

#[test]
fn an_id_belongs_to_one_kind_of_group_and_one_request_deletes_both_kinds() {
    let cluster = &mut lone(&[]);
    let own = worker(cluster);
    assert_eq!(errors(&cluster.call(0, 9, &commit("plain", &["t"], 0))), [0; 0]);
    assert_eq!(errors(&cluster.call(0, 1, &beat("plain", "a", 0, &["t"]))), [69]);
    assert_eq!(errors(&cluster.call(0, 0, &alter_start("plain", HERE, 0))), [69]);
    assert_eq!(errors(&cluster.call(0, 9, &commit(G, &["t"], 0))), [69]);
    assert_eq!(errors(&cluster.call(0, 1, &subscribe(G, "a", &["t"]))), [69]);
    assert_eq!(errors(&cluster.call(0, 9, &join(G))), [23]);
    let listed = |cluster: &mut Cluster| {
        let groups = cluster.call(0, 5, &ListGroupsRequest::default()).groups.into_iter();
        Vec::from_iter(groups.map(|it| format!("{} {}", it.group_type, it.group_state)))
    };
    assert_eq!(listed(cluster), ["classic Empty", "share Stable"]);
    assert_eq!(errors(&cluster.call(0, 2, &delete_groups(&[G]))), [68]);
    own.leave(cluster);
    assert_eq!(listed(cluster), ["classic Empty", "share Empty"]);
    assert_eq!(errors(&cluster.call(0, 2, &delete_groups(&["plain", G, "none"]))), [69]);
    assert!(listed(cluster).is_empty());
}

#[test]
fn trap_altered_and_deleted_offsets_show_at_once_and_never_lie_outside_the_log() {
    for layout in LAYOUTS {
        let cluster = &mut with_group(layout.start(), &[]);
        let group = &cluster.id_beside(("t", 2), "odd: name/\u{1f980}");
        let position =
            |cluster: &mut Cluster| cluster.queue(group, HERE).map(|it| (it.start, it.lag));
        let alter = |cluster: &mut Cluster, start| {
            errors(&cluster.ask_coordinator(group, &alter_start(group, HERE, start)))
        };
        fill(cluster, 0..10, 10);
        assert_eq!((alter(cluster, 100), position(cluster)), (vec![], Some((10, 0))));
        assert_eq!(
            (alter(cluster, -1), alter(cluster, 4), position(cluster)),
            (vec![42], vec![], Some((4, 6)))
        );
        let mut own = Worker::join(cluster, group, HERE);
        assert_eq!((own.poll(cluster, 3).offsets(), alter(cluster, 0)), (vec![4, 5, 6], vec![68]));
        assert_eq!(
            (own.ack(cluster, &[(4, 4, Accept)]), position(cluster)),
            (NO_ERROR, Some((5, 5)))
        );
        own.leave(cluster);
        assert_eq!(alter(cluster, 3), [0; 0]);
        let mut own = Worker::join(cluster, group, HERE);
        assert_eq!((own.drain(cluster), position(cluster)), (nth(1, 3..10), Some((10, 0))));
        own.leave(cluster);
        assert_eq!(
            errors(&cluster.ask_coordinator(group, &delete_share_offsets(group, "t"))),
            [0; 0]
        );
        assert_eq!(position(cluster), None);
        cluster.pass_until(10_100, |_| false);
        let stores = cluster.shards().flat_map(|(_, shard)| shard.groups().iter());
        assert_eq!(stores.map(|group| group.log.stores.queues.iter().len()).sum::<usize>(), 0);
    }
}

#[test]
fn a_new_coordinator_waits_for_members_before_it_calls_a_group_empty() {
    let cluster = &mut lone(&[]);
    worker(cluster);
    cluster.restart_all();
    assert_eq!(errors(&cluster.call(0, 2, &delete_groups(&[G]))), [14]);
    cluster.pass_until(10_000, |_| false);
    assert_eq!(errors(&cluster.call(0, 2, &delete_groups(&[G]))), [0; 0]);
}

#[test]
fn wrong_settings_are_refused_with_their_names() {
    let cluster = &mut lone(&[]);
    for (on, name, value) in [
        (On::Group(G), "share.auto.offset.reset", "soon"),
        (On::Group(G), "share.auto.offset.reset", "by_duration:1h"),
        (On::Group(G), LIMIT, "0"),
        (On::Group(G), LOCK_MS, "999"),
        (On::Group(G), "share.heartbeat.interval.ms", "45000"),
        (On::Group(G), TO_DEAD.0, "letters"),
        (On::Group(G), "hutong.filter", "kind"),
        (On::Topic("t"), "hutong.priorities", "5"),
        (On::Topic("t"), "hutong.delay.ms", "-1"),
    ] {
        let answer = cluster.call(0, 1, &set(on, name, value)).responses.remove(0);
        assert!(answer.error_code == 40 && answer.error_message.unwrap().contains(name), "{name}");
    }
}

#[test]
fn a_right_that_is_taken_away_counts_within_a_session() {
    let mut node = Node::guarded();
    let of_topic = allow("ann", READ, On::Topic("orders"));
    node.grant(&[of_topic.clone(), allow("ann", READ, On::Group(G))]);
    node.must(&alter_start(G, ("orders", 0), 0));
    let partition = (node.topic_id("orders"), 0);
    let connection = node.client("ann");
    let mut own = Worker { group: G.into(), member: "a".into(), partition, connection, epoch: 0 };
    assert_eq!(own.poll(&mut node.cluster, 1).records, nth(1, [0]));
    node.must(&produce(&["orders"], 10));
    node.must(&delete_acl(&of_topic));
    assert_eq!(
        own.ack(&mut node.cluster, &[(0, 0, Accept)]),
        ErrorCode::TOPIC_AUTHORIZATION_FAILED
    );
    let request = own.request(1, 0, &[]).with_topics(Vec::new());
    node.send(connection, &share_frame(2, &request, Flags::default()));
    let got = own.result(&mut node.cluster, 100).unwrap();
    assert_eq!((got.errors, got.bytes), (vec![29], 0));
}

#[test]
fn a_quota_slows_a_consumer_down_and_loses_nothing() {
    let cluster = &mut lone(&[]);
    assert!(
        errors(&cluster.call(0, 1, &quota("client-id", "consumer_byte_rate", 20_000.0))).is_empty()
    );
    fill(cluster, 0..5000, 50);
    let mut own = worker(cluster);
    let start = cluster.now_ms();
    let mut all = Vec::new();
    let mut got = Got::default();
    while all.len() < 5000 {
        got = own.fetch(cluster, 500, 500, &got.all(Accept));
        all.extend(got.records.clone());
    }
    assert_eq!(all, nth(1, 0..5000));
    let seconds = (cluster.now_ms() - start) / 1000;
    assert!((14..40).contains(&seconds), "550 kB have taken {seconds} s");
}

//! The audit log has the old values that undo a change.

use bytes::Bytes;
use hutong_protocol::kafka::admin_fields::RESET_TAG;
use hutong_protocol::kafka::mirror_fields::MIRROR_TAG;
use hutong_testkit::admin::{On, replace, set};
use hutong_testkit::node::Node;
use hutong_testkit::requests::{
    commit, delete_groups, delete_offsets, delete_topics, produce, subscribe,
};
use hutong_testkit::shares::{Worker, alter_start, delete_share_offsets};
use hutong_testkit::transactions::{FAR, Layout, NEAR};
use hutong_testkit::{Cluster, errors};

/// Takes the actions of all changes so far, which must have succeeded.
fn actions(cluster: &mut Cluster) -> Vec<String> {
    let changes = cluster.audit.drain(..).filter(|event| event.kind == "change");
    changes.inspect(|event| assert_eq!(event.failure, None)).map(|event| event.action).collect()
}

/// A node whose group `g` has the offset 7 in the topics `a` and `b`.
fn with_offsets() -> Node {
    let mut node = Node::start().with_topic("a").with_topic("b");
    node.must(&commit("g", &["a", "b"], 7));
    node.cluster.audit.clear();
    node
}

#[test]
fn changed_settings_have_their_old_values() {
    let mut node = Node::start().with_topic("t");
    node.cluster.audit.clear();
    for (on, name) in [
        (On::Topic("t"), "retention.ms"),
        (On::Cluster, "log.retention.ms"),
        (On::Group("g"), "consumer.session.timeout.ms"),
    ] {
        node.must(&set(on, name, "50000"));
        node.must(&set(on, name, "60000"));
        let [first, second] = &actions(&mut node.cluster)[..] else { panic!("not two lines") };
        assert!(first.ends_with(&format!("set {name}=50000; before: {name} not set")), "{first}");
        assert!(second.ends_with(&format!("set {name}=60000; before: {name}=50000")), "{second}");
    }
    node.must(&replace(On::Topic("t"), "segment.ms", "9"));
    let told = "alter topic t, set segment.ms=9, reset all other settings; before: \
                retention.ms=60000, segment.ms not set";
    assert_eq!(actions(&mut node.cluster), [told]);
}

#[test]
fn a_deletion_of_a_group_or_of_offsets_has_the_offsets_and_its_author() {
    let mut node = with_offsets();
    node.ask_as("ann", &delete_groups(&["g", "missing"]));
    let event = node.cluster.audit.last().unwrap();
    assert_eq!(event.principal, "User:ann");
    assert_eq!(actions(&mut node.cluster), ["delete group g; old offsets: a,0,7 b,0,7"]);

    let mut node = with_offsets();
    node.must(&delete_offsets("g", &["b"]));
    assert_eq!(actions(&mut node.cluster), ["delete offsets of group g; old offsets: b,0,7"]);
}

#[test]
fn the_offsets_in_a_topic_of_the_trash_are_told_apart() {
    let mut node = with_offsets();
    node.must(&delete_topics(6, &["a"]));
    node.cluster.audit.clear();
    node.must(&delete_groups(&["g"]));
    let told = "delete group g; in the trash: a,0,7; old offsets: b,0,7";
    assert_eq!(actions(&mut node.cluster), [told]);
}

#[test]
fn a_reset_by_any_tool_has_the_old_offsets() {
    let mut node = with_offsets();
    let with_tag =
        |tag, group| commit(group, &["b"], 8).with_unknown_tagged_field(tag, Bytes::new());
    for (request, told) in [
        (
            commit("g", &["a"], 2),
            "reset the offsets of group g; new offsets: a,0,2; old offsets: a,0,7",
        ),
        (
            commit("g", &["a"], 9),
            "set the offsets of group g; new offsets: a,0,9; old offsets: a,0,2",
        ),
        (
            with_tag(RESET_TAG, "h"),
            "reset the offsets of group h; new offsets: b,0,8; no old offsets",
        ),
    ] {
        node.must(&request);
        assert_eq!(actions(&mut node.cluster), [told]);
    }
    node.must(&with_tag(MIRROR_TAG, "g"));
    assert_eq!(actions(&mut node.cluster), [""; 0], "a mirror copies offsets all the time");
}

#[test]
fn consumers_that_go_on_fill_no_audit_log() {
    let mut node = with_offsets();
    let [one, other, tool] = ["one", "other", "tool"].map(|user| node.client(user));
    let mut commit_by = |client, topic, offset| {
        node.pass(10);
        assert_eq!(errors(&node.ask(client, 8, &commit("g", &[topic], offset))), [0; 0]);
        actions(&mut node.cluster).len()
    };
    // Each consumer has assigned a partition to itself, and only its first commit is told.
    let lines = (8..50).map(|offset| commit_by(one, "a", offset) + commit_by(other, "b", offset));
    assert_eq!(lines.sum::<usize>(), 2);
    assert_eq!(commit_by(one, "a", 3), 1, "it goes back");
    // A tool with a lasting connection is told each time that it takes over from a consumer.
    for offset in [100, 200] {
        assert_eq!([commit_by(tool, "a", offset), commit_by(one, "a", offset + 1)], [1, 1]);
    }

    let epoch = node.must(&subscribe("members", "m", &["a"])).member_epoch;
    for offset in [5, 1] {
        let request = commit("members", &["a"], offset).with_member_id("m".into());
        node.must(&request.with_generation_id_or_member_epoch(epoch));
    }
    assert_eq!(actions(&mut node.cluster), [""; 0]);
}

#[test]
fn the_offsets_of_a_share_group_come_from_the_leaders_of_its_queues() {
    for layout in [Layout::OneGroup, Layout::Shards, Layout::Nodes] {
        let cluster = &mut layout.start_with(|config| config.access.audit = true);
        let group = &cluster.id_beside(NEAR, "workers");
        let leader = cluster.leader_of(FAR);
        let mut request = produce(&["t"], 10);
        request.topic_data[0].partition_data[0].index = FAR.1;
        let finish_until = |cluster: &mut Cluster, jobs| {
            (0..jobs).for_each(|_| assert_eq!(errors(&cluster.call(leader, 9, &request)), [0; 0]));
            let mut worker = Worker::join(cluster, group, FAR);
            assert!(!worker.drain(cluster).is_empty());
            worker.leave(cluster);
            cluster.run_ms(1000);
            cluster.audit.clear();
        };
        let assert_told = |cluster: &mut Cluster, offset: i64| {
            cluster.run_ms(1000);
            let told = actions(cluster);
            let of_group = format!("note the offsets of share group {group} before a change;");
            let line = told.iter().find(|line| line.starts_with(&of_group));
            assert!(line.is_some_and(|line| line.ends_with(&format!(" t,2,{offset}"))), "{told:?}");
        };
        finish_until(cluster, 3);
        cluster.ask_coordinator(group, &alter_start(group, FAR, 1));
        assert_told(cluster, 3);
        // No worker has used the queue since that change.
        cluster.ask_coordinator(group, &delete_share_offsets(group, "t"));
        assert_told(cluster, 1);
        finish_until(cluster, 2);
        cluster.ask_coordinator(group, &delete_groups(&[group]));
        assert_told(cluster, 5);
    }
}

//! A broker tells how many records a change of settings would delete, and retention then deletes
//! just these.

use bytes::Bytes;
use hutong_core::shard::message::ShardMessage;
use hutong_core::shard::output::Output;
use hutong_core::shard::peers::wire::admin_call::Change;
use hutong_protocol::kafka::admin_fields::{Cause, Certainty, LOSSES_TAG, Loss};
use hutong_protocol::kafka::record_batch::{self, NewRecord, build_full_batch};
use hutong_protocol::kafka::share::Verdict;
use hutong_testkit::admin::{ALTER_CONFIGS, On, allow, replace, set};
use hutong_testkit::node::Node;
use hutong_testkit::requests::{create_topic, list_offsets_at, produce_batch};
use hutong_testkit::shares::{Worker, alter_start};
use hutong_testkit::transactions::{FAR, Layout, Partition, produced};
use hutong_testkit::{Cluster, Outcome, errors};
use kafka_protocol::messages::IncrementalAlterConfigsRequest;

const HERE: Partition = ("t", 0);
const TOPIC: On<'_> = On::Topic("t");
const DAY_MS: i64 = 86_400_000;
const TWO_DAYS: &str = "172800000";
/// As a value, it stands for the deletion of a setting.
const UNSET: &str = "unset";

type Setting<'a> = (On<'a>, &'a str, &'a str);

fn request(changes: &[Setting<'_>]) -> IncrementalAlterConfigsRequest {
    let resources = changes.iter().map(|(on, name, value)| {
        let mut resource = set(*on, name, value).resources.remove(0);
        resource.configs[0].config_operation = i8::from(*value == UNSET);
        resource
    });
    IncrementalAlterConfigsRequest::default().with_resources(resources.collect())
}

fn counting(changes: &[Setting<'_>]) -> IncrementalAlterConfigsRequest {
    request(changes).with_validate_only(true).with_unknown_tagged_field(LOSSES_TAG, Bytes::new())
}

#[track_caller]
fn change(cluster: &mut Cluster, changes: &[Setting<'_>]) {
    for one in changes {
        assert_eq!(errors(&cluster.call(0, 1, &request(&[*one]))), [0; 0]);
    }
    cluster.run_ms(100);
}

#[track_caller]
fn losses(cluster: &mut Cluster, node: usize, changes: &[Setting<'_>]) -> Vec<Loss> {
    let answer = cluster.call(node, 1, &counting(changes));
    assert_eq!(errors(&answer), [0; 0]);
    Loss::all_of(&answer).unwrap()
}

/// Writes records one by one, with timestamps that are so many days old.
#[track_caller]
fn put(cluster: &mut Cluster, count: usize, days_old: i64) {
    for _ in 0..count {
        let record = NewRecord { key: Some(b"k"), value: Some(&[7; 100]), timestamp_delta_ms: 0 };
        let at = cluster.clocks().wallclock.0 - days_old * DAY_MS;
        let batch = build_full_batch(
            [(record, &[][..])].into_iter(),
            at,
            record_batch::BatchProducer::NONE,
            0,
        );
        let leader = cluster.leader_of(HERE);
        produced(&cluster.call(leader, 11, &produce_batch("t", 0, batch.unwrap()))).unwrap();
    }
}

/// The partition's log start after the next checks of retention.
fn start(cluster: &mut Cluster) -> i64 {
    cluster.pass_until(30_100, |_| false);
    let leader = cluster.leader_of(HERE);
    cluster.call(leader, 7, &list_offsets_at(&["t"], -2)).topics[0].partitions[0].offset
}

/// Checks that each node tells this count, and that the changes then delete as many records.
#[track_caller]
fn assert_deletes(cluster: &mut Cluster, changes: &[Setting<'_>], count: u64) {
    let before = start(cluster);
    let topic = Some("t".to_owned());
    let loss = Loss { topic, cause: Cause::Retention, records: count, certainty: Certainty::Exact };
    for node in 0..cluster.node_count() {
        let told = losses(cluster, node, changes);
        assert_eq!(told, Vec::from_iter((count > 0).then(|| loss.clone())), "node {node}");
    }
    assert_eq!(start(cluster), before, "counting changes nothing");
    change(cluster, changes);
    assert_eq!(start(cluster) - before, count as i64);
}

/// A topic with these settings, three records that are nine days old, and two that are a day old.
fn aged(layout: Layout, settings: &[Setting<'_>]) -> Cluster {
    let mut cluster = layout.start();
    change(&mut cluster, settings);
    put(&mut cluster, 3, 0);
    cluster.pass_days(8);
    cluster.run_ms(3000);
    put(&mut cluster, 2, 0);
    cluster.pass_days(1);
    cluster
}

#[test]
fn each_kind_of_change_deletes_as_many_records_as_it_has_said() {
    let forever = (TOPIC, "retention.ms", "-1");
    let by_default = (On::Cluster, "log.retention.ms", "-1");
    let hold = "hutong.retention.hold";
    let wait = (TOPIC, "hutong.retention.queues", "wait");
    let cases: [(Setting<'_>, &[Setting<'_>], u64); 14] = [
        (forever, &[(TOPIC, "retention.ms", "1000")], 5),
        (forever, &[(TOPIC, "retention.ms", TWO_DAYS)], 3),
        (forever, &[(TOPIC, "retention.ms", "864000000")], 0),
        (forever, &[(TOPIC, "retention.ms", UNSET)], 3),
        // A limit of bytes never deletes the last batch.
        (forever, &[(TOPIC, "retention.bytes", "0")], 4),
        (forever, &[(On::Cluster, "log.retention.ms", "1")], 0),
        (by_default, &[(On::Cluster, "log.retention.ms", TWO_DAYS)], 3),
        (by_default, &[(On::Cluster, "log.retention.ms", UNSET)], 3),
        (by_default, &[forever, (On::Cluster, "log.retention.ms", "1")], 0),
        ((TOPIC, "cleanup.policy", ""), &[(TOPIC, "cleanup.policy", "delete")], 3),
        ((TOPIC, "hutong.delay.ms", "432000000"), &[(TOPIC, "hutong.delay.ms", UNSET)], 3),
        (wait, &[(TOPIC, "hutong.retention.queues", UNSET)], 3),
        ((On::Cluster, hold, "true"), &[(On::Cluster, hold, UNSET)], 3),
        ((On::Cluster, hold, "true"), &[(TOPIC, "retention.ms", "1000")], 0),
    ];
    for (number, (before, changes, count)) in cases.into_iter().enumerate() {
        eprintln!("case {number}");
        assert_deletes(&mut aged(Layout::OneGroup, &[before]), changes, count);
    }
}

#[test]
fn each_shard_and_each_node_tells_the_count_of_the_leader() {
    for layout in [Layout::Shards, Layout::Replicated, Layout::Nodes] {
        let cluster = &mut aged(layout, &[(TOPIC, "retention.ms", "-1")]);
        assert_deletes(cluster, &[(TOPIC, "retention.ms", TWO_DAYS)], 3);
    }
}

#[test]
fn a_backlog_with_old_timestamps_counts_by_its_arrival() {
    let cluster = &mut Layout::OneGroup.start();
    put(cluster, 2, 30);
    cluster.pass_days(3);
    put(cluster, 4, 30);
    assert_deletes(cluster, &[(TOPIC, "retention.ms", TWO_DAYS)], 2);
}

/// A topic whose queue has finished two records, and has three more.
fn with_jobs() -> Cluster {
    let mut cluster = Layout::OneGroup.start();
    put(&mut cluster, 2, 0);
    cluster.ask_coordinator("workers", &alter_start("workers", HERE, 0));
    let mut worker = Worker::join(&mut cluster, "workers", HERE);
    assert_eq!(worker.drain(&mut cluster).len(), 2);
    worker.leave(&mut cluster);
    put(&mut cluster, 3, 0);
    cluster
}

#[test]
fn unfinished_jobs_only_count_if_the_new_retention_does_not_wait_for_them() {
    let cluster = &mut with_jobs();
    assert_deletes(cluster, &[(On::Cluster, "log.retention.ms", "1000")], 2);
    assert_deletes(&mut with_jobs(), &[(TOPIC, "hutong.retention.queues", "follow")], 2);

    // A retention of the topic's own doesn't wait, although it is longer.
    cluster.pass_days(3);
    assert_deletes(cluster, &[(TOPIC, "retention.ms", TWO_DAYS)], 3);
}

#[test]
fn dead_letters_count_with_the_source_whose_retention_they_follow() {
    let cluster = &mut with_jobs();
    let mut worker = Worker::join(cluster, "workers", HERE);
    let jobs = worker.poll(cluster, 3).all(Verdict::Reject);
    worker.ack(cluster, &jobs);
    cluster.run_ms(1000);
    let mut told = |on| {
        let told = losses(cluster, 0, &[(on, "retention.ms", "1000")]).into_iter();
        Vec::from_iter(told.map(|loss| format!("{} {}", loss.topic.unwrap(), loss.records)))
    };
    assert_eq!(told(TOPIC), ["dlq.workers 3", "t 5"]);
    assert_eq!(told(On::Topic("dlq.workers")), ["dlq.workers 3"]);
}

#[test]
fn alter_configs_is_refused_if_its_reset_deletes_jobs_that_retention_waits_for() {
    let cluster = &mut with_jobs();
    change(cluster, &[(TOPIC, "retention.bytes", "-1"), (On::Cluster, "log.retention.bytes", "0")]);
    cluster.pass_days(8);
    assert_eq!(start(cluster), 2);
    let told = cluster.call(0, 2, &replace(TOPIC, "segment.ms", "1000")).responses.remove(0);
    assert!(told.error_message.unwrap().contains("resets retention.bytes=-1"));
    assert_eq!(start(cluster), 2);
}

#[test]
fn alter_configs_never_allows_a_deletion_by_a_reset() {
    for (on, harmless) in [(TOPIC, "max.message.bytes"), (On::Cluster, "message.max.bytes")] {
        let cluster = &mut Layout::OneGroup.start();
        change(cluster, &[(on, "delete.topic.enable", "false")]);
        let told = cluster.call(0, 2, &replace(on, harmless, "2000000")).responses.remove(0);
        let why = told.error_message.unwrap();
        assert!(why.contains("resets delete.topic.enable=false"), "{why}");
        assert!(why.contains("allow the deletion of topic t"), "{why}");
    }
}

#[test]
fn compaction_and_the_gaps_that_it_leaves_make_the_count_a_bound() {
    let cluster = &mut aged(Layout::OneGroup, &[(On::Cluster, "log.retention.ms", "-1")]);
    let mut told = |changes: &[Setting<'_>]| {
        let told = losses(cluster, 0, changes).pop().map(|it| (it.cause, it.records, it.certainty));
        change(cluster, changes);
        told
    };
    let compact = (TOPIC, "cleanup.policy", "compact");
    assert_eq!(told(&[compact]), Some((Cause::Compaction, 5, Certainty::AtMost)));
    assert_eq!(told(&[(TOPIC, "retention.ms", TWO_DAYS)]), None);
    assert_eq!(told(&[(TOPIC, "min.compaction.lag.ms", TWO_DAYS)]), None);
    let Some((Cause::Retention, 3.., Certainty::AtMost)) =
        told(&[(TOPIC, "cleanup.policy", UNSET)])
    else {
        panic!("retention begins when compaction ends")
    };
}

#[test]
fn a_topic_in_the_trash_counts_if_it_would_be_purged_or_lose_records() {
    let cluster = &mut Layout::OneGroup.start();
    let hold = "hutong.retention.hold";
    let told = |cluster: &mut Cluster, name, value| {
        let loss = losses(cluster, 0, &[(On::Cluster, name, value)]).pop();
        loss.inspect(|loss| assert_eq!(loss.cause, Cause::InTrash)).map(|loss| loss.records)
    };
    put(cluster, 3, 0);
    cluster.delete_topic(0, "t");
    assert_eq!(told(cluster, "hutong.trash.ms", "3600000"), None);
    assert_eq!(told(cluster, "hutong.trash.ms", "0"), Some(3));
    assert_eq!(told(cluster, "log.retention.ms", "1"), Some(3));
    change(cluster, &[(On::Cluster, hold, "true")]);
    assert_eq!(told(cluster, hold, UNSET), None);
    cluster.pass_days(2);
    assert_eq!(told(cluster, hold, UNSET), Some(3));
    change(cluster, &[(On::Cluster, hold, UNSET)]);
    cluster.run_ms(21_000);
    assert!(cluster.catalog().trash().is_empty());
}

#[test]
fn a_partition_without_a_leader_is_no_sign_that_nothing_is_lost() {
    let cluster = &mut Cluster::start(3);
    cluster.change(0, Change::AddGroups { count: 3, copies: 1 }).expect("they are added");
    assert_eq!(errors(&cluster.call(0, 7, &create_topic("t", 1, 1, &[]))), [0; 0]);
    cluster.run_ms(2000);
    let holder = cluster.leader_of(HERE);
    let other = (holder + 1) % 3;
    assert_eq!(cluster.produce(holder, "t", -1), Outcome::At(0));
    let shorter = [(TOPIC, "retention.ms", "1")];
    assert_eq!(losses(cluster, other, &shorter)[0].records, 1);
    cluster.kill(holder);
    cluster.run_ms(3000);
    assert_eq!(losses(cluster, other, &shorter)[0].certainty, Certainty::Unknown);
    assert_eq!(losses(cluster, other, &[(TOPIC, "retention.ms", "-1")]), []);
}

#[test]
fn a_shard_that_does_not_answer_holds_no_request_up_and_its_late_answer_does_no_harm() {
    let cluster = &mut aged(Layout::Shards, &[(TOPIC, "retention.ms", "-1")]);
    let silent = [FAR, HERE].map(|of| cluster.leader_of(of)).into_iter().max().unwrap();
    cluster.hang(silent, |output| {
        matches!(output, Output::SendShard { message: ShardMessage::Losses { .. }, .. })
    });
    let shorter = [(TOPIC, "retention.ms", "1")];
    let began = cluster.now_ms();
    assert_eq!(losses(cluster, 0, &shorter)[0].certainty, Certainty::Unknown);
    assert!(cluster.now_ms() - began < 5000, "the web UI waits that long");
    let told = cluster.call(0, 2, &replace(TOPIC, "segment.ms", "1000")).responses.remove(0);
    assert_ne!(told.error_code, 0);

    cluster.hang(silent, |_| false);
    assert_deletes(cluster, &shorter, 5);
}

#[test]
fn the_count_names_no_topic_that_the_client_may_not_describe() {
    let mut node = Node::guarded();
    node.grant(&[allow("ann", ALTER_CONFIGS, On::Cluster)]);
    let mut told = |user, on, name| Loss::all_of(&node.ask_as(user, &counting(&[(on, name, "1")])));
    assert_eq!(told("ann", On::Topic("hidden"), "retention.ms"), Ok(Vec::new()));
    assert_eq!(told("ann", On::Cluster, "log.retention.ms").unwrap()[0].topic, None);
    assert!(told("root", On::Cluster, "log.retention.ms").unwrap()[0].topic.is_some());
}

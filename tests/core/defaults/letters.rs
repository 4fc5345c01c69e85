//! Tests that a share group without settings drops no job, and that its dead letters are neither
//! lost nor leaked.

use std::collections::BTreeSet;

use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::kafka::record_batch::{
    self, BatchProducer, CODEC_NONE, CODEC_ZSTD, NewRecord, build_full_batch,
};
use hutong_protocol::kafka::share::Verdict::Reject;
use hutong_protocol::kafka::unpack::Unpacked;
use hutong_protocol::limits::RECORD_BATCH_BYTES_MAX;
use hutong_testkit::admin::{On, PREFIXED, READ, allow, deny, replace, set, settings};
use hutong_testkit::node::Node;
use hutong_testkit::requests::{create_topic, fetch, fetch_from, produce_batch};
use hutong_testkit::shares::{Worker, beat, share_acknowledge, share_fetch};
use hutong_testkit::transactions::{FAR, LAYOUTS, Layout, NEAR, Partition, produced};
use hutong_testkit::{Cluster, errors};

use crate::moves::relocate;

const G: &str = "workers";
const DEAD: &str = "dlq.workers";
const JOBS: Partition = ("jobs", 0);
const NAMED: &str = "errors.deadletterqueue.topic.name";
const TAKES_LETTERS: (&str, &str) = ("errors.deadletterqueue.group.enable", "true");
const DENIED: i16 = ErrorCode::TOPIC_AUTHORIZATION_FAILED.0;

/// A lone node with the topic `jobs`, which has these settings.
fn lone(settings: &[(&str, &str)]) -> Cluster {
    let mut cluster = Layout::OneGroup.start_with(|it| it.segment_bytes = 64 << 20);
    create(&mut cluster, JOBS.0, settings);
    cluster
}

#[track_caller]
fn create(cluster: &mut Cluster, topic: &str, settings: &[(&str, &str)]) {
    assert_eq!(cluster.call(0, 7, &create_topic(topic, 1, -1, settings)).topics[0].error_code, 0);
}

#[track_caller]
fn alter(cluster: &mut Cluster, on: On<'_>, name: &str, value: &str) {
    let answer = cluster.call(0, 1, &set(on, name, value));
    assert!(errors(&answer).is_empty(), "{answer:?}");
    cluster.run_ms(5);
}

#[track_caller]
fn value_of(cluster: &mut Cluster, on: On<'_>, name: &str) -> String {
    let told = cluster.call(0, 4, &settings(on)).results.remove(0).configs;
    let setting = told.iter().find(|setting| setting.name.as_str() == name).expect("it is told");
    setting.value.as_deref().unwrap_or_default().to_owned()
}

fn topics_of(cluster: &mut Cluster, group: &str) -> String {
    value_of(cluster, On::Group(group), "hutong.letters.topics")
}

#[track_caller]
fn put(cluster: &mut Cluster, to: Partition, value: &[u8], codec: u8) -> i64 {
    let record = NewRecord { key: Some(b"key"), value: Some(value), timestamp_delta_ms: 0 };
    let headers = [(b"own".to_vec(), Some(b"kept".to_vec()))];
    let records = [(record, &headers[..])].into_iter();
    let batch = build_full_batch(records, cluster.clocks().wallclock.0, BatchProducer::NONE, codec);
    let leader = cluster.leader_of(to);
    produced(&cluster.call(leader, 11, &produce_batch(to.0, to.1, batch.unwrap()))).unwrap()
}

/// Lets a group reject its next record.
#[track_caller]
fn reject(cluster: &mut Cluster, group: &str, at: Partition) {
    let mut worker = Worker::join(cluster, group, at);
    let [offset] = worker.fetch(cluster, 1, 1000, &[]).offsets()[..] else { panic!("no job") };
    assert_eq!(worker.ack(cluster, &[(offset, offset, Reject)]), ErrorCode::NONE);
    worker.leave(cluster);
    cluster.run_ms(200);
}

/// Writes a job, and lets a group reject it.
#[track_caller]
fn fail(cluster: &mut Cluster, group: &str, at: Partition, job: &str) {
    put(cluster, at, job.as_bytes(), CODEC_NONE);
    reject(cluster, group, at);
}

/// The values of the letters that a topic still has. Each copy must have its key and its header.
#[track_caller]
fn letters(cluster: &mut Cluster, topic: &'static str) -> Vec<String> {
    let count = cluster.catalog().topic(topic.as_bytes()).expect("it exists").partitions.len();
    let mut all = Vec::new();
    for number in 0..count as i32 {
        let leader = cluster.leader_of((topic, number));
        let mut next = 0;
        loop {
            let mut answer = cluster.call(leader, 12, &fetch_from(topic, &[(number, next)]));
            let part = answer.responses.remove(0).partitions.remove(0);
            let bytes = part.records.unwrap_or_default();
            if part.error_code == ErrorCode::OFFSET_OUT_OF_RANGE.0 {
                next += 1;
            } else if bytes.is_empty() {
                break;
            }
            for (place, batch) in record_batch::batches(&bytes) {
                let unpacked = Unpacked::new(&bytes[place], &mut { u64::MAX }).unwrap();
                for letter in unpacked.records().map(Result::unwrap) {
                    let is_whole = letter.key == Some(b"key") && letter.header("own").is_some();
                    assert_eq!(is_whole, letter.value.is_some());
                    all.push(String::from_utf8(letter.value.unwrap_or(b"no copy").into()).unwrap());
                }
                next = batch.last_offset() + 1;
            }
        }
    }
    all
}

#[test]
fn a_group_without_settings_gets_one_topic_beside_its_queues_when_it_needs_it() {
    for layout in LAYOUTS {
        let cluster = &mut layout.start();
        alter(cluster, On::Cluster, "auto.create.topics.enable", "false");
        Worker::join(cluster, G, FAR).leave(cluster);
        cluster.run_coarsely_ms(11_000);
        assert_eq!(topics_of(cluster, G), "");
        fail(cluster, G, FAR, "far");
        fail(cluster, G, NEAR, "near");
        assert_eq!(topics_of(cluster, G), DEAD);
        assert_eq!(letters(cluster, DEAD), ["far", "near"], "{layout:?}");
        let [source, dead] = [FAR.0, DEAD].map(|name| cluster.catalog().topic(name.as_bytes()));
        assert_eq!(dead.unwrap().replication_factor, source.unwrap().replication_factor);
        assert_eq!(cluster.group_of((DEAD, 0)), cluster.group_of(FAR));
    }
}

#[test]
fn letters_outlast_the_retention_and_the_compaction_of_the_cluster_and_a_restart() {
    let cluster = &mut lone(&[]);
    cluster.configure(None, "log.retention.ms", "1000");
    cluster.configure(None, "log.retention.bytes", "1000000");
    fail(cluster, G, JOBS, "a");
    cluster.configure(None, "log.cleanup.policy", "compact,delete");
    fail(cluster, G, JOBS, "b");
    // The old request resets all settings that it doesn't name.
    assert!(errors(&cluster.call(0, 2, &replace(On::Topic(DEAD), "segment.ms", "5"))).is_empty());
    cluster.restart_all();
    cluster.pass_days(400);
    cluster.run_coarsely_ms(30_000);
    fail(cluster, G, JOBS, "c");
    assert_eq!(letters(cluster, DEAD), ["a", "b", "c"]);
    assert_eq!(value_of(cluster, On::Topic(DEAD), "retention.bytes"), "-1");
}

#[test]
fn every_id_gets_a_topic_of_its_own_and_no_other_topic_is_taken() {
    let cluster = &mut lone(&[]);
    create(cluster, "dlq.taken", &[TAKES_LETTERS]);
    alter(cluster, On::Group("other"), NAMED, "dlq.named");
    put(cluster, JOBS, b"job", CODEC_NONE);
    let long = ["x".repeat(1024), "x".repeat(1023), "é".repeat(512)];
    let short = ["a.b", "a_b", "a b", "a/b", "a-b", " a", "a", "a.jobs", "工人", "taken", "named"];
    let mut topics = BTreeSet::from(["dlq.taken", "dlq.named"]);
    for group in short.into_iter().chain(long.iter().map(String::as_str)) {
        reject(cluster, group, JOBS);
        let topic = &*topics_of(cluster, group).leak();
        assert_eq!(letters(cluster, topic), ["job"], "{group}");
        assert!(topics.insert(topic), "{group}");
    }
    assert!(letters(cluster, "dlq.taken").is_empty());
    assert_eq!(topics_of(cluster, "a-b"), "dlq.a-b");
    assert_eq!(topics_of(cluster, "taken"), "dlq.taken.jobs");
}

#[test]
fn letters_follow_the_bounds_of_their_source_until_a_user_sets_others() {
    let cluster = &mut lone(&[("retention.bytes", "5000000")]);
    create(cluster, "brief", &[("retention.ms", "60000")]);
    fail(cluster, G, JOBS, "lasting");
    fail(cluster, G, ("brief", 0), "brief");
    cluster.run_coarsely_ms(90_000);
    assert!(letters(cluster, "dlq.workers.brief").is_empty());
    assert_eq!(letters(cluster, DEAD), ["lasting"]);
    let bounds = |cluster: &mut Cluster| {
        ["retention.ms", "retention.bytes"].map(|name| value_of(cluster, On::Topic(DEAD), name))
    };
    assert_eq!(bounds(cluster), ["-1", "5000000"]);
    alter(cluster, On::Topic(JOBS.0), "retention.ms", "999999");
    assert_eq!(bounds(cluster), ["999999", "5000000"]);
    alter(cluster, On::Topic(DEAD), "retention.ms", "999999");
    alter(cluster, On::Topic(JOBS.0), "retention.ms", "888888");
    alter(cluster, On::Topic(JOBS.0), "retention.bytes", "-1");
    assert_eq!(bounds(cluster), ["999999", "-1"]);
    cluster.restart_all();
    fail(cluster, G, JOBS, "next");
    assert_eq!(letters(cluster, DEAD), ["lasting", "next"]);
}

#[test]
fn a_new_source_of_the_same_name_deletes_no_letters_and_a_deleted_topic_comes_again() {
    let cluster = &mut lone(&[]);
    fail(cluster, G, JOBS, "first");
    cluster.delete_topic(0, DEAD);
    fail(cluster, G, JOBS, "second");
    cluster.delete_topic(0, JOBS.0);
    create(cluster, JOBS.0, &[("retention.ms", "60000")]);
    alter(cluster, On::Topic(JOBS.0), "retention.ms", "50000");
    fail(cluster, G, JOBS, "third");
    assert_eq!(letters(cluster, "dlq.workers.jobs"), ["third"]);
    cluster.run_coarsely_ms(90_000);
    assert_eq!(letters(cluster, DEAD), ["second"]);
}

#[test]
fn no_letter_keeps_an_erased_value_on_the_disk() {
    const SECRET: &str = "a value that must be erased";
    let cluster = &mut Layout::OneGroup.start();
    create(cluster, JOBS.0, &[("cleanup.policy", "compact"), ("max.compaction.lag.ms", "60000")]);
    create(cluster, "dlq.named", &[TAKES_LETTERS]);
    alter(cluster, On::Group("named"), NAMED, "dlq.named");
    fail(cluster, G, JOBS, SECRET);
    reject(cluster, "named", JOBS);
    cluster.run_coarsely_ms(20_000);
    fail(cluster, G, JOBS, "newer");
    cluster.run_coarsely_ms(20_000);
    assert_eq!(letters(cluster, DEAD), [SECRET, "newer"]);
    assert_eq!(letters(cluster, "dlq.named"), ["no copy"]);
    // Later letters must not keep the earlier ones alive.
    for round in 0..10 {
        cluster.run_coarsely_ms(10_000);
        fail(cluster, G, JOBS, &format!("later {round}"));
    }
    assert!(letters(cluster, DEAD).iter().all(|letter| letter.starts_with("later")));
    assert!(!cluster.disk(0).holds(SECRET.as_bytes()));
}

#[test]
fn neither_a_hold_nor_a_jump_of_the_clock_delays_the_deadline_of_a_letter() {
    for is_held in [true, false] {
        let lag = if is_held { "20000" } else { "3600000" };
        let cluster = &mut lone(&[("cleanup.policy", "compact"), ("max.compaction.lag.ms", lag)]);
        fail(cluster, G, JOBS, "secret");
        assert_eq!(letters(cluster, DEAD), ["secret"]);
        match is_held {
            true => cluster.configure(None, "hutong.retention.hold", "true"),
            false => cluster.set_ahead(0, 2),
        }
        cluster.run_coarsely_ms(45_000);
        fail(cluster, G, JOBS, "newer");
        assert_eq!(letters(cluster, DEAD), ["newer"], "held: {is_held}");
    }
}

#[test]
fn a_letter_that_is_given_up_stays_in_its_topic_and_makes_no_other() {
    let cluster = &mut lone(&[]);
    fail(cluster, G, JOBS, "job");
    reject(cluster, "menders", (DEAD, 0));
    assert_eq!(cluster.queue("menders", (DEAD, 0)).map(|it| it.lag), Some(0));
    alter(cluster, On::Topic(DEAD), "hutong.retention.queues", "follow");
    fail(cluster, G, JOBS, "next");
    reject(cluster, "menders", (DEAD, 0));
    cluster.run_coarsely_ms(30_000);
    assert_eq!(topics_of(cluster, "menders"), "");
    assert_eq!(letters(cluster, DEAD), ["next"], "follow deletes finished records");
    cluster.assert_said(0, "give the group another errors.deadletterqueue.topic.name");
}

#[test]
fn the_largest_records_are_copied_whole_and_their_letters_can_move() {
    let cluster = &mut Layout::Shards.start_with(|it| it.segment_bytes = 64 << 20);
    alter(cluster, On::Topic(FAR.0), "max.message.bytes", &RECORD_BATCH_BYTES_MAX.to_string());
    let sizes = [(RECORD_BATCH_BYTES_MAX - 86, CODEC_NONE), (20 << 20, CODEC_ZSTD)];
    for (bytes, codec) in sizes {
        put(cluster, FAR, &vec![b'x'; bytes], codec);
        reject(cluster, G, FAR);
    }
    let other = cluster.group_of(NEAR);
    relocate(cluster, (DEAD, 0), other);
    assert!(letters(cluster, DEAD).iter().map(String::len).eq(sizes.map(|(bytes, _)| bytes)));
}

#[test]
fn letters_keep_the_compression_of_their_jobs() {
    let cluster = &mut lone(&[]);
    let job = "compressible ".repeat(1000);
    for codec in CODEC_NONE..=CODEC_ZSTD {
        put(cluster, JOBS, job.as_bytes(), codec);
        reject(cluster, G, JOBS);
    }
    assert_eq!(letters(cluster, DEAD), [&job[..]; 5]);
    let mut answer = cluster.call(0, 12, &fetch_from(DEAD, &[(0, 0)]));
    let bytes = answer.responses.remove(0).partitions.remove(0).records.unwrap();
    assert!(record_batch::batches(&bytes).map(|(_, it)| it.codec()).eq(CODEC_NONE..=CODEC_ZSTD));
}

/// Lets a group of a node with ACLs reject the first record of a topic.
fn reject_guarded(node: &mut Node, group: &str, topic: &str) {
    let root = node.client("root");
    let partition = (node.topic_id(topic), 0);
    // A group's next subscription must wait a while after its last one.
    node.pass(1100);
    node.ask(root, 1, &beat(group, "member", 0, &[topic]));
    node.pass(100);
    let fetched = node.ask(root, 1, &share_fetch(group, "member", partition));
    assert_eq!(fetched.responses[0].partitions[0].acquired_records.len(), 1);
    let request = share_acknowledge(group, "member", partition, &[(0, 0, Reject)]);
    assert_eq!(node.ask(root, 1, &request).responses[0].partitions[0].error_code, 0);
    node.pass(100);
}

fn may_fetch(node: &mut Node, user: &str, topic: &str) -> bool {
    let connection = node.client(user);
    let answer = node.ask(connection, 12, &fetch(&[topic]));
    let part = &answer.responses[0].partitions[0];
    let has_records = part.records.as_ref().is_some_and(|records| !records.is_empty());
    assert_eq!(part.error_code, if has_records { 0 } else { DENIED });
    has_records
}

#[test]
fn nobody_gets_a_letter_whose_source_they_may_not_read() {
    let node = &mut Node::guarded();
    node.grant(&[
        allow("ann", READ, On::Topic("dlq.")).with_resource_pattern_type(PREFIXED),
        allow("ann", READ, On::Topic("orders")),
        allow("bob", READ, On::Topic("*")),
        deny("bob", READ, On::Topic("orders")),
        allow("eve", READ, On::Topic("orders")),
    ]);
    reject_guarded(node, G, "orders");
    reject_guarded(node, G, "hidden");
    // The letter of a letter has the first job, too.
    node.must(&create_topic("dlq.again", 1, -1, &[TAKES_LETTERS]));
    node.must(&set(On::Group("menders"), NAMED, "dlq.again"));
    reject_guarded(node, "menders", DEAD);
    node.must(&set(On::Topic(DEAD), "hutong.letters.sources", ""));
    node.must(&replace(On::Topic("dlq.again"), TAKES_LETTERS.0, "true"));
    node.restart();
    let mut of =
        |user| [DEAD, "dlq.again", "dlq.workers.hidden"].map(|it| may_fetch(node, user, it));
    assert_eq!([of("ann"), of("bob")], [[true, true, false], [false, false, true]]);
    assert_eq!(of("eve"), [false; 3]);
}

#[test]
fn a_request_that_waits_gets_no_letter_of_a_source_that_is_new_to_the_topic() {
    let node = &mut Node::guarded();
    node.must(&create_topic("dlq.all", 1, -1, &[TAKES_LETTERS]));
    node.must(&set(On::Group(G), NAMED, "dlq.all"));
    node.grant(&[allow("ann", READ, On::Topic("dlq.all")), allow("ann", READ, On::Group("own"))]);
    // The topic gets its partition beside the queue when the queue begins.
    let root = node.client("root");
    node.ask(root, 1, &beat(G, "member", 0, &["hidden"]));
    node.pass(11_000);
    let id = node.topic_id("dlq.all");
    let catalog = node.cluster.catalog();
    let group = catalog.topic(b"hidden").unwrap().partitions[0].group;
    let partitions = &catalog.topic(b"dlq.all").unwrap().partitions;
    let number = partitions.iter().position(|it| it.group == group).unwrap() as i32;
    let [plain, shared] = [node.client("ann"), node.client("ann")];
    node.ask(shared, 1, &beat("own", "ann", 0, &["dlq.all"]));
    node.pass(100);
    let request = fetch_from("dlq.all", &[(number, 0)]).with_max_wait_ms(5000).with_min_bytes(1);
    let plain = node.cluster.send_on(plain, 12, &request);
    let request = share_fetch("own", "ann", (id, number)).with_max_wait_ms(5000).with_min_bytes(1);
    let shared = node.cluster.send_on(shared, 1, &request);
    node.pass(100);
    reject_guarded(node, G, "hidden");
    let told = node.answer(&plain, 6000).responses.remove(0).partitions.remove(0);
    assert_eq!((told.error_code, told.records.unwrap_or_default().len()), (DENIED, 0));
    let told = node.answer(&shared, 6000).responses.remove(0).partitions.remove(0);
    assert_eq!((told.error_code, told.records.unwrap_or_default().len()), (DENIED, 0));
}

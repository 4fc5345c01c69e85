//! Tests the list of a queue's jobs, its count of dead ones, and the bookmark of sent letters.

use kafka_protocol::messages::{DescribeShareGroupOffsetsRequest, ShareAcknowledgeRequest};
use uuid::Uuid;

use crate::moves::relocate;
use crate::queues::*;
use hutong_protocol::kafka::job_fields::JobState::{
    BehindKey, Delayed, Dying, Locked, Ready, Unlisted,
};
use hutong_protocol::kafka::job_fields::{
    JOBS_TAG, JobFate, JobList, JobLists, JobState, JobsWanted, LETTERS_TAG, LetterTopics,
    SENT_TAG, SentLetters,
};
use hutong_protocol::kafka::mirror_fields::WantedQueues;
use hutong_protocol::kafka::share::Verdict::{Accept, Reject, Release};
use hutong_protocol::kafka::text;
use hutong_protocol::model::ids::TopicId;
use hutong_testkit::admin::{DESCRIBE, READ, allow};
use hutong_testkit::node::Node;
use hutong_testkit::shares::{alter_start, beat, share_acknowledge, share_fetch, share_offsets};
use hutong_testkit::transactions::{FAR, NEAR};

const BOOKMARK: &str = "workers.resent";
const UNREAD: JobState = Unlisted { priority: 0, floor: None };

fn request(
    group: &str,
    topic: Uuid,
    from: Option<i64>,
    ranges: u16,
) -> DescribeShareGroupOffsetsRequest {
    let queues =
        WantedQueues { group: group.into(), partitions: vec![(TopicId(*topic.as_bytes()), 0)] };
    let field = JobsWanted { queues, from, ranges }.encode();
    DescribeShareGroupOffsetsRequest::default().with_unknown_tagged_field(JOBS_TAG, field.into())
}

fn list_of(cluster: &mut Cluster, group: &str, from: Option<i64>, ranges: u16) -> JobList {
    let node = cluster.leader_of(HERE);
    let request = request(group, cluster.topic_id("t"), from, ranges);
    let answer = cluster.call(node, 0, &request);
    JobLists::decode(&answer.unknown_tagged_fields[&JOBS_TAG]).unwrap().0.remove(0).unwrap()
}

fn ranges(list: &JobList) -> Vec<(Range<i64>, u16, JobState)> {
    list.ranges.iter().map(|range| (range.offsets.clone(), range.deliveries, range.state)).collect()
}

#[test]
fn a_failing_job_has_its_deliveries_its_next_try_and_the_topic_for_its_letter() {
    let cluster = &mut replicated(&[(BACKOFF_MS, "0")]);
    fill(cluster, 0..3, 3);
    let mut own = worker(cluster);
    own.poll(cluster, 3);
    own.ack(cluster, &[(0, 0, Accept), (2, 2, Release)]);
    for backoff in ["0", "20000"] {
        configure(cluster, On::Group(G), &[(BACKOFF_MS, backoff)]);
        assert_eq!(own.poll(cluster, 1).records.len(), 1);
        own.ack(cluster, &[(2, 2, Release)]);
    }
    fill(cluster, 3..1000, 500);
    let list = list_of(cluster, G, None, 10);
    let [(_, 1, Locked { until }), (failing, 3, Delayed { due }), (rest, 0, UNREAD)] =
        &ranges(&list)[..]
    else {
        panic!("{list:?}")
    };
    assert_eq!((failing, rest.end, list.deliveries_max), (&(2..3), 1000, 5));
    assert!((79_000..=80_001).contains(&(due - list.now)) && until - list.now <= 30_000);
    assert_eq!((&list.fate, &list.obstacle), (&JobFate::Letter(Some("dlq.workers".into())), &None));
    assert!(cluster.catalog().topic(b"dlq.workers").is_none(), "looking makes no topic");

    fail_over(cluster);
    assert_eq!(ranges(&list_of(cluster, G, Some(2), 1)), [(2..3, 3, Delayed { due: *due })]);
}

#[test]
fn delivered_jobs_come_first_and_the_list_is_bounded() {
    let cluster = &mut lone(&[("hutong.order", "key")]);
    fill(cluster, 0..5000, 500);
    let mut own = worker(cluster);
    own.poll(cluster, 10);
    own.ack(cluster, &[(0, 0, Release)]);
    configure(cluster, On::Group(G), &[("hutong.paused", "true")]);
    let list = list_of(cluster, G, None, 3);
    let behind = BehindKey { first: 0 };
    assert_eq!(ranges(&list), [(0..1, 1, Ready), (1..2, 0, behind), (2..3, 0, behind)]);
    assert!(list.has_more && list.is_paused);
    assert_eq!(ranges(&list_of(cluster, G, Some(77), 1)), [(77..78, 0, behind)]);

    let cluster = &mut with_due_times(&[]);
    let dues = [now(cluster) + 600_000, 0];
    fill_with(cluster, 0..2, 1, |at| header("hutong.deliver.at", dues[at as usize]));
    let mut own = worker(cluster);
    assert_eq!(own.poll(cluster, 10).records, nth(1, [1]));
    let list = list_of(cluster, G, None, 10);
    let is_in_order = matches!(
        ranges(&list)[..],
        [(_, 1, Locked { .. }), (_, 0, Unlisted { floor: Some(_), .. })]
    );
    assert!(is_in_order && !list.has_more, "{list:?}");
}

#[test]
fn a_queue_says_why_it_cannot_write_its_letters() {
    let cluster = &mut lone(&[TO_DEAD]);
    fill(cluster, 0..1, 1);
    let mut own = worker(cluster);
    own.poll(cluster, 1);
    own.ack(cluster, &[(0, 0, Reject)]);
    let list = list_of(cluster, G, None, 10);
    assert_eq!(ranges(&list), [(0..1, 1, Dying { is_rejected: true })]);
    assert!(list.obstacle.unwrap().starts_with("create topic dlq.t with"));
    create_letter_topic(cluster);
    cluster.run_ms(100);
    let list = list_of(cluster, G, None, 10);
    assert_eq!((ranges(&list), list.obstacle), (vec![], None));
}

fn reject(cluster: &mut Cluster, at: Partition, offset: i64) {
    try_put(cluster, at, &[(value_at(offset), Vec::new())], 0).unwrap();
    let mut own = Worker::join(cluster, G, at);
    own.poll(cluster, 1);
    assert_eq!(own.ack(cluster, &[(offset, offset, Reject)]), NO_ERROR);
    own.leave(cluster);
    cluster.run_ms(2000);
}

fn dead(cluster: &mut Cluster, at: Partition) -> i64 {
    cluster.queue(G, at).unwrap().dead
}

#[test]
fn the_count_of_dead_jobs_outlasts_a_failover_a_restart_and_a_move() {
    let cluster = &mut replicated(&[]);
    reject(cluster, HERE, 0);
    fail_over(cluster);
    assert_eq!(dead(cluster, HERE), 1);
    reject(cluster, HERE, 1);
    cluster.restart_all();
    assert_eq!(dead(cluster, HERE), 2);

    let cluster = &mut with_group(Layout::Shards.start(), &[]);
    reject(cluster, FAR, 0);
    let other = cluster.group_of(NEAR);
    relocate(cluster, FAR, other);
    assert_eq!(dead(cluster, FAR), 1);
}

fn note_sent(cluster: &mut Cluster, group: &str, altered: i64, offset: i64) -> ErrorCode {
    let partition = (TopicId(*cluster.topic_id("t").as_bytes()), 0);
    let offsets = vec![0..altered, offset..offset + 1];
    let field = SentLetters { partition, altered: Some(altered), offsets }.encode();
    let request = ShareAcknowledgeRequest::default().with_group_id(Some(text(group).into()));
    let node = cluster.leader_of(HERE);
    let answer = cluster.call(node, 1, &request.with_unknown_tagged_field(SENT_TAG, field.into()));
    let of_partition = answer.responses.first().map(|topic| topic.partitions[0].error_code);
    ErrorCode(of_partition.unwrap_or(answer.error_code))
}

#[test]
fn a_bookmark_keeps_single_sent_letters_and_no_other_group_takes_them() {
    let cluster = &mut replicated(&[]);
    fill(cluster, 0..10, 10);
    for group in [G, BOOKMARK] {
        assert!(errors(&cluster.ask_coordinator(group, &alter_start(group, HERE, 1))).is_empty());
    }
    cluster.run_ms(100);
    assert_eq!(note_sent(cluster, G, 1, 5), ErrorCode::INVALID_REQUEST);
    assert_eq!(note_sent(cluster, BOOKMARK, 2, 5), ErrorCode::LEADER_NOT_AVAILABLE);
    for offset in [5, 5, 3, 1, 99] {
        assert_eq!(note_sent(cluster, BOOKMARK, 1, offset), NO_ERROR);
    }
    fail_over(cluster);
    let unsent = [(2..3, 0, Ready), (4..5, 0, Ready), (6..10, 0, UNREAD)];
    assert_eq!(ranges(&list_of(cluster, BOOKMARK, Some(0), 10)), unsent);
    assert_eq!(cluster.queue(BOOKMARK, HERE).map(|queue| (queue.start, queue.lag)), Some((2, 6)));
}

#[test]
fn a_client_only_learns_of_the_topics_that_it_may_describe() {
    let node = &mut Node::guarded();
    node.grant(&[
        allow("ann", DESCRIBE, On::Group(G)),
        allow("ann", READ, On::Topic("orders")),
        allow("ann", READ, On::Topic("dlq.workers")),
        allow("bob", DESCRIBE, On::Group(G)),
        allow("bob", DESCRIBE, On::Topic("orders")),
        allow("cid", DESCRIBE, On::Group(G)),
        allow("eve", READ, On::Topic("orders")),
    ]);
    let root = node.client("root");
    let topic = node.topic_id("orders");
    node.ask(root, 1, &beat(G, "member", 0, &["orders"]));
    node.pass(100);
    node.ask(root, 1, &share_fetch(G, "member", (topic, 0)));
    node.ask(root, 1, &share_acknowledge(G, "member", (topic, 0), &[(0, 0, Reject)]));
    node.pass(100);

    let mut told = |user| {
        let answer = node.ask_as(user, &request(G, topic, None, 10));
        let list = JobLists::decode(&answer.unknown_tagged_fields[&JOBS_TAG]).unwrap().0.remove(0);
        list.map(|list| (list.fate, list.sorting.is_some()))
    };
    assert_eq!(told("ann"), Ok((JobFate::Letter(Some("dlq.workers".into())), true)));
    assert_eq!(told("bob"), Ok((JobFate::Letter(None), false)));
    assert_eq!(told("cid"), Err(ErrorCode::TOPIC_AUTHORIZATION_FAILED));
    assert_eq!(told("eve"), Err(ErrorCode::GROUP_AUTHORIZATION_FAILED));

    let request = share_offsets(G, ("orders", 0)).with_unknown_tagged_field(LETTERS_TAG, "".into());
    let mut letter_topics = |user| {
        let group = node.ask_as(user, &request).groups.remove(0);
        let field = group.unknown_tagged_fields.get(&LETTERS_TAG);
        let told = field.map(|field| LetterTopics::decode(field).unwrap());
        told.map(|told| (told.topics.len(), told.hides_some))
    };
    let expected = [Some((1, false)), Some((0, true)), None];
    assert_eq!(["ann", "bob", "eve"].map(&mut letter_topics), expected);
}

//! Tests dead letters.

use crate::moves::relocate;
use crate::queues::*;
use hutong_protocol::kafka::share::Verdict::{Accept, Reject, Release};
use hutong_protocol::limits::RECORD_BATCH_BYTES_MAX;
use hutong_testkit::shares::Got;
use hutong_testkit::transactions::{FAR, LAYOUTS, NEAR};

#[test]
fn a_letter_says_where_its_record_came_from_and_gets_a_partition_beside_it() {
    for layout in LAYOUTS {
        let cluster = &mut with_group(layout.start(), &[TO_DEAD, WITH_COPY]);
        create_letter_topic(cluster);
        try_put(cluster, FAR, &[(value_at(0), header("own", "kept"))], 0).unwrap();
        let mut own = Worker::join(cluster, G, FAR);
        own.poll(cluster, 1);
        assert_eq!(own.ack(cluster, &[(0, 0, Reject)]), NO_ERROR);
        let [letter] = &letters(cluster)[..] else { panic!("not one letter in {layout:?}") };
        let headers =
            Vec::from_iter(letter.headers.iter().map(|(name, it)| format!("{name}={it}")));
        let expected = "delivery.count=1|group=workers|message=Offset rejected by client.|offset=0|\
                        own=kept|partition=2|topic=t";
        assert_eq!((headers.join("|"), &letter.value), (expected.into(), &Some(value_at(0))));
        assert_eq!(cluster.queue(G, FAR).map(|it| (it.lag, it.dead)), Some((0, 1)));
        let partitions = cluster.catalog().topic(DEAD.as_bytes()).unwrap().partitions.len();
        let groups = cluster.catalog().topic(DEAD.as_bytes()).unwrap().partitions.iter();
        let groups = std::collections::BTreeSet::from_iter(groups.map(|it| it.group));
        assert_eq!((partitions, partitions == 1), (groups.len(), layout == Layout::OneGroup));
    }
}

#[test]
fn letters_still_arrive_after_their_queue_or_their_own_partition_has_moved() {
    let cluster = &mut with_group(Layout::Shards.start(), &[TO_DEAD]);
    create_letter_topic(cluster);
    let reject_next = |cluster: &mut Cluster, offset| {
        try_put(cluster, FAR, &[(value_at(offset), Vec::new())], 0).unwrap();
        let mut own = Worker::join(cluster, G, FAR);
        assert_eq!(own.fetch(cluster, 1, 1000, &[]).offsets(), [offset]);
        assert_eq!(own.ack(cluster, &[(offset, offset, Reject)]), NO_ERROR);
        own.leave(cluster);
        cluster.until(30_000, |cluster| letters(cluster).len() as i64 == offset + 1);
    };
    reject_next(cluster, 0);
    let [first, other] = [FAR, NEAR].map(|partition| cluster.group_of(partition));
    relocate(cluster, FAR, other);
    reject_next(cluster, 1);
    let beside = (0..).find(|number| cluster.group_of((DEAD, *number)) == other).unwrap();
    relocate(cluster, (DEAD, beside), first);
    reject_next(cluster, 2);
}

#[test]
fn trap_one_bad_record_in_500_makes_one_letter() {
    let cluster = &mut lone(&[TO_DEAD, (WITH_COPY.0, "false")]);
    create_letter_topic(cluster);
    fill(cluster, 0..500, 500);
    let mut own = worker(cluster);
    let mut verdicts = Vec::new();
    while let got @ Got { bytes: 1.., .. } = own.fetch(cluster, 500, 0, &verdicts) {
        verdicts = got.all(if got.offsets().contains(&123) { Release } else { Accept });
    }
    let [letter] = &letters(cluster)[..] else { panic!("not one letter") };
    let told = ["offset", "delivery.count", "message"].map(|name| &letter.headers[name]);
    assert_eq!(told, ["123", "5", "Offset delivery count exceeded the threshold."]);
    assert_eq!((&letter.value, position(cluster)), (&None, (500, 0)));
}

#[test]
fn trap_a_letter_waits_for_its_topic_in_plain_sight_even_if_its_record_goes() {
    let cluster = &mut lone(&[TO_DEAD, WITH_COPY]);
    fill(cluster, 0..3, 1);
    let mut own = worker(cluster);
    own.poll(cluster, 9);
    assert_eq!(own.ack(cluster, &[(0, 1, Reject), (2, 2, Accept)]), NO_ERROR);
    cluster.assert_said(0, "create topic dlq.t with errors.deadletterqueue.group.enable=true");
    cluster.delete_records(0, "t", 1);
    cluster.restart_all();
    cluster.create_topic(DEAD, 1);
    assert_eq!(cluster.queue(G, HERE).map(|it| (it.lag, it.dying)), Some((2, 2)));
    assert!(letters(cluster).is_empty(), "the topic doesn't allow them yet");
    configure(cluster, On::Topic(DEAD), &[("errors.deadletterqueue.group.enable", "true")]);
    let values = Vec::from_iter(letters(cluster).into_iter().map(|letter| letter.value));
    assert_eq!((values, position(cluster)), (vec![None, Some(value_at(1))], (3, 0)));
}

#[test]
fn dying_records_go_to_an_automatic_topic_when_their_group_names_none_any_more() {
    let cluster = &mut lone(&[TO_DEAD]);
    fill(cluster, 0..1, 1);
    let mut own = worker(cluster);
    own.poll(cluster, 1);
    assert_eq!((own.ack(cluster, &[(0, 0, Reject)]), position(cluster)), (NO_ERROR, (0, 1)));
    configure(cluster, On::Group(G), &[(TO_DEAD.0, "")]);
    cluster.pass_until(100, |_| false);
    assert_eq!(position(cluster), (1, 0));
    assert!(cluster.catalog().topic(b"dlq.workers").is_some());
}

#[test]
fn trap_a_letter_does_not_wait_for_a_sweep_after_a_look_that_found_no_dying_record() {
    let cluster = &mut with_group(Layout::OneGroup.start_with(|_| {}), &[TO_DEAD]);
    // Only in a topic for dead letters are dying records finished without their letters.
    configure(cluster, On::Topic(HERE.0), &[("errors.deadletterqueue.group.enable", "true")]);
    fill(cluster, 0..2, 1);
    let mut own = worker(cluster);
    own.poll(cluster, 2);
    own.ack(cluster, &[(0, 0, Reject)]);
    configure(cluster, On::Group(G), &[(TO_DEAD.0, "")]);
    create_letter_topic(cluster);
    configure(cluster, On::Group(G), &[TO_DEAD]);
    own.ack(cluster, &[(1, 1, Reject)]);
    assert_eq!(dead_offsets(cluster), [1]);
}

#[test]
fn trap_a_rejected_letter_makes_no_letter_in_its_own_topic() {
    let cluster = &mut lone(&[TO_DEAD]);
    create_letter_topic(cluster);
    try_put(cluster, (DEAD, 0), &[(value_at(0), Vec::new())], 0).unwrap();
    let mut own = Worker::join(cluster, G, (DEAD, 0));
    own.poll(cluster, 1);
    assert_eq!(own.fetch(cluster, 1, 1000, &[(0, 0, Reject)]).records, []);
    assert_eq!(letters(cluster).len(), 1);
}

#[test]
fn trap_records_of_any_size_get_their_letters() {
    let cluster = &mut lone(&[TO_DEAD, WITH_COPY]);
    create_letter_topic(cluster);
    configure(
        cluster,
        On::Topic("t"),
        &[("max.message.bytes", &RECORD_BATCH_BYTES_MAX.to_string())],
    );
    let sizes = [900_000, 900_000, 10 << 20, 5, RECORD_BATCH_BYTES_MAX - 100];
    let mut own = worker(cluster);
    for bytes in sizes {
        try_put(cluster, HERE, &[(vec![7; bytes], Vec::new())], 0).unwrap();
        assert_eq!(own.poll(cluster, 1).records.len(), 1);
    }
    assert_eq!(own.ack(cluster, &[(0, 4, Reject)]), NO_ERROR);
    let copied = letters(cluster).into_iter().map(|letter| letter.value.map(|value| value.len()));
    assert!(copied.eq(sizes.map(Some)));
}

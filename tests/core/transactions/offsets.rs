//! Offsets of consumer groups within transactions.

use kafka_protocol::messages::TxnOffsetCommitRequest;

use consumers::{Consumers, Member};
use hutong_core::coordinator::Store;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_testkit::Cluster;
use hutong_testkit::requests::text;
use hutong_testkit::transactions::{
    FAR, LAYOUTS, Layout, NEAR, Producer, Protocol, THIRD, in_each,
};

mod consumers;

const UNSTABLE: Result<i64, ErrorCode> = Err(ErrorCode::UNSTABLE_OFFSET_COMMIT);

/// Checks that all replicas have the same consumer groups, also after a crash and after a stop.
fn assert_stores_last(cluster: &mut Cluster) {
    let coordinator = cluster.group_of(FAR);
    let stores = |cluster: &Cluster| -> Vec<Store> {
        let groups = cluster.shards().filter_map(|(_, shard)| shard.groups().get(coordinator));
        groups.map(|group| group.log.stores.consumer_groups.clone()).collect()
    };
    cluster.run_ms(500);
    let live = vec![stores(cluster).remove(0); cluster.node_count()];
    assert_eq!(stores(cluster), live);
    cluster.restart_all();
    assert_eq!(stores(cluster), live, "from the journal");
    for node in 0..cluster.node_count() {
        cluster.stop(node);
        cluster.restart(node);
        cluster.run_ms(2000);
    }
    assert_eq!(stores(cluster), live, "from a checkpoint");
}

#[test]
fn offsets_count_once_their_transaction_commits() {
    in_each(&LAYOUTS, |cluster, mut producer| {
        let groups = [NEAR, FAR].map(|partition| Consumers::beside(cluster, partition));
        for (offset, commit, before, after) in [(5, true, -1, 5), (6, false, 5, 5), (7, true, 5, 7)]
        {
            for group in &groups {
                group.stage(cluster, &producer, NEAR, offset);
                assert_eq!(group.stable(cluster, NEAR), UNSTABLE);
                assert_eq!(group.stable(cluster, FAR), Ok(-1));
                assert_eq!(group.fetch(cluster, Some(NEAR), false), [Ok(before)]);
                assert_eq!(group.fetch(cluster, None, true), [UNSTABLE]);
                assert_eq!(group.fetch(cluster, None, false).is_empty(), before < 0);
            }
            producer.try_end(cluster, commit).unwrap();
            cluster.run_ms(20);
            for group in &groups {
                assert_eq!(group.stable(cluster, NEAR), Ok(after));
            }
        }
    });
}

#[test]
fn each_version_stages_the_good_partitions_of_a_request() {
    let cluster = &mut Layout::OneShard.start();
    let group = Consumers::beside(cluster, FAR);
    for version in 0..=5 {
        let protocol = if version < 5 { Protocol::V1 } else { Protocol::V2 };
        let mut producer = Producer::start(cluster, protocol);
        let of = |partition| producer.offset_request(&group.0, partition, version.into());
        let mut request = of(NEAR);
        request.topics.extend([("t", 3), FAR].into_iter().flat_map(|it| of(it).topics));
        request.topics[2].partitions[0].committed_metadata = Some(text(&"m".repeat(4097)));
        let codes = |cluster: &mut Cluster| -> Vec<ErrorCode> {
            let topics = cluster.call(0, version, &request).topics;
            topics.iter().map(|topic| ErrorCode(topic.partitions[0].error_code)).collect()
        };
        if protocol == Protocol::V1 {
            let not_added = match version {
                4 => ErrorCode::TRANSACTION_ABORTABLE,
                _ => ErrorCode::INVALID_TXN_STATE,
            };
            assert_eq!(codes(cluster)[0], not_added);
            producer
                .ask_coordinator(cluster, &producer.add_offsets_request(&group.0))
                .answer(cluster);
        }
        let expected = [
            ErrorCode::NONE,
            ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
            ErrorCode::OFFSET_METADATA_TOO_LARGE,
        ];
        assert_eq!(codes(cluster), expected);
        producer.commit(cluster);
        Producer::start(cluster, protocol);
        assert_eq!(codes(cluster)[0], ErrorCode::INVALID_PRODUCER_EPOCH);
        assert_eq!(group.fetch(cluster, None, true), [Ok(version.into())]);
    }
}

#[test]
fn a_new_instance_and_the_time_out_drop_staged_offsets() {
    in_each(&[Layout::OneGroup, Layout::Shards], |cluster, producer| {
        let group = Consumers::beside(cluster, FAR);
        group.stage(cluster, &producer, NEAR, 5);
        let next = Producer::start(cluster, producer.protocol);
        assert_eq!(group.stable(cluster, NEAR), Ok(-1));
        group.stage(cluster, &next, NEAR, 6);
        cluster.skip_ms(60_000);
        cluster.run_ms(2000);
        assert_eq!(group.stable(cluster, NEAR), Ok(-1));
        assert_eq!(group.delete(cluster), Err(ErrorCode::GROUP_ID_NOT_FOUND));
    });
}

#[test]
fn a_classic_group_refuses_outdated_members() {
    in_each(&[Layout::OneShard], |cluster, producer| {
        let group = Consumers::beside(cluster, FAR);
        let nobody = producer.offset_request(&group.0, NEAR, 5);
        let no_group = producer.try_stage(cluster, &nobody.clone().with_generation_id(1));
        assert_eq!(no_group, Err(ErrorCode::ILLEGAL_GENERATION));
        let member = Member::from(group.join(cluster, "a", "").answer(cluster));
        let own = || member.signs(nobody.clone());
        let stranger = || own().with_member_id(text("stranger"));
        for (request, expected) in [
            (own().with_generation_id(7), Err(ErrorCode::ILLEGAL_GENERATION)),
            (stranger(), Err(ErrorCode::UNKNOWN_MEMBER_ID)),
            (
                stranger().with_group_instance_id(Some(text("a"))),
                Err(ErrorCode::FENCED_INSTANCE_ID),
            ),
            (own(), Ok(())),
            (nobody.clone(), Ok(())),
        ] {
            assert_eq!(producer.try_stage(cluster, &request), expected);
        }
    });
}

#[test]
fn a_member_may_use_its_previous_epoch_for_partitions_that_it_has_kept() {
    in_each(&[Layout::OneShard], |cluster, producer| {
        let group = Consumers::beside(cluster, FAR);
        let stage = |cluster: &mut Cluster, id: &str, epoch, number| {
            let request = producer.offset_request(&group.0, ("t", number), 5);
            producer.try_stage(cluster, &Member { id: id.into(), epoch }.signs(request))
        };
        let (first, _) = group.beat(cluster, "a", 0, &[]);
        assert_eq!(stage(cluster, "a", first, 0), Ok(()));
        assert_eq!(stage(cluster, "", -1, 0), Ok(()));
        assert_eq!(stage(cluster, "b", first, 0), Err(ErrorCode::UNKNOWN_MEMBER_ID));
        cluster.run_ms(1100);
        group.beat(cluster, "b", 0, &[]);
        let (_, kept) = group.beat(cluster, "a", first, &[0, 1, 2]);
        let (second, _) = group.beat(cluster, "a", first, &kept);
        let lost = (0..3).find(|number| !kept.contains(number)).unwrap();
        assert!(second > first);
        assert_eq!(stage(cluster, "a", first, kept[0]), Ok(()));
        for (epoch, number) in [(first, lost), (first - 1, kept[0]), (second + 1, kept[0])] {
            assert_eq!(stage(cluster, "a", epoch, number), Err(ErrorCode::ILLEGAL_GENERATION));
        }
    });
}

#[test]
fn a_member_that_is_replaced_while_its_request_waits_for_the_coordinator_stages_nothing() {
    let cluster = &mut Layout::Shards.start();
    let producer = Producer::start(cluster, Protocol::V2);
    let group = Consumers::beside(cluster, FAR);
    let member = Member::from(group.join(cluster, "a", "").answer(cluster));
    let paused = cluster.leader_of(NEAR);
    let coordinator = cluster.leader_of(FAR);
    cluster.pause(paused, true);
    let request = member.signs(producer.offset_request(&group.0, NEAR, 5));
    let call = cluster.send(coordinator, 5, &request);
    assert!(call.within(cluster, 50).is_none());
    group.join(cluster, "a", "").answer(cluster);
    cluster.pause(paused, false);
    let code = call.answer(cluster).topics[0].partitions[0].error_code;
    assert_eq!(ErrorCode(code), ErrorCode::UNKNOWN_MEMBER_ID);
    assert_eq!(group.stable(cluster, NEAR), Ok(-1));
}

#[test]
fn trap_21_an_outcome_in_the_middle_of_a_rebalance_frees_the_offsets() {
    in_each(&[Layout::OneGroup, Layout::Nodes], |cluster, mut producer| {
        let group = Consumers::beside(cluster, FAR);
        let member = Member::from(group.join(cluster, "a", "").answer(cluster));
        let stage = |cluster: &mut Cluster, producer: &Producer, offset| {
            producer
                .try_stage(cluster, &member.signs(producer.offset_request(&group.0, NEAR, offset)))
        };
        stage(cluster, &producer, 5).unwrap();
        let newcomer = group.join(cluster, "b", "");
        producer.commit(cluster);
        assert_eq!(group.stable(cluster, NEAR), Ok(5));
        stage(cluster, &producer, 6).unwrap();
        assert!(newcomer.within(cluster, 1).is_none(), "the group still waits for its member");
        group.join(cluster, "a", &member.id).answer(cluster);
        assert_eq!(stage(cluster, &producer, 7), Err(ErrorCode::ILLEGAL_GENERATION));
        assert_eq!(group.stable(cluster, NEAR), UNSTABLE);
        producer.abort(cluster);
        assert_eq!(group.stable(cluster, NEAR), Ok(5));
    });
}

#[test]
fn trap_22_the_later_offset_wins_on_each_replica_and_after_each_start() {
    let cluster = &mut Layout::Replicated.start();
    let mut producer = Producer::start(cluster, Protocol::V2);
    let group = Consumers::beside(cluster, FAR);
    let mut other = Producer::start_as(cluster, "other", producer.protocol);
    group.stage(cluster, &producer, THIRD, 1);
    group.commit(cluster, THIRD, 2);
    group.commit(cluster, NEAR, 3);
    group.stage(cluster, &producer, NEAR, 4);
    group.stage(cluster, &producer, FAR, 5);
    group.stage(cluster, &other, FAR, 6);
    assert_stores_last(cluster);
    assert_eq!(group.fetch(cluster, None, true), [Ok(2), UNSTABLE, UNSTABLE]);
    other.commit(cluster);
    producer.commit(cluster);
    assert_stores_last(cluster);
    assert_eq!(group.fetch(cluster, None, true), [Ok(2), Ok(4), Ok(6)]);
}

#[test]
fn trap_22_expiry_spares_partitions_with_staged_offsets() {
    in_each(&[Layout::OneShard], |cluster, mut producer| {
        cluster.set(None, "offsets.retention.minutes", "1").unwrap();
        producer.timeout_ms = 900_000;
        producer.try_init(cluster).unwrap();
        let [old, new] = [NEAR, FAR].map(|partition| Consumers::beside(cluster, partition));
        old.commit(cluster, NEAR, 1);
        old.commit(cluster, FAR, 2);
        old.stage(cluster, &producer, NEAR, 3);
        new.stage(cluster, &producer, NEAR, 4);
        cluster.skip_ms(660_000);
        cluster.run_ms(2000);
        assert_eq!(old.fetch(cluster, None, false), [Ok(1)]);
        producer.commit(cluster);
        assert_eq!([old.stable(cluster, NEAR), new.stable(cluster, NEAR)], [Ok(3), Ok(4)]);
    });
}

#[test]
fn staged_offsets_can_be_deleted_but_not_their_group() {
    in_each(&[Layout::OneShard], |cluster, mut producer| {
        let group = Consumers::beside(cluster, FAR);
        group.stage(cluster, &producer, NEAR, 1);
        group.stage(cluster, &producer, FAR, 2);
        assert_eq!(group.delete(cluster), Err(ErrorCode::NON_EMPTY_GROUP));
        group.delete_offset(cluster, NEAR);
        producer.commit(cluster);
        assert_eq!(group.fetch(cluster, None, true), [Ok(2)]);
        assert_eq!(group.delete(cluster), Ok(()));
    });
}

#[test]
#[ignore = "it writes 64 MiB"]
fn a_producer_waits_while_too_many_offsets_are_staged() {
    let cluster = &mut Layout::OneGroup.start();
    cluster.create_topic("wide", 200);
    let mut producer = Producer::start(cluster, Protocol::V2);
    let wide = |producer: &Producer, group: usize| -> TxnOffsetCommitRequest {
        let mut request = producer.offset_request(&group.to_string(), ("wide", 0), 1);
        let partitions = &mut request.topics[0].partitions;
        let one = partitions.remove(0).with_committed_metadata(Some(text(&"m".repeat(4096))));
        partitions.extend((0..200).map(|number| one.clone().with_partition_index(number)));
        request
    };
    let refused = (0..100).find_map(|group| {
        Some((group, producer.try_stage(cluster, &wide(&producer, group)).err()?))
    });
    assert!(
        matches!(refused, Some((75..85, ErrorCode::COORDINATOR_LOAD_IN_PROGRESS))),
        "{refused:?}"
    );
    producer.abort(cluster);
    assert_eq!(producer.try_stage(cluster, &wide(&producer, 0)), Ok(()));
}

//! Tests a node whose journals end at different moments, after a backup or as the last node.

use kafka_protocol::messages::InitProducerIdRequest;

use hutong_core::shard::peers::wire::admin_call::Change;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::kafka::record_batch;
use hutong_protocol::model::ids::NodeId;
use hutong_protocol::model::release::FeatureLevel;
use hutong_testkit::requests::produce_request;
use hutong_testkit::transactions::{
    ABORT, ALL, COMMIT, FAR, Layout, NEAR, NOTHING, Partition, Producer, Protocol, THIRD, in_each,
    produced,
};
use hutong_testkit::{Cluster, GroupCopy};

/// The first is backed up, and node 0 is the last node of the second.
const BOTH_WAYS: [Layout; 2] = [Layout::OneShard, Layout::Nodes];

/// Copies what node 0 has of a partition's group.
fn copy_beside(cluster: &mut Cluster, partition: Partition) -> GroupCopy {
    cluster.run_ms(20);
    cluster.copy_group(0, cluster.group_of(partition))
}

/// Goes on with node 0 alone, of which these groups are older than the others.
fn restore(cluster: &mut Cluster, older: impl IntoIterator<Item = GroupCopy>) {
    cluster.run_ms(20);
    (0..cluster.node_count()).for_each(|node| cluster.kill(node));
    older.into_iter().for_each(|copy| cluster.put_group_back(0, copy));
    let alone =
        if cluster.node_count() == 1 { cluster.restore_copy(0) } else { cluster.leave_alone(0) };
    alone.expect("it has the catalog");
    cluster.restart(0);
    cluster.elect();
}

/// The committed offset of a consumer group, and whether another one is staged.
fn offset_of(cluster: &Cluster, group: &str, (topic, number): Partition) -> (Option<i64>, bool) {
    let catalog = cluster.catalog();
    let groups = cluster.shard(0).expect("it runs").groups();
    let key =
        catalog.topic(topic.as_bytes()).expect("a topic").partitions[number as usize].first_key;
    let store = &groups.get(catalog.coordinator_of(group)).unwrap().log.stores.consumer_groups;
    let offset = store.group(group).and_then(|group| group.offsets.get(&key));
    (offset.map(|it| it.offset), store.staged_bytes() > 0)
}

#[test]
fn a_coordinator_that_is_behind_gives_out_no_epoch_that_a_partition_has_seen() {
    for (layout, level) in
        BOTH_WAYS.into_iter().flat_map(|it| [(it, FeatureLevel::FLOOR), (it, FeatureLevel::NEWEST)])
    {
        let cluster =
            &mut layout.start_with(|it| (it.formed_level, it.marked_level) = (level, level));
        let mut old = Producer::start(cluster, Protocol::V2);
        let coordinator = copy_beside(cluster, NEAR);
        for _ in 0..3 {
            old.send(cluster, FAR, "old");
            old.commit(cluster);
        }
        restore(cluster, [coordinator]);
        let mut new = Producer::start(cluster, Protocol::V2);
        for _ in 0..3 {
            new.send(cluster, FAR, "new");
            new.commit(cluster);
        }
        assert_eq!(cluster.committed(FAR), ["old", "old", "old", "new", "new", "new"]);
        assert_eq!(cluster.catalog().level(), level);
    }
}

#[test]
fn a_new_commit_does_not_commit_what_an_earlier_producer_has_aborted() {
    in_each(&BOTH_WAYS, |cluster, mut old| {
        let coordinator = copy_beside(cluster, NEAR);
        let readers = cluster.id_beside(FAR, "readers");
        old.send(cluster, FAR, "aborted");
        assert_eq!(old.try_stage(cluster, &old.offset_request(&readers, FAR, 1)), Ok(()));
        let member = copy_beside(cluster, FAR);
        old.abort(cluster);
        restore(cluster, [coordinator, member]);
        let mut new = Producer::start(cluster, Protocol::V1);
        new.try_add(cluster, &[FAR]).expect("it is added");
        new.send(cluster, NEAR, "new");
        new.commit(cluster);
        assert_eq!(cluster.written(FAR), ["aborted", ABORT]);
        assert_eq!(offset_of(cluster, &readers, FAR), (None, false));
    });
}

#[test]
fn an_open_transaction_is_aborted_at_once_and_its_producer_is_fenced() {
    in_each(&BOTH_WAYS, |cluster, mut old| {
        assert_eq!(ALL.map(|to| old.send(cluster, to, "a")), [0; 3]);
        let member = copy_beside(cluster, FAR);
        old.send(cluster, FAR, "only the lost journal has this");
        restore(cluster, [member]);
        assert_eq!(ALL.map(|of| cluster.written(of)), [["a", ABORT]; 3]);
        let unknown = ErrorCode::INVALID_PRODUCER_ID_MAPPING;
        assert_eq!(old.try_end(cluster, true), Err(unknown));
        assert_eq!(old.try_send(cluster, FAR, "b"), Err(unknown));
        assert_eq!(old.try_init(cluster), Err(ErrorCode::PRODUCER_FENCED));
    });
}

#[test]
fn a_commit_that_any_journal_knows_of_is_completed() {
    for behind in [[NEAR, FAR], [FAR, THIRD]] {
        in_each(&BOTH_WAYS, |cluster, mut producer| {
            let readers = cluster.id_beside(FAR, "readers");
            assert_eq!(ALL.map(|to| producer.send(cluster, to, "a")), [0; 3]);
            let offset = producer.offset_request(&readers, FAR, 1);
            assert_eq!(producer.try_stage(cluster, &offset), Ok(()));
            let older = behind.map(|partition| copy_beside(cluster, partition));
            producer.commit(cluster);
            // The state of the id has no trace of the commit after this.
            Producer::start(cluster, producer.protocol);
            restore(cluster, older);
            assert_eq!(ALL.map(|of| cluster.written(of)), [["a", COMMIT]; 3]);
            assert_eq!(offset_of(cluster, &readers, FAR), (Some(1), false));
        });
    }
}

#[test]
fn an_id_that_its_coordinator_does_not_know_yet_starts_after_its_transaction_has_ended() {
    for layout in BOTH_WAYS {
        let cluster = &mut layout.start();
        let coordinator = copy_beside(cluster, NEAR);
        Producer::start(cluster, Protocol::V2).send(cluster, FAR, "orphan");
        restore(cluster, [coordinator]);
        Producer::start(cluster, Protocol::V2);
        assert_eq!(cluster.written(FAR), ["orphan", ABORT]);
    }
}

#[test]
fn a_catalog_that_is_behind_gives_out_no_producer_id_and_no_partition_key_twice() {
    for layout in BOTH_WAYS {
        let cluster = &mut layout.start();
        let catalog = copy_beside(cluster, THIRD);
        let readers = cluster.id_beside(FAR, "readers");
        // No catalog has given out the second one.
        for id in [1 << 53, i64::MAX] {
            let producer = record_batch::BatchProducer { id, epoch: 0, base_sequence: 0 };
            let node = cluster.leader_of(FAR);
            let mut request = produce_request(producer, b"a", "t", -1);
            request.topic_data[0].partition_data[0].index = FAR.1;
            produced(&cluster.call(node, 11, &request)).expect("it is taken");
        }
        cluster.create_topic_at(0, "lost", 1);
        cluster.run_ms(20);
        let mut producer = Producer::start(cluster, Protocol::V2);
        let offset = producer.offset_request(&readers, ("lost", 0), 5);
        assert_eq!(producer.try_stage(cluster, &offset), Ok(()));
        producer.commit(cluster);
        restore(cluster, [catalog]);
        let idempotent = InitProducerIdRequest::default().with_transactional_id(None);
        let id = cluster.call(0, 4, &idempotent).producer_id.0;
        assert!((1..1 << 35).contains(&(id - (1 << 53))), "{id}");
        cluster.create_topic_at(0, "new", 1);
        assert_eq!(offset_of(cluster, &readers, ("new", 0)), (None, false));
    }
}

#[test]
fn a_catalog_that_is_behind_a_deletion_brings_back_no_transaction_without_a_marker() {
    for commits_again in [false, true] {
        in_each(&BOTH_WAYS, |cluster, mut producer| {
            cluster.create_topic_at(0, "doomed", 3);
            let catalog = copy_beside(cluster, THIRD);
            let mut all = (0..3).map(|number| ("doomed", number));
            let doomed = all.find(|it| cluster.group_of(*it) == cluster.group_of(FAR)).unwrap();
            assert_eq!([doomed, FAR].map(|to| producer.send(cluster, to, "a")), [0; 2]);
            cluster.purge_topic(0, "doomed");
            cluster.run_ms(20);
            producer.abort(cluster);
            let mut older = vec![catalog];
            if commits_again {
                producer.send(cluster, FAR, "b");
                older.push(copy_beside(cluster, FAR));
                producer.commit(cluster);
            }
            restore(cluster, older);
            assert_eq!(cluster.ends(doomed), (0, 0));
            assert_eq!(cluster.written(FAR)[..2], ["a", ABORT]);
            assert_eq!(cluster.committed(FAR).len(), usize::from(commits_again));
        });
    }
}

#[test]
fn the_fence_lasts_through_a_restart_a_second_restore_and_a_move_to_a_new_node() {
    let cluster = &mut Layout::OneShard.start();
    let mut old = Producer::start(cluster, Protocol::V1);
    old.send(cluster, FAR, "a");
    let member = copy_beside(cluster, FAR);
    old.commit(cluster);
    cluster.kill(0);
    cluster.put_group_back(0, member);
    // A backup does this, and so does the first start on it.
    for _ in 0..2 {
        cluster.restore_copy(0).expect("it has the catalog");
    }
    cluster.restart(0);
    cluster.elect();
    cluster.restart_all();
    assert_eq!(cluster.written(FAR), ["a", COMMIT]);
    let add = Change::Add { node: NodeId(1), host: "1".into(), port: 9092 };
    assert_eq!(cluster.change(0, add), Ok(()));
    cluster.join(1);
    cluster.until(30_000, |cluster| cluster.groups_of(1) == 3);
    cluster.assert_replicas_agree();
    assert!(old.try_send(cluster, NEAR, "late").is_err());
    assert_eq!(cluster.written(NEAR), NOTHING);
}

//! Tests what commits and aborts write, and how many entries and how much time they take.

use kafka_protocol::messages::ProduceRequest;

use hutong_testkit::requests::delete_topics;
use hutong_testkit::transactions::{
    ABORT, ALL, COMMIT, FAR, LAYOUTS, Layout, NEAR, Partition, Protocol, THIRD, in_each, produced,
    record,
};

#[test]
fn all_partitions_get_the_same_outcome() {
    in_each(&LAYOUTS, |cluster, mut producer| {
        assert_eq!(ALL.map(|to| producer.send(cluster, to, "a")), [0; 3]);
        assert_eq!(ALL.map(|of| cluster.ends(of)), [(0, 1); 3]);
        producer.commit(cluster);
        assert_eq!(ALL.map(|to| producer.send(cluster, to, "b")), [2; 3]);
        producer.abort(cluster);
        for partition in ALL {
            assert_eq!(cluster.written(partition), ["a", COMMIT, "b", ABORT]);
            assert_eq!(cluster.committed(partition), ["a"]);
            assert_eq!(cluster.ends(partition), (4, 4));
        }
        cluster.assert_replicas_agree();
    });
}

#[test]
fn a_transaction_over_a_hundred_partitions_ends_in_one_entry_of_each_group() {
    in_each(&[Layout::OneGroup, Layout::Shards], |cluster, mut producer| {
        let count = 100 * cluster.catalog().groups() as i32;
        cluster.create_topic_at(0, "wide", count);
        let wide = (0..count).map(|number| ("wide", number));
        let wide: Vec<Partition> =
            wide.filter(|it| cluster.group_of(*it) == cluster.group_of(FAR)).collect();
        assert_eq!(wide.len(), 100);
        producer.try_add(cluster, &wide).expect("they are added");
        let request = producer.produce_request(cluster, &wide, &[record("a")]);
        let node = cluster.leader_of(FAR);
        cluster.call(node, producer.protocol.version::<ProduceRequest>(), &request);
        let before = [NEAR, FAR].map(|of| cluster.entries(of));
        producer.commit(cluster);
        assert_eq!([NEAR, FAR].map(|of| cluster.entries(of) - 1), before);
        for partition in wide {
            assert_eq!(cluster.written(partition), ["a", COMMIT]);
        }
    });
}

/// The rig's time counts messages and disk writes, so a wait for any timer would show.
#[test]
fn trap_10_the_next_transaction_is_neither_refused_nor_left_to_a_timer() {
    in_each(&LAYOUTS, |cluster, mut producer| {
        let mut expected = Vec::new();
        for number in 0..30 {
            let began = cluster.now_ms();
            let commit = number % 3 > 0;
            assert_eq!(producer.send(cluster, FAR, &number.to_string()), 2 * number);
            assert_eq!(producer.try_end(cluster, commit), Ok(()));
            let steps = cluster.now_ms() - began;
            assert!(steps < 25, "transaction {number} took {steps} steps");
            expected.extend(commit.then(|| number.to_string()));
        }
        cluster.run_ms(20);
        assert_eq!(cluster.committed(FAR), expected);
    });
}

#[test]
fn trap_18_a_partition_without_records_gets_no_marker() {
    in_each(&LAYOUTS, |cluster, mut producer| {
        for commit in [false, true] {
            producer.try_add(cluster, &ALL).expect("they are added");
            if producer.protocol == Protocol::V2 {
                // This batch adds its partition, and is refused after that.
                producer.sequences.insert(FAR, 7);
                assert!(producer.try_send(cluster, FAR, "out of order").is_err());
            }
            producer.send(cluster, THIRD, "a");
            assert_eq!(producer.try_end(cluster, commit), Ok(()));
        }
        cluster.run_ms(20);
        assert_eq!(cluster.written(THIRD), ["a", ABORT, "a", COMMIT]);
        assert_eq!([NEAR, FAR].map(|of| cluster.ends(of)), [(0, 0); 2]);
    });
}

#[test]
fn trap_29_a_deleted_topic_keeps_no_transaction_from_ending() {
    in_each(&LAYOUTS, |cluster, mut producer| {
        let doomed = [0, 1, 2].map(|number| ("doomed", number));
        cluster.create_topic_at(0, "doomed", 3);
        cluster.run_ms(10);
        assert_eq!(doomed.map(|to| producer.send(cluster, to, "gone")), [0; 3]);
        producer.send(cluster, FAR, "a");
        let delete = delete_topics(5, &["doomed"]);
        assert_eq!(cluster.call(0, 5, &delete).responses[0].error_code, 0);
        // The new topic has nothing to do with the transaction.
        cluster.create_topic_at(0, "doomed", 3);
        producer.commit(cluster);
        assert_eq!(cluster.committed(FAR), ["a"]);
        assert_eq!(producer.try_init(cluster), Ok(()), "all members have confirmed");
        cluster.restart_all();
        assert_eq!(cluster.committed(FAR), ["a"]);
        assert_eq!(doomed.map(|of| cluster.ends(of)), [(0, 0); 3]);
    });
}

#[test]
fn trap_30_a_transactional_batch_is_answered_only_when_it_is_durable() {
    in_each(&[Layout::OneShard, Layout::Replicated], |cluster, mut producer| {
        cluster.set(Some("t"), "hutong.acks.all", "received").expect("a setting");
        producer.send(cluster, FAR, "a");
        for acks in [-1, 1, 2] {
            cluster.stall_everywhere(Some(FAR));
            let request = producer.produce_request(cluster, &[FAR], &[record("b")]).with_acks(acks);
            let node = cluster.leader_of(FAR);
            let version = producer.protocol.version::<ProduceRequest>();
            let calls = [(); 2].map(|()| cluster.send(node, version, &request));
            for call in &calls {
                assert_eq!(call.within(cluster, 100), None, "acks={acks}");
            }
            cluster.stall_everywhere(None);
            let offset = producer.send(cluster, FAR, "b");
            assert_eq!(calls.map(|call| produced(&call.answer(cluster))), [Ok(offset); 2]);
        }
        assert_eq!(producer.try_end(cluster, true), Ok(()));
        cluster.restart_all();
        cluster.until(1000, |cluster| cluster.committed(FAR) == ["a", "b", "b", "b"]);
    });
}

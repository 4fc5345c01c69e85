//! Tests transactions that take too long, and transactional ids that are unused or too many.

use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::limits::TRANSACTIONAL_IDS_MAX;
use hutong_testkit::Cluster;
use hutong_testkit::transactions::{
    ABORT, ALL, COMMIT, COORDINATOR, FAR, LAYOUTS, Layout, MEMBER, NEAR, Producer, Protocol,
    in_each,
};

fn set_timeout(cluster: &mut Cluster, producer: &mut Producer, timeout_ms: i32) {
    producer.timeout_ms = timeout_ms;
    producer.try_init(cluster).expect("a new epoch");
}

#[test]
fn a_transaction_is_aborted_at_its_time_out_and_its_producer_may_recover() {
    in_each(&LAYOUTS, |cluster, mut producer| {
        set_timeout(cluster, &mut producer, 2000);
        // The time counts from the first partition, not from the epoch or the last partition.
        for to in ALL {
            cluster.run_ms(900);
            producer.send(cluster, to, "a");
        }
        assert_eq!(ALL.map(|of| cluster.ends(of)), [(0, 1); 3]);
        cluster.until(1300, Cluster::is_stable);
        assert_eq!(producer.try_send(cluster, FAR, "b"), Err(ErrorCode::INVALID_PRODUCER_EPOCH));
        assert_eq!(producer.try_end(cluster, true), Err(ErrorCode::PRODUCER_FENCED));
        match producer.protocol {
            Protocol::V1 => assert_eq!(producer.try_init(cluster), Ok(())),
            Protocol::V2 => producer.abort(cluster),
        }
        producer.send(cluster, FAR, "c");
        producer.commit(cluster);
        assert_eq!(cluster.written(FAR), ["a", ABORT, "c", COMMIT]);
    });
}

#[test]
fn the_time_out_of_one_transaction_does_not_end_a_later_one() {
    in_each(&[Layout::OneShard], |cluster, mut producer| {
        set_timeout(cluster, &mut producer, 1000);
        for _ in 0..5 {
            producer.send(cluster, FAR, "a");
            cluster.run_ms(800);
            producer.commit(cluster);
        }
        assert_eq!(cluster.committed(FAR), ["a"; 5]);
    });
}

#[test]
fn trap_28_a_clock_that_is_set_forward_ends_no_transaction() {
    in_each(&[Layout::Nodes], |cluster, mut producer| {
        producer.send(cluster, FAR, "a");
        (0..3).for_each(|node| cluster.set_ahead(node, 1));
        cluster.run_ms(5000);
        // A new leader has only the time of day to go by, but it leaves the client some time.
        cluster.kill(COORDINATOR);
        cluster.elect();
        cluster.run_ms(2000);
        producer.commit(cluster);
        assert_eq!(cluster.committed(FAR), ["a"]);
    });
}

#[test]
fn trap_28_a_clock_that_is_set_back_keeps_no_transaction_open() {
    in_each(&[Layout::OneShard], |cluster, mut producer| {
        set_timeout(cluster, &mut producer, 2000);
        producer.send(cluster, FAR, "a");
        cluster.set_ahead(0, -1);
        cluster.restart_all();
        cluster.until(3500, Cluster::is_stable);
    });
}

#[test]
fn trap_28_a_new_leader_every_second_keeps_no_transaction_open() {
    in_each(&[Layout::OneShard], |cluster, mut producer| {
        set_timeout(cluster, &mut producer, 4000);
        producer.send(cluster, FAR, "a");
        for second in 0..10 {
            assert!(second > 3 || !cluster.is_stable(), "aborted after {second} s");
            cluster.restart_all();
            cluster.run_ms(900);
        }
        assert_eq!(cluster.written(FAR), ["a", ABORT]);
    });
}

/// Lets time pass in steps, so that each periodic check has its turns.
fn pass_minutes(cluster: &mut Cluster, minutes: u64) {
    for _ in 0..minutes * 6 {
        cluster.skip_ms(10_000);
        cluster.run_ms(10);
    }
}

#[test]
fn an_id_expires_a_week_after_its_last_use() {
    in_each(&[Layout::OneShard], |cluster, mut producer| {
        for _ in 0..2 {
            cluster.pass_days(6);
            pass_minutes(cluster, 11);
            producer.send(cluster, FAR, "a");
            producer.commit(cluster);
        }
        cluster.pass_days(6);
        cluster.restart_all();
        cluster.pass_days(2);
        pass_minutes(cluster, 11);
        cluster.restart_all();
        let unknown = Err(ErrorCode::INVALID_PRODUCER_ID_MAPPING);
        assert_eq!(producer.try_send(cluster, FAR, "b"), unknown);
        let expired = producer.id;
        assert_eq!(producer.try_init(cluster), Ok(()));
        assert_ne!(producer.id, expired);
        assert_eq!(producer.send(cluster, FAR, "c"), 4);
    });
}

#[test]
fn an_id_does_not_expire_while_the_clocks_disagree() {
    let cluster = &mut Layout::Nodes.start();
    let producer = Producer::start(cluster, Protocol::V2);
    cluster.set(None, "transactional.id.expiration.ms", "30000").expect("a setting");
    for (days_apart, expected) in
        [(10, ErrorCode::NONE), (0, ErrorCode::TRANSACTIONAL_ID_NOT_FOUND)]
    {
        (0..3).for_each(|node| cluster.set_ahead(node, node as i64 * days_apart));
        cluster.run_coarsely_ms(130_000);
        assert_eq!(ErrorCode(cluster.describe(&producer.name).error_code), expected);
    }
}

#[test]
fn an_id_does_not_expire_while_its_transaction_is_open_or_unconfirmed() {
    in_each(&[Layout::Shards], |cluster, mut producer| {
        cluster.set(None, "transactional.id.expiration.ms", "60000").expect("a setting");
        set_timeout(cluster, &mut producer, 600_000);
        producer.send(cluster, FAR, "a");
        pass_minutes(cluster, 5);
        cluster.mute(COORDINATOR);
        producer.commit(cluster);
        // The member now finds the transaction overdue, and asks the coordinator about it.
        pass_minutes(cluster, 30);
        cluster.unmute(COORDINATOR);
        pass_minutes(cluster, 5);
        assert_eq!(cluster.written(FAR), ["a", COMMIT]);
        let code = ErrorCode(cluster.describe(&producer.name).error_code);
        assert_eq!(code, ErrorCode::TRANSACTIONAL_ID_NOT_FOUND);
    });
}

#[test]
#[ignore = "100,000 transactional ids"]
fn trap_23_at_the_limit_the_new_id_is_refused_and_no_old_one_is_evicted() {
    let cluster = &mut Layout::OneGroup.start();
    let mut oldest = Producer::start(cluster, Protocol::V2);
    oldest.send(cluster, NEAR, "a");
    let connections = [(); 100].map(|()| cluster.new_connection(0));
    let mut refused = Vec::new();
    for round in 0..TRANSACTIONAL_IDS_MAX / connections.len() {
        let calls = connections.map(|connection| {
            let producer = Producer::new(&format!("{round}-{connection}"), Protocol::V2);
            cluster.send_on(connection, 5, &producer.init_request())
        });
        let codes = calls.map(|call| ErrorCode(call.answer(cluster).error_code));
        refused.extend(codes.into_iter().filter(|code| !code.is_none()));
    }
    assert_eq!(refused, [ErrorCode::POLICY_VIOLATION]);
    cluster.stop(0);
    cluster.restart(0);
    let mut newest = Producer::new("one more", Protocol::V2);
    assert_eq!(newest.try_init(cluster), Err(ErrorCode::POLICY_VIOLATION));
    oldest.commit(cluster);
    assert_eq!(oldest.try_init(cluster), Ok(()));
    assert_eq!(cluster.committed(NEAR), ["a"]);
    cluster.pass_days(8);
    pass_minutes(cluster, 11);
    assert_eq!(newest.try_init(cluster), Ok(()));
}

#[test]
fn the_numbers_show_a_transaction_that_hangs_because_its_coordinator_is_not_heard() {
    in_each(&[Layout::Shards], |cluster, mut producer| {
        let numbers = |cluster: &Cluster| {
            let [coordinator, member] = [COORDINATOR, MEMBER].map(|shard| {
                let group = cluster.shard(shard).expect("it runs").groups().iter().next();
                group.expect("a group").log.transaction_numbers(cluster.clocks().wallclock)
            });
            [
                coordinator.open,
                coordinator.timed_out,
                coordinator.unconfirmed,
                member.hanging,
                member.aborted_kept,
            ]
        };
        producer.send(cluster, FAR, "a");
        assert_eq!(numbers(cluster), [1, 0, 0, 0, 0]);
        cluster.mute(COORDINATOR);
        pass_minutes(cluster, 2);
        assert_eq!(numbers(cluster), [0, 1, 1, 1, 0]);
        cluster.unmute(COORDINATOR);
        pass_minutes(cluster, 1);
        assert_eq!(numbers(cluster), [0, 1, 0, 0, 1]);
    });
}

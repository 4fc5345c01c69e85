//! Tests requests of clients and messages between groups that come late, twice or never.

use kafka_protocol::messages::EndTxnRequest;

use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_testkit::transactions::{
    ABORT, COMMIT, COORDINATOR, FAR, LAYOUTS, Layout, MEMBER, NEAR, NOTHING, Producer, Protocol,
    THIRD, in_each, produced, record,
};

#[test]
fn trap_01_a_late_end_does_not_end_the_next_transaction() {
    in_each(&LAYOUTS, |cluster, mut producer| {
        let coordinator = cluster.leader_of(NEAR);
        for commit in [true, false] {
            producer.send(cluster, FAR, "a");
            let slow = cluster.new_connection(coordinator);
            let late = producer.end_request(commit);
            assert_eq!(producer.try_end(cluster, commit), Ok(()));
            producer.send(cluster, FAR, "b");
            let version = producer.protocol.version::<EndTxnRequest>();
            let answer = cluster.send_on(slow, version, &late).within(cluster, 50);
            let code = answer.map(|answer| ErrorCode(answer.error_code));
            match producer.protocol {
                Protocol::V1 => {
                    assert!(code.is_none() && cluster.hung_up(slow), "{code:?}")
                }
                Protocol::V2 => assert_eq!(code, Some(ErrorCode::PRODUCER_FENCED)),
            }
            assert_eq!(producer.try_end(cluster, !commit), Ok(()));
        }
        cluster.run_ms(20);
        assert_eq!(cluster.written(FAR), ["a", COMMIT, "b", ABORT, "a", ABORT, "b", COMMIT]);
    });
}

#[test]
fn trap_01_a_late_add_begins_no_transaction() {
    let cluster = &mut Layout::Shards.start();
    let mut producer = Producer::start(cluster, Protocol::V1);
    let slow = [(); 2].map(|()| cluster.new_connection(COORDINATOR));
    producer.send(cluster, FAR, "a");
    producer.commit(cluster);
    cluster.send_on(slow[0], 3, &producer.add_request(&[FAR]));
    cluster.send_on(slow[1], 3, &producer.add_offsets_request("readers"));
    cluster.run_ms(20);
    assert_eq!(slow.map(|connection| cluster.hung_up(connection)), [true; 2]);
    assert_eq!(cluster.state_of(&producer), "CompleteCommit");
}

#[test]
fn trap_01_a_late_end_is_refused_by_a_leader_that_was_away_meanwhile() {
    let cluster = &mut Layout::Nodes.start();
    let mut producer = Producer::start(cluster, Protocol::V1);
    producer.send(cluster, FAR, "a");
    // The client has given up two attempts.
    let slow = [(); 2].map(|()| cluster.new_connection(COORDINATOR));
    cluster.hand_over(NEAR, 0);
    producer.commit(cluster);
    producer.send(cluster, FAR, "b");
    cluster.hand_over(NEAR, COORDINATOR);
    for connection in slow {
        cluster.send_on(connection, 3, &producer.end_request(true));
        cluster.run_ms(20);
    }
    producer.abort(cluster);
    assert_eq!(cluster.written(FAR), ["a", COMMIT, "b", ABORT]);
}

#[test]
fn a_client_may_end_an_inherited_transaction_over_its_old_connection() {
    let cluster = &mut Layout::Nodes.start();
    let mut producer = Producer::start(cluster, Protocol::V1);
    let old = cluster.new_connection(0);
    producer.send(cluster, FAR, "a");
    cluster.hand_over(NEAR, 0);
    for expected in [ErrorCode::COORDINATOR_LOAD_IN_PROGRESS, ErrorCode::NONE] {
        let answer = cluster.send_on(old, 3, &producer.end_request(true)).answer(cluster);
        assert_eq!(ErrorCode(answer.error_code), expected);
    }
}

#[test]
fn trap_02_an_outcome_that_comes_again_leaves_the_next_transaction_open() {
    in_each(&[Layout::Shards], |cluster, mut producer| {
        producer.send(cluster, FAR, "a");
        cluster.mute(COORDINATOR);
        producer.commit(cluster);
        let outcome = cluster.unmute(COORDINATOR);
        assert_eq!(cluster.ends(FAR), (0, 1));
        outcome.deliver(cluster);
        producer.send(cluster, FAR, "b");
        outcome.deliver(cluster);
        assert_eq!(cluster.ends(FAR), (2, 3));
        producer.send(cluster, FAR, "c");
        producer.abort(cluster);
        assert_eq!(cluster.written(FAR), ["a", COMMIT, "b", "c", ABORT]);
    });
}

#[test]
fn trap_02_an_old_confirmation_does_not_count_for_the_next_outcome() {
    in_each(&[Layout::Shards], |cluster, mut producer| {
        producer.send(cluster, FAR, "a");
        cluster.mute(MEMBER);
        producer.commit(cluster);
        let confirmation = cluster.unmute(MEMBER);
        producer.send(cluster, FAR, "b");
        cluster.mute(COORDINATOR);
        producer.commit(cluster);
        confirmation.deliver(cluster);
        assert!(!confirmation.is_empty() && !cluster.unmute(COORDINATOR).is_empty());
        cluster.until(1000, |cluster| cluster.committed(FAR) == ["a", "b"]);
    });
}

#[test]
fn trap_04_a_lost_confirmation_is_given_again() {
    in_each(&[Layout::Shards], |cluster, mut producer| {
        producer.send(cluster, FAR, "a");
        cluster.mute(MEMBER);
        producer.commit(cluster);
        let init = producer.ask_coordinator(cluster, &producer.init_request());
        assert_eq!(init.within(cluster, 1000), None, "a new epoch waits for all members");
        cluster.unmute(MEMBER);
        assert_eq!(init.within(cluster, 1000).map(|answer| answer.error_code), Some(0));
        assert_eq!(cluster.written(FAR), ["a", COMMIT]);
    });
}

#[test]
fn trap_13_an_outcome_is_written_once_however_often_it_comes() {
    in_each(&[Layout::Shards], |cluster, mut producer| {
        for commit in [true, false] {
            producer.send(cluster, FAR, "a");
            cluster.mute(COORDINATOR);
            assert_eq!(producer.try_end(cluster, commit), Ok(()));
            cluster.run_ms(600);
            let outcomes = cluster.unmute(COORDINATOR);
            for stalled in [Some(FAR), Some(FAR), None, None] {
                cluster.stall_everywhere(stalled);
                outcomes.deliver(cluster);
            }
        }
        assert_eq!(cluster.written(FAR), ["a", COMMIT, "a", ABORT]);
        cluster.mute(COORDINATOR);
        cluster.run_ms(1000);
        assert!(cluster.unmute(COORDINATOR).is_empty(), "the home has stopped sending");
    });
}

#[test]
fn trap_12_a_batch_after_the_end_opens_no_transaction() {
    in_each(&LAYOUTS, |cluster, mut producer| {
        producer.try_add(cluster, &[THIRD]).expect("it is added");
        assert_eq!([NEAR, FAR].map(|to| producer.send(cluster, to, "a")), [0; 2]);
        let mut late = producer.clone();
        producer.abort(cluster);
        let refused = match producer.protocol {
            Protocol::V1 => ErrorCode::INVALID_TXN_STATE,
            Protocol::V2 => ErrorCode::INVALID_PRODUCER_EPOCH,
        };
        for (to, end) in [(NEAR, 2), (FAR, 2), (THIRD, 0)] {
            assert_eq!(late.try_send(cluster, to, "late"), Err(refused), "{to:?}");
            assert_eq!(cluster.ends(to), (end, end));
        }
    });
}

#[test]
fn trap_12_a_batch_that_races_with_the_abort_never_stands_behind_the_marker() {
    in_each(&LAYOUTS, |cluster, mut producer| {
        for (lead, is_first) in (-8..8_i64).flat_map(|lead| [(lead, true), (lead, false)]) {
            producer.try_add(cluster, &[FAR]).expect("it is added");
            producer.send(cluster, if is_first { NEAR } else { FAR }, "a");
            let abort = producer.end_request(false);
            let end = (lead < 0).then(|| producer.ask_coordinator(cluster, &abort));
            cluster.run_ms((-1 - lead).max(0) as u64);
            let batch = producer.begin_send(cluster, FAR, &[record("racing")]);
            cluster.run_ms(lead.max(0) as u64);
            let end = end.unwrap_or_else(|| producer.ask_coordinator(cluster, &abort));
            assert_eq!(end.answer(cluster).error_code, 0);
            batch.within(cluster, 1000).expect("the batch is answered");
            cluster.run_ms(20);
            assert!(cluster.is_stable(), "the batch was {lead} ms ahead");
            producer = Producer::start(cluster, producer.protocol);
        }
        assert_eq!(cluster.committed(FAR), NOTHING);
    });
}

#[test]
fn trap_12_a_permission_that_the_outcome_has_overtaken_opens_no_transaction() {
    in_each(&[Layout::Shards], |cluster, mut producer| {
        cluster.mute(COORDINATOR);
        producer.try_add(cluster, &[FAR]).expect("it is added");
        let mut late = producer.clone();
        let batch = late.begin_send(cluster, FAR, &[record("late")]);
        assert_eq!(batch.within(cluster, 20), None);
        let permission = cluster.unmute(COORDINATOR);
        producer.abort(cluster);
        permission.deliver(cluster);
        assert!(produced(&batch.answer(cluster)).is_err());
        // Now it arrives while the member waits for the answer to another question.
        cluster.mute(COORDINATOR);
        let batch = late.begin_send(cluster, FAR, &[record("late")]);
        cluster.run_ms(20);
        permission.deliver(cluster);
        cluster.unmute(COORDINATOR);
        assert!(produced(&batch.answer(cluster)).is_err());
        assert!(late.try_send(cluster, FAR, "late").is_err());
        assert_eq!(cluster.ends(FAR), (0, 0));
    });
}

#[test]
fn the_next_transaction_stands_behind_a_marker_whose_outcome_was_lost() {
    in_each(&[Layout::Shards], |cluster, mut producer| {
        producer.send(cluster, FAR, "a");
        cluster.mute(COORDINATOR);
        producer.abort(cluster);
        assert!(!cluster.unmute(COORDINATOR).is_empty());
        producer.send(cluster, FAR, "b");
        producer.commit(cluster);
        assert_eq!(cluster.written(FAR), ["a", ABORT, "b", COMMIT]);
    });
}

#[test]
fn a_member_that_cannot_write_holds_up_only_its_own_partitions() {
    in_each(&[Layout::Shards], |cluster, mut producer| {
        producer.send(cluster, FAR, "a");
        cluster.stall_everywhere(Some(FAR));
        for _ in 0..20 {
            producer.send(cluster, THIRD, "b");
            producer.commit(cluster);
        }
        assert_eq!(cluster.committed(THIRD), ["b"; 20]);
        let busy = Err(ErrorCode::CONCURRENT_TRANSACTIONS);
        match producer.protocol {
            Protocol::V1 => assert_eq!(producer.try_add(cluster, &[FAR]), busy),
            Protocol::V2 => assert_eq!(producer.try_init(cluster), busy),
        }
        cluster.stall_everywhere(None);
        assert_eq!(producer.try_init(cluster), Ok(()));
        assert_eq!(cluster.written(FAR), ["a", COMMIT]);
    });
}

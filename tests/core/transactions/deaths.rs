//! Tests transactions whose coordinator or member loses its leader.

use kafka_protocol::messages::EndTxnRequest;

use hutong_core::shard::input::{Input, IoFailure};
use hutong_core::shard::output::Output;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_testkit::requests::metadata;
use hutong_testkit::transactions::{
    ABORT, ALL, COMMIT, COORDINATOR, FAR, Isolation, LAYOUTS, Layout, MEMBER, NEAR, NOTHING,
    Producer, Protocol, THIRD, in_each, produced, record,
};
use hutong_testkit::{Cluster, PATIENCE_MS};

/// Whether a client asks again, because it has no answer or this one.
fn is_retried(code: Option<i16>) -> bool {
    let retried = [
        ErrorCode::NOT_COORDINATOR,
        ErrorCode::COORDINATOR_NOT_AVAILABLE,
        ErrorCode::COORDINATOR_LOAD_IN_PROGRESS,
    ];
    code.is_none_or(|code| retried.contains(&ErrorCode(code)))
}

#[test]
fn trap_03_a_new_leader_gives_a_repeated_end_the_same_answer() {
    for (commit, marker) in [(true, COMMIT), (false, ABORT)] {
        in_each(&[Layout::Nodes], |cluster, mut producer| {
            producer.send(cluster, FAR, "a");
            let request = producer.end_request(commit);
            let lost = producer.ask_coordinator(cluster, &request).answer(cluster);
            assert_eq!(lost.error_code, 0);
            cluster.kill(COORDINATOR);
            assert_eq!(producer.ask_coordinator(cluster, &request).answer(cluster), lost);
            assert_eq!(producer.try_end(cluster, !commit), Err(ErrorCode::INVALID_TXN_STATE));
            cluster.until(1000, |cluster| cluster.written(FAR) == ["a", marker]);
        });
    }
}

#[test]
fn the_coordinator_dies_before_an_enrolment_is_durable() {
    let cluster = &mut Layout::Nodes.start();
    let mut producer = Producer::start(cluster, Protocol::V2);
    cluster.stall_everywhere(Some(NEAR));
    let batch = producer.begin_send(cluster, FAR, &[record("a")]);
    assert_eq!(batch.within(cluster, 100), None);
    cluster.kill(COORDINATOR);
    cluster.stall_everywhere(None);
    assert_eq!(produced(&batch.answer(cluster)), Ok(0));
    assert_eq!(producer.send(cluster, FAR, "a"), 0, "a duplicate");
    producer.commit(cluster);
    assert_eq!(cluster.written(FAR), ["a", COMMIT]);
}

#[test]
fn trap_05_a_new_coordinator_sends_the_outcomes_that_no_member_has_confirmed() {
    in_each(&[Layout::Nodes], |cluster, mut producer| {
        producer.send(cluster, FAR, "a");
        cluster.pause(MEMBER, true);
        producer.commit(cluster);
        [COORDINATOR, MEMBER].into_iter().for_each(|node| cluster.kill(node));
        cluster.pause(MEMBER, false);
        cluster.restart(MEMBER);
        cluster.elect();
        cluster.until(1000, |cluster| cluster.written(FAR) == ["a", COMMIT]);
    });
}

#[test]
fn the_member_dies_before_or_after_it_has_written_the_outcome() {
    for has_written in [false, true] {
        in_each(&[Layout::Nodes], |cluster, mut producer| {
            producer.send(cluster, FAR, "a");
            // The followers get the entry, but the leader dies before it can confirm it.
            cluster.stall_everywhere(Some(FAR));
            cluster.pause(MEMBER, !has_written);
            producer.commit(cluster);
            cluster.kill(MEMBER);
            cluster.stall_everywhere(None);
            assert_eq!(producer.try_init(cluster), Ok(()), "the next leader confirms");
            assert_eq!(cluster.written(FAR), ["a", COMMIT]);
        });
    }
}

#[test]
fn the_client_dies_and_its_successor_finds_the_transaction_aborted() {
    in_each(&LAYOUTS, |cluster, mut old| {
        assert_eq!(ALL.map(|to| old.send(cluster, to, "old")), [0; 3]);
        let mut new = Producer::start(cluster, old.protocol);
        assert_eq!(ALL.map(|of| cluster.ends(of)), [(2, 2); 3]);
        for to in ALL {
            assert_eq!(old.try_send(cluster, to, "old"), Err(ErrorCode::INVALID_PRODUCER_EPOCH));
            new.send(cluster, to, "new");
            assert_eq!(old.try_send(cluster, to, "old"), Err(ErrorCode::INVALID_PRODUCER_EPOCH));
        }
        assert_eq!(old.try_end(cluster, true), Err(ErrorCode::PRODUCER_FENCED));
        new.commit(cluster);
        assert_eq!(ALL.map(|of| cluster.written(of)), [["old", ABORT, "new", COMMIT]; 3]);
    });
}

#[test]
fn all_nodes_die_with_an_open_transaction_and_again_with_a_decided_one() {
    in_each(&LAYOUTS, |cluster, mut producer| {
        assert_eq!(ALL.map(|to| producer.send(cluster, to, "a")), [0; 3]);
        cluster.restart_all();
        assert_eq!(ALL.map(|of| cluster.ends(of)), [(0, 1); 3]);
        assert_eq!(ALL.map(|to| producer.send(cluster, to, "b")), [1; 3]);
        assert_eq!(producer.try_end(cluster, true), Ok(()));
        cluster.restart_all();
        cluster.until(1000, Cluster::is_stable);
        assert_eq!(ALL.map(|of| cluster.written(of)), [["a", "b", COMMIT]; 3]);
    });
}

/// Kills nodes some milliseconds after a first batch or a commit was sent. Then the client either
/// repeats its request and commits, or is never heard of again.
fn die_within(
    cluster: &mut Cluster,
    protocol: Protocol,
    victims: &[usize],
    step: u64,
    returns: bool,
) {
    eprintln!("{victims:?} die at step {step}, the client returns: {returns}");
    let mut producer = Producer::new(&cluster.id_beside(NEAR, "writer"), protocol);
    producer.timeout_ms = if returns { 60_000 } else { 1000 };
    producer.try_init(cluster).expect("a new epoch");
    let from = [NEAR, FAR].map(|of| (of, cluster.ends(of).1));
    producer.send(cluster, NEAR, "a");
    producer.try_add(cluster, &[FAR]).expect("it is added");
    producer.begin_send(cluster, FAR, &[record("a")]);
    cluster.run_ms(step.min(STEPS / 2));
    let end = step.checked_sub(STEPS / 2).map(|rest| {
        producer.send(cluster, FAR, "a");
        producer
            .ask_coordinator(cluster, &producer.end_request(true))
            .within(cluster, rest)
            .is_some()
    });
    victims.iter().for_each(|node| cluster.kill(*node));
    cluster.run_ms(1000);
    victims.iter().for_each(|node| cluster.restart(*node));
    cluster.run_ms(3000);
    cluster
        .until(30_000, |cluster| ALL.map(|of| cluster.leader_of(of)) == [0, COORDINATOR, MEMBER]);
    if returns {
        if end.is_none() {
            producer.send(cluster, FAR, "a");
        }
        producer.commit(cluster);
    }
    cluster.until(3000, Cluster::is_stable);
    let [near, far] = from.map(|(of, from)| cluster.read(of, from, Isolation::Committed));
    assert_eq!(near, far);
    match (returns, end) {
        (true, _) | (_, Some(true)) => assert_eq!(far, ["a"]),
        (false, None) => assert_eq!(far, NOTHING),
        (false, Some(false)) => {}
    }
    cluster.assert_replicas_agree();
}

/// A first batch and a commit each take less than half of these milliseconds.
const STEPS: u64 = 20;

#[test]
#[ignore = "240 failovers"]
fn trap_05_a_transaction_ends_as_a_whole_whoever_dies_at_whichever_step() {
    for victims in [&[COORDINATOR][..], &[MEMBER], &[0, COORDINATOR, MEMBER]] {
        in_each(&[Layout::Nodes], |cluster, producer| {
            for step in 0..STEPS {
                die_within(cluster, producer.protocol, victims, step, true);
                die_within(cluster, producer.protocol, victims, step, false);
            }
        });
    }
}

#[test]
fn trap_06_a_commit_that_reaches_no_majority_is_neither_answered_nor_told_to_members() {
    in_each(&[Layout::Nodes], |cluster, mut producer| {
        assert_eq!(ALL.map(|to| producer.send(cluster, to, "a")), [0; 3]);
        cluster.stall_everywhere(Some(NEAR));
        let end = producer.ask_coordinator(cluster, &producer.end_request(true));
        assert_eq!(end.within(cluster, 600), None);
        assert_eq!(ALL.map(|of| cluster.ends(of)), [(0, 1); 3]);
        cluster.stall_everywhere(None);
        cluster.restart_all();
        assert_eq!(cluster.leader_of(NEAR), COORDINATOR);

        cluster.cut_off(COORDINATOR, true);
        let ends = [(); 2].map(|()| producer.ask_coordinator(cluster, &producer.end_request(true)));
        for end in ends {
            assert!(is_retried(end.within(cluster, 2000).map(|answer| answer.error_code)));
        }
        cluster.elect();
        producer.abort(cluster);
        // The old leader gives up its entry, and leads again.
        cluster.cut_off(COORDINATOR, false);
        cluster.until(20_000, |cluster| cluster.leader_of(NEAR) == COORDINATOR);
        assert_eq!(ALL.map(|of| cluster.written(of)), [["a", ABORT]; 3]);
        assert_eq!(cluster.state_of(&producer), "CompleteAbort");
        cluster.assert_replicas_agree();
    });
}

/// From its old state, it would call the commit a retry in version 1, and fence it in version 2.
#[test]
fn a_deposed_coordinator_that_does_not_know_it_answers_nothing_final() {
    in_each(&[Layout::Nodes], |cluster, mut producer| {
        producer.send(cluster, FAR, "a");
        producer.commit(cluster);
        cluster.cut_off(COORDINATOR, true);
        cluster.pause(COORDINATOR, true);
        cluster.elect();
        producer.send(cluster, FAR, "b");
        producer.commit(cluster);
        producer.send(cluster, FAR, "c");
        cluster.pause(COORDINATOR, false);
        let version = producer.protocol.version::<EndTxnRequest>();
        let ends =
            [true, false].map(|it| cluster.send(COORDINATOR, version, &producer.end_request(it)));
        let init = cluster.send(COORDINATOR, 4, &producer.init_request());
        assert_eq!(init.within(cluster, 5), None, "it believes that it leads");
        assert!(is_retried(init.within(cluster, 2000).map(|answer| answer.error_code)));
        for end in ends {
            assert!(is_retried(end.within(cluster, 100).map(|answer| answer.error_code)));
        }
        producer.abort(cluster);
        assert_eq!(cluster.committed(FAR), ["a", "b"]);
    });
}

/// The member has nothing to write for the outcome. But a successor of its leader might have.
#[test]
fn a_member_confirms_an_outcome_only_if_a_majority_still_follows_it() {
    let cluster = &mut Layout::Nodes.start();
    let mut producer = Producer::start(cluster, Protocol::V1);
    cluster.stall_everywhere(Some(FAR));
    producer.try_add(cluster, &[FAR, THIRD]).expect("they are added");
    producer.commit(cluster);
    let init = producer.ask_coordinator(cluster, &producer.init_request());
    assert_eq!(init.within(cluster, 1000), None);
    cluster.stall_everywhere(None);
    assert_eq!(init.answer(cluster).error_code, 0);
}

#[test]
fn trap_24_a_commit_on_a_failing_disk_gets_no_answer_that_may_be_wrong() {
    in_each(&[Layout::Shards], |cluster, mut producer| {
        producer.send(cluster, FAR, "a");
        cluster.hang(COORDINATOR, |it| {
            matches!(it, Output::WriteJournal { .. } | Output::Fatal { .. })
        });
        let end = producer.ask_coordinator(cluster, &producer.end_request(true));
        cluster.run_ms(10);
        cluster.skip_ms(PATIENCE_MS);
        assert!(is_retried(end.within(cluster, 100).map(|answer| answer.error_code)));
        let Output::WriteJournal { group, write, .. } = cluster.take_hanging(COORDINATOR).remove(0)
        else {
            panic!("the decision is being written");
        };
        let result = Err(IoFailure::Failed("a bad sector".into()));
        cluster.tell(COORDINATOR, Input::JournalWritten { group, write, result });
        assert!(is_retried(end.within(cluster, 100).map(|answer| answer.error_code)));
        cluster.unmute(COORDINATOR);
        cluster.restart_all();
        assert_eq!(cluster.ends(FAR), (0, 1));
        producer.commit(cluster);
        assert_eq!(cluster.committed(FAR), ["a"]);
    });
}

#[test]
fn trap_26_a_topic_is_known_at_each_moment_of_a_failover() {
    let cluster = &mut Layout::Nodes.start();
    let request = metadata(&["t"]);
    // Node 0 leads the catalog. After its start, it must not answer from an empty one.
    cluster.kill(0);
    for node in [1, 0] {
        let until = cluster.now_ms() + 1500;
        while cluster.now_ms() < until {
            let topic = cluster.call(node, 4, &request).topics.remove(0);
            assert_eq!((topic.error_code, topic.partitions.len()), (0, 3));
        }
        if !cluster.runs(0) {
            cluster.restart(0);
        }
    }
}

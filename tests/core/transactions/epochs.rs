//! Tests how epochs rise, and how the producer id changes before they run out.

use std::collections::BTreeSet;

use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::limits::PRODUCER_EPOCH_MAX;
use hutong_testkit::Cluster;
use hutong_testkit::transactions::{
    ABORT, COMMIT, COORDINATOR, FAR, LAYOUTS, Layout, NEAR, Producer, Protocol, in_each,
};

/// The highest epoch in most of these tests.
const FEW: i16 = 4;

fn with_few_epochs(layout: Layout) -> Cluster {
    layout.start_with(|config| config.producer_epoch_max = FEW)
}

/// Uses a new epoch for each transaction, and aborts every third one.
fn use_up_epochs(cluster: &mut Cluster, protocol: Protocol, transactions: usize, epoch_max: i16) {
    let mut producer = Producer::start(cluster, protocol);
    let mut used = BTreeSet::new();
    let mut expected = Vec::new();
    for number in 0..transactions {
        assert!((0..=epoch_max).contains(&producer.epoch), "{producer:?}");
        assert!(used.insert((producer.id, producer.epoch)), "{producer:?} again");
        producer.send(cluster, FAR, &number.to_string());
        assert_eq!(producer.try_end(cluster, number % 3 > 0), Ok(()));
        expected.extend((number % 3 > 0).then(|| number.to_string()));
        if protocol == Protocol::V1 {
            assert_eq!(producer.try_init(cluster), Ok(()));
        }
    }
    cluster.run_ms(20);
    assert_eq!(cluster.committed(FAR), expected);
}

#[test]
fn trap_07_the_producer_id_changes_before_the_epochs_run_out() {
    for layout in LAYOUTS {
        for protocol in Protocol::BOTH {
            use_up_epochs(&mut with_few_epochs(layout), protocol, 20, FEW);
        }
    }
}

#[test]
#[ignore = "40,000 transactions"]
fn trap_07_one_id_has_more_transactions_than_there_are_epochs() {
    use_up_epochs(&mut Layout::OneGroup.start(), Protocol::V2, 40_000, PRODUCER_EPOCH_MAX);
}

#[test]
fn trap_07_fencing_and_time_outs_change_the_producer_id_too() {
    for (protocol, times_out) in Protocol::BOTH.into_iter().flat_map(|it| [(it, false), (it, true)])
    {
        let cluster = &mut with_few_epochs(Layout::Shards);
        let fresh = Producer::new(&cluster.id_beside(NEAR, "writer"), protocol);
        let fresh = Producer { timeout_ms: 100, ..fresh };
        let mut producer = fresh.clone();
        for round in 0..12 {
            let mut old = producer.clone();
            if times_out {
                cluster.until(2000, Cluster::is_stable);
            } else {
                producer = fresh.clone();
            }
            // The limit is met from even and odd epochs.
            for _ in 0..=round % 3 {
                assert_eq!(producer.try_init(cluster), Ok(()));
            }
            assert!((0..=FEW).contains(&producer.epoch), "{producer:?}");
            assert!(old.try_send(cluster, FAR, "old").is_err());
            assert!(old.try_end(cluster, true).is_err(), "{old:?} after {producer:?}");
            assert_eq!(producer.send(cluster, FAR, "a"), 2 * round);
        }
        producer.commit(cluster);
        assert_eq!(cluster.committed(FAR), ["a"]);
    }
}

#[test]
fn trap_08_the_request_that_changed_the_producer_id_may_be_repeated_after_a_failover() {
    for protocol in Protocol::BOTH {
        let raise = |producer: &mut Producer, cluster: &mut Cluster| match protocol {
            Protocol::V1 => producer.try_init(cluster),
            Protocol::V2 => producer.try_end(cluster, true),
        };
        let cluster = &mut with_few_epochs(Layout::Nodes);
        let mut producer = Producer::start(cluster, protocol);
        let mut before = producer.clone();
        while producer.id == before.id {
            assert!(producer.epoch <= FEW);
            producer.send(cluster, FAR, "a");
            before = producer.clone();
            assert_eq!(raise(&mut producer, cluster), Ok(()));
        }
        cluster.kill(COORDINATOR);
        assert_eq!(raise(&mut before, cluster), Ok(()));
        assert_eq!((before.id, before.epoch), (producer.id, 0));
        cluster.until(1000, Cluster::is_stable);
    }
}

#[test]
fn trap_09_ten_attempts_without_a_majority_raise_the_epoch_like_one() {
    in_each(&[Layout::OneGroup, Layout::Nodes], |cluster, mut producer| {
        producer.send(cluster, FAR, "a");
        cluster.stall_everywhere(Some(NEAR));
        let attempts = [(); 10].map(|()| {
            let attempt = producer.ask_coordinator(cluster, &producer.init_request());
            assert_eq!(attempt.within(cluster, 30), None);
            attempt
        });
        cluster.stall_everywhere(None);
        let answers = attempts.map(|attempt| attempt.answer(cluster));
        assert_eq!(answers.map(|it| (it.error_code, it.producer_epoch)), [(0, 1); 10]);
        assert_eq!(cluster.written(FAR), ["a", ABORT]);
    });
}

#[test]
fn trap_09_of_new_instances_that_wait_together_only_the_last_gets_the_epoch() {
    in_each(&[Layout::Shards], |cluster, mut old| {
        old.send(cluster, FAR, "a");
        cluster.mute(COORDINATOR);
        let request = Producer::new(&old.name, old.protocol).init_request();
        let attempts = [(); 3].map(|()| old.ask_coordinator(cluster, &request));
        cluster.run_ms(20);
        cluster.unmute(COORDINATOR);
        let answers = attempts.map(|attempt| attempt.answer(cluster));
        let busy = (ErrorCode::CONCURRENT_TRANSACTIONS.0, -1);
        assert_eq!(answers.map(|it| (it.error_code, it.producer_epoch)), [busy, busy, (0, 1)]);
    });
}

#[test]
fn trap_09_a_fenced_instance_cannot_abort_its_successors_transaction() {
    in_each(&[Layout::OneGroup, Layout::Shards], |cluster, mut old| {
        let mut new = Producer::start(cluster, old.protocol);
        for _ in 0..2 {
            assert_eq!(old.try_init(cluster), Err(ErrorCode::PRODUCER_FENCED));
            assert_eq!(old.try_end(cluster, false), Err(ErrorCode::PRODUCER_FENCED));
            new.send(cluster, FAR, "a");
        }
        new.commit(cluster);
        assert_eq!(cluster.written(FAR), ["a", "a", COMMIT]);
    });
}

#[test]
fn an_instance_cannot_come_back_while_its_successor_waits_for_the_members() {
    in_each(&[Layout::Shards], |cluster, mut old| {
        old.send(cluster, FAR, "a");
        cluster.mute(COORDINATOR);
        let new = Producer::new(&old.name, old.protocol);
        let init = new.ask_coordinator(cluster, &new.init_request());
        assert_eq!(init.within(cluster, 20), None);
        assert_eq!(old.try_end(cluster, false), Err(ErrorCode::PRODUCER_FENCED));
        assert_eq!(old.try_init(cluster), Err(ErrorCode::PRODUCER_FENCED));
        cluster.unmute(COORDINATOR);
        assert_eq!(init.answer(cluster).error_code, 0);
    });
}

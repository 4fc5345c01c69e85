//! Tests transactions in checkpoints and snapshots, and on full disks.

use hutong_core::shard::input::Input;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_testkit::transactions::{
    ABORT, COMMIT, COORDINATOR, FAR, Isolation, Layout, NEAR, Producer, Protocol, THIRD, in_each,
    record,
};
use hutong_testkit::{Cluster, Outcome};

/// Stops all nodes cleanly, so that they start from checkpoints.
fn restart_from_checkpoints(cluster: &mut Cluster) {
    (0..cluster.node_count()).for_each(|node| cluster.tell(node, Input::Shutdown));
    cluster.run_ms(4000);
    cluster.restart_all();
}

/// Leaves an aborted, a committed and an open transaction. The open one also has an offset.
fn leave_one_of_each(cluster: &mut Cluster, producer: &mut Producer) {
    for (value, end) in [("aborted", Some(false)), ("committed", Some(true)), ("open", None)] {
        producer.send(cluster, NEAR, value);
        producer.send(cluster, FAR, value);
        if let Some(commit) = end {
            assert_eq!(producer.try_end(cluster, commit), Ok(()));
        }
    }
    assert_eq!(producer.try_stage(cluster, &producer.offset_request("readers", THIRD, 7)), Ok(()));
}

fn assert_the_open_one_commits(cluster: &mut Cluster, producer: &mut Producer) {
    assert_eq!([NEAR, FAR].map(|of| cluster.ends(of)), [(4, 5); 2]);
    let coordinator = cluster.coordinator_of("readers");
    assert_eq!(cluster.committed_offset(coordinator, "t"), -1);
    producer.send(cluster, FAR, "more");
    producer.commit(cluster);
    assert_eq!(cluster.committed(NEAR), ["committed", "open"]);
    assert_eq!(cluster.committed(FAR), ["committed", "open", "more"]);
    assert_eq!(cluster.committed_offset(coordinator, "t"), 7);
    cluster.assert_replicas_agree();
}

#[test]
fn a_checkpoint_has_open_and_aborted_transactions() {
    in_each(&[Layout::OneGroup, Layout::Shards], |cluster, mut producer| {
        leave_one_of_each(cluster, &mut producer);
        restart_from_checkpoints(cluster);
        assert_the_open_one_commits(cluster, &mut producer);
    });
}

#[test]
fn a_checkpoint_has_the_last_outcome_and_who_has_not_confirmed_it() {
    in_each(&[Layout::Shards], |cluster, mut producer| {
        producer.send(cluster, FAR, "a");
        cluster.mute(COORDINATOR);
        producer.clone().commit(cluster);
        restart_from_checkpoints(cluster);
        assert_eq!(cluster.ends(FAR), (0, 1));
        cluster.unmute(COORDINATOR);
        cluster.until(1000, |cluster| cluster.committed(FAR) == ["a"]);
        producer.commit(cluster);
    });
}

#[test]
fn a_snapshot_has_open_and_aborted_transactions() {
    in_each(&[Layout::Replicated], |cluster, mut producer| {
        // Node 0 last saw an open transaction that the snapshot doesn't have.
        producer.send(cluster, THIRD, "early");
        cluster.kill(0);
        cluster.elect();
        leave_one_of_each(cluster, &mut producer);
        cluster.discard_journal(0);
        cluster.restart(0);
        cluster.until(20_000, |cluster| cluster.leads(0));
        assert_eq!(cluster.said(0, "goes on from the snapshot"), 1);
        assert_the_open_one_commits(cluster, &mut producer);
        assert_eq!(cluster.written(THIRD), ["early", ABORT]);
        assert!(cluster.is_stable());
    });
}

/// Writes large records to [`THIRD`] until they are refused.
fn fill_group_0(cluster: &mut Cluster) {
    (0..cluster.node_count()).for_each(|node| cluster.limit_disk(node, 3));
    let full = ErrorCode::KAFKA_STORAGE_ERROR;
    let filler = vec![b'x'; 30_000];
    assert!((0..200).any(|_| cluster.produce_value(0, "t", -1, &filler) == Outcome::Error(full)));
}

/// An open transaction holds up readers and compaction, so its end must not need free space.
#[test]
fn transactions_end_on_a_full_disk() {
    for layout in [Layout::OneGroup, Layout::Shards, Layout::Replicated] {
        eprintln!("{layout:?}");
        let cluster = &mut layout.start_with(|config| config.segment_bytes = 1 << 20);
        let [mut commits, mut overdue] = Protocol::BOTH.map(|protocol| {
            let name = cluster.id_beside(NEAR, &format!("{protocol:?}"));
            let mut producer = Producer::start_as(cluster, &name, protocol);
            producer.send(cluster, THIRD, "a");
            producer
        });
        fill_group_0(cluster);
        assert_eq!(
            overdue.try_send(cluster, THIRD, "refused"),
            Err(ErrorCode::KAFKA_STORAGE_ERROR)
        );
        commits.commit(cluster);
        cluster.skip_ms(60_000);
        cluster.until(5000, Cluster::is_stable);
        let mut written = cluster.written(THIRD);
        written.retain(|value| value.len() < 100);
        assert_eq!(written, ["a", "a", COMMIT, ABORT]);
    }
}

/// Clients that try again and again must not use up the room that deleting records needs.
#[test]
fn a_full_disk_can_be_emptied_however_often_producers_have_tried() {
    for protocol in Protocol::BOTH {
        let cluster = &mut Layout::OneGroup.start_with(|config| config.segment_bytes = 256 << 10);
        let producer = Producer::start(cluster, protocol);
        cluster.limit_disk(0, 3);
        let is_taken =
            |at: &i64| cluster.produce_value(0, "t", -1, &[7; 10_000]) == Outcome::At(*at);
        let taken = (0..100).take_while(is_taken).count() as i64;
        for _ in 0..100 {
            producer.ask_coordinator(cluster, &producer.add_request(&[THIRD])).within(cluster, 5);
            producer.begin_send(cluster, THIRD, &[record("a")]).within(cluster, 5);
            producer.ask_coordinator(cluster, &producer.end_request(false)).within(cluster, 5);
        }
        cluster.delete_records(0, "t", taken);
        cluster.run_ms(12_000);
        let mut producer = Producer::start(cluster, protocol);
        producer.send(cluster, FAR, "a");
        producer.commit(cluster);
    }
}

#[test]
fn a_transaction_ends_although_its_records_were_deleted() {
    in_each(&[Layout::OneShard], |cluster, mut producer| {
        producer.send(cluster, THIRD, "deleted");
        cluster.delete_records(0, "t", 1);
        restart_from_checkpoints(cluster);
        producer.abort(cluster);
        producer.send(cluster, THIRD, "a");
        producer.commit(cluster);
        assert_eq!(cluster.read(THIRD, 1, Isolation::Committed), ["a"]);
    });
}

#[test]
fn aborts_of_nothing_cannot_use_up_the_room_that_a_commit_needs_on_a_full_disk() {
    let cluster = &mut Layout::OneGroup.start_with(|config| config.segment_bytes = 1 << 20);
    let mut refused = Producer::start_as(cluster, "refused", Protocol::V2);
    let mut producer = Producer::start(cluster, Protocol::V2);
    producer.send(cluster, FAR, "a");
    fill_group_0(cluster);
    // This client has no transaction. After each refused batch it aborts, and tries again.
    for _ in 0..300 {
        assert!(refused.try_send(cluster, FAR, "b").is_err());
        if refused.try_end(cluster, false).is_err() {
            break;
        }
    }
    producer.commit(cluster);
}

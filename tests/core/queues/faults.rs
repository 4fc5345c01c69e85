//! Tests queues through restarts, new leaders, snapshots and restores.

use crate::queues::*;
use hutong_protocol::kafka::share::Verdict::{Accept, Reject, Release};
use hutong_protocol::model::ids::RaftGroupId;
use hutong_testkit::shares::alter_start;
use hutong_testkit::transactions::FAR;

#[test]
fn trap_thousands_of_holes_outlast_a_crash_and_a_checkpoint() {
    let cluster = &mut lone(&[]);
    fill(cluster, 0..30_000, 1000);
    configure(cluster, On::Group(G), &[(LOCKS, "30000")]);
    let mut own = worker(cluster);
    assert_eq!(own.poll(cluster, 30_000).records.len(), 30_000);
    let verdicts = (0..30_000).map(|it| (it, it, if it % 2 == 0 { Accept } else { Release }));
    assert_eq!(own.ack(cluster, &Vec::from_iter(verdicts)), NO_ERROR);
    cluster.restart_all();
    cluster.stop(0);
    cluster.restart(0);
    assert_eq!(worker(cluster).drain(cluster), nth(2, (1..30_000).step_by(2)));
}

#[test]
fn trap_a_record_that_kills_its_consumers_reaches_its_limit_through_changes_of_leaders() {
    let cluster = &mut replicated(&[(LIMIT, "4"), TO_DEAD]);
    create_letter_topic(cluster);
    fill(cluster, 0..1, 1);
    for delivery in 1..=5 {
        let mut own = worker(cluster);
        assert_eq!(own.fetch(cluster, 1, 5000, &[]).records, nth(delivery, [0]));
        cluster.run_ms(110);
        // A change of leaders ends no record, not even in its last delivery.
        match delivery % 2 {
            0 => fail_over(cluster),
            _ => cluster.hang_up(own.connection),
        }
    }
    assert_eq!((dead_offsets(cluster), position(cluster)), (vec![0], (1, 0)));
}

#[test]
fn an_acknowledgement_is_confirmed_by_a_majority_or_not_at_all() {
    let cluster = &mut replicated(&[TO_DEAD]);
    create_letter_topic(cluster);
    fill(cluster, 0..3, 3);
    let mut own = worker(cluster);
    let leader = cluster.leader_of(HERE);
    own.poll(cluster, 3);
    assert_eq!(own.ack(cluster, &[(0, 0, Accept)]), NO_ERROR);
    cluster.cut_off(leader, true);
    own.begin_ack(cluster, &[(1, 1, Accept), (2, 2, Reject)]);
    assert_eq!(own.ack_result(cluster, 10_000), Some(ErrorCode::NOT_LEADER_OR_FOLLOWER));
    cluster.run_ms(3000);
    cluster.cut_off(leader, false);
    cluster.run_ms(3000);
    let mut own = worker(cluster);
    assert_eq!(
        (own.fetch(cluster, 3, 5000, &[]).records, dead_offsets(cluster)),
        (nth(2, 1..3), vec![])
    );
    assert_eq!(own.ack(cluster, &[(1, 2, Reject)]), NO_ERROR);
    fail_over(cluster);
    assert_eq!(dead_offsets(cluster), [1, 2]);
}

#[test]
fn trap_a_waiting_fetch_hears_of_a_lost_leadership_and_of_a_deleted_topic() {
    let cluster = &mut replicated(&[]);
    let mut own = worker(cluster);
    let leader = cluster.leader_of(HERE);
    own.begin(cluster, 1, 60_000, &[]);
    cluster.run_ms(10);
    cluster.cut_off(leader, true);
    assert_eq!(own.result(cluster, 10_000).unwrap().errors, [6]);
    cluster.cut_off(leader, false);
    cluster.run_ms(3000);
    let mut own = worker(cluster);
    let leader = cluster.leader_of(HERE);
    own.begin(cluster, 1, 60_000, &[]);
    cluster.delete_topic(leader, "t");
    assert_eq!(own.result(cluster, 10).unwrap().errors, [100]);
}

#[test]
fn a_member_that_gets_a_snapshot_has_the_same_queues() {
    let cluster =
        Layout::Replicated.start_with(|it| (it.segment_bytes, it.journal_bytes) = (256 << 10, 0));
    let cluster = &mut with_group(cluster, &[(BACKOFF_MS, "600000")]);
    let behind = (cluster.leader_of(HERE) + 1) % 3;
    cluster.kill(behind);
    fill(cluster, 0..10_000, 500);
    let mut own = worker(cluster);
    own.poll(cluster, 10);
    assert_eq!(own.ack(cluster, &[(0, 3, Accept), (5, 6, Release)]), NO_ERROR);
    fill(cluster, 10_000..20_000, 500);
    cluster.run_ms(3000);
    cluster.restart(behind);
    cluster.run_ms(10_000);
    let stores =
        cluster.shards().map(|(_, it)| &it.groups().iter().next().unwrap().log.stores.queues);
    let stores = Vec::from_iter(stores);
    assert!(cluster.snapshot(behind).groups[0].start > 0 && stores[0].iter().len() == 3);
    assert!(stores.len() == 3 && stores.iter().all(|store| *store == stores[0]));
}

#[test]
fn after_a_restore_with_an_older_catalog_no_group_inherits_the_queue_of_another() {
    let cluster = &mut Layout::OneShard.start();
    (0..3).for_each(|offset| _ = try_put(cluster, FAR, &[(value_at(offset), Vec::new())], 0));
    let begin = |cluster: &mut Cluster, group, start| {
        assert!(
            errors(&cluster.ask_coordinator(group, &alter_start(group, FAR, start))).is_empty()
        );
        let mut own = Worker::join(cluster, group, FAR);
        let all = own.drain(cluster);
        own.leave(cluster);
        all
    };
    assert_eq!(begin(cluster, "kept", 2), nth(1, [2]));
    let catalog = cluster.copy_group(0, RaftGroupId(0));
    assert_eq!(begin(cluster, "lost", 0), nth(1, 0..3));
    assert_eq!(begin(cluster, "kept", 1), nth(1, 1..3));
    cluster.kill(0);
    cluster.put_group_back(0, catalog);
    cluster.restore_copy(0).expect("it has the catalog");
    cluster.restart(0);
    cluster.elect();
    assert_eq!(begin(cluster, "new", 0), nth(1, 0..3));
    try_put(cluster, FAR, &[(value_at(3), Vec::new())], 0).unwrap();
    assert_eq!(Worker::join(cluster, "kept", FAR).drain(cluster), nth(1, [3]));
}

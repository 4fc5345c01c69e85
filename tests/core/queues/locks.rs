//! Tests that a running job keeps its lock, or gets it back.

use std::time::Duration;

use crate::queues::*;
use hutong_protocol::kafka::share::Verdict::{Accept, Release, Renew};

const REFUSED: ErrorCode = ErrorCode::INVALID_RECORD_STATE;

/// Opens a new session at the leader, which takes no records.
fn reconnect(cluster: &mut Cluster, own: &mut Worker) {
    let leader = cluster.leader_of(HERE);
    (own.connection, own.epoch) = (cluster.new_connection(leader), 0);
    assert_eq!(own.poll(cluster, 0).records, []);
}

#[test]
fn the_idle_timeout_spares_a_connection_as_long_as_it_has_locks() {
    let idle = Some(Duration::from_secs(3));
    let cluster =
        &mut with_group(Layout::OneGroup.start_with(|it| it.connections_max_idle = idle), &[]);
    fill(cluster, 0..1, 1);
    let mut own = worker(cluster);
    own.poll(cluster, 1);
    let closed_after = cluster.pass_until(60_000, |it| it.sockets[&own.connection].closed);
    assert!((30_000..35_000).contains(&closed_after), "{closed_after}");
}

#[test]
fn a_new_leader_keeps_running_jobs_for_their_workers_and_no_others() {
    let cluster = &mut replicated(&[(LOCK_MS, "6000")]);
    fill(cluster, 0..5, 5);
    let mut own = worker(cluster);
    own.poll(cluster, 5);
    cluster.run_ms(3000);
    assert_eq!(own.ack(cluster, &[(0, 2, Renew), (3, 3, Release)]), NO_ERROR);
    cluster.run_ms(3500);
    fail_over(cluster);
    reconnect(cluster, &mut own);
    assert_eq!(own.ack(cluster, &[(4, 4, Accept)]), REFUSED, "its lock has run out");
    let mut other = worker(cluster);
    assert_eq!(other.drain(cluster), nth(2, 3..5));
    assert_eq!(own.ack(cluster, &[(1, 1, Renew), (2, 2, Accept)]), NO_ERROR);
    assert_eq!(other.fetch(cluster, 9, 5000, &[]).records, nth(2, [0]));
    assert_eq!(own.ack(cluster, &[(0, 0, Renew)]), REFUSED);
    cluster.hang_up(own.connection);
    assert_eq!(other.fetch(cluster, 9, 3000, &[]).records, nth(2, [1]), "a claim is no delivery");
}

#[test]
fn only_its_own_member_gets_the_locks_of_a_lost_connection_back() {
    for backoff in ["0", "1000"] {
        let cluster = &mut lone(&[(BACKOFF_MS, backoff)]);
        fill(cluster, 0..3, 3);
        let [mut own, mut other] = [(); 2].map(|()| worker(cluster));
        own.poll(cluster, 3);
        cluster.hang_up(own.connection);
        other.poll(cluster, 0);
        assert_eq!(other.ack(cluster, &[(1, 1, Accept)]), REFUSED);
        reconnect(cluster, &mut own);
        assert_eq!(own.ack(cluster, &[(1, 1, Renew)]), NO_ERROR);
        assert_eq!(other.fetch(cluster, 9, 2000, &[]).records, nth(2, [0, 2]));
        assert_eq!(own.ack(cluster, &[(1, 2, Accept)]), REFUSED);
        assert_eq!(own.ack(cluster, &[(1, 1, Accept)]), NO_ERROR);
    }
}

#[test]
fn a_consumer_that_renews_outlasts_its_connections_beside_a_waiting_fetch() {
    // With a limit of 1, the end of the lock would be the end of the record.
    for limit in ["1", "5"] {
        let cluster = &mut lone(&[(LIMIT, limit)]);
        fill(cluster, 0..2, 2);
        let [mut own, mut other] = [(); 2].map(|()| worker(cluster));
        own.poll(cluster, 2);
        for _ in 0..6 {
            assert_eq!(own.ack(cluster, &[(0, 1, Renew)]), NO_ERROR);
            cluster.hang_up(own.connection);
            assert_eq!(other.fetch(cluster, 9, 1500, &[]).records, []);
            assert_eq!(other.ack(cluster, &[(0, 0, Renew)]), REFUSED);
            reconnect(cluster, &mut own);
        }
        assert_eq!(own.ack(cluster, &[(0, 0, Renew)]), NO_ERROR);
        let unclaimed = nth(2, (limit == "5").then_some(1));
        assert_eq!(other.fetch(cluster, 9, 1000, &[]).records, unclaimed);
        assert_eq!(other.fetch(cluster, 9, 5000, &[]).records, []);
        assert_eq!(own.ack(cluster, &[(0, 0, Accept)]), NO_ERROR);
    }
}

#[test]
fn a_kept_lock_leaves_a_claim_and_a_finished_or_deleted_record_is_not_renewed() {
    let cluster = &mut lone(&[]);
    fill(cluster, 0..2, 2);
    let [mut own, mut other] = [(); 2].map(|()| worker(cluster));
    own.poll(cluster, 2);
    assert_eq!(own.ack(cluster, &[(0, 1, Renew)]), NO_ERROR);
    cluster.hang_up(own.connection);
    cluster.run_ms(3000);
    assert_eq!(other.poll(cluster, 1).records, nth(2, [0]));
    assert_eq!(other.ack(cluster, &[(0, 0, Accept)]), NO_ERROR);
    reconnect(cluster, &mut own);
    assert_eq!(own.ack(cluster, &[(0, 0, Renew)]), REFUSED);
    assert_eq!(own.ack(cluster, &[(1, 1, Renew)]), NO_ERROR);
    cluster.delete_records(0, "t", 2);
    assert_eq!(own.ack(cluster, &[(1, 1, Renew)]), REFUSED);
}

#[test]
fn trap_a_worker_that_is_restarted_in_a_loop_costs_one_delivery() {
    let cluster = &mut lone(&[(BACKOFF_MS, "600000")]);
    fill(cluster, 0..2, 2);
    for start in 0..6 {
        let mut own = worker(cluster);
        assert_eq!(own.poll(cluster, 1).records, nth(1, (start < 2).then_some(start)));
        if start % 2 == 0 { own.leave(cluster) } else { cluster.hang_up(own.connection) }
    }
}

//! Tests that a follower which is behind catches up, unless its own disk is too slow.

use crate::cluster::{Roles, with_roles};
use hutong_core::shard::boundary::disk_user::DiskUser;
use hutong_core::shard::output::Output;
use hutong_core::shard::report::numbers::ReplicaLag;
use hutong_protocol::kafka::record_batch::{BatchProducer, build_batch};
use hutong_testkit::Cluster;
use hutong_testkit::requests::produce_batch;

/// A producer sends this many bytes, and then rests until `PERIOD_MS` have passed. That is about
/// 700 kB a second.
const VALUE: &[u8] = &[7; 32_000];
const PERIOD_MS: u64 = 45;

/// Three nodes with small caches. The first follower has missed three megabytes, and doesn't run.
fn with_absent_follower() -> Roles {
    let cluster = Cluster::with_topic_and(3, |_, config| {
        config.journal_cache_bytes = 2 << 20;
        // A follower confirms the entries that wait in its memory, too.
        config.memory.unwritten = 2 << 20;
    });
    let (mut cluster, leader, followers) = with_roles(cluster);
    cluster.run_ms(100);
    cluster.kill(followers[0]);
    cluster.fill_with(leader, -1, VALUE, 0..100);
    (cluster, leader, followers)
}

/// Produces for this many seconds. Returns how many records were acknowledged in each, on average.
fn produce(cluster: &mut Cluster, seconds: u64) -> u64 {
    let until = cluster.now_ms() + 1000 * seconds;
    let mut count = 0;
    while cluster.now_ms() < until {
        let next = cluster.now_ms() + PERIOD_MS;
        let batch =
            build_batch(&[(None, VALUE)], cluster.clocks().wallclock.0, BatchProducer::NONE);
        let answer = cluster.call_within(cluster.leader(), 11, &produce_batch("t", 0, batch), 1000);
        assert_eq!(answer.responses[0].partition_responses[0].error_code, 0);
        cluster.run_ms(next.saturating_sub(cluster.now_ms()));
        count += 1;
    }
    count / seconds
}

/// The largest lag in the leader's metrics.
fn lag_in_metrics(cluster: &Cluster, leader: usize) -> ReplicaLag {
    let lags = cluster.snapshot(leader).groups.remove(0).replica_lags;
    lags.into_iter().max_by_key(|lag| lag.bytes).unwrap()
}

fn has_logged(cluster: &Cluster, node: usize, text: &str) -> bool {
    cluster.log_of(node).iter().any(|line| line.contains(text))
}

#[test]
fn a_follower_that_loses_ground_to_the_leaders_disk_outranks_producers_until_it_is_back() {
    let (mut cluster, leader, [away, _]) = with_absent_follower();
    cluster.run_ms(100);
    let lag = cluster.replica_lag(away).unwrap();
    assert_eq!((lag.bytes, lag.time_left()), (100 * 32_768, None));
    let told = lag_in_metrics(&cluster, leader);
    assert_eq!((told.bytes, told.loses_ground), (Some(lag.bytes), false), "it is only down");
    // The leader reads a megabyte in two seconds, which is less than the producer writes.
    cluster.slow_reads(leader, 2000);
    cluster.restart(away);
    let full_rate = produce(&mut cluster, 25);
    assert!(cluster.replica_lag(away).unwrap().catch_up_per_second.unwrap() < 0);
    assert!(!has_logged(&cluster, leader, "doesn't gain"));
    let told = lag_in_metrics(&cluster, leader);
    assert!(told.loses_ground && !told.slows_producers);

    produce(&mut cluster, 8);
    assert!(has_logged(&cluster, leader, "come before all other work"));
    cluster.hang(leader, |output| matches!(output, Output::ReadJournal { .. }));
    produce(&mut cluster, 3);
    let reads = cluster.take_hanging(leader);
    assert!(!reads.is_empty());
    cluster.hang(leader, |_| false);
    for read in reads {
        assert!(matches!(read, Output::ReadJournal { user: DiskUser::Repairs, .. }));
        cluster.carry_out(leader, read);
    }

    let mut slowest = full_rate;
    let mut was_time_told = false;
    let mut was_slowing_told = false;
    for _ in 0..120 {
        slowest = slowest.min(produce(&mut cluster, 5));
        let lag = cluster.replica_lag(away).unwrap();
        was_time_told |= lag.time_left().is_some();
        was_slowing_told |= lag_in_metrics(&cluster, leader).slows_producers;
        if lag.catch_up_per_second.is_none() {
            break;
        }
    }
    assert!(has_logged(&cluster, leader, "producers are slowed") && was_time_told);
    assert!(was_slowing_told && !lag_in_metrics(&cluster, leader).slows_producers);
    assert!((full_rate / 4..full_rate).contains(&slowest), "{slowest} of {full_rate}");
    assert!(cluster.replica_lag(away).unwrap().bytes < 2 << 20);
    assert_eq!(produce(&mut cluster, 5), full_rate);
}

#[test]
fn a_follower_with_a_slow_disk_slows_nobody() {
    let (mut cluster, leader, [away, _]) = with_absent_follower();
    cluster.slow_reads(leader, 20);
    cluster.restart(away);
    cluster.throttle_disk(away, Some(400));
    let full_rate = produce(&mut cluster, 5);
    produce(&mut cluster, 55);
    assert_eq!(produce(&mut cluster, 5), full_rate);
    assert!(cluster.replica_lag(away).unwrap().catch_up_per_second.unwrap() < 0);
    assert!(!has_logged(&cluster, leader, "doesn't gain"));
}

//! Tests work that time alone asks for. Neither load nor restarts may put it off.

use hutong_core::shard::output::Output;
use hutong_core::shard::peers::wire::admin_call::Change;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::kafka::record_batch::BatchProducer;
use hutong_protocol::model::ids::{NodeId, RaftGroupId};
use hutong_testkit::requests::{commit, produce_request};
use hutong_testkit::{Cluster, Outcome};

#[test]
fn records_without_a_response_outlast_their_timeout_in_the_queue() {
    let mut cluster = Cluster::with_topic(1);
    cluster.stall_disk(0, true);
    for timeout_ms in [0, 0, -1, 100] {
        let request = produce_request(BatchProducer::NONE, b"record", "t", 0);
        cluster.send(0, 11, &request.with_timeout_ms(timeout_ms));
        cluster.run_ms(200);
    }
    cluster.stall_disk(0, false);
    assert_eq!(cluster.produce(0, "t", -1), Outcome::At(4));
}

#[test]
fn offset_commits_that_wait_for_the_disk_do_not_put_off_retention() {
    let mut cluster = Cluster::with_topic(1);
    cluster.configure(Some("t"), "retention.ms", "1");
    assert_eq!(cluster.produce(0, "t", -1), Outcome::At(0));
    cluster.stall_disk(0, true);
    for _ in 0..2 {
        cluster.send(0, 8, &commit("readers", &["t"], 0));
        cluster.run_ms(10);
    }
    // Two checks come due, and the second adds nothing.
    for _ in 0..2 {
        cluster.skip_ms(10_000);
        cluster.run_ms(10);
    }
    let waiting: usize =
        cluster.shard(0).unwrap().groups().iter().map(|it| it.log.control.len()).sum();
    assert_eq!(waiting, 2, "a commit and a log start");
    cluster.stall_disk(0, false);
    cluster.run_ms(100);
    assert_eq!(cluster.fetch(0, "t", 0), Outcome::Error(ErrorCode::OFFSET_OUT_OF_RANGE));
}

#[test]
fn offsets_expire_although_no_leader_stays_for_ten_minutes() {
    let mut cluster = Cluster::with_topic(3);
    cluster.configure(None, "offsets.retention.minutes", "1");
    cluster.commit_offset(cluster.leader(), "t", 7);
    cluster.skip_ms(61_000);
    cluster.run_ms(3000);
    assert_eq!(cluster.committed_offset(cluster.leader(), "t"), 7);
    let to = NodeId((cluster.leader() as u32 + 1) % 3);
    cluster.change(0, Change::Transfer { group: RaftGroupId(0), to }).expect("it may lead");
    cluster.run_ms(12_000);
    assert_eq!(cluster.committed_offset(cluster.leader(), "t"), -1);
}

#[test]
fn offsets_stay_while_retention_is_held() {
    let mut cluster = Cluster::with_topic(1);
    cluster.configure(None, "offsets.retention.minutes", "1");
    cluster.commit_offset(0, "t", 7);
    for (holds, offset) in [("true", 7), ("false", -1)] {
        cluster.configure(None, "hutong.retention.hold", holds);
        cluster.skip_ms(660_000);
        cluster.run_ms(2000);
        assert_eq!(cluster.committed_offset(0, "t"), offset);
    }
}

/// A lone node whose journal has segments of fifteen small entries.
fn scrubbed(bytes_per_second: u64) -> Cluster {
    let mut cluster = Cluster::boot(1, |_, config| {
        (config.segment_bytes, config.scrub_bytes_per_second) = (64 << 10, bytes_per_second);
    });
    cluster.run_ms(100);
    cluster.create_topic("t", 1);
    cluster.fill(0, -1, 0..200);
    cluster
}

#[test]
fn the_scrub_gets_past_a_journal_that_grows_faster_than_it_reads() {
    let mut cluster = scrubbed(64 << 10);
    cluster.stop(0);
    cluster.restart(0);
    for _ in 0..300 {
        // That is twice the rate of the scrub.
        (0..3).for_each(|_| assert!(matches!(cluster.produce(0, "t", -1), Outcome::At(_))));
        cluster.skip_ms(90);
    }
    assert_eq!(cluster.snapshot(0).scrub_rounds, 1);
}

/// Three nodes with a slow scrub. Node 2 has restarted, and its disk keeps it from catching up.
fn with_replica_behind() -> Cluster {
    let mut cluster = Cluster::with_topic_and(3, |_, config| {
        (config.journal_cache_bytes, config.scrub_bytes_per_second) = (64 << 10, 64 << 10);
    });
    cluster.fill(0, -1, 0..100);
    cluster.stop(2);
    cluster.fill(0, -1, 100..200);
    cluster.hang(2, |output| matches!(output, Output::WriteJournal { .. }));
    cluster.restart(2);
    cluster.run_ms(5000);
    assert!(cluster.snapshot(2).serving);
    assert_eq!(cluster.snapshot(2).scrub_bytes, 0);
    cluster
}

#[test]
fn the_scrub_waits_until_a_replica_has_caught_up() {
    let mut cluster = with_replica_behind();
    cluster.hang(2, |_| false);
    for write in cluster.take_hanging(2) {
        cluster.carry_out(2, write);
    }
    cluster.run_ms(5000);
    assert!(cluster.snapshot(2).scrub_bytes > 0);
}

#[test]
fn the_scrub_goes_on_beside_a_replica_that_never_catches_up() {
    let mut cluster = with_replica_behind();
    cluster.run_coarsely_ms(14 * 60_000);
    assert_eq!(cluster.snapshot(2).scrub_bytes, 0);
    cluster.run_coarsely_ms(2 * 60_000);
    assert!(cluster.snapshot(2).scrub_bytes > 0);
}

#[test]
fn the_scrub_finds_damage_near_the_end_although_no_run_is_long_enough_for_a_round() {
    let mut cluster = scrubbed(1000);
    cluster.stop(0);
    cluster.rot_in(0, 11, 0);
    let finds = |_| {
        cluster.restart(0);
        cluster.run_ms(1500);
        let found = cluster.said(0, "damaged") > 0;
        cluster.kill(0);
        found
    };
    assert!((0..60).any(finds));
}

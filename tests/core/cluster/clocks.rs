//! Tests that wrong clocks don't delete records.

use hutong_core::shard::peers::wire::admin_call::Change;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::model::ids::{NodeId, RaftGroupId};
use hutong_testkit::{Cluster, Outcome};

#[test]
fn a_wrong_clock_deletes_nobodys_records() {
    let mut cluster = Cluster::with_topic(3);
    assert_eq!(cluster.produce(cluster.leader(), "t", -1), Outcome::At(0));
    let leader = (cluster.leader() + 1) % 3;
    let to = NodeId(leader as u32);
    cluster.change(0, Change::Transfer { group: RaftGroupId(0), to }).expect("it may lead");
    cluster.run_ms(1000);
    assert_eq!(cluster.leader(), leader);
    // Records are kept for a week.
    cluster.set_ahead(leader, 8);
    cluster.run_ms(11_000);
    assert_eq!(cluster.fetch(leader, "t", 0), Outcome::At(1));
    assert_eq!(cluster.said(leader, "691200 s ahead of the other nodes'"), 1);
    cluster.set_ahead(leader, 0);
    cluster.run_ms(11_000);
    assert_eq!(cluster.said(leader, "agrees with the other nodes' again"), 1);
    // If the records are really old, they are deleted.
    cluster.pass_days(8);
    cluster.run_ms(11_000);
    let leader = cluster.leader();
    let gone = Outcome::Error(ErrorCode::OFFSET_OUT_OF_RANGE);
    assert_eq!(cluster.fetch(leader, "t", 0), gone);
    assert_eq!(cluster.said(leader, "deleted 1 old records"), 1);
}

/// The leader has read another node's clock from an entry, and no further entry comes from there.
#[test]
fn clocks_that_are_corrected_together_let_retention_go_on() {
    let mut cluster = Cluster::with_topic(3);
    assert_eq!(cluster.produce(cluster.leader(), "t", -1), Outcome::At(0));
    let to = NodeId((cluster.leader() as u32 + 1) % 3);
    cluster.change(0, Change::Transfer { group: RaftGroupId(0), to }).expect("it may lead");
    cluster.run_ms(1000);
    (0..3).for_each(|node| cluster.set_ahead(node, 8));
    cluster.run_ms(21_000);
    assert_eq!(cluster.fetch(cluster.leader(), "t", 0), Outcome::At(1), "the jump ages nothing");
    cluster.pass_days(7);
    cluster.run_coarsely_ms(21_000);
    let gone = Outcome::Error(ErrorCode::OFFSET_OUT_OF_RANGE);
    assert_eq!(cluster.fetch(cluster.leader(), "t", 0), gone);
}

#[test]
fn a_leader_that_has_never_followed_notices_its_wrong_clock() {
    let mut cluster = Cluster::with_topic(3);
    let leader = cluster.leader();
    assert_eq!(cluster.produce(leader, "t", -1), Outcome::At(0));
    cluster.run_ms(11_000);
    cluster.set_ahead(leader, 8);
    cluster.run_ms(21_000);
    assert_eq!(cluster.fetch(leader, "t", 0), Outcome::At(1));
}

/// A cluster in which no node hears another one's clock.
fn beside_silent_clocks() -> Cluster {
    let mut cluster = Cluster::boot(3, |_, _| {});
    cluster.hides_clocks = true;
    cluster.run_ms(5000);
    cluster.create_topic("t", 1);
    cluster.configure(None, "offsets.retention.minutes", "10080");
    cluster
}

#[test]
fn a_clock_that_has_heard_no_other_deletes_nothing() {
    let mut cluster = beside_silent_clocks();
    assert_eq!(cluster.produce(0, "t", -1), Outcome::At(0));
    cluster.commit_offset(0, "t", 1);
    cluster.kill(0);
    cluster.run_ms(2000);
    cluster.set_ahead(0, 30);
    cluster.restart(0);
    cluster.run_coarsely_ms(30_000);
    assert_eq!(cluster.fetch(0, "t", 0), Outcome::At(1));
    assert_eq!(cluster.committed_offset(0, "t"), 1);
}

#[test]
fn a_leader_whose_clock_is_behind_dates_nothing_too_old() {
    assert_dates_nothing_too_old(Cluster::with_topic(3));
}

#[test]
fn it_does_not_either_if_it_hears_only_one_other_clock() {
    let mut cluster = Cluster::with_topic(3);
    cluster.cut_off(2, true);
    cluster.run_coarsely_ms(30_000);
    assert_dates_nothing_too_old(cluster);
}

fn assert_dates_nothing_too_old(mut cluster: Cluster) {
    cluster.configure(None, "offsets.retention.minutes", "10080");
    cluster.configure(Some("t"), "message.timestamp.type", "LogAppendTime");
    cluster.set_ahead(0, -30);
    assert_eq!(cluster.produce(0, "t", -1), Outcome::At(0));
    cluster.commit_offset(0, "t", 1);
    cluster.kill(0);
    cluster.cut_off(2, false);
    cluster.run_coarsely_ms(25_000);
    assert_eq!(cluster.fetch(cluster.leader(), "t", 0), Outcome::At(1));
    assert_eq!(cluster.committed_offset(cluster.leader(), "t"), 1);
}

#[test]
fn a_leader_that_hears_no_clock_dates_nothing_far_before_what_it_has_seen() {
    // The clock jumps back while the node runs, after a crash, or after a stop with a checkpoint.
    for end in [None, Some(Cluster::kill as fn(&mut Cluster, usize)), Some(Cluster::stop)] {
        let mut cluster = beside_silent_clocks();
        cluster.configure(Some("t"), "message.timestamp.type", "LogAppendTime");
        cluster.run_ms(1000);
        end.inspect(|end| end(&mut cluster, 0));
        cluster.set_ahead(0, -30);
        end.inspect(|_| cluster.restart(0));
        cluster.run_coarsely_ms(10_000);
        assert_eq!(cluster.produce(0, "t", -1), Outcome::At(0));
        cluster.commit_offset(0, "t", 1);

        // Right clocks that hear each other would now delete what is a month old.
        cluster.set_ahead(0, 0);
        cluster.hides_clocks = false;
        for node in 0..3 {
            cluster.kill(node);
            cluster.restart(node);
        }
        cluster.run_coarsely_ms(25_000);
        assert_eq!(cluster.fetch(cluster.leader(), "t", 0), Outcome::At(1));
        assert_eq!(cluster.committed_offset(cluster.leader(), "t"), 1);
    }
}

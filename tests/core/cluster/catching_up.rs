//! Tests that nodes which were away get the missing entries, and discard entries that no other node
//! has.

use crate::cluster::{CHECKPOINT_BYTES, Roles, with_roles};
use hutong_core::shard::boundary::disk_user::DiskUser;
use hutong_core::shard::output::Output;
use hutong_testkit::{Cluster, Outcome};

fn with_small_caches() -> Roles {
    with_roles(Cluster::with_topic_and(3, |_, config| config.journal_cache_bytes = 64 << 10))
}

#[test]
fn a_node_that_comes_back_catches_up() {
    let (mut cluster, leader, [away, _]) = with_roles(Cluster::with_topic(3));
    cluster.kill(away);
    cluster.fill(leader, -1, 0..50);
    cluster.restart(away);
    cluster.run_ms(1500);
    cluster.assert_journals_agree();
}

/// A member holds entries in memory that its disk hasn't written yet. Further messages to it must
/// not cause these entries to be sent again.
#[test]
fn what_waits_for_a_slow_disk_is_sent_once() {
    let value = vec![7; 10_000];
    let (mut cluster, leader, [slow, _]) = with_roles(Cluster::with_topic(3));
    cluster.stall_disk(slow, true);
    let before = cluster.sent(leader, slow).bytes;
    // These are more records than may be in progress on its disk. It also hears about every commit
    // of the other nodes.
    cluster.fill_with(leader, -1, &value, 0..40);
    cluster.stall_disk(slow, false);
    cluster.run_ms(300);
    cluster.assert_journals_agree();
    let sent = cluster.sent(leader, slow).bytes - before;
    let entries = 40 * value.len().next_multiple_of(4096) as u64;
    assert!(sent > entries, "all of it was sent: {sent} bytes");
    assert!(sent < entries * 6 / 5, "{sent} bytes were sent of {entries}");
}

#[test]
fn a_node_that_was_away_for_long_catches_up_from_the_disk() {
    // The cache has room for 16 entries, so most of the missing ones are only on the leader's disk.
    let (mut cluster, leader, [away, _]) = with_small_caches();
    cluster.kill(away);
    cluster.fill(leader, -1, 0..100);
    cluster.restart(away);
    // New records are produced at the same time.
    cluster.fill(leader, -1, 100..110);
    cluster.run_ms(1500);
    cluster.assert_journals_agree();
    // The node counts the entries that it has caught up with, so it can become the leader.
    cluster.kill(leader);
    cluster.run_ms(1500);
    assert_eq!(cluster.produce(cluster.leader(), "t", -1), Outcome::At(110));
}

#[test]
fn a_node_catches_up_although_each_read_for_it_waits_for_seconds() {
    let (mut cluster, leader, [away, _]) = with_small_caches();
    cluster.kill(away);
    cluster.fill(leader, -1, 0..100);
    cluster.slow_reads(leader, 5000);
    cluster.restart(away);
    cluster.run_ms(20_000);
    cluster.assert_journals_agree();
}

#[test]
fn reads_for_a_follower_only_go_before_others_if_the_majority_needs_it() {
    for is_needed in [false, true] {
        let (mut cluster, leader, [away, other]) = with_small_caches();
        cluster.kill(away);
        cluster.fill(leader, -1, 0..100);
        if is_needed {
            cluster.kill(other);
            cluster.run_ms(2000);
        }
        let waits =
            |it: &Output| matches!(it, Output::ReadJournal { user: DiskUser::Replicas, .. });
        cluster.hang(leader, waits);
        let before = cluster.read_bytes(leader);
        cluster.restart(away);
        cluster.run_ms(3000);
        assert_eq!(cluster.read_bytes(leader) > before, is_needed);
    }
}

#[test]
fn large_entries_are_read_once_for_a_node_that_was_away() {
    // This must also work if reads take longer than Raft's interval for checking which members are
    // active.
    for read_ms in [0, 100] {
        catch_up_by_entries_of(700_000, read_ms);
    }
}

#[test]
fn entries_of_which_a_chunk_holds_a_few_are_read_once_for_a_node_that_was_away() {
    catch_up_by_entries_of(360_000, 0);
}

fn catch_up_by_entries_of(bytes: usize, read_ms: u64) {
    let value = vec![7; bytes];
    let (mut cluster, leader, [away, _]) = with_small_caches();
    cluster.kill(away);
    cluster.fill_with(leader, -1, &value, 0..20);
    let before = cluster.read_bytes(leader);
    cluster.slow_reads(leader, read_ms);
    cluster.restart(away);
    cluster.run_ms(2500 + 30 * read_ms);
    cluster.assert_journals_agree();
    let read = cluster.read_bytes(leader) - before;
    let written = 20 * value.len() as u64;
    assert!(read > written / 2, "it had to be read: {read} bytes");
    assert!(read < written * 6 / 5, "{read} bytes were read for {written}");
}

#[test]
fn a_tail_that_ends_within_an_entry_of_the_new_leader_is_truncated() {
    let (mut cluster, old, _) = with_small_caches();
    assert_eq!(cluster.produce(old, "t", -1), Outcome::At(0));
    cluster.cut_off(old, true);
    // These two blocks are only on this node.
    assert_eq!(cluster.produce(old, "t", 3), Outcome::At(1));
    assert_eq!(cluster.produce(old, "t", 3), Outcome::At(2));
    cluster.run_ms(2000);
    let new = (0..3).find(|node| *node != old && cluster.leads(*node)).expect("a new leader");
    // The entry after the one that begins the new term is several blocks long. After it come more
    // entries than the cache can hold.
    assert_eq!(cluster.produce_value(new, "t", -1, &[7; 20_000]), Outcome::At(1));
    cluster.fill(new, -1, 2..100);
    cluster.cut_off(old, false);
    cluster.run_ms(3000);
    cluster.assert_journals_agree();
    assert_eq!(cluster.fetch(cluster.leader(), "t", 0), Outcome::At(100));
}

/// The new leader has just started, so its journal cache doesn't reach back to these entries. The
/// member has just started, too, and doesn't know that they are committed.
#[test]
fn a_member_whose_last_entries_differ_is_sent_no_more_than_these() {
    let mut cluster = Cluster::with_topic_and(3, |node, config| {
        if node > 0 {
            config.checkpoint_bytes = CHECKPOINT_BYTES;
        }
    });
    let leader = cluster.leader();
    assert_eq!(leader, 0, "it takes no checkpoint");
    let value = [b'x'; 3500];
    cluster.fill_with(leader, -1, &value, 0..200);
    cluster.run_ms(200);
    cluster.cut_off(leader, true);
    cluster.fill_with(leader, 3, &value, 200..210);
    cluster.kill(leader);
    cluster.cut_off(leader, false);
    cluster.run_ms(2000);
    let next = cluster.leader();
    assert_eq!(cluster.produce(next, "t", -1), Outcome::At(200));
    cluster.kill(3 - next);
    cluster.kill(next);
    cluster.restart(next);
    cluster.restart(leader);
    cluster.run_ms(12_000);
    assert_eq!(cluster.fetch(cluster.leader(), "t", 200), Outcome::At(201));
    let sent = cluster.snapshot(next).groups[0].catch_up_bytes;
    assert!(sent < 100_000, "{sent} bytes");
}

/// Entries were removed near the end of a segment, and their replacement didn't fit there.
#[test]
fn what_is_left_over_from_before_a_cut_keeps_nobody_from_catching_up() {
    const SEGMENT_BYTES: u64 = 64 << 10;
    let mut cluster = Cluster::with_topic_and(5, |_, config| {
        config.segment_bytes = SEGMENT_BYTES;
        config.journal_cache_bytes = 16 << 10;
    });
    assert_eq!(cluster.leader(), 0);
    let mut produced = 0;
    while cluster.snapshot(0).groups[0].append % SEGMENT_BYTES != SEGMENT_BYTES - 3 * 4096 {
        assert_eq!(cluster.produce(0, "t", -1), Outcome::At(produced));
        produced += 1;
    }
    cluster.run_ms(200);
    cluster.kill(4);
    cluster.cut_off(0, true);
    cluster.fill(0, 3, produced..produced + 3);
    cluster.kill(0);
    cluster.cut_off(0, false);
    cluster.run_ms(2000);
    // After the entry that begins the term, the segment has two blocks left. This entry needs
    // three.
    let other = cluster.leader();
    assert_eq!(cluster.produce_value(other, "t", -1, &[b'x'; 9000]), Outcome::At(produced));
    cluster.restart(0);
    cluster.run_ms(12_000);
    assert_eq!(cluster.leader(), 0);
    cluster.fill(0, -1, produced + 1..produced + 20);
    cluster.restart(4);
    cluster.run_ms(12_000);
    assert_eq!(cluster.said(0, "differs"), 0);
    cluster.assert_tails_agree();
    assert_eq!(cluster.snapshot(4).groups[0].apply, cluster.snapshot(0).groups[0].apply);
}

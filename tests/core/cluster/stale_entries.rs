//! Tests that entries which were cut off reach nobody when a disk returns them again.

use crate::cluster::damage::{SCRUB, SCRUB_PAUSE_MS, repairs};
use hutong_core::shard::repair::at_start::Repaired;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::model::position::Position;
use hutong_testkit::requests::fetch_from;
use hutong_testkit::{Cluster, Outcome};

const BLOCK: u64 = 4096;
const NEVER: &[u8] = b"never committed";
const RECORDS: i64 = 40;
/// The node that is down from before the cut, in a cluster of five.
const AWAY: usize = 4;

/// What gives the stale entries away.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Clue {
    /// Node 0 has run since the cut.
    RaftsTerms,
    /// It has restarted.
    LeaderEpochs,
    /// It has restarted, and their topic is deleted.
    Chain,
}

const CLUES: [Clue; 3] = [Clue::RaftsTerms, Clue::LeaderEpochs, Clue::Chain];

/// A cluster that node 0 leads, and the disk blocks that this node had before a cut.
struct AfterCut {
    cluster: Cluster,
    cut: Position,
    old: Vec<Vec<u8>>,
}

impl AfterCut {
    /// Three entries are cut off, with values of this many disk blocks.
    fn new(nodes: usize, clue: Clue, blocks: usize) -> AfterCut {
        let mut cluster = Cluster::with_topic_and(nodes, |_, config| {
            (config.segment_bytes, config.journal_cache_bytes) = (128 << 10, 16 << 10);
            (config.scrub_bytes_per_second, config.journal_bytes) = (SCRUB, 1 << 20);
        });
        cluster.create_topic("gone", 1);
        cluster.fill(0, -1, 0..2);
        (0..3).for_each(|offset| cluster.commit_offset(0, "t", offset));
        cluster.run_ms(200);
        (AWAY..nodes).for_each(|node| cluster.kill(node));
        let cut = Position(cluster.snapshot(0).groups[0].append);
        cluster.cut_off(0, true);
        let topic = if clue == Clue::Chain { "gone" } else { "t" };
        for _ in 0..3 {
            let outcome = cluster.produce_value(0, topic, 3, &NEVER.repeat(200 * blocks));
            assert!(matches!(outcome, Outcome::At(_)), "{outcome:?}");
        }
        let old = (cut.0..128 << 10).step_by(BLOCK as usize);
        let old = old.map(|at| cluster.block(0, Position(at))).collect();
        cluster.run_ms(2000);
        cluster.fill(cluster.leader(), -1, 2..RECORDS);
        cluster.purge_topic(cluster.leader(), "gone");
        cluster.cut_off(0, false);
        cluster.run_until(|cluster| cluster.leads(0));
        if clue != Clue::RaftsTerms {
            cluster.stop(0);
            cluster.restart(0);
            cluster.run_until(|cluster| cluster.leads(0));
        }
        // The scrub ends its round.
        cluster.run_ms(1500);
        AfterCut { cluster, cut, old }
    }

    /// Node 0 gets its old blocks back, counted from the cut.
    fn lose_writes(&mut self, blocks: std::ops::Range<usize>) -> &mut Cluster {
        for (nth, block) in self.old.iter().enumerate().take(blocks.end).skip(blocks.start) {
            self.cluster.put_block(0, Position(self.cut.0 + nth as u64 * BLOCK), block);
        }
        assert!(self.cluster.disk(0).holds(NEVER));
        &mut self.cluster
    }
}

/// Reads all records from node 0. Returns how often it had to try again.
fn consume(cluster: &mut Cluster) -> usize {
    let mut next = 0;
    let mut errors = 0;
    while next < RECORDS {
        let answer = cluster.call_within(0, 12, &fetch_from("t", &[(0, next)]), 1000);
        let part = &answer.responses[0].partitions[0];
        let records = part.records.clone().unwrap_or_default();
        assert!(!records.windows(NEVER.len()).any(|bytes| bytes == NEVER), "from {next}");
        next += records.windows(6).filter(|bytes| bytes == b"record").count() as i64;
        if records.is_empty() {
            errors += 1;
            assert_eq!(ErrorCode(part.error_code), ErrorCode::KAFKA_STORAGE_ERROR);
            assert!(errors < 5, "at {next}: {:#?}", cluster.log_of(0));
            cluster.run_ms(300);
        }
    }
    errors
}

#[test]
fn a_consumer_gets_the_committed_records_whichever_writes_were_lost() {
    for clue in CLUES {
        // One entry, the one in the middle, all three, larger ones, and the whole old segment.
        for (blocks, lost) in [(1, 0..1), (1, 1..2), (1, 0..3), (2, 0..6), (1, 0..32)] {
            let mut after = AfterCut::new(3, clue, blocks);
            let errors = consume(after.lose_writes(lost.clone()));
            assert!(errors <= usize::from(clue == Clue::Chain), "{errors}: {clue:?}, {lost:?}");
            let (damaged, repaired) = repairs(&after.cluster, 0);
            assert_eq!(damaged, repaired, "{clue:?}, {lost:?}");
        }
    }
}

#[test]
fn a_start_replaces_stale_entries_without_a_leader() {
    for (blocks, lost) in [(1, 1), (1, 3), (2, 6)] {
        let mut after = AfterCut::new(3, Clue::RaftsTerms, blocks);
        (0..3).for_each(|node| after.cluster.kill(node));
        let cluster = after.lose_writes(0..lost);
        cluster.disk(0).checkpoint = None;
        assert!(!cluster.opens(0));
        assert_eq!(cluster.repair_at_start(0, 1), Some(Ok(Repaired::Entries(lost as u64))));
        (0..3).for_each(|node| cluster.restart(node));
        cluster.run_until(|cluster| cluster.leads(0));
        cluster.run_ms(100);
        assert_eq!(consume(cluster), 0);
        cluster.assert_tails_agree();
    }
}

#[test]
fn the_scrub_replaces_the_stale_entries_and_blames_no_other() {
    for (clue, count) in CLUES.into_iter().flat_map(|clue| [(clue, 1), (clue, 3)]) {
        let mut after = AfterCut::new(3, clue, 1);
        let behind = after.cut.0 + count * BLOCK;
        let cluster = after.lose_writes(0..count as usize);
        cluster.skip_ms(SCRUB_PAUSE_MS);
        cluster.run_ms(3000);
        assert_eq!(repairs(cluster, 0), (count, count), "{clue:?}: {:#?}", cluster.log_of(0));
        assert_eq!(cluster.said(0, &format!("in segment 0 at position {behind}")), 0);
        cluster.assert_tails_agree();
    }
}

#[test]
fn a_member_gets_no_stale_entry_by_catching_up_or_with_a_snapshot() {
    for (clue, needs_snapshot) in CLUES.into_iter().flat_map(|clue| [(clue, false), (clue, true)]) {
        let mut after = AfterCut::new(5, clue, 1);
        let cluster = after.lose_writes(0..3);
        if needs_snapshot {
            cluster.discard_journal(AWAY);
        }
        cluster.restart(AWAY);
        cluster.run_ms(5000);
        assert!(!cluster.disk(AWAY).holds(NEVER), "{clue:?}");
        assert_eq!(repairs(cluster, 0), (3, 3), "{clue:?}: {:#?}", cluster.log_of(0));
        assert_eq!(repairs(cluster, AWAY), (0, 0), "{clue:?}");
        cluster.assert_tails_agree();
    }
}

#[test]
fn a_damaged_entry_is_not_replaced_by_the_stale_one_of_another_node() {
    for clue in CLUES {
        let mut after = AfterCut::new(3, clue, 1);
        let cut = after.cut;
        let cluster = after.lose_writes(0..1);
        // Node 0 answers before its own scrub has come that far.
        cluster.hang(0, |output| {
            use hutong_core::shard::{boundary::disk_user::DiskUser, output::Output};
            matches!(output, Output::ReadJournal { user: DiskUser::Scrub, .. })
        });
        cluster.rot(1, cut, 1);
        cluster.skip_ms(SCRUB_PAUSE_MS);
        cluster.run_ms(3000);
        assert_eq!(repairs(cluster, 1), (1, 1), "{clue:?}");
        assert!(cluster.block(1, cut) == cluster.block(2, cut), "{clue:?}");
    }
}

#[test]
fn settling_copies_no_stale_record_and_leaves_out_no_hidden_one() {
    for clue in CLUES {
        let mut after = AfterCut::new(3, clue, 1);
        let cluster = after.lose_writes(0..3);
        cluster.create_topic("busy", 1);
        for offset in 0..30 {
            assert_eq!(cluster.produce_value(0, "busy", -1, &[0; 60_000]), Outcome::At(offset));
        }
        cluster.run_coarsely_ms(40_000);
        assert!(cluster.first_segment(0) > 0, "{clue:?}: {:#?}", cluster.log_of(0));
        assert_eq!(consume(cluster), 0, "{clue:?}");
    }
}

#[test]
fn a_member_catches_up_through_old_entries_that_only_later_ones_prove() {
    let mut cluster = Cluster::with_topic_and(3, |_, config| {
        (config.segment_bytes, config.journal_cache_bytes) = (64 << 10, 16 << 10);
    });
    cluster.fill(0, -1, 0..1);
    cluster.kill(2);
    for _ in 0..3 {
        (0..40).for_each(|offset| cluster.commit_offset(0, "t", offset));
        cluster.stop(0);
        cluster.restart(0);
        cluster.run_until(|cluster| cluster.leads(0));
    }
    cluster.restart(2);
    cluster.run_ms(2000);
    assert!(cluster.assert_tails_agree() > 120);
    assert_eq!((repairs(&cluster, 0), cluster.said(2, "snapshot")), ((0, 0), 0));
}

//! Tests that a follower whose disk has run full comes back by itself once space can be freed.

use crate::cluster::settled::offsets;
use hutong_core::shard::ShardConfig;
use hutong_protocol::kafka::record_batch::{BatchProducer, NewRecord, build_timed_batch};
use hutong_protocol::model::ids::RaftGroupId;
use hutong_testkit::requests::produce_batch;
use hutong_testkit::{Cluster, Outcome};

const SEGMENT_BYTES: u64 = 128 << 10;
/// The node with the small disk.
const SMALL: usize = 2;
const DISK_BYTES: u64 = 16 * SEGMENT_BYTES;
const VALUE_BYTES: usize = 15_000;

const OFFERED: &str = "too full for it to learn what was deleted";
const TOO_SMALL: &str = "the disk is too small";

/// Three nodes with the topics "t" and "other", which lie in groups of their own if there are two.
fn cluster(groups: u32, journal_bytes: u64) -> Cluster {
    let change = |config: &mut ShardConfig| {
        (config.segment_bytes, config.journal_cache_bytes) = (SEGMENT_BYTES, 64 << 10);
        (config.groups, config.journal_bytes) = (groups, journal_bytes);
    };
    let mut cluster = match groups {
        1 => Cluster::boot(3, |_, config| change(config)),
        _ => Cluster::with_old_topics(3, &[("t", 1), ("other", 1)], change),
    };
    wait(&mut cluster, 8);
    if groups == 1 {
        ["t", "other"].into_iter().for_each(|topic| cluster.create_topic_at(0, topic, 1));
    }
    cluster.size_disk(SMALL, DISK_BYTES);
    cluster
}

/// The same with one group, whose journal keeps one segment. Settling `copies` the records of the
/// others, or keeps them as they are.
fn settling(copies: bool) -> Cluster {
    let mut cluster = cluster(1, 0);
    (0..3).for_each(|node| cluster.disk(node).lacks_links = copies);
    cluster
}

/// Lets these seconds pass, in few turns.
fn wait(cluster: &mut Cluster, seconds: u64) {
    for _ in 0..seconds * 1000 / 40 {
        cluster.skip_ms(39);
        cluster.run_ms(1);
    }
}

/// Produces a record at the node that leads the topic, and returns its offset.
fn put(cluster: &mut Cluster, topic: &str, key: usize) -> i64 {
    let key = key.to_string();
    let value = [7; VALUE_BYTES];
    let record =
        NewRecord { key: Some(key.as_bytes()), value: Some(&value), timestamp_delta_ms: 0 };
    let batch = build_timed_batch(&[record], cluster.clocks().wallclock.0, BatchProducer::NONE);
    let request = produce_batch(topic, 0, batch);
    let offset = (0..3).find_map(|node| {
        let connection = cluster.send(node, 11, &request);
        let answer = connection.within(cluster, 1000)?;
        let part = &answer.responses[0].partition_responses[0];
        (part.error_code == 0).then_some(part.base_offset)
    });
    offset.expect("a node takes the record")
}

/// Whether the small node has applied all that the others have, in this group.
fn has_all(cluster: &Cluster, group: RaftGroupId) -> bool {
    let applied = |node| cluster.shard(node).unwrap().groups().get(group).unwrap().log.applied();
    applied(SMALL) == applied(0)
}

/// Produces until the small node stays behind in this group. Returns the last offset.
fn fill(cluster: &mut Cluster, group: u32, mut produce: impl FnMut(&mut Cluster) -> i64) -> i64 {
    for _ in 0..300 {
        let offset = produce(cluster);
        cluster.run_ms(3);
        if !has_all(cluster, RaftGroupId(group)) {
            wait(cluster, 5);
            if !has_all(cluster, RaftGroupId(group)) {
                return offset;
            }
        }
    }
    panic!("the disk doesn't run full: {:#?}", cluster.log_of(SMALL));
}

/// Produces until the small node is stuck in a snapshot. Returns the last offset.
fn overfill(cluster: &mut Cluster, mut produce: impl FnMut(&mut Cluster) -> i64) -> i64 {
    fill(cluster, 0, &mut produce);
    let last = (0..40).map(|_| produce(cluster)).last().unwrap();
    wait(cluster, 12);
    cluster.kill(SMALL);
    let last = (0..40).map(|_| produce(cluster)).last().unwrap_or(last);
    wait(cluster, 12);
    cluster.restart(SMALL);
    wait(cluster, 20);
    assert!(cluster.is_marked(SMALL), "{:#?}", cluster.log_of(SMALL));
    last
}

fn restart(cluster: &mut Cluster, node: usize) {
    cluster.kill(node);
    wait(cluster, 1);
    cluster.restart(node);
    wait(cluster, 8);
}

/// Waits in a quiet cluster until the small node is ready and has everything.
#[track_caller]
fn assert_comes_back(cluster: &mut Cluster) {
    for _ in 0..180 {
        wait(cluster, 1);
        let ready = cluster.shard(SMALL).unwrap().readiness();
        let mut groups = (0..cluster.groups_of(0) as u32).map(RaftGroupId);
        let is_ready = ready.serving && ready.groups_full == 0 && ready.uncounted.is_empty();
        if is_ready && groups.all(|group| has_all(cluster, group)) {
            return;
        }
    }
    let used = cluster.used_bytes(SMALL);
    panic!("{used} bytes: {:#?} {:#?}", cluster.log_of(0), cluster.log_of(SMALL));
}

/// The offsets of "t" that the small node serves from its own files.
fn offsets_of_small(cluster: &mut Cluster) -> Vec<i64> {
    // Node 1 then lacks a record, and can't be elected.
    cluster.kill(1);
    assert!(matches!(cluster.produce(0, "other", -1), Outcome::At(_)));
    cluster.kill(0);
    cluster.restart(1);
    wait(cluster, 3);
    assert_eq!(cluster.leader(), SMALL);
    offsets(cluster)
}

#[test]
fn a_deleted_topic_brings_a_full_follower_back_though_the_leader_has_trimmed_nothing() {
    for (mut cluster, restarts) in
        [(cluster(1, u64::MAX), Some(0)), (settling(true), Some(SMALL)), (settling(false), None)]
    {
        fill(&mut cluster, 0, |it| put(it, "other", 0));
        restarts.into_iter().for_each(|node| restart(&mut cluster, node));
        wait(&mut cluster, 10);
        assert!(!cluster.is_marked(SMALL), "a snapshot would free nothing yet");
        (0..3).for_each(|key| _ = put(&mut cluster, "t", key));
        cluster.delete_topic(0, "other");
        assert_comes_back(&mut cluster);
        assert_eq!(cluster.said(0, OFFERED), 1, "{restarts:?}");
        cluster.create_topic("other", 1);
        assert_eq!(offsets_of_small(&mut cluster), [0, 1, 2]);
    }
}

#[test]
fn deleted_records_bring_a_follower_back_whether_it_has_a_journal_or_half_a_snapshot() {
    for (copies, is_in_snapshot, by_retention) in
        [(true, false, false), (false, false, true), (false, true, false), (true, true, true)]
    {
        let mut cluster = settling(copies);
        let last = match is_in_snapshot {
            true => overfill(&mut cluster, |it| put(it, "t", 0)),
            false => fill(&mut cluster, 0, |it| put(it, "t", 0)),
        };
        match by_retention {
            true => cluster.configure(Some("t"), "retention.bytes", "300000"),
            false => cluster.delete_records(0, "t", last - 20),
        }
        assert_comes_back(&mut cluster);
        let kept = offsets(&mut cluster);
        assert!(kept.len() >= 19 && kept.last() == Some(&last), "{kept:?}");
        assert_eq!(offsets_of_small(&mut cluster), kept);
    }
}

#[test]
fn a_snapshot_gets_the_space_of_a_deleted_topic_that_shares_every_file_with_another() {
    for copies in [true, false] {
        let mut cluster = settling(copies);
        let mut count = 0;
        overfill(&mut cluster, |it| {
            count += 1;
            put(it, if count % 4 == 0 { "t" } else { "other" }, 0)
        });
        cluster.delete_topic(0, "other");
        assert_comes_back(&mut cluster);
        cluster.create_topic("other", 1);
        assert_eq!(offsets_of_small(&mut cluster), Vec::from_iter(0..count / 4));
    }
}

#[test]
fn compaction_on_the_other_nodes_brings_a_full_follower_back() {
    for copies in [true, false] {
        let mut cluster = settling(copies);
        let mut count = 0;
        // Only the records that the small node lacks replace those that it has.
        let last = overfill(&mut cluster, |it| {
            count += 1;
            put(it, "t", count)
        });
        for key in 1..=count {
            crate::cluster::settled::put(&mut cluster, &key.to_string(), key % 10 == 0);
        }
        crate::cluster::settled::put(&mut cluster, "last", true);
        cluster.configure(Some("t"), "segment.ms", "1");
        cluster.configure(Some("t"), "min.cleanable.dirty.ratio", "0");
        cluster.configure(Some("t"), "cleanup.policy", "compact");
        assert_comes_back(&mut cluster);
        let kept = offsets_of_small(&mut cluster);
        assert!(kept.ends_with(&Vec::from_iter(last + 1..=last + 1 + count as i64)), "{kept:?}");
    }
}

#[test]
fn a_quiet_journal_gives_segments_back_before_early_settling_takes_the_reserve() {
    let mut cluster = cluster(1, 1 << 30);
    for _ in 0..6 {
        put(&mut cluster, "t", 0);
        (0..20).for_each(|_| _ = cluster.produce_value(0, "other", -1, b"small"));
    }
    let segments = cluster.segment_count(SMALL);
    cluster.size_disk(SMALL, (segments + 1) * SEGMENT_BYTES);
    cluster.configure(Some("t"), "segment.ms", "1");
    cluster.configure(Some("t"), "min.cleanable.dirty.ratio", "0");
    cluster.configure(Some("t"), "cleanup.policy", "compact");
    wait(&mut cluster, 60);
    assert_eq!(cluster.segment_count(0), segments, "a disk with room keeps its journal");
    assert!(cluster.segment_count(SMALL) + 3 < segments, "{:#?}", cluster.log_of(SMALL));
    assert_eq!(offsets_of_small(&mut cluster), [5]);
}

#[test]
fn more_room_brings_a_follower_back_without_another_snapshot() {
    for is_in_snapshot in [false, true] {
        let mut cluster = cluster(1, 0);
        let last = match is_in_snapshot {
            true => overfill(&mut cluster, |it| put(it, "t", 0)),
            false => fill(&mut cluster, 0, |it| put(it, "t", 0)),
        };
        cluster.size_disk(SMALL, 10 * DISK_BYTES);
        assert_comes_back(&mut cluster);
        assert_eq!(cluster.said(0, OFFERED), 0);
        assert_eq!(offsets_of_small(&mut cluster), Vec::from_iter(0..=last));
    }
}

#[test]
fn a_follower_hears_of_a_deleted_topic_in_one_group_though_group_0_is_full_too() {
    for (is_stuck_in_both, restarts) in [(true, false), (true, true), (false, false), (false, true)]
    {
        let mut cluster = cluster(2, u64::MAX);
        if is_stuck_in_both {
            fill(&mut cluster, 1, |it| put(it, "other", 0));
        } else {
            (0..60).for_each(|_| _ = put(&mut cluster, "other", 0));
        }
        fill(&mut cluster, 0, |it| put(it, "t", 0));
        // Group 1 may have got space that group 0 had taken ahead.
        if is_stuck_in_both {
            fill(&mut cluster, 1, |it| put(it, "other", 0));
        }
        assert!(!has_all(&cluster, RaftGroupId(0)));
        assert_eq!(has_all(&cluster, RaftGroupId(1)), !is_stuck_in_both);
        // Group 0's snapshot doesn't fit into the space of its old journal.
        (0..16).for_each(|_| _ = put(&mut cluster, "t", 0));
        if restarts {
            cluster.kill(SMALL);
            cluster.discard_journal(SMALL);
            cluster.restart(SMALL);
            wait(&mut cluster, 3);
        }
        cluster.delete_topic(0, "other");
        assert_comes_back(&mut cluster);
        cluster.assert_tails_agree();
    }
}

#[test]
fn a_disk_that_is_too_small_gets_few_snapshots_and_one_line_in_the_log() {
    let mut cluster = cluster(1, 0);
    let mut last = overfill(&mut cluster, |it| put(it, "t", 0));
    let lines = cluster.log_of(SMALL).len();
    let received = cluster.sent(0, SMALL).bytes;
    wait(&mut cluster, 90);
    assert_eq!(cluster.said(0, OFFERED), 0, "nothing was deleted");
    assert!(cluster.sent(0, SMALL).bytes - received < 8 * DISK_BYTES);
    for start in 1..=12 {
        last = put(&mut cluster, "t", 0);
        cluster.delete_records(0, "t", start);
        wait(&mut cluster, 15);
    }
    assert!((3..=5).contains(&cluster.said(0, OFFERED)), "{:#?}", cluster.log_of(0));
    assert!(cluster.log_of(SMALL).len() <= lines + 1, "{:#?}", cluster.log_of(SMALL));
    assert_eq!(cluster.said(SMALL, TOO_SMALL), 1);
    assert_eq!(cluster.shard(SMALL).unwrap().readiness().groups_full, 1);
    // A large deletion doesn't wait for the backoff.
    let deleted_at = cluster.now_ms();
    cluster.delete_records(0, "t", last);
    assert_comes_back(&mut cluster);
    assert!(cluster.now_ms() - deleted_at < 65_000);
}

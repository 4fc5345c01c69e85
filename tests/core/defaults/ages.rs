//! Tests of how old records count as for retention: with a wrong clock, with old timestamps, and
//! after a restore.

use std::time::Duration;

use bytes::Bytes;

use crate::moves::relocate;
use hutong_core::shard::ShardConfig;
use hutong_core::shard::boundary::ages::AgeNotes;
use hutong_core::shard::peers::wire::admin_call::{AdminCall, Change};
use hutong_protocol::kafka::fetch::{ARRIVAL_TAG, UNDELAYED_TAG};
use hutong_protocol::kafka::mirror::{CopiedRange, MIRROR_ACKS};
use hutong_protocol::kafka::record_batch::{self, BatchProducer, build_batch};
use hutong_protocol::limits::PackSizes;
use hutong_protocol::model::MIRROR_SOURCE;
use hutong_protocol::model::ids::{NodeId, RaftGroupId};
use hutong_protocol::model::release::FeatureLevel;
use hutong_protocol::model::time::Wallclock;
use hutong_testkit::Cluster;
use hutong_testkit::requests::{fetch_from, list_offsets_at, produce_batch};
use hutong_testkit::transactions::{FAR, Layout, Partition, produced};

const DAY_MS: i64 = 86_400_000;
const T: Partition = ("t", 0);
const LEVELS: [FeatureLevel; 2] = [FeatureLevel::FLOOR, FeatureLevel::NEWEST];

/// Nodes with the topic "t", which keeps records for a week. The journals keep one small segment.
fn start(nodes: usize, level: FeatureLevel) -> Cluster {
    Cluster::with_topic_and(nodes, |_, config| {
        (config.formed_level, config.marked_level) = (level, level);
        (config.segment_bytes, config.journal_cache_bytes) = (64 << 10, 16 << 10);
        config.journal_bytes = 0;
        config.memory.packs =
            PackSizes { pack: 48 << 10, block: 1, index_lines: 4, cache: 4 << 20 };
        check_often(config);
    })
}

fn check_often(config: &mut ShardConfig) {
    config.retention_interval = Duration::from_secs(1);
}

/// Produces records whose timestamps lie so many days in the past. They share four keys.
fn put(cluster: &mut Cluster, to: Partition, count: u8, days_old: i64) {
    for number in 0..count {
        let timestamp = cluster.clocks().wallclock.0 - days_old * DAY_MS;
        let batch =
            build_batch(&[(Some(&[number % 4]), &[0; 3000])], timestamp, BatchProducer::NONE);
        let leader = cluster.leader_of(to);
        produced(&cluster.call(leader, 11, &produce_batch(to.0, to.1, batch))).unwrap();
    }
}

/// The first offset of a partition after so many days, and several checks of retention.
fn start_after(cluster: &mut Cluster, of: Partition, days: u64) -> i64 {
    cluster.pass_days(days);
    cluster.run_coarsely_ms(8000);
    let leader = cluster.leader_of(of);
    let group = cluster.group_of(of);
    let shard = cluster.shard(leader).unwrap();
    let key = shard.catalog().topic(of.0.as_bytes()).unwrap().partitions[of.1 as usize].key;
    shard.groups().get(group).unwrap().log.partitions.by_key(key).unwrap().log_start().0
}

fn crash_all(cluster: &mut Cluster) {
    (0..cluster.node_count()).for_each(|node| cluster.kill(node));
    (0..cluster.node_count()).for_each(|node| cluster.restart(node));
    cluster.run_ms(5000);
}

fn set_all_ahead(cluster: &mut Cluster, days: i64) {
    (0..cluster.node_count()).for_each(|node| cluster.set_ahead(node, days));
}

#[test]
fn a_jump_of_all_clocks_ages_nothing_even_after_a_restart() {
    for (nodes, level) in [(1, LEVELS[0]), (1, LEVELS[1]), (3, LEVELS[0])] {
        let cluster = &mut start(nodes, level);
        put(cluster, T, 3, 0);
        assert_eq!(start_after(cluster, T, 0), 0);
        set_all_ahead(cluster, 30);
        assert_eq!(start_after(cluster, T, 1), 0);
        cluster.assert_said(0, "the clock has jumped 2592000 s ahead");
        crash_all(cluster);
        assert_eq!(start_after(cluster, T, 1), 0);
        set_all_ahead(cluster, 0);
        assert_eq!(start_after(cluster, T, 4), 0);
        assert_eq!(start_after(cluster, T, 1), 3, "a jump that is undone delays nothing");
    }
}

#[test]
fn a_clock_that_stays_ahead_ages_no_new_record_even_if_the_level_is_raised_then() {
    for (nodes, level) in [(1, LEVELS[0]), (1, LEVELS[1]), (3, LEVELS[0])] {
        let cluster = &mut start(nodes, level);
        assert_eq!(start_after(cluster, T, 0), 0);
        set_all_ahead(cluster, 30);
        assert_eq!([0, 8].map(|days| start_after(cluster, T, days)), [0, 0]);
        put(cluster, T, 3, 0);
        assert_eq!(start_after(cluster, T, 1), 0);
        let to = FeatureLevel::NEWEST;
        cluster.admin_call(cluster.leader(), &AdminCall::Raise { to }).expect("it rises");
        assert_eq!(start_after(cluster, T, 0), 0);
        crash_all(cluster);
        assert_eq!([5, 1].map(|days| start_after(cluster, T, days)), [0, 3]);
    }
}

#[test]
fn after_a_long_stop_deletions_come_later_although_the_node_restarts_daily() {
    for (nodes, level) in [(1, LEVELS[0]), (3, LEVELS[1])] {
        let cluster = &mut start(nodes, level);
        put(cluster, T, 3, 0);
        assert_eq!(start_after(cluster, T, 0), 0);
        set_all_ahead(cluster, 30);
        let starts = [(); 7].map(|()| {
            crash_all(cluster);
            start_after(cluster, T, 1)
        });
        assert_eq!(starts, [0, 0, 0, 0, 0, 0, 3]);
    }
}

#[test]
fn records_that_a_clock_dates_while_it_is_briefly_behind_stay_for_their_retention() {
    let cluster = &mut start(1, LEVELS[0]);
    cluster.configure(Some("t"), "message.timestamp.type", "LogAppendTime");
    cluster.set_ahead(0, -30);
    put(cluster, T, 1, 0);
    cluster.set_ahead(0, 0);
    assert_eq!([0, 6, 1].map(|days| start_after(cluster, T, days)), [0, 0, 1]);
}

#[test]
fn records_that_arrive_during_a_jump_do_not_stay_until_its_time() {
    let cluster = &mut start(1, LEVELS[1]);
    cluster.set_ahead(0, 3000);
    put(cluster, T, 3, 0);
    assert_eq!(start_after(cluster, T, 0), 0);
    cluster.set_ahead(0, 0);
    assert_eq!([0, 6, 1].map(|days| start_after(cluster, T, days)), [0, 0, 3]);
}

#[test]
fn a_jump_ages_no_offset() {
    let cluster = &mut start(1, LEVELS[0]);
    cluster.configure(None, "offsets.retention.minutes", "2880");
    put(cluster, T, 3, 0);
    cluster.commit_offset(0, "t", 1);
    cluster.set_ahead(0, 30);
    let offsets = [1, 2].map(|days| {
        start_after(cluster, T, days);
        cluster.committed_offset(0, "t")
    });
    assert_eq!(offsets, [1, -1]);
}

#[test]
fn a_long_stop_puts_off_no_deadline_of_compaction() {
    let cluster = &mut start(1, LEVELS[1]);
    cluster.configure(Some("t"), "cleanup.policy", "compact");
    cluster.configure(Some("t"), "min.compaction.lag.ms", "86400000");
    cluster.configure(Some("t"), "max.compaction.lag.ms", "172800000");
    put(cluster, T, 8, 0);
    cluster.set_ahead(0, 3);
    crash_all(cluster);
    cluster.run_coarsely_ms(30_000);
    assert_eq!(crate::cluster::settled::offsets(cluster), [4, 5, 6, 7]);
}

#[test]
fn late_records_stay_for_a_week_from_their_arrival_wherever_they_lie() {
    let compacted = [("cleanup.policy", "compact,delete"), ("min.cleanable.dirty.ratio", "0")];
    let tiered = [("remote.storage.enable", "true"), ("local.retention.ms", "1")];
    for (count, settings) in [(3, &[][..]), (60, &[]), (60, &compacted), (60, &tiered)] {
        let cluster = &mut start(1, LEVELS[1]);
        cluster.claim_bucket(0xa);
        cluster.configure(None, "hutong.bucket.pack.ms", "100");
        settings.iter().for_each(|(name, value)| cluster.configure(Some("t"), name, value));
        put(cluster, T, count, 8);
        assert_eq!(start_after(cluster, T, 0), 0, "{settings:?}");
        crash_all(cluster);
        assert_eq!(start_after(cluster, T, 3), 0, "{settings:?}");
        cluster.stop(0);
        cluster.restart(0);
        cluster.run_ms(1000);
        assert_eq!([3, 1].map(|days| start_after(cluster, T, days)), [0, count.into()]);
    }
}

#[test]
fn late_records_go_in_the_order_of_their_arrival_and_keep_their_timestamps() {
    let cluster = &mut start(1, LEVELS[1]);
    let timestamp = cluster.clocks().wallclock.0 - 8 * DAY_MS;
    for _ in 0..3 {
        put(cluster, T, 1, 8);
        assert_eq!(start_after(cluster, T, 2), 0);
    }
    let answer = cluster.call(0, 9, &list_offsets_at(&["t"], timestamp - 1));
    assert_eq!(answer.topics[0].partitions[0].timestamp, timestamp);
    assert_eq!([1, 2, 2].map(|days| start_after(cluster, T, days)), [1, 2, 3]);
}

#[test]
fn a_size_limit_deletes_late_records() {
    let cluster = &mut start(1, LEVELS[1]);
    cluster.configure(Some("t"), "retention.bytes", "60000");
    put(cluster, T, 60, 8);
    let first = start_after(cluster, T, 0);
    assert!((1..=41).contains(&first), "{first}");
}

#[test]
fn a_new_leader_knows_the_arrival_from_its_journal_or_a_snapshot() {
    for needs_snapshot in [false, true] {
        let cluster = &mut start(3, LEVELS[1]);
        put(cluster, T, 60, 8);
        assert_eq!(start_after(cluster, T, 3), 0);
        if needs_snapshot {
            cluster.stop(2);
            cluster.discard_journal(2);
            cluster.restart(2);
            cluster.run_until(|cluster| !cluster.is_marked(2));
            cluster.run_coarsely_ms(5000);
        }
        cluster.hand_over(T, 2);
        cluster.kill(0);
        assert_eq!([3, 1].map(|days| start_after(cluster, T, days)), [0, 60]);
    }
}

#[test]
fn a_move_keeps_the_age_of_records_that_came_late_or_in_time() {
    for days_old in [0, 8] {
        let cluster = &mut Layout::OneShard.start_with(check_often);
        put(cluster, FAR, 3, days_old);
        assert_eq!(start_after(cluster, FAR, 3), 0);
        let to = if cluster.group_of(FAR) == RaftGroupId(1) { 2 } else { 1 };
        relocate(cluster, FAR, RaftGroupId(to));
        assert_eq!([3, 1].map(|days| start_after(cluster, FAR, days)), [0, 3]);
    }
}

#[test]
fn a_mirror_keeps_the_age_of_records_that_came_late_or_in_time() {
    for days_old in [0, 8] {
        let cluster = &mut start(1, LEVELS[1]);
        cluster.create_topic("copy", 1);
        cluster.configure(Some("copy"), MIRROR_SOURCE, "elsewhere");
        put(cluster, T, 3, days_old);
        assert_eq!(start_after(cluster, T, 3), 0);

        let request = fetch_from("t", &[(0, 0)]);
        let plain = cluster.call(0, 12, &request);
        assert!(plain.responses[0].partitions[0].unknown_tagged_fields.is_empty());
        let request = request.with_unknown_tagged_field(UNDELAYED_TAG, Bytes::new());
        let fetched = cluster.call(0, 12, &request).responses.remove(0).partitions.remove(0);
        let records = fetched.records.unwrap();
        let mut copied_range = CopiedRange::new(0, 0);
        record_batch::batches(&records).for_each(|(at, _)| copied_range.add(&records[at]));
        let arrival = fetched.unknown_tagged_fields.get(&ARRIVAL_TAG);
        copied_range.set_arrival(
            arrival.map(|ms| Wallclock(i64::from_be_bytes(ms[..].try_into().unwrap()))),
        );
        let request =
            produce_batch("copy", 0, copied_range.finish().to_vec()).with_acks(MIRROR_ACKS);
        assert_eq!(produced(&cluster.call(0, 9, &request)), Ok(0));

        cluster.configure(Some("copy"), MIRROR_SOURCE, "");
        assert_eq!([3, 1].map(|days| start_after(cluster, ("copy", 0), days)), [0, 3]);
    }
}

/// A lone node that starts on its data like on a backup, a month after the records were written.
fn restored(level: FeatureLevel) -> Cluster {
    let mut cluster = start(1, level);
    cluster.configure(None, "offsets.retention.minutes", "60");
    put(&mut cluster, T, 60, 0);
    cluster.commit_offset(0, "t", 1);
    let notes = AgeNotes::of_restore(cluster.catalog());
    cluster.stop(0);
    cluster.reconfigure(0, |config| config.ages = notes.clone());
    cluster.skip_ms(30 * DAY_MS as u64);
    cluster.restart(0);
    cluster.run_ms(1000);
    cluster
}

#[test]
fn restored_records_and_offsets_are_spared_for_a_day_and_new_topics_are_not() {
    for level in LEVELS {
        let cluster = &mut restored(level);
        cluster.create_topic("new", 1);
        cluster.configure(Some("new"), "retention.ms", "1000");
        put(cluster, ("new", 0), 1, 0);
        assert_eq!([T, ("new", 0)].map(|of| start_after(cluster, of, 0)), [0, 1]);
        cluster.skip_ms(23 * 3_600_000);
        assert_eq!(start_after(cluster, T, 0), 0);
        crash_all(cluster);
        assert_eq!((start_after(cluster, T, 0), cluster.committed_offset(0, "t")), (0, 1));
        cluster.skip_ms(3_600_000);
        assert_eq!(start_after(cluster, T, 0), 60);
    }
}

#[test]
fn a_size_limit_deletes_restored_records() {
    let cluster = &mut restored(LEVELS[1]);
    cluster.configure(Some("t"), "retention.bytes", "60000");
    let first = start_after(cluster, T, 0);
    assert!((1..=41).contains(&first), "{first}");
}

#[test]
fn a_node_that_joins_after_a_restore_spares_the_records_as_long_as_the_others() {
    let cluster = &mut restored(LEVELS[0]);
    cluster.skip_ms(12 * 3_600_000);
    assert_eq!(start_after(cluster, T, 0), 0);
    cluster.change(0, Change::Add { node: NodeId(1), host: "1".into(), port: 9092 }).unwrap();
    cluster.join(1);
    cluster.run_until(|it| it.leader_if_any().is_some() && it.members().0.contains(&1));
    cluster.hand_over(T, 1);
    assert_eq!((start_after(cluster, T, 0), cluster.leader()), (0, 1));
    cluster.skip_ms(12 * 3_600_000);
    assert_eq!(start_after(cluster, T, 0), 60);
}

/// The port for records dates them by this, so that their leaders don't refuse them.
#[test]
fn a_node_knows_how_far_its_clock_is_from_those_of_the_others() {
    let mut cluster = Cluster::start(3);
    cluster.set_ahead(2, 1);
    cluster.run_ms(2000);
    let seconds =
        [0, 1, 2].map(|node| (cluster.shard(node).unwrap().clock_ahead_ms() + 500) / 1000);
    assert_eq!(seconds, [0, 0, 86_400]);
}

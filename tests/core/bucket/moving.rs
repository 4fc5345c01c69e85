//! Tests of a tiered partition that moves to another Raft group.

use super::*;
use crate::moves::{begin, cancel, listed, relocate, wait_for_end};
use hutong_core::shard::boundary::bucket::{BucketEvent, BucketState};
use hutong_core::shard::input::DiskSpace;
use hutong_protocol::kafka::move_fields::ListedMove;
use hutong_protocol::model::ids::RaftGroupId;
use hutong_protocol::model::moves::{Cancellation, Obstacle};
use hutong_protocol::model::release::FeatureLevel;
use hutong_testkit::transactions::Layout;

const MIB: u64 = 1 << 20;
/// How many records a long history has. They take 14 MiB.
const HISTORY: i64 = 4200;
const SOURCE: RaftGroupId = RaftGroupId(1);
const TARGET: RaftGroupId = RaftGroupId(2);

/// A cluster whose partition has a long history in the bucket, and little of it on the disks.
fn with_history(layout: Layout, level: FeatureLevel) -> Cluster {
    let mut cluster = layout.start_with(|config| {
        // A segment must have room for a copied range.
        (config.segment_bytes, config.journal_bytes, config.journal_cache_bytes) =
            (MIB, 0, 16 << 10);
        config.memory.packs = PackSizes { pack: 512 << 10, ..SIZES };
        config.retention_interval = std::time::Duration::from_secs(1);
        (config.formed_level, config.marked_level) = (level, level);
    });
    let controller = cluster.leader_of_group(RaftGroupId(0));
    cluster.tell_of_bucket(controller, BucketEvent::NewOwner(OWNER));
    for node in 0..cluster.node_count() {
        cluster.set_bucket(node, BucketState::Ready { owner: OWNER });
    }
    cluster.set(None, "hutong.bucket.pack.ms", "100").unwrap();
    for (name, value) in [TIERED, BRIEF] {
        cluster.set(Some("t"), name, value).unwrap();
    }
    relocate(&mut cluster, T, SOURCE);
    let now = cluster.clocks().wallclock.0;
    for first in (0..HISTORY).step_by(20) {
        let values = Vec::from_iter((first..first + 20).map(value_at));
        let records = Vec::from_iter(values.iter().map(|value| (None, value.as_bytes())));
        let request = produce_batch(T.0, T.1, build_batch(&records, now, BatchProducer::NONE));
        let leader = cluster.leader_of(T);
        assert_eq!(produced(&cluster.call(leader, 11, &request)), Ok(first));
    }
    rest(&mut cluster);
    assert!(ends(&mut cluster).local > HISTORY * 3 / 4);
    cluster
}

/// Where the partition begins on its leader's disk, and where it ends in the bucket.
struct Ends {
    local: i64,
    packed: i64,
}

fn ends(cluster: &mut Cluster) -> Ends {
    let leader = cluster.leader_of(T);
    let mut at = |timestamp| {
        cluster.call(leader, 9, &list_offsets_at(&["t"], timestamp)).topics[0].partitions[0].offset
    };
    Ends { local: at(-4), packed: at(-5) + 1 }
}

fn target_bytes(cluster: &mut Cluster, node: usize) -> u64 {
    let shard = cluster.shard(node).and_then(|shard| shard.groups().get(TARGET));
    let files = shard.into_iter().flat_map(|group| group.log.settled.manifest.files().values());
    files.map(|file| file.bytes).sum()
}

/// Lets the move run until `is_done`, on disks with 10 MiB for the target's dense files. No disk
/// may ever be full.
#[track_caller]
fn run_on_small_disks(cluster: &mut Cluster, is_done: impl Fn(&mut Cluster) -> bool) {
    let until = cluster.now_ms() + 60_000;
    while !is_done(cluster) {
        for node in 0..cluster.node_count() {
            let used = target_bytes(cluster, node);
            assert!(used < 10 * MIB, "node {node} has {used} bytes");
            cluster.disk(node).space = Some(DiskSpace { total: 10 * MIB, free: 10 * MIB - used });
        }
        assert!(cluster.now_ms() < until, "the move is {:?}", listed(cluster, T));
        cluster.run_ms(5);
    }
}

fn restart_with_journals_of(cluster: &mut Cluster, bytes: u64) {
    for node in 0..cluster.node_count() {
        cluster.kill(node);
        cluster.reconfigure(node, |config| config.journal_bytes = bytes);
        cluster.restart(node);
    }
    cluster.elect();
}

fn has_no_move(cluster: &mut Cluster) -> bool {
    cluster.catalog().moves().len() == 0
}

/// Whether the target has uploaded the first third of the copy.
fn is_under_way(cluster: &mut Cluster) -> bool {
    let copy = cluster.catalog().moves().next().expect("the partition is moving").copy;
    let mut targets = cluster.shards().filter_map(|(_, shard)| shard.groups().get(TARGET));
    targets.any(|target| target.log.stores.packs.end(copy).0 > HISTORY / 3)
}

/// The groups that have objects in the bucket after a round of the collector.
fn groups_with_objects(cluster: &mut Cluster) -> Vec<RaftGroupId> {
    rest(cluster);
    cluster.collect_garbage(OWNER);
    let mut groups = Vec::from_iter(cluster.bucket.objects.keys().map(|name| name.group));
    groups.dedup();
    groups
}

#[track_caller]
fn assert_has_moved(cluster: &mut Cluster) {
    assert_eq!(cluster.group_of(T), TARGET, "{:?}", listed(cluster, T));
    assert_eq!(groups_with_objects(cluster), [TARGET]);
    assert_has(cluster, T, 0..HISTORY);
}

#[test]
fn a_history_that_is_larger_than_the_disks_passes_through_them() {
    for (layout, level) in
        [(Layout::OneShard, FeatureLevel::FLOOR), (Layout::Nodes, FeatureLevel::NEWEST)]
    {
        let cluster = &mut with_history(layout, level);
        begin(cluster, T, TARGET);
        run_on_small_disks(cluster, has_no_move);
        assert_has_moved(cluster);
        assert!(ends(cluster).local > HISTORY * 3 / 4);
    }
}

#[test]
fn a_copy_keeps_records_for_its_local_retention_as_far_as_the_disk_has_room() {
    let cluster = &mut with_history(Layout::OneShard, FeatureLevel::NEWEST);
    cluster.set(Some("t"), "local.retention.ms", "-1").unwrap();
    begin(cluster, T, TARGET);
    // The disk is measured four times a second, so the copy must be slower than that.
    cluster.throttle_disk(0, Some(2000));
    run_on_small_disks(cluster, has_no_move);
    assert_has_moved(cluster);

    cluster.disk(0).space = Some(DiskSpace { total: 100 * MIB, free: 90 * MIB });
    begin(cluster, T, SOURCE);
    wait_for_end(cluster);
    rest(cluster);
    assert_eq!((cluster.group_of(T), ends(cluster).local), (SOURCE, 0));
}

#[test]
fn with_uploads_off_just_those_records_return_to_the_bucket_that_were_there() {
    let cluster = &mut with_history(Layout::Nodes, FeatureLevel::NEWEST);
    cluster.set(Some("t"), "remote.log.copy.disable", "true").unwrap();
    let packed = ends(cluster).packed;
    restart_with_journals_of(cluster, 9 * MIB);
    begin(cluster, T, TARGET);
    run_on_small_disks(cluster, has_no_move);
    assert_eq!(cluster.group_of(T), TARGET);
    // The last of those records are still in the journal, and move on from there.
    assert!(ends(cluster).packed < packed);
    (0..3).for_each(|node| cluster.disk(node).space = None);
    begin(cluster, T, SOURCE);
    wait_for_end(cluster);
    restart_with_journals_of(cluster, 0);
    fill(cluster, T, HISTORY..HISTORY + 900);
    assert_eq!(groups_with_objects(cluster), [SOURCE]);
    let after = ends(cluster);
    assert_eq!(after.packed, packed);
    assert!((packed - 300..=packed).contains(&after.local), "{} of {packed}", after.local);
    assert_has(cluster, T, 0..HISTORY + 900);
}

#[test]
fn with_tiering_off_a_moved_partition_loses_just_those_records_that_were_in_the_bucket() {
    let cluster = &mut with_history(Layout::OneShard, FeatureLevel::NEWEST);
    cluster.set(Some("t"), "local.retention.ms", "-1").unwrap();
    cluster.set(Some("t"), "remote.log.delete.on.disable", "true").unwrap();
    cluster.set(Some("t"), "remote.storage.enable", "false").unwrap();
    let packed = ends(cluster).packed;
    begin(cluster, T, TARGET);
    wait_for_end(cluster);
    assert_has_moved(cluster);
    cluster.set(Some("t"), "local.retention.ms", "0").unwrap();
    assert_eq!(groups_with_objects(cluster), []);
    assert_eq!(offset_at(cluster, "t", -2), Ok(packed));
    assert_has(cluster, T, packed..HISTORY);
}

#[test]
fn a_copy_waits_for_its_uploads_and_says_so() {
    let cluster = &mut with_history(Layout::Nodes, FeatureLevel::NEWEST);
    let uploader = cluster.leader_of_group(TARGET);
    assert_ne!(uploader, cluster.leader_of(T));
    cluster.set_bucket(uploader, BucketState::Away);
    begin(cluster, T, TARGET);
    cluster.run_ms(12_000);
    let Some(ListedMove::Moving { progress: Some(progress), .. }) = listed(cluster, T) else {
        panic!("the move is over");
    };
    assert_eq!(progress.obstacle, Some(Obstacle::Uploads));
    assert!(target_bytes(cluster, uploader) <= 3 * MIB);
    cluster.set_bucket(uploader, BucketState::Ready { owner: OWNER });
    wait_for_end(cluster);
    assert_has_moved(cluster);
}

#[test]
fn records_that_were_never_uploaded_move_while_the_bucket_is_down() {
    let cluster = &mut with_history(Layout::OneShard, FeatureLevel::NEWEST);
    cluster.delete_records(0, "t", HISTORY);
    cluster.bucket.is_away = true;
    fill(cluster, T, HISTORY..HISTORY + 1500);
    relocate(cluster, T, TARGET);
    assert_has(cluster, T, HISTORY..HISTORY + 1500);
}

#[test]
fn a_copy_is_cancelled_if_no_upload_makes_room_on_a_disk() {
    let cluster = &mut with_history(Layout::OneShard, FeatureLevel::NEWEST);
    cluster.disk(0).space = Some(DiskSpace { total: 100 * MIB, free: 15 * MIB });
    begin(cluster, T, TARGET);
    cluster.run_coarsely_ms(70_000);
    assert_eq!(listed(cluster, T), Some(ListedMove::Cancelled(Cancellation::NoSpace)));
    assert_eq!(groups_with_objects(cluster), [SOURCE]);
}

#[test]
fn the_packs_of_a_copy_outlast_the_collector_a_failover_and_a_crash() {
    let cluster = &mut with_history(Layout::Nodes, FeatureLevel::NEWEST);
    begin(cluster, T, TARGET);
    run_on_small_disks(cluster, is_under_way);
    let uploader = cluster.leader_of_group(TARGET);
    cluster.kill(uploader);
    cluster.run_coarsely_ms(10_000);
    cluster.restart_all();
    cluster.collect_garbage(OWNER);
    wait_for_end(cluster);
    assert_has_moved(cluster);
}

#[test]
fn the_packs_of_a_copy_go_if_its_move_is_cancelled_or_its_topic_is_deleted() {
    let cluster = &mut with_history(Layout::OneShard, FeatureLevel::NEWEST);
    begin(cluster, T, TARGET);
    run_on_small_disks(cluster, is_under_way);
    cancel(cluster, T);
    assert_eq!(groups_with_objects(cluster), [SOURCE]);
    assert_has(cluster, T, 0..HISTORY);

    begin(cluster, T, TARGET);
    run_on_small_disks(cluster, is_under_way);
    cluster.purge_topic(0, "t");
    assert_eq!(groups_with_objects(cluster), []);
}

#[test]
fn trap_a_bucket_that_fails_during_the_copy_loses_nothing_and_the_old_packs_stay_until_the_end() {
    // A segment must have room for a copied range.
    let cluster = &mut start(1, |config| (config.groups, config.segment_bytes) = (2, 1 << 20));
    create(cluster, "t", 1, &[TIERED, BRIEF]);
    fill(cluster, T, 0..900);
    rest(cluster);
    assert!(local_start(cluster) > 50);
    let source = cluster.group_of(T);
    let old = Vec::from_iter(cluster.bucket.objects.keys().copied());
    let target = RaftGroupId(1 - source.0);
    cluster.restart_all();
    cluster.bucket.is_away = true;
    begin(cluster, T, target);
    cluster.run_coarsely_ms(20_000);
    assert_eq!((cluster.group_of(T), cluster.catalog().moves().len()), (source, 1));
    assert_eq!(cluster.collect_garbage(OWNER), 0);
    cluster.bucket.is_away = false;
    wait_for_end(cluster);
    assert_eq!(cluster.group_of(T), target);
    cluster.run_coarsely_ms(60_000);
    cluster.collect_garbage(OWNER);
    assert!(!old.iter().any(|name| cluster.bucket.objects.contains_key(name)));
    assert_has(cluster, T, 0..900);
}

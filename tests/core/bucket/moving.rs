//! Tests of a tiered partition that moves to another Raft group.

use super::*;
use crate::moves::{begin, wait_for_end};
use hutong_protocol::model::ids::RaftGroupId;

#[test]
fn trap_a_bucket_that_fails_during_the_copy_loses_nothing_and_the_old_packs_stay_until_the_end() {
    // A segment must have room for an excerpt.
    let cluster = &mut start(1, |config| (config.groups, config.segment_bytes) = (2, 1 << 20));
    create(cluster, "t", 1, &[TIERED, BRIEF]);
    fill(cluster, T, 0..900);
    rest(cluster);
    assert!(local_start(cluster) > 50);
    let (source, old) =
        (cluster.group_of(T), Vec::from_iter(cluster.bucket.objects.keys().copied()));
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

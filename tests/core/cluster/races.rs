//! Tests rare orders of events: a catalog that is behind the other groups of its node, and groups
//! that move at a bad moment.

use hutong_core::metadata::placement::coordinator_of;
use hutong_core::shard::log::checkpoint;
use hutong_core::shard::output::Output;
use hutong_core::shard::peers::wire::admin_call::Change;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::model::ids::{NodeId, RaftGroupId, ShardId};
use hutong_testkit::requests::{commit, committed};
use hutong_testkit::{Cluster, Outcome};

/// A consumer that is told of no offset would start anew, and skip or repeat records.
#[test]
fn a_coordinator_that_does_not_know_a_topic_yet_does_not_deny_its_offsets() {
    let mut cluster = Cluster::start_with(3, |_, config| {
        (config.groups, config.journal_cache_bytes) = (2, 64 << 10);
    });
    let mut names = (0..).map(|number| format!("readers-{number}"));
    let name = names.find(|name| coordinator_of(name, 2) == RaftGroupId(1)).expect("a name");
    cluster.cut_off(1, true);
    cluster.run_ms(3000);
    // Node 1 misses more of the catalog than the cache holds, and the reads for it hang.
    (0..30).for_each(|number| cluster.create_topic_at(0, &format!("other-{number}"), 1));
    cluster.create_topic_at(0, "t", 1);
    cluster.hang(0, |output| matches!(output, Output::ReadJournal { group: RaftGroupId(0), .. }));
    cluster.run_ms(100);
    let deputy = cluster.coordinator_of(&name);
    let answer = cluster.call(deputy, 8, &commit(&name, &["t"], 7));
    assert_eq!(answer.topics[0].partitions[0].error_code, 0);
    cluster.cut_off(1, false);
    cluster.run_until(|cluster| cluster.snapshot(1).groups[1].leads);
    cluster.run_ms(100);
    assert_eq!(cluster.coordinator_of(&name), 1);
    assert!(cluster.shard(1).expect("it runs").catalog().topic(b"t").is_none());

    let request = committed(8, &name, Some(&["t"]));
    let code = ErrorCode(cluster.call(1, 8, &request).groups[0].error_code);
    assert_eq!(code, ErrorCode::COORDINATOR_LOAD_IN_PROGRESS);
    cluster.hang(0, |_| false);
    cluster.run_ms(3000);
    assert_eq!(cluster.call(1, 8, &request).groups[0].topics[0].partitions[0].committed_offset, 7);
}

/// A follower may hear of a deletion before its leader does, and take a checkpoint without the
/// partition. After a restart, a catalog that is behind makes the partition anew, and empty.
#[test]
fn late_records_of_a_deleted_topic_are_skipped_after_a_checkpoint_without_it() {
    let mut cluster = Cluster::with_topic(3);
    cluster.fill(0, -1, 0..3);
    cluster.run_ms(200);
    cluster.stop(1);
    let file = cluster.disk(1).checkpoint.as_mut().expect("a clean stop writes one");
    let mut without = checkpoint::decode(file).expect("it is whole");
    without.partitions = Default::default();
    *file = without.encode();
    cluster.restart(1);
    cluster.run_ms(3000);

    cluster.fill(0, -1, 3..5);
    cluster.purge_topic(0, "t");
    cluster.run_ms(200);
    assert_eq!(cluster.snapshot(1).groups[0].apply, cluster.snapshot(0).groups[0].apply);
    cluster.assert_journals_agree();
}

/// If its first members left before they have made it, the group would never have a majority.
#[test]
fn a_group_is_not_moved_before_it_has_a_leader() {
    let mut cluster = Cluster::start(3);
    (1..3).for_each(|node| cluster.hang(node, |it| matches!(it, Output::CreateGroup { .. })));
    cluster.change(0, Change::AddGroups { count: 1, copies: 3 }).expect("it is added");
    cluster.run_ms(1000);
    let remove = || Change::Remove { node: NodeId(2) };
    let refused = cluster.change(0, remove()).unwrap_err();
    assert!(refused.contains("group 1 would move, and has no leader yet"), "{refused}");
    (1..3).for_each(|node| cluster.hang(node, |_| false));
    cluster.run_ms(5000);
    cluster.change(0, remove()).expect("it is removed");
}

/// A node that is being removed may have dropped the catalog, and still be needed for a majority.
#[test]
fn shards_with_only_an_added_group_find_each_other_without_a_catalog() {
    let mut cluster = Cluster::start(3);
    cluster.change(0, Change::AddGroups { count: 1, copies: 3 }).expect("it is added");
    cluster.run_ms(3000);
    (0..3).for_each(|node| cluster.kill(node));
    for node in 0..3 {
        // Only the second shard of each node runs, so nobody tells it the layout.
        cluster.reconfigure(node, |config| (config.shard, config.shards) = (ShardId(1), 2));
        cluster.hang(node, |output| matches!(output, Output::SendShard { .. }));
        cluster.restart(node);
        assert_eq!(cluster.groups_of(node), 1);
    }
    cluster.run_ms(5000);
    assert!((0..3).any(|node| cluster.is_elected(node)));
}

/// The write could otherwise land in a file that another group uses by then.
#[test]
fn a_group_is_not_deleted_while_a_repair_is_being_written() {
    let mut cluster = Cluster::with_topic_and(3, |_, config| config.journal_cache_bytes = 64 << 10);
    cluster.fill(0, -1, 0..60);
    cluster.run_ms(200);
    let position = cluster.position_of(0, 20);
    cluster.rot(0, position, 1);
    cluster.hang(0, |output| matches!(output, Output::WriteJournal { .. }));
    assert_eq!(cluster.fetch(0, "t", 20), Outcome::Nothing);
    let repair = cluster.take_hanging(0).pop().expect("the entry is written again");
    cluster.hang(0, |_| false);

    cluster.change(0, Change::Remove { node: NodeId(0) }).expect("it is removed");
    cluster.run_ms(6000);
    assert_eq!((cluster.members().0, cluster.groups_of(0)), (vec![1, 2], 1));
    cluster.carry_out(0, repair);
    cluster.run_ms(10);
    assert_eq!(cluster.groups_of(0), 0);
}

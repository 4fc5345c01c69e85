//! When a topic leaves the trash for good, and what keeps it from being deleted.

use kafka_protocol::messages::DeleteTopicsRequest;

use hutong_core::shard::input::DiskSpace;
use hutong_core::shard::peers::wire::admin_call::Change;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::kafka::trash_fields::{Deletion, TopicFate};
use hutong_protocol::model::ids::NodeId;
use hutong_testkit::requests::{create_topic, delete_topics};
use hutong_testkit::transactions::Layout;
use hutong_testkit::{Cluster, Outcome};

use super::{
    DELETE_ENABLE, TRASH_MS, create, delete, in_trash, listed, purge_request, put, replace,
    try_restore,
};

const DISABLED: Result<Option<TopicFate>, ErrorCode> = Err(ErrorCode::TOPIC_DELETION_DISABLED);
const NONE: [&str; 0] = [];
const HOLD: &str = "hutong.retention.hold";

fn fate_of(
    cluster: &mut Cluster,
    request: &DeleteTopicsRequest,
) -> Result<Option<TopicFate>, ErrorCode> {
    let answer = cluster.call(0, 6, request).responses.remove(0);
    hutong_testkit::unless(answer.error_code, TopicFate::of(&answer))
}

fn fate(cluster: &mut Cluster, name: &str, how: Deletion) -> Result<Option<TopicFate>, ErrorCode> {
    fate_of(cluster, &how.tag(delete_topics(6, &[name])))
}

fn partitions_on(cluster: &Cluster, node: usize) -> usize {
    let groups = cluster.shard(node).unwrap().groups();
    groups.iter().map(|group| group.log.partitions.iter().count()).sum()
}

#[test]
fn a_purge_and_a_final_deletion_leave_nothing() {
    let cluster = &mut Cluster::start(3);
    let [kept, _, _] = ["kept", "final", "plain"].map(|name| create(cluster, name, &[]));
    create(cluster, "none", &[(TRASH_MS, "0")]);
    assert_eq!(fate_of(cluster, &purge_request(kept)), Err(ErrorCode::UNKNOWN_TOPIC_ID));
    assert_eq!(
        fate(cluster, "kept", Deletion::Usual),
        Ok(Some(TopicFate::Kept { ms: 86_400_000 }))
    );
    assert_eq!(fate(cluster, "final", Deletion::Final), Ok(Some(TopicFate::Gone)));
    assert_eq!(fate(cluster, "none", Deletion::Usual), Ok(Some(TopicFate::Gone)));
    assert_eq!(fate_of(cluster, &delete_topics(6, &["plain"])), Ok(None));
    assert_eq!(in_trash(cluster), ["kept", "plain"]);
    assert_eq!(fate_of(cluster, &purge_request(kept)), Ok(Some(TopicFate::Gone)));
    assert_eq!(try_restore(cluster, kept, "kept", None), ErrorCode::UNKNOWN_TOPIC_ID);
    assert_eq!([0, 1, 2].map(|node| partitions_on(cluster, node)), [1; 3]);
}

#[test]
fn a_topic_expires_after_its_time_whatever_restarts_meanwhile() {
    for nodes in [1, 3] {
        let cluster = &mut Cluster::with_topic(nodes);
        create(cluster, "longer", &[(TRASH_MS, "600000")]);
        cluster.set(None, TRASH_MS, "60000").unwrap();
        ["longer", "t"].iter().for_each(|name| _ = delete(cluster, name));
        let told = listed(cluster, 0).topics.remove(1);
        assert_eq!(told.expires_at, Some(told.deleted_at + 60_000));
        cluster.run_coarsely_ms(30_000);
        cluster.restart_all();
        cluster.run_coarsely_ms(20_000);
        assert_eq!(in_trash(cluster), ["longer", "t"]);
        cluster.run_coarsely_ms(35_000);
        assert_eq!(in_trash(cluster), ["longer"]);
        cluster.assert_said(0, "the deleted topic t was purged as its hutong.trash.ms has passed");
    }
}

#[test]
fn neither_a_hold_nor_a_wrong_clock_lets_a_topic_expire() {
    let cluster = &mut Cluster::with_topic(1);
    delete(cluster, "t");
    cluster.set_ahead(0, 30);
    cluster.run_coarsely_ms(30_000);
    assert_eq!(in_trash(cluster), ["t"]);
    cluster.set(None, HOLD, "true").unwrap();
    cluster.pass_days(2);
    assert_eq!(listed(cluster, 0).topics[0].expires_at, None);
    cluster.set(None, HOLD, "false").unwrap();
    cluster.run_coarsely_ms(11_000);
    assert_eq!(in_trash(cluster), NONE);

    // A node whose clock is behind dates the deletion by the others'.
    let cluster = &mut Cluster::with_topic(3);
    cluster.set_ahead(0, -30);
    cluster.run_coarsely_ms(5000);
    delete(cluster, "t");
    cluster.set_ahead(0, 0);
    cluster.run_coarsely_ms(60_000);
    let deleted_at = listed(cluster, 0).topics[0].deleted_at;
    assert!(cluster.clocks().wallclock.0 - deleted_at < 70_000);
}

#[test]
fn a_deletion_through_a_node_that_has_heard_no_other_clock_keeps_its_time_in_the_trash() {
    let cluster = &mut Cluster::with_topic(3);
    cluster.set_ahead(1, -30);
    cluster.run_coarsely_ms(5000);
    // The node forgets the other clocks, and is asked before it hears them again.
    cluster.cut_off(1, true);
    cluster.run_coarsely_ms(30_000);
    let deletion = cluster.send(1, 5, &delete_topics(5, &["t"]).with_timeout_ms(10_000));
    cluster.run_ms(1);
    cluster.cut_off(1, false);
    assert_eq!(deletion.answer(cluster).responses[0].error_code, 0);
    cluster.run_coarsely_ms(60_000);
    assert_eq!(in_trash(cluster), ["t"]);
    let deleted_at = listed(cluster, 0).topics[0].deleted_at;
    assert!((60_000..70_000).contains(&(cluster.clocks().wallclock.0 - deleted_at)));
}

#[test]
fn a_deletion_whose_answer_is_lost_with_the_leader_is_reported_as_done() {
    let cluster = &mut Cluster::with_topic(3);
    (1..3).for_each(|node| cluster.stall_disk(node, true));
    let deletion = cluster.send(1, 5, &delete_topics(5, &["t"]).with_timeout_ms(10_000));
    cluster.run_ms(20);
    cluster.kill(0);
    (1..3).for_each(|node| cluster.stall_disk(node, false));
    assert_eq!(deletion.answer(cluster).responses[0].error_code, 0);
    assert_eq!(listed(cluster, 1).topics.len(), 1);
}

/// Makes a node's disk lack so many bytes to be less than almost full. With a negative number, it
/// has room.
fn lack(cluster: &mut Cluster, node: usize, bytes: i64) {
    let free = (100_u64 << 30).saturating_add_signed(1 - bytes);
    cluster.disk(node).space = Some(DiskSpace { total: 1000 << 30, free });
}

#[test]
fn a_disk_that_stays_almost_full_has_the_oldest_topics_purged_one_by_one() {
    let cluster = &mut Cluster::start(1);
    for name in ["first", "second", "third"] {
        create(cluster, name, &[]);
        put(cluster, (name, 0), &[&"x".repeat(10_000)]);
        delete(cluster, name);
    }
    lack(cluster, 0, 0);
    cluster.run_coarsely_ms(90_000);
    lack(cluster, 0, 1);
    cluster.set(None, HOLD, "true").unwrap();
    cluster.run_coarsely_ms(90_000);
    cluster.set(None, HOLD, "false").unwrap();
    assert_eq!(in_trash(cluster).len(), 3);
    cluster.run_until(|cluster| in_trash(cluster).len() < 3);
    cluster.run_coarsely_ms(9000);
    assert_eq!(in_trash(cluster), ["second", "third"]);
    cluster.run_coarsely_ms(2000);
    lack(cluster, 0, -1);
    cluster.run_coarsely_ms(30_000);
    assert_eq!(in_trash(cluster), ["third"]);
    cluster.assert_said(0, "topic first was purged early, because the disk of node 0 is almost");
}

#[test]
fn the_trash_only_gives_way_if_the_pressure_lasts_and_all_of_it_would_help() {
    // With several shards, no shard's own part of the trash is enough.
    for (layout, node) in [(Layout::Shards, 0), (Layout::Replicated, 2)] {
        let cluster = &mut layout.start();
        (0..3).for_each(|partition| put(cluster, ("t", partition), &[&"x".repeat(100_000)]));
        delete(cluster, "t");
        for _ in 0..2 {
            lack(cluster, node, 250_000);
            cluster.run_coarsely_ms(50_000);
            lack(cluster, node, 0);
            cluster.run_coarsely_ms(15_000);
        }
        lack(cluster, node, 350_000);
        cluster.run_coarsely_ms(100_000);
        assert_eq!(in_trash(cluster), ["t"]);
        lack(cluster, node, 250_000);
        cluster.run_coarsely_ms(25_000);
        assert_eq!(in_trash(cluster), NONE);
    }
}

#[test]
fn producers_of_other_topics_see_no_error_when_the_trash_fills_the_disk() {
    let cluster = &mut Cluster::start_with(1, |_, config| {
        (config.segment_bytes, config.journal_bytes) = (1 << 20, u64::MAX);
    });
    cluster.limit_disk(0, 16);
    let value = "x".repeat(100_000);
    ["old", "new"].iter().for_each(|name| _ = create(cluster, name, &[]));
    put(cluster, ("old", 0), &[value.as_str(); 100]);
    delete(cluster, "old");
    for offset in 0..100 {
        assert_eq!(cluster.produce_value(0, "new", -1, value.as_bytes()), Outcome::At(offset));
        cluster.run_ms(10);
    }
    assert_eq!(in_trash(cluster), NONE);
}

#[test]
fn the_removal_of_a_dead_node_names_the_purge_if_only_the_trash_holds_it_back() {
    let cluster = &mut Cluster::start(3);
    cluster.change(0, Change::AddGroups { count: 3, copies: 1 }).expect("they are added");
    assert_eq!(cluster.call(0, 7, &create_topic("single", 3, 1, &[])).topics[0].error_code, 0);
    cluster.run_ms(2000);
    cluster.stop(2);
    cluster.run_ms(1500);
    let id = delete(cluster, "single");
    let remove = |cluster: &mut Cluster| cluster.change(0, Change::Remove { node: NodeId(2) });
    let refused = remove(cluster).unwrap_err();
    assert!(refused.contains("in the trash (single), so run 'hutong topic purge'"), "{refused}");
    assert_eq!(fate_of(cluster, &purge_request(id)), Ok(Some(TopicFate::Gone)));
    assert_eq!(remove(cluster), Ok(()));
}

#[test]
fn a_lock_keeps_a_topic_or_all_topics_and_does_not_keep_a_deletion_from_being_undone() {
    let cluster = &mut Cluster::with_topic(1);
    let old = delete(cluster, "t");
    create(cluster, "t", &[(DELETE_ENABLE, "false")]);
    create(cluster, "scratch", &[(DELETE_ENABLE, "true")]);
    assert_eq!(
        [Deletion::Usual, Deletion::Final].map(|how| fate(cluster, "t", how)),
        [DISABLED; 2]
    );
    assert_eq!(replace(cluster, old, "t", "new"), ErrorCode::TOPIC_DELETION_DISABLED);

    cluster.set(Some("t"), DELETE_ENABLE, "true").unwrap();
    cluster.purge_topic(0, "t");
    create(cluster, "t", &[]);
    cluster.set(None, DELETE_ENABLE, "false").unwrap();
    cluster.restart_all();
    assert_eq!(fate_of(cluster, &delete_topics(6, &["t"])), DISABLED);
    assert_eq!(fate_of(cluster, &purge_request(old)), DISABLED);
    assert_eq!(replace(cluster, old, "t", "new"), ErrorCode::NONE);
    delete(cluster, "scratch");
}

#[test]
fn a_mirrors_copy_only_comes_back_under_its_own_name() {
    let cluster = &mut Cluster::start(1);
    create(cluster, "copy", &[("hutong.mirror.source", "cluster/topic")]);
    let id = delete(cluster, "copy");
    assert_eq!(try_restore(cluster, id, "other", None), ErrorCode::INVALID_TOPIC_EXCEPTION);
    assert_eq!(try_restore(cluster, id, "copy", None), ErrorCode::NONE);
}

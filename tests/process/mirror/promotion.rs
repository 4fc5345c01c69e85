//! Tests what a promotion compares and mends, and what stays as it is afterwards.

use kafka_protocol::messages::InitProducerIdRequest;
use nix::sys::signal::Signal;
use serde_json::Value;

use super::{Sites, lines, wait_for_words, write};
use crate::broker::{Broker, Scratch};
use crate::console::{Tool, consume, produce, run};
use crate::disk::copy;
use crate::nodes::Nodes;
use crate::program::ask;
use crate::raw::{batch_at, now_ms};
use crate::released::lone_node_of_ff60e78;
use crate::waiting::{LONG_PATIENCE, wait_for, wait_until};
use hutong_testkit::requests::commit;

impl Sites {
    fn addresses(&self) -> (String, String) {
        (self.source.address(), self.target.address())
    }

    /// Runs a mirror until `status` has nothing left for it.
    fn copy(&self, options: &str) {
        let _mirror = self.start(options);
        wait_until("all is copied", LONG_PATIENCE, || {
            let said = self.ask("status").said();
            said.contains("mirrored") && !said.contains("waits: ") && !said.contains("pending: ")
        });
    }

    fn both_name(&self, words: &str) {
        let said = self.ask("status").said();
        assert!(said.contains(words), "{said}");
        self.ask("promote --all --wait 0").expect_line(1, words);
    }
}

fn set(at: &str, group: &str, offset: i64) {
    run(at, &format!("group reset-offsets {group} --topic t --to-offset {offset} --execute"));
}

fn described(at: &str, group: &str, field: &str) -> Option<i64> {
    let told = ask(at, &format!("group describe {group} --json")).out;
    serde_json::from_str::<Value>(&told).ok()?[0]["partitions"][0][field].as_i64()
}

#[test]
fn each_topic_that_should_be_copied_has_a_copy_and_a_promoted_one_stays_deleted() {
    let mut sites = Sites::with(&["t", "u", "left-out"]);
    let (_, west) = sites.addresses();
    sites.copy("--exclude left-.*");
    run(&west, "topic delete u");
    sites.both_name("topic u has no copy");
    run(&west, "topic create u");
    sites.both_name("topic u is no copy, and its partition 0 ends at offset 0 of 10");
    write(&sites.target, "u", 50..70);
    sites.both_name("has another record at offset 0");
    sites.ask("status --json").expect(1, "\"effect\": \"blocks\"");
    sites.ask("promote --all --exclude u").expect(0, "promoted 1 topic");

    run(&west, "topic delete t u");
    sites.target.stop_and_restart();
    let mirror = sites.start("");
    wait_for_words(&mirror, "topic t isn't copied: it was promoted and then deleted");
    sites.ask("promote --all").expect(0, "promoted 2 topics");
    assert!(!ask(&west, "topic describe t").is_ok());
    sites.ask("promote t").expect_line(1, "the target has no topic t");
    let _again = sites.start("--anew");
    sites.wait_until_equal("t");
}

#[test]
fn a_promoted_topic_has_higher_leader_epochs_than_its_source_has_got_since_the_copy_was_made() {
    let sites = Sites::with(&["t"]);
    let (east, west) = sites.addresses();
    let describe =
        |at: &str| serde_json::from_str::<Value>(&run(at, "topic describe t --json")).unwrap();
    let epoch = |at: &str| describe(at)[0]["partitions"][0]["leader_epoch"].as_i64().unwrap();
    let is_noted =
        || describe(&west)[0]["configs"].to_string().contains("hutong.mirror.leader.epoch");
    sites.copy("");
    assert!(!is_noted());
    // The source gets high epochs from a promotion of its own.
    run(&east, "topic alter t --config hutong.mirror.source=x");
    run(&east, "topic alter t --config hutong.mirror.leader.epoch=500000");
    run(&east, "mirror promote t --force");
    let mirror = sites.start("");
    wait_until("the mirror has noted the epoch", LONG_PATIENCE, is_noted);
    drop(mirror);
    run(&west, "mirror promote t --force");
    assert!(500_000 < epoch(&east) && epoch(&east) < epoch(&west));
    assert!(!is_noted());
}

#[test]
fn a_promotion_waits_for_the_copy_of_a_topic_that_it_names() {
    let sites = Sites::with(&["t", "u"]);
    let (east, west) = sites.addresses();
    let mut early = Tool::start(&west, &format!("mirror promote t u --exclude u --from {east}"));
    for chosen in ["t", "--all --topics t"] {
        let ran = sites.ask(&format!("promote {chosen} --wait 0"));
        ran.expect_line(1, "(--wait): topic t has no copy");
    }
    sites.ask("promote t --force").expect_line(1, "the target has no topic t");
    let _mirror = sites.start("");
    assert!(early.ends_with(0).contains("promoted 1 topic"));
    write(&sites.target, "t", 10..12);
    assert_eq!(consume(&west, "t"), lines(0..12));
}

#[test]
fn a_group_follows_the_side_on_which_it_has_changed() {
    let mut sites = Sites::with(&["t"]);
    let (east, west) = sites.addresses();
    let groups = ["reset", "moved", "replays", "twice", "disputed", "deleted"];
    groups.iter().for_each(|group| set(&east, group, 5));
    sites.copy("");
    for (group, offset) in [("reset", 1), ("twice", 3), ("disputed", 7)] {
        set(&east, group, offset);
    }
    for (group, offset) in [("moved", 8), ("replays", 2), ("twice", 0), ("disputed", 4)] {
        set(&west, group, offset);
    }
    run(&east, "group delete deleted");
    sites.target.stop_and_restart();
    sites.ask("status").expect(0, "group reset has offset 1 at the source and offset 5 at");
    sites.both_name("group disputed has offset 7 at the source and offset 4 at the target");
    sites.both_name("group deleted has no offset at the source");
    sites.ask("move-group disputed").expect_line(1, "has changed in both clusters");
    sites.ask("promote t --exclude-groups d.*").ok();
    assert_eq!(groups.map(|it| described(&west, it, "committed").unwrap()), [1, 8, 2, 3, 4, 5]);
}

/// The reminder keeps the start offset of the group `workers` at 0.
fn finish_all_but_a_reminder(at: &str) {
    run(at, "topic create jobs -c hutong.delay.max.ms=30d -c hutong.priorities=2");
    produce(at, "jobs --delay 7d", "reminder\n");
    produce(at, "jobs", lines(0..10));
    produce(at, "jobs --priority 1", lines(10..20));
    run(at, "consume jobs --queue workers --count 20");
}

#[test]
fn a_queue_comes_to_three_nodes_with_its_finished_jobs_and_its_added_partition() {
    let source = Broker::small(2, &[]);
    let mut nodes = Nodes::start(3, &[]);
    let sites = Sites { source, target: nodes.all.remove(0) };
    let (east, west) = sites.addresses();
    finish_all_but_a_reminder(&east);
    run(&east, "consume jobs --queue early --count 20");
    run(&east, "group alter workers --config share.auto.offset.reset=latest");
    run(&east, "topic alter jobs --partitions 2");
    produce(&east, "jobs -p 0", "first\n");
    produce(&east, "jobs -p 1", "added\n");
    sites.copy("");
    let work = |group: &str| {
        let done = run(&west, &format!("consume jobs --queue {group} --count 2"));
        assert!(done.contains("first\n") && done.contains("added\n"), "{done}");
    };
    work("early");
    let said = sites.ask("promote --all").expect(0, "promoted 1 topic");
    assert!(!said.contains("again"), "{said}");
    for node in &mut nodes.all {
        node.stop_and_restart();
    }
    work("workers");
    for group in ["early", "workers"] {
        wait_until("only the reminder is left", LONG_PATIENCE, || {
            ["lag", "waiting"].map(|field| described(&west, group, field)) == [Some(1); 2]
        });
    }
}

#[test]
fn a_right_is_copied_once_and_only_while_there_are_copies() {
    let mut sites = Sites::with_flags(&["t", "u"], &["--super-users", "User:ANONYMOUS"]);
    let (east, west) = sites.addresses();
    let change = |at, verb, user| run(at, &format!("acl {verb} {user} read --topic t"));
    run(&east, "acl enable");
    ["former", "fired"].into_iter().for_each(|user| drop(change(&east, "allow", user)));
    sites.both_name("the target has them off");
    run(&west, "acl enable");
    change(&west, "allow", "fired");
    sites.copy("");
    // Quotas come after the ACLs and their fingerprints.
    run(&east, "quota set --for-user ann --producer-byte-rate 7MiB");
    let mirror = sites.start("");
    wait_until("all is copied", LONG_PATIENCE, || run(&west, "quota list").contains("7 MiB"));
    drop(mirror);
    change(&west, "remove", "former");
    change(&east, "remove", "fired");
    change(&east, "allow", "late");
    sites.target.stop_and_restart();
    sites.both_name("User:fired");
    sites.ask("promote u").ok();
    run(&west, "quota set --for-user ann --producer-byte-rate 9MiB");
    change(&west, "remove", "fired");
    sites.ask("promote --all").expect(0, "User:former");
    run(&east, "acl allow later describe --cluster");
    wait_for_words(&sites.start(""), "no topic to copy");
    let all = run(&west, "acl list");
    assert_eq!(["User:late ", "former", "later"].map(|it| all.contains(it)), [true, false, false]);
    assert!(run(&west, "quota list").contains("9 MiB"));
}

#[test]
fn a_copy_keeps_what_its_source_serves_and_its_offsets_are_young() {
    let source = Broker::small(1, &[]).with_timings("retention=3600000");
    let mut sites = Sites { source, target: Broker::small(1, &[]) };
    let (east, west) = sites.addresses();
    let write_old = |broker: &Broker, topic| {
        let mut client = broker.with_topic(topic, 1, &[("retention.ms", "1")]);
        (0..4).for_each(|_| assert_eq!(client.produce(topic, 0, batch_at(b"old", now_ms())).0, 0));
    };
    write_old(&sites.source, "t");
    set(&east, "slow", 1);
    sites.copy("");
    write_old(&sites.target, "own");
    let start = |topic| sites.target.client().offset(topic, 0, -2);
    wait_until("retention has run", LONG_PATIENCE, || start("own") == 4);
    assert_eq!(start("t"), 0);
    run(&west, "topic trim t --before 2 --execute");
    sites.both_name("group slow would skip 1 record of topic t");
    set(&east, "slow", 2);
    // These offsets are as good as expired, which the check after the next start finds.
    for group in ["slow", "own"] {
        sites.target.client().call(4, &commit(group, &["t"], 2).with_retention_time_ms(0));
    }
    assert_eq!(described(&west, "own", "committed"), Some(2));
    sites.ask("promote t").expect(0, "group slow hasn't read about 2 records");
    wait_until("the promoted topic has its retention", LONG_PATIENCE, || start("t") == 4);
    sites.target.stop_and_restart();
    wait_until("offsets expire", LONG_PATIENCE, || !run(&west, "group list").contains("own"));
    assert_eq!(described(&west, "slow", "committed"), Some(2));
}

#[test]
fn producer_ids_of_two_clusters_lie_far_apart_also_if_one_has_old_data() {
    let request = InitProducerIdRequest::default().with_transactional_id(None);
    let next = |broker: &Broker| {
        let ask = || Some(*broker.client().call(4, &request).producer_id).filter(|id| *id >= 0);
        wait_for("there is an id", LONG_PATIENCE, ask)
    };
    let new = Broker::small(1, &[]);
    let mut old = lone_node_of_ff60e78(1, &[]);
    let ids = [next(&new), next(&old)];
    assert!(ids.iter().all(|id| (1 << 40..1 << 53).contains(id)), "{ids:?}");
    assert!(ids[0].abs_diff(ids[1]) > 1 << 20, "{ids:?}");
    old.kill();
    let saved = old.data_dir().with_extension("saved");
    copy(&old.data_dir(), &saved);
    let twins = [(); 2].map(|()| {
        old.kill();
        copy(&saved, &old.data_dir());
        old.restart();
        next(&old)
    });
    assert!(twins[0] != twins[1] && twins.iter().all(|id| *id > ids[1]), "{twins:?}");
}

#[test]
fn a_late_setting_holds_the_promotion_up_and_a_forgotten_producer_is_named() {
    let sites = Sites::with(&["t"]);
    sites.copy("");
    run(&sites.source.address(), "topic alter t -c retention.ms=-1");
    sites.both_name("topic t has retention.ms=-1 at the source");
    sites.copy("");
    sites.ask("promote t").ok();
    write(&sites.target, "t", 10..20);
    assert!(!sites.ask("status").ok().contains("note: "));
    write(&sites.source, "t", 50..52);
    sites.ask("status").expect(0, "has got records at the source since its promotion");
}

#[test]
fn a_forced_promotion_does_not_count_the_loss_of_a_source_that_has_gone_back() {
    let mut sites = Sites::with(&["t"]);
    let saved = sites.source.data_dir().with_extension("saved");
    sites.source.kill();
    copy(&sites.source.data_dir(), &saved);
    sites.source.restart();
    write(&sites.source, "t", 10..20);
    sites.copy("");
    sites.source.kill();
    copy(&saved, &sites.source.data_dir());
    sites.source.restart();
    write(&sites.source, "t", 50..52);
    sites.ask("promote t --force").expect(0, "20   unknown");
}

#[test]
fn a_mirror_ends_with_its_last_promotion_whatever_becomes_of_the_source() {
    for is_source_killed in [true, false] {
        let mut sites = Sites::with(&["t", "u"]);
        let mut mirror = sites.start("");
        ["t", "u"].into_iter().for_each(|topic| sites.wait_until_equal(topic));
        // The mirror must not see the promotion before the source has changed.
        mirror.signal(Signal::SIGSTOP);
        sites.ask("promote t u").expect(0, "promoted 2 topics");
        run(&sites.target.address(), "topic delete u");
        if is_source_killed {
            sites.source.kill();
        } else {
            run(&sites.source.address(), "topic delete t u");
        }
        mirror.signal(Signal::SIGCONT);
        assert!(mirror.ends_with(0).contains("all topics are promoted"));
    }
}

#[test]
fn a_mirror_without_its_source_waits_for_the_topics_that_are_still_copies() {
    let mut sites = Sites::with(&["t", "u"]);
    let mut mirror = sites.start("");
    ["t", "u"].into_iter().for_each(|topic| sites.wait_until_equal(topic));
    sites.ask("promote t").expect(0, "promoted 1 topic");
    sites.source.kill();
    wait_for_words(&mirror, "trying again");
    run(&sites.target.address(), "mirror promote u --force");
    assert!(mirror.ends_with(0).contains("all topics are promoted"));
}

#[test]
fn a_check_only_warns_of_a_tiered_topic_if_the_target_has_no_bucket() {
    let mut sites = Sites::with(&[]);
    sites.source.with_topic("t", 1, &[("remote.storage.enable", "true")]);
    sites.ask("check").expect(0, "on local disks since the target has no bucket");
    let bucket = Scratch::new();
    sites.target = Broker::small(2, &["--bucket", &format!("file://{}", bucket.path.display())]);
    wait_until("the target tells of its bucket", LONG_PATIENCE, || {
        ask(&sites.target.address(), "cluster status").said().contains("the bucket is")
    });
    let said = sites.ask("check").ok();
    assert!(!said.contains("remote.storage.enable"), "{said}");
}

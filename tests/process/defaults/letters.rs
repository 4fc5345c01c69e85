//! Tests of dead letters of a worker without settings.

use crate::broker::{Broker, Scratch};
use crate::console::queues::script;
use crate::console::{consume, produce, run};
use crate::mirror::Sites;
use crate::program::{ask, block, hutong};

/// Lets a group reject all records of a topic.
fn reject_all(at: &str, group: &str, topic: &str) {
    let worker = ["consume", topic, "--queue", group, "--until-end", "--exec", "exit 65"];
    hutong(&[&worker[..], &["--bootstrap", at]].concat()).ok();
}

#[test]
fn the_dead_letter_of_the_manual_works_as_written() {
    let broker = Broker::start(1, &[]);
    let printed = script(&broker.address(), &block("docs/use/queues.md", 3)).ok();
    assert_eq!(printed, "invoice\n1 dead letter of share group workers sent back\ninvoice\n");
}

#[test]
fn the_right_to_read_letters_is_explained_by_their_source() {
    let broker = Broker::start(1, &["--super-users", "User:ANONYMOUS"]);
    let at = &broker.address();
    produce(at, "t", "job\n");
    reject_all(at, "g", "t");
    run(at, "acl enable");
    run(at, "acl allow ann read --topic dlq.g");
    ask(at, "acl explain ann read --topic dlq.g").expect(1, "its dead letters come from topic t");
    run(at, "acl allow ann read --topic t");
    run(at, "acl explain ann read --topic dlq.g");
}

#[test]
fn the_jobs_of_all_topics_of_a_group_come_back_whole_from_their_letters() {
    let broker = Broker::start(2, &[]);
    let at = &broker.address();
    for group in ["workers".to_owned(), "ü/".repeat(341)] {
        let topics = [format!("mails{}", group.len()), format!("pings{}", group.len())];
        produce(at, &format!("{} -K :", topics[0]), "ann:welcome\n");
        produce(at, &format!("{} --json", topics[1]), r#"{"value":null}"#);
        for topic in &topics {
            reject_all(at, &group, topic);
            run(at, &format!("topic trim {topic} --before end --execute"));
        }
        ask(at, &format!("group resend-dead {group}")).expect(0, "2 dead letters");
        ask(at, &format!("group resend-dead {group}")).expect(0, "0 dead letters");
        assert_eq!(consume(at, &format!("{} --format %k:%v", topics[0])), "ann:welcome");
        assert_eq!(consume(at, &format!("{} --format %o", topics[1])), "1");
    }
    assert_eq!(consume(at, "dlq.workers"), "welcome\n");
}

#[test]
fn sending_letters_back_fails_if_a_job_is_gone() {
    let broker = Broker::start(1, &[]);
    let at = &broker.address();
    ask(at, "group resend-dead g").expect(1, "there is no share group g");
    produce(at, "first", "a\n");
    reject_all(at, "h", "first");
    run(at, "topic delete dlq.h");
    ask(at, "group resend-dead h").expect(1, "has given up 1 job, but has no topic");

    produce(at, "t", "a\n");
    reject_all(at, "g", "t");
    ask(at, "group resend-dead g").expect(0, "1 dead letter");
    reject_all(at, "g", "t");
    run(at, "topic trim dlq.g --before end --execute");
    ask(at, "group resend-dead g").expect(1, "has lost 1 letter that no run has sent back");
    ask(at, "group resend-dead g").expect(0, "0 dead letters");

    run(at, "group alter g --config errors.deadletterqueue.copy.record.enable=false");
    produce(at, "t", "b\n");
    reject_all(at, "g", "t");
    run(at, "topic trim t --before end --execute");
    ask(at, "group resend-dead g").expect(1, "and 1 job gone");

    produce(at, "t", "c\n");
    reject_all(at, "g", "t");
    run(at, "topic delete t");
    for _ in 0..2 {
        ask(at, "group resend-dead g").expect(1, "topic t is in the trash");
    }
    run(at, "topic undelete t");
    ask(at, "group resend-dead g").expect(0, "1 dead letter");
    reject_all(at, "g", "t");
    run(at, "topic delete t --purge");
    ask(at, "group resend-dead g").expect(1, "topic t is gone");
}

#[test]
fn a_job_that_is_sent_back_undoes_no_change_of_its_key() {
    let broker = Broker::start(1, &[]);
    let at = &broker.address();
    run(at, "topic create users --config cleanup.policy=compact");
    produce(at, "users -K :", "ann:deleted\nbob:replaced\ncid:current\n");
    reject_all(at, "g", "users");
    produce(at, "users -K : --tombstones", "ann:\nbob:new\n");
    ask(at, "group resend-dead g")
        .expect(1, "1 dead letter of share group g sent back, and 2 passed");
    assert_eq!(consume(at, "users --from 5"), "current\n");
    run(at, "group resend-dead g --only 0:1");
    assert_eq!(consume(at, "users --from 6"), "replaced\n");
}

#[test]
fn a_file_of_apply_neither_lists_nor_deletes_an_automatic_topic() {
    let broker = Broker::start(1, &[]);
    let dir = Scratch::new();
    let at = &broker.address();
    produce(at, "t", "job\n");
    reject_all(at, "g", "t");
    let exported = run(at, "export");
    assert!(!exported.contains("dlq.g"), "{exported}");
    let file = dir.path.join("cluster.toml");
    for more in ["", "[topics.'dlq.g']\n"] {
        std::fs::write(&file, format!("{exported}\n{more}")).unwrap();
        run(at, &format!("apply {} --delete topics,settings", file.display()));
        assert_eq!(consume(at, "dlq.g"), "job\n");
    }
}

#[test]
fn a_promoted_standby_goes_on_with_the_topic_of_its_source() {
    let sites = Sites::with(&["jobs"]);
    reject_all(&sites.source.address(), "g", "jobs");
    let mut mirror = sites.start("");
    sites.wait_until_equal("jobs");
    sites.wait_until_equal("dlq.g");
    sites.ask("promote --all").ok();
    mirror.ends_with(0);
    let at = &sites.target.address();
    produce(at, "jobs", "next\n");
    reject_all(at, "g", "jobs");
    assert!(consume(at, "dlq.g").lines().any(|letter| letter == "next"));
    ask(at, "group resend-dead g").expect(0, "11 dead letters");
}

//! The commands for the trash.

use std::fs;
use std::sync::atomic::{AtomicUsize, Ordering};

use kafka_protocol::messages::ApiKey;
use serde_json::Value;

use crate::broker::{Broker, Scratch};
use crate::console::faults::losing_responses;
use crate::console::queues::partitions;
use crate::console::{Tool, consume, produce, run, sorted_numbers};
use crate::nodes::Nodes;
use crate::page::browser::{Browser, column};
use crate::program::{Ran, ask, block, shell};
use crate::waiting::{PATIENCE, wait_until};

const PAGE: &str = "docs/operate/undo.md";

/// One field of each topic in the trash.
fn deleted(at: &str, field: &str) -> Vec<Value> {
    let topics: Vec<Value> = serde_json::from_str(&run(at, "topic list --deleted --json")).unwrap();
    topics.into_iter().map(|mut topic| topic[field].take()).collect()
}

#[test]
fn the_page_of_the_manual_works_as_written() {
    let dir = Scratch::new();
    let log = dir.path.join("audit.log");
    let broker = Broker::start(2, &["--audit-log", log.to_str().unwrap()]);
    let at = &broker.address();
    let script = |lines: &str| Ran::of(shell(lines, &dir).env("HUTONG_BOOTSTRAP", at));
    let follow = |number| script(&block(PAGE, number));
    follow(1).ok();
    follow(2).expect(0, "'hutong topic undelete orders' brings it back within 1d");
    follow(3).expect(0, "topic orders is back. The one that had its name is now orders.replaced");
    follow(4).expect(0, "topic orders.replaced is back");
    follow(5).expect(0, "topic scratch deleted for good");
    assert_eq!(run(at, "topic list --deleted"), "the trash has no topic that you may see\n");
    follow(6).ok();
    ask(at, "topic delete orders").expect_line(1, "delete.topic.enable");

    let said = ask(at, "topic alter orders --config retention.ms=1").expect(1, "--execute");
    let page = fs::read_to_string(PAGE).unwrap();
    assert!(said.lines().take(2).all(|line| page.contains(line)), "{said}");

    // The audit log is written by a thread of its own, which a person never outruns.
    let undoing = block(PAGE, 7);
    let (mistake, cure) = undoing.split_once('\n').unwrap();
    script(mistake).ok();
    let is_logged = || fs::read_to_string(&log).unwrap().contains("old offsets: orders,0,40");
    wait_until("the reset is in the audit log", PATIENCE, is_logged);
    script(cure).ok();
    assert_eq!(sorted_numbers(&consume(at, "orders --group billing")), Vec::from_iter(41..=101));

    script("hutong cluster backup shop").ok();
    run(at, "topic alter orders --delete-config delete.topic.enable");
    run(at, "topic delete orders --purge");
    script(&block("docs/operate/backup.md", 7).replace("/mnt/backup/", "")).ok();
    assert_eq!(sorted_numbers(&consume(at, "orders")), Vec::from_iter(1..=101));
}

#[test]
fn a_taken_name_and_namesakes_need_a_choice() {
    let broker = Broker::start(1, &[]);
    let at = &broker.address();
    for records in ["first\n", "second\nsecond\n"] {
        produce(at, "t", records);
        run(at, "topic delete t");
    }
    produce(at, "t", "live\n".repeat(12));
    assert_eq!(deleted(at, "records"), [1, 2]);
    let ids = deleted(at, "id");
    let [first, second] = [0, 1].map(|number| ids[number].as_str().unwrap());
    for line in ["undelete t --replace", "undelete --all --replace", "purge t"] {
        let said = ask(at, &format!("topic {line}")).expect(1, "choose one with --id");
        assert!(said.contains(first) && said.contains(second), "{said}");
    }
    ask(at, &format!("topic undelete t --id {first}"))
        .expect_line(1, "a new topic t has 12 records: give --replace, or --as NAME");
    ask(at, &format!("topic undelete u --id {first}")).expect_line(1, "no such topic");
    ask(at, &format!("topic undelete --id {first} --as old")).expect_line(0, "t is back as old");
    run(at, "topic create t.replaced");
    ask(at, "topic undelete t --replace").expect_line(0, "is now t.replaced.2");
    let all = ["old", "t", "t.replaced.2"].map(|topic| consume(at, topic));
    assert_eq!(all, ["first\n", "second\nsecond\n", &"live\n".repeat(12)]);
    ask(at, "topic undelete t").expect_line(1, "the trash has no topic t");
}

#[test]
fn an_undelete_whose_response_is_lost_tells_what_has_happened() {
    static UNDELETES: AtomicUsize = AtomicUsize::new(0);
    let (_broker, relay) = losing_responses(ApiKey::CreateTopics, &UNDELETES);
    let at = &relay;
    let undelete = |line: &str| {
        UNDELETES.store(0, Ordering::SeqCst);
        run(at, &format!("topic undelete {line}"))
    };
    produce(at, "t", "old\n");
    run(at, "topic delete t");
    assert_eq!(undelete("t --as u"), "topic t is back as u\n");
    run(at, "topic delete u");
    produce(at, "u", "new\n");
    let said = undelete("u --replace");
    assert_eq!(said, "topic u is back. The one that had its name is now u.replaced\n");
    run(at, "topic delete u.replaced");
    let said = undelete("u.replaced --as u --replace");
    assert!(said.ends_with("back as u. The one that had its name is now u.replaced\n"), "{said}");
    assert_eq!([consume(at, "u"), consume(at, "u.replaced")], ["new\n", "old\n"]);
}

#[test]
fn a_purge_is_final_and_touches_no_live_topic() {
    let broker = Broker::start(1, &[]);
    let at = &broker.address();
    produce(at, "orders", "old\n");
    run(at, "topic delete orders");
    produce(at, "orders", "new\n");
    ask(at, "topic purge order").expect_line(1, "did you mean orders?");
    ask(at, "topic purge --all").expect_line(1, "add --execute to purge 1 topic");
    ask(at, "topic purge --all --execute").expect_line(0, "topic orders purged");
    ask(at, "topic purge orders").expect_line(1, "the trash has no topic orders");
    assert_eq!(consume(at, "orders"), "new\n");

    run(at, "topic delete orders");
    run(at, "topic create orders");
    ask(at, "topic delete orders --purge").expect(0, "earlier topic orders: 'hutong topic purge");
    assert_eq!(deleted(at, "records"), [1]);
    run(at, "topic purge orders");
    run(at, "topic create brief --config hutong.trash.ms=0");
    ask(at, "topic delete brief").expect_line(0, "deleted for good, as hutong.trash.ms says");
    assert_eq!(run(at, "topic list --deleted --json"), "[]\n");
}

#[test]
fn undelete_says_if_retention_has_emptied_the_topic() {
    let broker = Broker::small(1, &[]).with_timings("retention=100");
    let at = &broker.address();
    run(at, "topic create t --config retention.ms=1000");
    produce(at, "t", "1\n");
    run(at, "topic delete t");
    wait_until("the record expires", PATIENCE, || deleted(at, "records") == [0]);
    ask(at, "topic undelete t").expect(0, "topic t has no records left");
}

#[test]
fn one_command_undoes_what_apply_has_deleted_in_a_cluster() {
    let nodes = Nodes::start(3, &[]);
    let at = &nodes.bootstrap();
    let dir = Scratch::new();
    for topic in ["a", "b", "c"] {
        run(at, &format!("topic create {topic} --partitions 6"));
        produce(at, &format!("{topic} -K :"), "1:1\n2:2\n3:3\n4:4\n");
    }
    run(at, "topic create earlier");
    run(at, "topic delete earlier");
    let since = deleted(at, "deleted_at_ms")[0].as_i64().unwrap() + 1;
    let file = dir.path.join("wrong.toml");
    fs::write(&file, "[topics.other]\n").unwrap();
    ask(at, &format!("apply {} --delete topics", file.display()))
        .expect(0, "'hutong topic undelete b' brings it back");
    wait_until("all leaders tell", PATIENCE, || deleted(at, "records") == [0, 4, 4, 4]);
    produce(at, "b", "new\n");

    let line = format!("topic undelete --all --since @{since}ms");
    let ran = ask(at, &line);
    ran.expect(1, "a new topic b has");
    assert_eq!(ran.out, "topic a is back\ntopic c is back\n");
    ask(at, &format!("{line} --replace")).expect_line(0, "topic b is back. The one");
    for topic in ["a", "b", "c"] {
        wait_until("the node knows it", PATIENCE, || {
            sorted_numbers(&ask(at, &format!("consume {topic} --until-end")).out) == [1, 2, 3, 4]
        });
    }
    wait_until("the earlier one stays", PATIENCE, || deleted(at, "name") == ["earlier"]);
}

#[test]
fn a_worker_and_a_consumer_go_on_when_their_topic_is_back() {
    let broker = Broker::start(1, &[]);
    let at = &broker.address();
    run(at, "group alter g --config share.heartbeat.interval.ms=200");
    produce(at, "t", "1\n");
    let worker = Tool::start_with(at, "consume t --queue g", |it| it.args(["--exec", "cat; echo"]));
    let consumer = Tool::start(at, "consume t --group c");
    let has_all = |lines: &str| {
        wait_until(lines, PATIENCE, || worker.printed() == lines);
        wait_until("all is accepted", PATIENCE, || partitions(at, "g")[0]["lag"] == 0);
        let is_read = |line| consumer.printed().lines().any(|read| read == line);
        wait_until("the consumer has all", PATIENCE, || lines.lines().all(is_read));
    };
    has_all("1\n");
    run(at, "topic delete t");
    worker.wait_for_words("UNKNOWN_TOPIC");
    run(at, "topic undelete t");
    produce(at, "t", "2\n");
    has_all("1\n2\n");

    run(at, "topic delete t");
    produce(at, "t", "new\n");
    has_all("1\n2\nnew\n");
    run(at, "topic undelete t --replace --force");
    produce(at, "t", "3\n");
    has_all("1\n2\nnew\n3\n");
    worker.wait_for_words("the deleted topic is back");
}

#[test]
fn a_topic_with_readers_is_only_replaced_by_force() {
    let broker = Broker::start(2, &["--group-initial-rebalance-delay-ms", "0"]);
    let at = &broker.address();
    for topic in ["grouped", "alone", "unread"] {
        produce(at, topic, "1\n2\n3\n4\n");
        run(at, &format!("consume {topic} --group billing --count 1"));
        run(at, &format!("topic delete {topic}"));
        produce(at, topic, "new\nnew\nnew\n");
    }
    assert_eq!(consume(at, "unread").lines().count(), 3);
    let member = Tool::start(at, "consume grouped --group billing");
    let mut alone = Tool::start(at, "consume alone");
    [&member, &alone].iter().for_each(|reader| reader.wait_for_lines(3));

    let refused = ask(at, "topic undelete --all --replace");
    refused.expect(1, "grouped is being read by the consumer group billing and by the client");
    refused.expect(1, "alone is being read by the client hutong at 127.0.0.1: stop its consumers");
    assert!(refused.out.starts_with("topic unread is back"), "{}", refused.out);
    assert_eq!(deleted(at, "name"), ["grouped", "alone"]);

    alone.interrupt();
    wait_until("the node has seen the reader go", PATIENCE, || {
        ask(at, "topic undelete alone --replace").out.contains("topic alone is back")
    });
    run(at, "topic undelete grouped --replace --force");
    wait_until("the member goes on at the restored offset", PATIENCE, || {
        let printed = member.printed();
        ["2", "3", "4"].iter().all(|value| printed.lines().any(|line| line == *value))
    });
}

#[test]
fn the_page_lists_the_trash_and_replaces_a_topic_only_when_told() {
    let broker = Broker::small(2, &["--page", "127.0.0.1:0", "--page-changes"]);
    let browser = Browser::at(&broker);
    let at = &broker.address();
    produce(at, "t", "old\n");
    assert_eq!(browser.change("delete-topic", "topic=t&confirm=t"), 200);
    produce(at, "t", "new\n");
    let rows = &browser.get("trash")["rows"];
    assert_eq!(
        [&column(rows, "name")[0], &column(rows, "records")[0]],
        [&Value::from("t"), &1.into()]
    );
    assert_eq!(browser.get("trash?filter=u")["rows"], Value::Array(Vec::new()));
    let form = format!("topic=t&id={}", rows[0]["id"].as_str().unwrap());
    assert_eq!(browser.change("undelete-topic", &form), 409);
    // The web UI's own reads don't count.
    browser.get("records?topic=t&limit=9&ranges=[[0,0,1]]");
    assert_eq!(browser.change("undelete-topic", &format!("{form}&accepted=true")), 200);
    assert_eq!([consume(at, "t"), consume(at, "t.replaced")], ["old\n", "new\n"]);

    run(at, "topic delete t");
    produce(at, "t", "newer\n");
    let reader = Tool::start(at, "consume t");
    reader.wait_for_lines(1);
    let accepted = format!("{form}&accepted=true");
    let (status, body) = browser.insist("POST", "change/undelete-topic", &accepted);
    assert!(status == 409 && body.contains("is being read by the client hutong at"), "{body}");
    assert_eq!(browser.change("undelete-topic", &format!("{accepted}&insisted=true")), 200);
    assert_eq!(consume(at, "t"), "old\n");
}

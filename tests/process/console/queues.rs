//! Tests the commands for queues, and what the metrics and the web UI say about them.

use serde_json::{Value, json};

use super::{Tool, consume, keyed, produce, run, sorted_numbers};
use crate::broker::{Broker, Scratch};
use crate::nodes::Nodes;
use crate::page::browser::{Browser, column};
use crate::program::{Ran, ask, first_block, shell};
use crate::scrape::Scrape;
use crate::waiting::{PATIENCE, wait_until};

/// Lets a failed job of group `g` come again at once.
pub const NO_BACKOFF: &str = "group alter g --config hutong.backoff.ms=0";

pub fn script(bootstrap: &str, script: &str) -> Ran {
    Ran::of(shell(script, &Scratch::new()).env("HUTONG_BOOTSTRAP", bootstrap))
}

pub fn partitions(bootstrap: &str, group: &str) -> Value {
    let told = run(bootstrap, &format!("group describe {group} --json"));
    serde_json::from_str::<Value>(&told).unwrap()[0]["partitions"].take()
}

#[test]
fn the_first_lines_of_the_page_work_as_written_and_letters_go_back_once() {
    let broker = Broker::start(2, &[]);
    let at = &broker.address();
    let ran = script(at, &first_block("docs/use/queues.md"));
    ran.expect(0, "delivery 3 of offset 1 of partition 0 has failed");
    let printed = ran.ok();
    let jobs = Vec::from_iter(printed.lines().skip_while(|line| !line.starts_with("good")));
    assert_eq!(jobs, ["good urgent", "good", "good later", "bad"], "{printed}");

    ask(at, "group resend-dead workers").expect(0, "1 dead letter of share group workers");
    ask(at, "group resend-dead workers").expect(0, "0 dead letters");
    assert_eq!(consume(at, "jobs --queue workers"), "bad\n");
}

#[test]
fn the_exit_code_decides_and_a_long_command_keeps_its_lock() {
    let broker = Broker::start(1, &[]);
    let at = &broker.address();
    run(at, "group alter g --config share.record.lock.duration.ms=3000");
    run(at, NO_BACKOFF);
    produce(at, "t", "0\n65\n1\n$(exit 9)\n");
    let work = "hutong consume t --queue g --from beginning --until-end --exec";
    script(at, &format!("{work} ./none")).expect(1, "can't be run");
    let command = r#"read -r job; echo "$HUTONG_OFFSET $job"
        case $job$HUTONG_DELIVERY in 65*) exit 65;; 11) exit 1;; 0*) sleep 4;; esac"#;
    let printed = script(at, &format!("{work} '{command}'")).ok();
    let mut lines = Vec::from_iter(printed.lines());
    lines.sort_unstable();
    assert_eq!(lines, ["0 0", "1 65", "2 1", "2 1", "3 $(exit 9)"]);
    assert_eq!(column(&partitions(at, "g"), "dead"), json!([1]));
}

#[test]
fn records_that_a_topic_delays_are_shown_and_count_as_young() {
    let broker = Broker::start(1, &["--page", "127.0.0.1:0"]);
    let at = &broker.address();
    run(at, "topic create t -p 1 --config hutong.delay.ms=1d");
    produce(at, "t", "a\nb\n");
    let found = Browser::at(&broker).get("records?topic=t&limit=9&ranges=[[0,0,2]]");
    assert_eq!(column(&found[0]["records"], "offset"), json!([0, 1]));
    run(at, "topic trim t --before 1h --execute");
    run(at, "group reset-offsets g --topic t --to-time 1h --execute");
    let groups: Value = serde_json::from_str(&run(at, "group list --json")).unwrap();
    assert!(groups[0]["lag"] == 2 && groups[0]["lag_ms"].is_u64(), "{groups}");
}

#[test]
fn a_queue_is_shown_everywhere_and_can_be_reset_and_deleted() {
    let broker = Broker::start(1, &["--page", "127.0.0.1:0", "--metrics", "127.0.0.1:0"]);
    let at = &broker.address();
    run(at, "topic create t --config hutong.delay.max.ms=7200000");
    ask(at, "produce t --delay 3h").expect(1, "--config hutong.delay.max.ms=10800000");
    produce(at, "t --delay 1h", "late\n");
    produce(at, "t", "a\nb\nc\n");
    assert_eq!(run(at, "consume t --queue g --from beginning --count 1"), "a\n");

    let counts = |row: &Value| ["lag", "ready", "waiting", "locked"].map(|it| row[it].as_i64());
    let expected = [3, 2, 1, 0].map(Some);
    assert_eq!(counts(&partitions(at, "g")[0]), expected);
    let browser = Browser::at(&broker);
    assert_eq!(counts(&browser.get("group?group=g")["rows"][0]), expected);
    assert_eq!(column(&browser.get("groups")["rows"], "lag"), json!([3]));
    wait_until("the metrics have the queue", PATIENCE, || {
        let scrape = Scrape::of(&broker);
        let group = ("share_group", "g");
        let records = |state| scrape.sum("hutong_queue_records", &[group, ("state", state)]);
        let accepted = scrape.sum("hutong_queue_records_total", &[group, ("fate", "accepted")]);
        let age = scrape.sum("hutong_queue_longest_wait_time_seconds", &[group]);
        let age = age.min(scrape.sum("hutong_queue_due_wait_time_seconds", &[group]));
        [records("ready"), records("waiting"), accepted] == [2.0, 1.0, 1.0] && age > 0.0
    });
    ask(at, "group list").expect(0, "share");
    ask(at, "group describe g").expect(0, "WAITING");
    run(at, "topic trim t --before 1 --execute");
    wait_until("the page has the loss", PATIENCE, || browser.get("group?group=g")["lost"] == 1);
    ask(at, "group describe g").expect(0, "\n  Partition 0 of t has lost 1 unfinished");

    run(at, "group reset-offsets g --topic t --to-offset 3 --execute");
    assert_eq!(consume(at, "t --queue g"), "c\n");
    run(at, "group delete g");
    ask(at, "group describe g").expect(1, "g");
}

#[test]
fn workers_get_every_record_though_a_node_and_a_worker_die() {
    let mut nodes = Nodes::start(3, &[]);
    let at = &nodes.bootstrap();
    run(at, "topic create t --partitions 3");
    run(at, "group alter g --config share.auto.offset.reset=earliest");
    let [mut first, second] = [(); 2].map(|()| Tool::start(at, "consume t --queue g"));
    produce(at, "t -K :", keyed(0..3000));
    wait_until("the work has begun", PATIENCE, || {
        !(first.printed() + &second.printed()).is_empty()
    });
    nodes.all[0].kill();
    produce(at, "t -K :", keyed(3000..6000));
    let printed = first.interrupt() + &consume(at, "t --queue g") + &second.printed();
    let mut numbers = sorted_numbers(&printed.replace(':', "\n"));
    numbers.dedup();
    assert!(numbers.into_iter().eq(0..6000));
}

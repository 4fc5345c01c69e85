//! A change that would delete records at once needs a confirmation.

use std::fs;

use crate::broker::{Broker, Scratch};
use crate::console::queues::script;
use crate::console::{consume, produce, run};
use crate::page::browser::Browser;
use crate::program::{Ran, ask};
use crate::waiting::{PATIENCE, wait_until};

const SHORTER: &str = "topic alter t --config retention.ms=1";

/// A node whose topic `t` has 1000 records.
fn filled(flags: &[&str]) -> Broker {
    let broker = Broker::start(2, flags);
    run(&broker.address(), "topic create t --partitions 3 --config retention.ms=30d");
    produce(&broker.address(), "t -K :", String::from_iter((0..1000).map(|it| format!("{it}:\n"))));
    broker
}

fn has_retention(at: &str, ms: &str) -> bool {
    let told = run(at, "topic describe t");
    told.lines().any(|line| line.split_whitespace().take(2).eq(["retention.ms", ms]))
}

fn wait_until_empty(at: &str) {
    let is_empty = || ask(at, "consume t --until-end").out.is_empty();
    wait_until("the records are gone", PATIENCE, is_empty);
}

#[test]
fn a_script_needs_execute_and_gets_the_count_and_the_old_value() {
    let broker = filled(&[]);
    let at = &broker.address();
    let ran = ask(at, &format!("{SHORTER} --partitions 4"));
    ran.expect(1, "the change deletes 1000 records of topic t at once");
    ran.expect(1, "nothing was changed: add --execute to delete 1000 records for good");
    assert!(has_retention(at, "2592000000") && run(at, "topic list --json").contains("ions\": 3"));
    ask(at, "topic alter t --config cleanup.policy=compact").expect(1, "up to 1000 records");

    let ran = ask(at, "topic alter t --config retention.ms=1h");
    let changed =
        "topic t: 1 setting changed\n  retention.ms: from 2592000000 (30d) to 3600000 (1h)\n";
    assert_eq!((ran.code, &*ran.out, &*ran.err), (0, changed, ""));
    ask(at, &format!("{SHORTER} --execute")).expect(0, "deletes 1000 records");
    wait_until_empty(at);
}

#[test]
fn a_terminal_is_asked() {
    let broker = filled(&[]);
    let at = &broker.address();
    for (typed, code, ms) in [("", 1, "2592000000"), ("no", 1, "2592000000"), ("yes", 0, "1")] {
        // `script` runs a command on a terminal of its own.
        let line = format!("echo {typed} | script -qec 'hutong {SHORTER}' /dev/null");
        script(at, &line).expect(code, "Type yes to delete 1000 records for good: ");
        assert!(has_retention(at, ms), "{typed}");
    }
}

#[test]
fn the_defaults_of_the_cluster_and_the_end_of_a_hold_ask_too() {
    let broker = filled(&[]);
    let at = &broker.address();
    produce(at, "u", "one\n");
    let said = ask(at, "cluster config set log.retention.ms=1").expect(1, "1 record of topic u");
    assert!(!said.contains("topic t"), "it has a retention of its own: {said}");
    run(at, "cluster config set hutong.retention.hold=true");
    ask(at, "cluster config set log.retention.ms=1")
        .expect(0, "from 604800000 (7d) by default to 1");
    run(at, "topic alter t --delete-config retention.ms");
    let lift = "cluster config unset hutong.retention.hold";
    ask(at, lift).expect(1, "add --execute to delete 1001 records");
    assert_eq!(consume(at, "t").lines().count(), 1000);
    ask(at, &format!("{lift} --execute"))
        .expect(0, "hutong.retention.hold: from true to the default");
    wait_until_empty(at);
}

#[test]
fn a_shorter_time_in_the_trash_asks_too() {
    let broker = filled(&[]);
    let at = &broker.address();
    run(at, "topic delete t");
    run(at, "cluster config set hutong.trash.ms=12h");
    ask(at, "cluster config set hutong.trash.ms=0")
        .expect(1, "1000 records of topic t in the trash");
    run(at, "topic undelete t");
    assert_eq!(consume(at, "t").lines().count(), 1000);
}

#[test]
fn apply_counts_all_its_settings_together_and_changes_nothing_unless_confirmed() {
    let broker = filled(&[]);
    let dir = Scratch::new();
    let at = &broker.address();
    let file = dir.path.join("all.toml");
    let apply = |text: &str, options: &str| -> Ran {
        fs::write(&file, format!("{text}\n[topics.new]\n")).unwrap();
        ask(at, &format!("apply {} {options}", file.display()))
    };
    let short = "[cluster]\nlog.retention.ms = 1\n[topics.t]";
    apply(short, "--delete settings --dry-run").expect(0, "deletes 1000 records of topic t");
    apply(short, "--delete settings").expect(1, "add --execute to delete 1000 records");
    assert!(has_retention(at, "2592000000") && !run(at, "topic list").contains("new"));

    // More topics change than fit into one request, and `t` is the last of them.
    let many = |ms: &str| {
        String::from_iter(
            (0..520).map(|it| format!("[topics.a{it}]\nsettings.segment.ms = {ms}\n")),
        )
    };
    apply(&many("1000"), "").ok();
    run(at, "topic alter t --delete-config retention.ms");
    let own = |ms: &str| format!("{short}\nsettings.retention.ms = {ms}\n{}", many("2000"));
    let said = apply(&own("2"), "--dry-run").expect(0, "deletes 1000 records of topic t");
    assert_eq!(said.matches("deletes").count(), 1, "{said}");
    assert_eq!(apply(&own("-1"), "--dry-run").err, "");

    apply(short, "--execute").expect(0, "deletes 1000 records");
    wait_until_empty(at);
}

#[test]
fn the_page_tells_the_count_before_it_deletes() {
    let broker = filled(&["--page", "127.0.0.1:0", "--page-changes"]);
    let browser = Browser::at(&broker);
    let at = &broker.address();
    let form = "topic=t&confirm=t&settings=retention.ms=1";
    let told = browser.insist("POST", "change/alter-topic", form);
    assert_eq!(
        (told.0, told.1.trim()),
        (409, "the change deletes 1000 records of topic t at once")
    );
    assert!(has_retention(at, "2592000000"));
    assert_eq!(browser.change("alter-topic", &format!("{form}&accepted=true")), 200);
    wait_until_empty(at);
}

#[test]
fn a_reset_says_that_it_creates_a_group() {
    let broker = filled(&[]);
    let at = &broker.address();
    let reset =
        |words: &str| ask(at, &format!("group reset-offsets {words} --topic t --to-latest"));
    reset("billing").expect(0, "group billing is new: --execute would create it\n");
    reset("billing --execute").expect(0, "group billing is new: this command has created it\n");
    assert_eq!(reset("billing --execute").err, "");
    reset("biling --execute").expect(0, "has created it; did you mean billing?");
}

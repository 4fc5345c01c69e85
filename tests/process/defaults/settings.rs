//! Tests of options that change between two starts, and files of settings.

use std::fs;

use serde_json::Value;

use crate::broker::{Broker, Scratch, serve};
use crate::program::{Ran, ask};

#[test]
fn a_changed_line_of_the_file_counts_after_a_restart_and_a_command_wins() {
    let dir = Scratch::new();
    let file = dir.path.join("hutong.toml");
    fs::write(&file, "log.retention.ms = '1h'").unwrap();
    let mut broker = Broker::small(2, &["--config", file.to_str().unwrap()]);
    let at = &broker.address();
    ask(at, "topic create orders").ok();
    let assert_has = |value: &str, source: &str| {
        let all: Value = serde_json::from_str(&ask(at, "cluster config list --json").ok()).unwrap();
        let setting = &all["log.retention.ms"];
        assert_eq!([&setting["value"], &setting["source"]], [value, source]);
    };
    let mut restart_with = |line: &str| {
        fs::write(&file, line).unwrap();
        broker.stop_and_restart();
    };
    restart_with("log.retention.ms = '30d'");
    assert_has("2592000000", "broker, at start");
    ask(at, "cluster config set log.retention.ms=2d").ok();
    restart_with("log.retention.ms = '1d'");
    assert_has("172800000", "all brokers, at run time");
    ask(at, "cluster config unset log.retention.ms").expect(0, "log.retention.ms is 86400000");
    assert_has("86400000", "broker, at start");
}

#[test]
fn an_existing_topic_must_have_the_cleanup_policy_that_its_creation_names() {
    let broker = Broker::small(1, &[]);
    let create =
        |line: &str| ask(&broker.address(), &format!("topic create {line} --if-not-exists"));
    create("plain").ok();
    create("plain -c cleanup.policy=delete -c retention.ms=1d").ok();
    create("plain -c cleanup.policy=compact").expect_line(1, "but has cleanup.policy=delete");
    create("both -c cleanup.policy=compact,delete").ok();
    create("both -c cleanup.policy=delete,compact").ok();
    create("both").ok();
    create("both -c cleanup.policy=compact").expect_line(1, "cleanup.policy=compact,delete");
}

#[test]
fn a_no_break_space_is_named_or_does_no_harm() {
    let dir = Scratch::new();
    let write = |name: &str, text: &str| {
        fs::write(dir.path.join(name), text.replace('_', "\u{a0}")).unwrap();
        dir.path.join(name).display().to_string()
    };
    let file = write("hutong.toml", "# settings\nlog.retention.ms_= '1d'");
    let mut start = serve(&dir.path.join("data"), 0, 1);
    let said = Ran::of(start.args(["--config", &file])).expect(2, "no-break space");
    assert!(said.contains("line 2"), "{said}");
    let broker = Broker::small(1, &[]);
    let file = write("shop.toml", "[topics.orders]\npartitions =_3");
    ask(&broker.address(), &format!("apply {file}")).expect_line(2, "no-break space");
    let file = write("client.properties", "_ security.protocol _= nonsense");
    ask(&broker.address(), &format!("topic list --command-config {file}"))
        .expect_line(2, "security.protocol must be one of");
}

#[test]
fn a_space_at_the_end_of_a_password_file_is_named() {
    let dir = Scratch::new();
    let [right, spaced] = ["secret\n", "secret \n"].map(|text| {
        let path = dir.path.join(text.len().to_string());
        fs::write(&path, text).unwrap();
        path.display().to_string()
    });
    let flags = ["--listeners", "SASL_PLAINTEXT://127.0.0.1:{port}", "--bootstrap-user", "admin"];
    let broker = Broker::small(1, &[&flags[..], &["--bootstrap-password-file", &right]].concat());
    let as_admin = |line: &str, file: &str| {
        ask(&broker.address(), &format!("{line} --user admin --password-file {file}"))
    };
    as_admin("topic list", &spaced).expect_line(1, "the password ends with a space");
    as_admin(&format!("user create ann --new-password-file {spaced}"), &right)
        .expect(0, "the password ends with a space");
}

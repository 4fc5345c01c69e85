//! Tests what the web UI and the commands tell of jobs, and how they send dead letters back.

use serde_json::{Value, json};

use super::PAGE;
use super::access::{secured, with_page};
use super::browser::{Browser, column, hutong};
use crate::broker::{Broker, Scratch};
use crate::console::queues::script;
use crate::console::{Tool, consume, produce, run};
use crate::nodes::Nodes;
use crate::program::ask;
use crate::waiting::{PATIENCE, wait_for, wait_until};

const CHANGES: [&str; 3] = [PAGE[0], PAGE[1], "--page-changes"];

fn reject_all(at: &str, group: &str, options: &str) {
    script(at, &format!("hutong consume t --queue {group} --until-end --exec 'exit 65' {options}"))
        .ok();
}

fn told(at: &str, line: &str) -> Value {
    serde_json::from_str(&run(at, &format!("group {line} --json"))).unwrap()
}

fn values(rows: &Value) -> Value {
    column(&column(rows, "record"), "value")
}

/// Asks the web UI to send letters of group `g` back. Returns how many it has sent.
fn resend(browser: &Browser, letters: &Value) -> Value {
    let mut form = form_urlencoded::Serializer::new(String::new());
    let form = form.append_pair("group", "g").append_pair("letters", &letters.to_string()).finish();
    let (status, body) = browser.insist("POST", "change/resend-letters", &form);
    assert_eq!(status, 200, "{body}");
    serde_json::from_str::<Value>(&body).unwrap()["sent"].take()
}

#[test]
fn a_failing_job_comes_before_a_long_backlog() {
    let broker = Broker::start(2, &PAGE);
    let at = &broker.address();
    let browser = Browser::at(&broker);
    run(at, "group alter g --config hutong.backoff.ms=1h");
    produce(at, "t", "bad\n");
    let mut worker = Tool::start(at, "consume t --queue g --exec false");
    wait_until("it has failed", PATIENCE, || {
        ask(at, "group jobs g")
            .said()
            .contains("offset 0 has failed 1 of 5 times, is tried again in")
    });
    worker.interrupt();
    run(at, "group alter g --config hutong.paused=true");
    produce(at, "t --delay 10d", "later\n");
    produce(at, "t", "new\n".repeat(100_000));

    let text = wait_for("the pause", PATIENCE, || {
        Some(run(at, "group jobs g --count 3")).filter(|text| text.contains("The queue is paused"))
    });
    for words in [
        "unfinished jobs 100002",
        "and then goes to dlq.g if it keeps failing",
        "offset 1 is delivered when the pause ends, in 10 days at the earliest",
        "offset 2 is delivered when the pause ends\n  There are more jobs",
        "hutong.backoff.ms",
    ] {
        assert!(text.contains(words), "{words}: {text}");
    }
    let jobs = &told(at, "jobs g --count 3")["jobs"];
    assert_eq!(values(jobs), json!(["bad", "later", "new"]));
    assert_eq!(column(jobs, "state"), json!(["waiting", "waiting", "ready"]));
    assert_eq!(
        column(&told(at, "jobs g --from 100000")["jobs"], "offset"),
        json!([100_000, 100_001])
    );
    let page = browser.get("jobs?group=g");
    assert!(
        page["isPaused"] == true && page["hasMore"] == true && page["rows"][0]["deliveries"] == 1
    );
    ask(at, "group jobs absent").expect(1, "there is no share group absent");
}

#[test]
fn only_the_records_that_a_group_gets_are_its_jobs() {
    let broker = Broker::start(1, &[]);
    let at = &broker.address();
    run(at, "topic create t --config hutong.priorities=2");
    run(at, "group alter g --config hutong.filter=region=eu");
    for (options, value) in [("=eu", "low"), ("=us", "other"), ("=eu --priority 1", "high")] {
        produce(at, &format!("t -H region{options}"), value);
    }
    produce(at, "t -H region=eu --delay 1h", "later");
    assert_eq!(run(at, "consume t --queue g --count 1"), "high\n");
    assert_eq!(values(&told(at, "jobs g")["jobs"]), json!(["low", "later"]));
}

#[test]
fn each_confirmed_letter_goes_back_once() {
    let mut nodes = Nodes::start(3, &CHANGES);
    let at = &nodes.bootstrap();
    hutong(&nodes.all[0], "topic create t -p 1");
    produce(at, "t", "a\nb\nc\nd\n");
    reject_all(at, "g", "");
    let browser = Browser::at(&nodes.all[0]);
    let shown = wait_for("the letters", PATIENCE, || {
        Some(browser.get("letters?group=g")).filter(|shown| shown["count"] == 4)
    });
    let mut one = shown["topics"].clone();
    one[0]["only"] = json!([0, 1]);
    assert_eq!([resend(&browser, &one), resend(&browser, &one)], [1, 0]);
    run(at, "group resend-dead g --only 0:3");
    assert_eq!(values(&told(at, "jobs g")["letters"]), json!(["a", "c"]));

    // These two die again after the visitor has confirmed.
    reject_all(at, "g", "");
    nodes.all.iter_mut().for_each(|node| _ = node.kill_and_restart());
    let browser = Browser::at(&nodes.all[1]);
    wait_until("the counts are back", PATIENCE, || {
        browser.get("groups")["rows"][0]["letters"] == 4
            && browser.get("group?group=g")["dead"] == 6
    });
    for _ in 0..2 {
        resend(&browser, &shown["topics"]);
        assert_eq!(consume(at, "t --from 4"), "b\nd\na\nc\n");
    }
    ask(at, "group resend-dead g").expect(0, "2 dead letters");
    wait_until("none is left", PATIENCE, || told(at, "list")[0]["dead_letters"] == 0);
}

#[test]
fn a_group_only_counts_its_own_letters_in_a_shared_topic() {
    let broker = Broker::start(1, &[]);
    let at = &broker.address();
    for group in ["g", "h"] {
        run(at, &format!("group alter {group} --config errors.deadletterqueue.topic.name=dlq.all"));
    }
    produce(at, "t", "a\n");
    run(at, "consume t --queue h --count 1");
    ask(at, "group jobs h").expect(0, "can't write its dead letters: create topic dlq.all");
    run(at, "topic create dlq.all --config errors.deadletterqueue.group.enable=true");
    reject_all(at, "g", "");
    assert_eq!(column(&told(at, "list"), "dead_letters"), json!([1, 0]));
    assert_eq!(["g", "h"].map(|id| told(at, &format!("jobs {id}"))["dead_letters"].take()), [1, 0]);
}

#[test]
fn a_visitor_sees_no_name_and_no_record_without_the_right() {
    let dir = Scratch::new();
    let (flags, as_admin, _) = secured(&dir);
    let broker = Broker::start(1, &with_page(&flags));
    let run = |line: &str| hutong(&broker, &format!("{line} {as_admin}"));
    let file = format!("{}/pw", dir.path.display());
    run("acl enable");
    run(&format!("user create bob --new-password-file {file}"));
    run("acl allow bob describe --group g");
    run(&format!("produce t {file}"));
    reject_all(&broker.address(), "g", &as_admin);
    run(&format!("produce t {file}"));
    let mut bob = Browser::at(&broker);
    assert_eq!(bob.log_in("bob", "pw"), 200);
    let seen = || {
        let paths = ["jobs?group=g", "letters?group=g", "queue?group=g", "groups"];
        Value::from_iter(paths.map(|path| bob.get(path)))
    };
    let nothing = seen().to_string();
    assert!(!nothing.contains("\"t\"") && !nothing.contains("dlq"), "{nothing}");

    run("acl allow bob describe --topic t");
    run("acl allow bob read --topic dlq.g");
    let names = seen();
    assert_eq!(column(&names[0]["rows"], "words"), json!(["offset 1 is not delivered yet"]));
    assert!(names[1]["count"] == 1 && !names.to_string().contains("base64"), "{names}");

    run("acl allow bob read --topic t");
    let records = seen();
    assert_eq!([0, 1].map(|at| records[at]["rows"][0]["record"]["value"]["size"].clone()), [2, 2]);
    let letters = records[1]["topics"].to_string();
    assert_eq!(bob.change("resend-letters", &format!("group=g&letters={letters}")), 403);
    assert_eq!(seen()[1]["count"], 1);
}

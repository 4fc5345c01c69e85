//! Tests what the commands, the metrics and the web UI make of transactions.

use rdkafka::consumer::Consumer;
use rdkafka::producer::Producer;
use serde_json::{Value, json};

use super::{GROUP, Writer, assert_committed, assert_refused, start};
use crate::broker::Broker;
use crate::console::{Tool, consume, produce, run};
use crate::group_members::PATIENCE;
use crate::page::browser::{Browser, column};
use crate::page::lag::assert_lag;
use crate::program::hutong;
use crate::records::member;
use crate::scrape::{METRICS, Scrape, metrics_address};
use crate::waiting::wait_until;

fn json_of(at: &str, line: &str) -> Value {
    serde_json::from_str(&run(at, &format!("{line} --json"))).unwrap()
}

fn listed(at: &str, filters: &str) -> Value {
    column(&json_of(at, &format!("transaction list {filters}")), "transactional_id")
}

/// Compares words, whatever the widths of the columns are.
#[track_caller]
fn assert_shows(text: &str, part: &str) {
    assert!(text.split_whitespace().collect::<Vec<_>>().join(" ").contains(part), "{text}");
}

#[test]
fn an_operator_finds_open_transactions_and_aborts_them() {
    let (broker, at) = &start(&METRICS);
    let [done, first, second] = ["done", "first", "second"].map(|id| Writer::new(at, id));
    done.begin("early").commit();
    assert_committed(at, &["early"]);
    first.begin("aborted by id");
    second.begin("aborted by place");
    check_descriptions(at);
    check_numbers(broker, [3, 2, 0, 1, 0]);
    let address = metrics_address(broker);
    let top = ["top", "--once", "--interval", "0.1", &address, "--json"];
    assert_shows(&hutong(&top[..5]).ok(), "TIME-OUTS/S 3 2 ");
    let told = &serde_json::from_str::<Value>(&hutong(&top).ok()).unwrap()["transactions"];
    assert!(told["open"] == 2 && told["oldest_open_seconds"].as_f64() > Some(0.0), "{told}");

    for (line, part) in [
        ("describe typo", "no such transactional id"),
        ("abort typo", "no such transactional id"),
        ("abort done", "CompleteCommit"),
        ("abort first --began-at-ms 1", "it has ended meanwhile"),
        ("abort --topic t --partition 0 --start-offset 0", "no open transaction begins there"),
        ("abort --topic t --partition 2 --start-offset 2", "there is no partition 2"),
        ("abort --topic typo --partition 0 --start-offset 2", "doesn't exist"),
    ] {
        assert_refused(at, &format!("transaction {line}"), part);
    }
    assert_eq!(listed(at, ""), json!(["done", "first", "second"]));
    run(at, "transaction abort --topic t --partition 1 --start-offset 3");
    assert_eq!(listed(at, "--state ongoing"), json!(["first"]));
    let began = &json_of(at, "transaction describe first")[0]["began_at_ms"];
    let aborted = run(at, &format!("transaction abort first --began-at-ms {began}"));
    assert_eq!(aborted, "transaction first aborted\n");
    assert!(first.0.commit_transaction(PATIENCE).is_err());
    second.assert_fenced();
    // The refused abort hasn't fenced this one.
    done.begin("late").commit();
    assert_committed(at, &["early", "late"]);
    assert_eq!(json_of(at, "transaction describe --topic t"), json!([]));
    check_numbers(broker, [3, 0, 0, 2, 2]);
}

fn check_descriptions(at: &str) {
    wait_until("the commit is complete", PATIENCE, || {
        listed(at, "--state completecommit") == json!(["done"])
    });
    assert_eq!(listed(at, "--older-than 0s"), json!(["first", "second"]));
    assert_eq!(listed(at, "--older-than 1h"), json!([]));
    assert_shows(&run(at, "transaction list"), "done CompleteCommit - ");

    let told = json_of(at, "transaction describe second done");
    assert_eq!(column(&told, "state"), json!(["Ongoing", "CompleteCommit"]));
    assert_eq!(column(&told[0]["partitions"], "start_offset"), json!([3, 3]));
    assert!(told[0]["open_ms"].is_u64() && told[1]["open_ms"].is_null(), "{told}");
    assert_shows(&run(at, "transaction describe first"), "START OFFSET t 0 2 t 1 2");

    let told = json_of(at, "transaction describe --topic t");
    assert_eq!(column(&told, "transactional_id"), json!(["first", "second", "first", "second"]));
    assert_shows(&run(at, "transaction describe --topic t --partition 1"), "EPOCH 1 2 first");
}

#[track_caller]
fn check_numbers(broker: &Broker, expected: [u32; 5]) {
    let names = [
        "hutong_transactional_ids",
        "hutong_transactions_open",
        "hutong_transactions_hanging",
        "hutong_transactions_committed_total",
        "hutong_transactions_aborted_total",
    ];
    let scrape = Scrape::of(broker);
    assert_eq!(names.map(|name| scrape.sum(name, &[]) as u32), expected);
}

#[test]
fn readers_leave_out_what_is_not_committed_and_say_what_they_wait_for() {
    let (broker, at) = &mut start(&["--page", "127.0.0.1:0"]);
    let writer = Writer::new(at, "writer");
    let member = &member(at, GROUP);
    // Each value is its own offset. The markers are at 1, 3 and 6.
    writer.begin("0").stage(member, 1).commit();
    writer.begin("2").abort();
    writer.begin("4").stage(member, 5);
    produce(at, "t -p 0", "5\n");

    let mut tool = Tool::start(at, "consume t -p 0 --until-end");
    assert_eq!(tool.ends_with(0), "0\n");
    assert_shows(&tool.said(), "up to offset 4, as a transaction is open");
    assert_eq!(consume(at, "t -p 0 --uncommitted"), "0\n2\n4\n5\n");
    let row = &json_of(at, "group describe readers")[0]["partitions"][0];
    assert!(row["committed"] == 1 && row["open_transaction_at"] == 4, "{row}");
    let described = run(at, "group describe readers");
    assert_shows(&described, "t-0: transaction writer is open from offset 4");
    check_page(&Browser::at(broker));

    let mut behind = Tool::start(at, "consume t -p 0 --from 5 --count 1");
    let mut in_group = Tool::start(at, "consume t --group readers --count 3 --format %p:%v,");
    wait_until("it waits for the offsets", PATIENCE, || in_group.said().contains("waiting"));
    writer.commit();
    assert_eq!(behind.ends_with(0), "5\n");
    let printed = in_group.ends_with(0);
    assert_eq!(printed.replace("0:5,", ""), "1:0,1:4,");

    broker.kill();
    check_journal(broker.data_dir().to_str().unwrap());
}

#[test]
fn a_group_that_waits_names_its_transaction_and_the_page_aborts_it() {
    let (broker, at) = &start(&["--page", "127.0.0.1:0", "--page-changes", METRICS[0], METRICS[1]]);
    let browser = Browser::at(broker);
    let writer = Writer::new(at, "stuck");
    writer.begin("open");
    run(at, "group reset-offsets readers --topic t:0 --to-earliest --execute");
    produce(at, "t -p 0", "behind\n".repeat(677));
    // This member has both partitions, and never commits.
    let member = member(at, GROUP);
    member.subscribe(&["t"]).unwrap();
    wait_until("it has joined", PATIENCE, || {
        member.poll(std::time::Duration::from_millis(50));
        member.assignment().unwrap().count() == 2
    });
    let words = "lag 679, 1 partition never committed, held back by transaction stuck";
    assert_shows(&run(at, "group describe readers"), words);
    assert_lag(std::slice::from_ref(broker), GROUP, 679);
    let group = browser.get("group?group=readers");
    assert_eq!(column(&group["rows"], "held"), json!(["stuck", "stuck"]));
    let open = || column(&browser.get("lagging")[0]["partitions"], "open");
    assert_eq!(open(), json!([0, 0]));
    let due =
        |partition| browser.get(&format!("due?topic=t&partition={partition}&from=0&to=2&open=0"));
    assert_eq!(due(0), json!({ "isDue": false, "next": 0, "holder": "stuck" }));
    assert_eq!(column(&browser.get("transactions")["rows"], "name"), json!(["stuck"]));

    let began = browser.get("transactions")["rows"][0]["began"].as_i64().unwrap();
    for (began, status) in [(began - 1, 404), (began, 200)] {
        let form = format!("id=stuck&confirm=stuck&began={began}");
        assert_eq!(browser.change("abort-transaction", &form), status);
    }
    wait_until("it is over", PATIENCE, || browser.get("transactions")["rows"] == json!([]));
    // The coordinator doesn't wait for the markers.
    wait_until("the markers are written", PATIENCE, || open() == json!([null, null]));
    // Each partition ends in a marker, and the second one has only an aborted record.
    assert_lag(std::slice::from_ref(broker), GROUP, 679);
    assert_eq!([0, 1].map(|it| due(it)["isDue"].take()), [true, false]);
    assert_eq!(consume(at, "t"), "behind\n".repeat(677));
}

fn check_page(browser: &Browser) {
    for (show, end, held, offsets) in [("", 4, 1, json!([0])), ("all", 6, 0, json!([0, 2, 4, 5]))] {
        let told = browser.get(&format!("ranges?topic=t&partition=0&show={show}"));
        assert!(told["ranges"] == json!([[0, 0, end]]) && told["heldBack"] == held, "{told}");
        let query = format!("records?topic=t&limit=9&ranges=[[0,0,{end}]]&show={show}");
        let part = &browser.get(&query)[0];
        assert_eq!((column(&part["records"], "offset"), &part["next"]), (offsets, &json!(end)));
    }
    assert_eq!(browser.status("record?topic=t&partition=0&offset=1"), 404);
}

fn check_journal(dir: &str) {
    hutong(&["journal", "verify", dir]).ok();
    let entries = hutong(&["journal", "inspect", dir, "--entries"]).ok();
    for part in ["commit marker at 1", "abort marker at 3", "transaction writer: "] {
        assert_shows(&entries, part);
    }
}

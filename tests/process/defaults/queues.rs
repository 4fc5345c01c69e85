//! Tests of the commands for queues without settings, and of how one that holds records is named.

use serde_json::json;

use crate::broker::Broker;
use crate::console::{Tool, consume, produce, run};
use crate::page::browser::Browser;
use crate::program::ask;
use crate::scrape::Scrape;
use crate::waiting::{LONG_PATIENCE, wait_until};

#[test]
fn a_queue_that_holds_records_back_is_named_everywhere_and_keeps_its_jobs() {
    let flags = ["--page", "127.0.0.1:0", "--metrics", "127.0.0.1:0"];
    let broker = Broker::start(1, &flags);
    let at = &broker.address();
    run(at, "topic create own --config retention.ms=1d");
    for topic in ["jobs", "own"] {
        produce(at, topic, "done\nleft\n");
        run(at, &format!("consume {topic} --queue of-{topic} --count 1"));
    }
    assert!(!run(at, "cluster status").contains("of-jobs"));

    run(at, "cluster config set log.retention.ms=1 --execute");
    wait_until("the status names the queue", LONG_PATIENCE, || {
        run(at, "cluster status").contains("fill up: of-jobs in topic jobs (1 record); start")
    });
    ask(at, "group describe of-jobs").expect(0, "of jobs keeps 1 records beyond their retention");
    let expected = json!([{ "group": "of-jobs", "topic": "jobs", "records": 1 }]);
    assert_eq!(Browser::at(&broker).get("holding"), expected);
    assert_eq!(Scrape::of(&broker).sum("hutong_queue_held_records", &[]), 1.0);

    assert_eq!(consume(at, "jobs --queue of-jobs"), "left\n");
    assert!(!run(at, "cluster status").contains("of-jobs"));
}

#[test]
fn a_deleted_group_holds_nothing_back_and_takes_no_job_of_another_along() {
    let broker = Broker::start(1, &[]);
    let at = &broker.address();
    produce(at, "jobs", "a\nb\nc\n");
    run(at, "consume jobs --queue unused --count 1");
    run(at, "consume jobs --queue used --count 2");
    run(at, "cluster config set log.retention.ms=1 --execute");
    wait_until("the status has the advice", LONG_PATIENCE, || {
        let said = run(at, "cluster status");
        said.contains("unused in topic jobs (2 records)") && said.contains("'hutong group delete'")
    });
    run(at, "group delete unused");
    wait_until("its records go", LONG_PATIENCE, || consume(at, "jobs") == "c\n");
    assert_eq!(consume(at, "jobs --queue used"), "c\n");
}

#[test]
fn a_delay_works_on_any_topic_that_keeps_the_job_for_so_long() {
    let broker = Broker::start(1, &[]);
    let at = &broker.address();
    produce(at, "jobs --delay 30d", "later\n");
    produce(at, "jobs", "now\n");
    assert_eq!(run(at, "consume jobs --queue g --count 1"), "now\n");
    run(at, "topic create short --config retention.ms=1h");
    produce(at, "short --delay 10m", "soon\n");
    ask(at, "produce short --delay 2h").expect(1, "would delete the records before they are due");
    run(at, "topic create plain --config hutong.delay.max.ms=0");
    ask(at, "produce plain --delay 1s").expect(1, "--config hutong.delay.max.ms=1000");
}

#[test]
fn from_counts_for_each_new_topic_of_a_group_that_has_members() {
    let broker = Broker::start(1, &[]);
    let at = &broker.address();
    for topic in ["first", "all", "last", "none"] {
        produce(at, topic, "a\nb\n");
    }
    let member = Tool::start(at, "consume first --queue g");
    member.wait_for_lines(2);
    assert_eq!(consume(at, "all --queue g"), "a\nb\n");
    assert_eq!(consume(at, "last --queue g --from -1"), "b\n");
    assert_eq!(consume(at, "none --queue g --from end"), "");
    produce(at, "none", "c\n");
    assert_eq!(consume(at, "none --queue g --from end"), "c\n");
}

//! Tests that the web UI, the commands and the metrics count the same lag.

use rdkafka::consumer::{BaseConsumer, Consumer};
use serde_json::{Value, json};

use super::PAGE;
use super::browser::{Browser, hutong};
use crate::broker::Broker;
use crate::console::{produce, run};
use crate::nodes::Nodes;
use crate::records::config;
use crate::scrape::{METRICS, Scrape};
use crate::waiting::{PATIENCE, wait_until};

/// All say that the only group has this lag.
#[track_caller]
pub fn assert_lag(nodes: &[Broker], group: &str, lag: i64) {
    wait_until("the metrics have the lag", PATIENCE, || {
        let each = nodes
            .iter()
            .map(|node| Scrape::of(node).sum("hutong_consumer_group_total_lag_records", &[]));
        each.sum::<f64>() == lag as f64
    });
    let at = &nodes[0].address();
    let browser = Browser::at(&nodes[0]);
    let described = run(at, &format!("group describe {group}"));
    assert!(
        [",", "\n"].iter().any(|end| described.contains(&format!(" lag {lag}{end}"))),
        "{described}"
    );
    let listed: Value = serde_json::from_str(&run(at, "group list --json")).unwrap();
    let all = browser.get("groups");
    let one = browser.get(&format!("group?group={group}"));
    assert_eq!([&listed[0], &all["rows"][0], &one].map(|it| &it["lag"]), [&json!(lag); 3]);
}

#[test]
fn deleted_records_are_no_lag_on_whichever_node_they_were() {
    let nodes = Nodes::start(3, &[PAGE, METRICS].concat());
    let node = &nodes.all[0];
    hutong(node, "topic create t -p 3 -r 1");
    (0..3).for_each(|it| drop(produce(&node.address(), &format!("t -p {it}"), "a\nb\nc\n")));
    hutong(node, "group reset-offsets g --topic t --to-earliest --execute");
    hutong(node, "topic trim t --before 2 --execute");
    assert_lag(&nodes.all, "g", 3);
}

#[test]
fn a_consumer_that_is_stuck_at_a_first_record_has_lag() {
    for protocol in ["classic", "consumer"] {
        let nodes = [Broker::start(1, &[PAGE, METRICS].concat())];
        let at = &nodes[0].address();
        run(at, "topic create t -p 2");
        (0..2).for_each(|partition| drop(produce(at, &format!("t -p {partition}"), "a\nb\nc\n")));
        run(at, "group reset-offsets g --topic t:0 --to-latest --execute");
        let mut config = config(at);
        config.set("group.id", "g").set("group.protocol", protocol);
        let member: BaseConsumer = config.set("enable.auto.commit", "false").create().unwrap();
        member.subscribe(&["t"]).unwrap();
        wait_until("it has joined", PATIENCE, || {
            member.poll(std::time::Duration::from_millis(50));
            member.assignment().unwrap().count() == 2
        });
        assert_lag(&nodes, "g", 3);
        assert!(run(at, "group list").contains("up to 3"));
        let offsets = Scrape::of(&nodes[0]).sum("hutong_consumer_group_committed_offset", &[]);
        assert_eq!(offsets, 3.0);
    }
}

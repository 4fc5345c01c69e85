//! The commands with many topics. Their costs are judged by the node's counters.

use kafka_protocol::messages::CreateTopicsRequest;
use serde_json::Value;

use super::*;
use crate::broker::Broker;
use crate::raw::create_topic;
use crate::scrape::{METRICS, Scrape};

/// More than `hutong topic describe` takes at a time.
const TOPICS: usize = 1100;
const SENT: &str = "hutong_sent_bytes_total";

#[test]
fn many_topics_take_few_requests_and_bytes() {
    let broker = Broker::small(1, &METRICS);
    let at = &broker.address();
    let names = Vec::from_iter((0..TOPICS).map(|at| format!("t{at:04}")));
    for some in names[1..].chunks(100) {
        let topics = some.iter().flat_map(|name| create_topic(name, 1, &[]).topics).collect();
        let request = CreateTopicsRequest::default().with_timeout_ms(60_000).with_topics(topics);
        assert!(broker.client().call(7, &request).topics.iter().all(|told| told.error_code == 0));
    }
    run(at, "topic create t0000 -c retention.ms=30d");
    run(at, "topic alter t1099 -c retention.ms=40d");
    produce(at, "t0000", "old\nfirst\n");
    produce(at, "t1099", "last\n");
    let counted = |line: &str, name: &str, labels: &[(&str, &str)]| {
        let before = Scrape::of(&broker).sum(name, labels);
        (run(at, line), Scrape::of(&broker).sum(name, labels) - before)
    };

    let line = "consume --regex t.* --from -1 --until-end";
    let (printed, requests) = counted(line, "hutong_requests_total", &[("api", "ListOffsets")]);
    assert_eq!(printed, "first\nlast\n");
    assert!(requests <= 30.0, "{requests} requests for offsets");

    let (one, bytes_of_one) = counted("topic describe t1099 --json", SENT, &[]);
    let (all, bytes) = counted("topic describe --json", SENT, &[]);
    let [one, all] = [one, all].map(|text| serde_json::from_str::<Vec<Value>>(&text).unwrap());
    assert!(all.iter().map(|topic| topic["name"].as_str().unwrap()).eq(&names));
    assert_eq!(all[TOPICS - 1]["configs_in_effect"], one[0]["configs_in_effect"]);
    let days_40 = &all[TOPICS - 1]["configs"]["retention.ms"]["value"];
    assert_eq!(days_40, "3456000000");
    // Most of the response about one topic is the documentation of its settings.
    assert!(bytes < bytes_of_one * TOPICS as f64 / 2.0, "{bytes} bytes, {bytes_of_one} for one");

    // These two need no defaults. Each of the dozens of defaults would take over 25 bytes.
    let (exported, bytes) = counted("export", SENT, &[]);
    assert_eq!(exported.matches("retention.ms").count(), 2, "{exported}");
    assert!(bytes < 400.0 * TOPICS as f64, "{bytes} bytes for the export");
    let (text, bytes) = counted("topic describe", SENT, &[]);
    assert!(bytes < 400.0 * TOPICS as f64, "{bytes} bytes for the text");
    let with_settings = text.split("\n\n").filter(|topic| topic.contains("retention.ms"));
    assert_eq!(Vec::from_iter(with_settings.map(|topic| &topic[..5])), ["t0000", "t1099"]);
}

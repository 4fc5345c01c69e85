//! The second day with the commands: settings, lag, several topics, files as people have them, and
//! misspelt names.

use serde_json::{Value, json};

use super::*;
use crate::broker::{Broker, serve};
use crate::program::{Ran, ask, hutong};
use crate::raw::{now_ms, topic_name};
use crate::waiting::LONG_PATIENCE;
use hutong_client::cluster::Cluster;
use hutong_client::topic::moves::places_at;
use hutong_client::topic::offsets::offsets;

fn json_of(at: &str, line: &str) -> Value {
    serde_json::from_str(&run(at, &format!("{line} --json"))).unwrap()
}

/// What a producer that succeeds says about this input.
fn warning(at: &str, line: &str, input: &str) -> String {
    let mut tool = Tool::start(at, &format!("produce {line}"));
    tool.feed(input).ends_with(0);
    tool.said()
}

#[test]
fn a_topic_shows_its_default_settings_only_when_asked() {
    let broker = Broker::small(1, &[]);
    let at = &broker.address();
    run(at, "topic create t -c retention.ms=30d");
    let short = run(at, "topic describe t");
    assert!(short.contains("retention.ms") && !short.contains("cleanup.policy"), "{short}");
    assert!(short.contains("--all-settings"), "{short}");
    let all = run(at, "topic describe t --all-settings");
    assert!(all.contains("retention.ms") && all.contains("cleanup.policy"), "{all}");
    assert!(!all.contains("--all-settings"), "{all}");
}

#[test]
fn a_file_of_offsets_can_be_standard_input() {
    let broker = Broker::small(1, &[]);
    let at = &broker.address();
    produce(at, "t", "one\ntwo\nthree\n");
    let line = "group reset-offsets billing --from-file - --execute";
    Tool::start(at, line).feed("t,0,2\n").ends_with(0);
    assert_eq!(json_of(at, "group describe billing")[0]["partitions"][0]["committed"], 2);
    let mut empty = Tool::start(at, line);
    empty.ends_with(2);
    assert!(empty.said().contains("standard input names no offsets"), "{}", empty.said());
}

#[test]
fn a_cluster_gets_first_settings_and_keeps_its_own() {
    const TIMEOUT: &str = "transaction.max.timeout.ms";
    let dir = Scratch::new();
    let file = dir.path.join("hutong.toml");
    std::fs::write(&file, format!("{TIMEOUT} = 3600000\nlog.retention.ms = '1d'")).unwrap();
    let flags = ["--config", file.to_str().unwrap(), "--set", "log.retention.ms=2d"];
    let mut broker = Broker::small(2, &flags);
    let at = &broker.address();
    let value = |name: &str| json_of(at, "cluster config list")[name]["value"].take();
    assert_eq!([TIMEOUT, "log.retention.ms"].map(value), ["3600000", "172800000"]);

    run(at, &format!("cluster config set {TIMEOUT}=2h message.max.bytes=2MiB"));
    ask(at, "cluster config unset log.retention.ms").expect(0, "nodes were started with that");
    assert_eq!(value("log.retention.ms"), "172800000");
    broker.kill_and_restart();
    assert_eq!([TIMEOUT, "log.retention.ms"].map(value), ["7200000", "172800000"]);
    assert!(broker.said().contains(&format!("keeps {TIMEOUT}=7200000")), "{}", broker.said());

    run(at, "topic create t -p 3 -c retention.bytes=1.5GiB");
    let settings = &json_of(at, "topic describe t")[0]["configs_in_effect"];
    let of = |name: &str| [&settings[name]["value"], &settings[name]["source"]];
    assert_eq!(of("retention.bytes"), ["1610612736", "topic"]);
    assert_eq!(of("max.message.bytes"), ["2097152", "all brokers, at run time"]);
    assert_eq!(of("cleanup.policy"), ["delete", "default"]);
    let said = ask(at, "cluster config set num.io.threads=4 hutong.authorizer=false")
        .expect(0, "num.io.threads has no effect; here it is the option shards");
    assert_eq!(said.matches("no effect").count(), 1, "{said}");
    for line in ["cluster config set", "topic alter t -c", "topic create u -c"] {
        ask(at, &format!("{line} min.insync.replicas=2")).expect(0, "replicas has no effect; a");
    }
    ask(at, "cluster config set compression.type=zstd").expect(0, "has no effect; batches stay");
    assert_eq!(ask(at, "cluster config set log.roll.ms=1d").err, "");
    for (line, code, words) in [
        ("cluster config set log.retention.hours=1", 1, "here it is log.retention.ms"),
        ("cluster config set log.retention.ms=3M", 2, "minutes or months"),
        ("cluster config unset log.retension.ms", 2, "did you mean log.retention.ms?"),
        ("topic alter t -c log.retention.ms=1h", 1, "here it is retention.ms"),
        ("topic alter t -c retension.ms=1h", 1, "did you mean retention.ms?"),
    ] {
        ask(at, line).expect_line(code, words);
    }
    for (variable, words) in [
        ("HUTONG_SET_NUM_PARTITIONS", "num.partitions: Value must be"),
        ("HUTONG_SET_NUM_PARTITION", "did you mean num.partitions?"),
    ] {
        Ran::of(serve(&dir.path.join("data"), 0, 1).env(variable, "0")).expect_line(2, words);
    }
}

/// One broker serves all of these, because its start takes longer than they do.
#[test]
fn the_commands_do_the_work_of_a_day() {
    let flags = ["--page", "127.0.0.1:0", "--group-initial-rebalance-delay-ms", "0s"];
    let broker = Broker::small(2, &flags);
    let at = &broker.address();
    json_as_people_have_it(at);
    what_will_surprise_is_told(at);
    lag_and_trim(at);
    what_would_mislead_is_refused(at);
    several_topics(at);
    misspelt_names(at);
    let page = crate::page::browser::Browser::at(&broker).address;
    hutong(&["top", &page, "--once", "--interval", "100ms"]).expect(0, "billing");
}

fn json_as_people_have_it(at: &str) {
    run(at, "topic create forms -p 1 -c retention.ms=-1");
    let pretty = r#"[
  {
    "key": 7,
    "value": { "z": 12345678901234567890123, "a": [1.50, "} \" {"] },
    "headers": { "b": "1", "a": null },
    "timestamp": "2026-11-22 09:30:00+01:00"
  },
  {"value": "", "ts": 5}
]
{"topic":"t","partition":3,"offset":1,"tstype":"create","ts":6,"broker":1,
 "headers":["a","1","a",null],"key":null,"payload":"kcat"}"#;
    let windows = format!("\u{feff}{}", pretty.replace('\n', "\r\n"));
    assert_eq!(produce(at, "forms --json --print-offsets", windows), "2 0 0\n8 0 1\n10 0 2\n");
    assert_eq!(
        consume(at, r"forms -f %k|%v|%h|%T\n"),
        "7|{\"z\":12345678901234567890123,\"a\":[1.50,\"} \\\" {\"]}|b=1,a=|1795336200000\n\
         |||5\n|kcat|a=1,a=|6\n"
    );
    for (input, words) in [
        ("[{\"value\":1},\n", "the array never ends"),
        ("{\"value\":1}\n{\"value\":\n", "line 2 of standard input: the object never ends"),
        ("{\"value\":\"a}\n{\"value\":1}", "line 1 of standard input: a quote isn't closed"),
        ("[1]", "no JSON object"),
        (r#"{"value":1 2}"#, "expected `,`"),
        (r#"{"value":1,"timestamp":1795336200.5}"#, "must be milliseconds"),
        (r#"{"value":1,"partition":"a"}"#, "expected a whole number"),
    ] {
        let mut tool = Tool::start(at, "produce forms --json");
        tool.feed(input).ends_with(1);
        assert!(tool.said().contains(words), "{input}: {}", tool.said());
    }
}

fn what_will_surprise_is_told(at: &str) {
    let dated = |ms: i64| format!("{{\"value\":1}}\n{{\"value\":2,\"timestamp\":{ms}}}");
    for (line, input, words) in [
        ("odd", "[\n  {\"id\": 1}\n]\n".into(), "looks like one JSON document"),
        ("odd --json", dated(now_ms() / 1000), "looks like seconds"),
        ("froms", "a".into(), "did you mean forms?"),
    ] {
        let said = warning(at, line, &input);
        assert!(said.contains(words), "{line}: {said}");
    }
    assert_eq!(warning(at, "odd", "[INFO] a\n[INFO] b\n"), "");
    assert_eq!(warning(at, "odd", "{\"id\":1}\n{\"id\":2}\n"), "");
    assert_eq!(warning(at, "odd --json", &dated(now_ms())), "");
    assert_eq!(warning(at, "odd --json", &dated(1_700_000_000_000)), "");
}

fn lag_and_trim(at: &str) {
    run(at, "topic create orders -p 1");
    let hours_ago = |hours: i64| now_ms() - hours * 3_600_000;
    let record = |hours| format!("{{\"value\":{hours},\"timestamp\":{}}}", hours_ago(hours));
    produce(at, "orders --json", [9, 7, 5, 3, 1].map(record).concat());
    run(at, "consume orders -g billing -n 1");
    let group = &json_of(at, "group list")[0];
    assert!(group["lag"] == 4 && group["lag_ms"].as_i64().unwrap() / 3_600_000 == 7, "{group}");
    let consumers = json!([{ "group": "billing", "state": "Empty", "type": "classic", "lag": 4 }]);
    assert_eq!(json_of(at, "topic describe orders")[0]["consumers"], consumers);
    assert!(json_of(at, "topic list").as_array().unwrap().iter().all(|it| it["bytes"].is_u64()));

    for time in ["4h".to_owned(), (hours_ago(4) / 1000).to_string(), hours_ago(4).to_string()] {
        let line = format!("group reset-offsets billing --all-topics --to-time {time}");
        assert_eq!(json_of(at, &line)[0]["new"], 3, "{time}");
    }
    let dir = Scratch::new();
    let file = dir.path.join("offsets.csv");
    std::fs::write(&file, "billing,orders,0,2\nbiling,orders,1,2\nbiling,orders,2,2\n").unwrap();
    ask(at, &format!("group reset-offsets billing --from-file {}", file.display()))
        .expect(0, "lines 2 to 3: skipped, as the group is biling");

    assert_eq!(json_of(at, "topic trim orders --before 6h")[0]["new"], 2);
    ask(at, "topic trim orders --before 1795336200 --execute").expect_line(1, "ends at offset 5");
    assert_eq!(consume(at, "orders -f %v"), "97531");
    run(at, "topic trim orders --before 6h --execute");
    assert_eq!(consume(at, "orders -f %v"), "531");
    assert_eq!(json_of(at, "group list")[0]["lag"], 3);
}

fn what_would_mislead_is_refused(at: &str) {
    let reset = "group reset-offsets billing --all-topics --to-time ";
    for (line, digits, cure) in [
        (reset, "20261122", "2026-11-22 or @20261122ms"),
        (reset, "2026112208", "2026-11-22T08:00Z or @2026112208s"),
        (reset, "2611220830", "2026-11-22T08:30Z"),
        ("topic trim orders --execute --before @", "20261122083005", "2026-11-22T08:30:05Z"),
    ] {
        ask(at, &format!("{line}{digits}")).expect_line(2, cure);
    }
    for (time, offset) in [("@2099112208s", 5), ("@2099112208ms", 2), ("2099132208", 5)] {
        assert_eq!(json_of(at, &format!("{reset}{time}"))[0]["new"], offset, "{time}");
    }
    run(at, "topic create prices -c cleanup.policy=compact");
    ask(at, "topic trim prices --before end").expect_line(1, "only compacted");
    run(at, "topic alter prices -c cleanup.policy=compact,delete");
    run(at, "topic trim prices --before end --execute");
}

fn several_topics(at: &str) {
    let sorted = |printed: String| {
        let mut lines = Vec::from_iter(printed.lines().map(String::from));
        lines.sort();
        lines.join(" ")
    };
    for topic in ["shop.a", "shop.b", "the.shop.c"] {
        run(at, &format!("topic create {topic} -p 2"));
        produce(at, &format!("{topic} -p 1"), "1\n2\n");
    }
    assert_eq!(sorted(consume(at, r"shop.b shop.a --from -1 -f %t:%v\n")), "shop.a:2 shop.b:2");
    let line = r"consume --regex shop[.].* -f %t:%v\n";
    let mut readers = ["", "-g shops"].map(|group| Tool::start(at, &format!("{line} {group}")));
    readers.iter().for_each(|reader| reader.wait_for_lines(4));
    run(at, "topic delete shop.a");
    produce(at, "shop.d", "3\n");
    for reader in &mut readers {
        reader.wait_for_lines(5);
        assert_eq!(sorted(reader.interrupt()), "shop.a:1 shop.a:2 shop.b:1 shop.b:2 shop.d:3");
    }
    assert_eq!(consume(at, "shop.b shop.d -g shops"), "");
}

fn misspelt_names(at: &str) {
    for (line, code, words) in [
        ("topic describe ordres", 1, "did you mean orders?"),
        ("topic delete Orders", 1, "did you mean orders?"),
        ("topic trim order --before end", 1, "did you mean orders?"),
        ("consume forms ordres -e", 1, "did you mean orders?"),
        ("group describe biling", 1, "did you mean billing?"),
        ("group reset-offsets billing --topic ordres --to-latest", 1, "did you mean orders?"),
        ("consume orders --until-ned", 2, "--until-end"),
        ("consume shop.* -e", 2, "--regex"),
        ("consume --regex shop.( -e", 2, "the pattern can't be read"),
        ("topic create t -p three", 2, "must be a whole number"),
    ] {
        ask(at, line).expect_line(code, words);
    }
}

/// The names alone have more bytes than a broker takes in a request for offsets, sizes or metadata.
#[test]
fn sizes_and_offsets_are_told_of_more_topics_than_fit_into_a_request() {
    let broker = Broker::small(1, &[]);
    let at = &broker.address();
    let mut client = broker.client();
    let names = Vec::from_iter((0..17_000).map(|number| format!("{number:0249}")));
    for some in names.chunks(1000) {
        let mut request = crate::raw::create_topic("", 1, &[]);
        let named = |name: &String| request.topics[0].clone().with_name(topic_name(name));
        request.topics = some.iter().map(named).collect();
        assert!(client.call(7, &request).topics.iter().all(|topic| topic.error_code == 0));
    }
    let last = names.last().unwrap();
    client.append(last, 0..3, 100);
    let listed = json_of(at, "topic list");
    assert!(listed.as_array().unwrap().iter().all(|topic| topic["bytes"].is_u64()));
    assert!(listed[names.len() - 1]["bytes"].as_u64() > Some(300));

    let mut cluster =
        Cluster::connect_as(&[at.parse().unwrap()], LONG_PATIENCE, &Default::default()).unwrap();
    let topics = cluster.metadata(Some(&names)).unwrap().topics;
    let ends = offsets(&mut cluster, &topics);
    assert!(ends.len() == names.len() && ends.values().all(Result::is_ok));
    assert_eq!(ends[&(topic_name(last), 0)].as_ref().map(|ends| ends.latest), Ok(3));
    assert_eq!(places_at(cluster.any(), &names).unwrap().len(), names.len());
}

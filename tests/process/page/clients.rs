//! Tests the list of clients in the commands and the web UI, and that neither names a hidden topic.

use std::process::Command;

use nix::sys::signal::Signal;
use serde_json::{Value, json};

use super::access::{secured, with_page};
use super::browser::{Browser, column, hutong};
use crate::broker::{Broker, Scratch};
use crate::mirror::Sites;
use crate::nodes::Nodes;
use crate::program::{HUTONG, Process, ask};
use crate::raw::{PRODUCE, RawClient, frame_of, one_record, produce};
use crate::waiting::{PATIENCE, wait_until};

/// It would clear a terminal, and turn the rest of its line around.
const HOSTILE: &str = "\x1b[2J\n\u{202e}till-17";

fn json_of(at: &str, line: &str) -> Value {
    serde_json::from_str(&ask(at, &format!("{line} --json")).ok()).unwrap()
}

/// Writes a batch with a client id of its own. Returns whether the shard has taken it.
fn write_as(client: &mut RawClient, id: &str, topic: &str, partition: i32) -> bool {
    let usual = frame_of(PRODUCE, 1, &produce(topic, partition, -1, one_record(1000)));
    let body = &usual[14 + "process-test".len()..];
    let frame = [&usual[4..12], &(id.len() as u16).to_be_bytes(), id.as_bytes(), body].concat();
    client.send(&[&(frame.len() as u32).to_be_bytes()[..], &frame].concat());
    client.produced(1).error_code == 0
}

#[test]
fn the_connections_to_all_shards_are_one_client_whose_id_stays_text() {
    let broker = Broker::small(2, &with_page(""));
    let at = &broker.address();
    let browser = Browser::at(&broker);
    hutong(&broker, "topic create orders -p 2");
    hutong(&broker, "topic create quiet");
    let mut tills = [0, 1].map(|shard| RawClient::connect(&broker.shard_address(shard)));
    for till in &mut tills {
        let writes = || (0..2).any(|partition| write_as(till, HOSTILE, "orders", partition));
        wait_until("the shard leads a partition", PATIENCE, writes);
    }
    hutong(&broker, "consume orders --until-end");

    let all = json_of(at, "client list --topic orders --for-user User:ANONYMOUS");
    assert_eq!(column(&all, "client_id"), json!([HOSTILE, "hutong"]));
    let till = &all[0];
    let bytes = 2 * one_record(1000).len();
    assert_eq!([&till["connections"], &till["writes"][0]["bytes"]], [&json!(2), &json!(bytes)]);
    assert_eq!([&till["address"], &till["library"]], [&json!("127.0.0.1"), &Value::Null]);
    assert_eq!(
        [&all[1]["library"], &all[1]["reads"][0]["bytes"]],
        [&json!("hutong"), &json!(bytes)]
    );
    for line in ["client list", "topic describe orders", "topic describe"] {
        assert!(ask(at, line).ok().contains("?[2J??till-17  ANONYMOUS  127.0.0.1"), "{line}");
    }
    ask(at, "client list --topic quiet").expect(0, "there are no such clients");
    ask(at, "client list --for-user ann").expect(0, "there are no such clients");
    ask(at, "client list --topic ordres").expect_line(1, "UNKNOWN_TOPIC_OR_PARTITION");
    let ids = |query: &str| column(&browser.get(&format!("clients?{query}"))["rows"], "client");
    assert_eq!(
        ["topic=orders&producers=1", "filter=TILL"].map(ids),
        [json!([HOSTILE]), json!([HOSTILE])]
    );
    assert_eq!(["topic=quiet", "user=ann"].map(ids), [json!([]), json!([])]);

    drop(tills);
    let producers = || json_of(at, "topic describe orders")[0]["producers"].take();
    wait_until("the till has gone", PATIENCE, || producers()[0]["connections"] == 0);
    assert_eq!(column(&producers(), "bytes"), json!([bytes]));
    hutong(&broker, "topic delete orders");
    hutong(&broker, "topic create orders");
    wait_until("the new topic has no producer", PATIENCE, || producers() == json!([]));
    assert_eq!(ids("topic=orders&producers=1"), json!([]));
    ask(at, "client list --topic orders").expect(0, "writes  orders (deleted)");
}

#[test]
fn a_node_that_does_not_answer_is_named_beside_the_clients_of_the_others() {
    let mut nodes = Nodes::start(3, &with_page(""));
    let at = nodes.all[0].address();
    let browser = Browser::at(&nodes.all[0]);
    hutong(&nodes.all[0], "topic create t");
    let _connected = [1, 2].map(|node| {
        let mut client = nodes.all[node].client();
        client.call(0, &hutong_testkit::requests::api_versions(0));
        client
    });
    let connections = |printed: &str| {
        let all: Vec<Value> = serde_json::from_str(printed).unwrap_or_default();
        all.iter().find(|client| client["client_id"] == "process-test")?["connections"].as_u64()
    };
    wait_until("all nodes are listed", PATIENCE, || {
        let ran = ask(&at, "client list --json");
        ran.is_ok() && connections(&ran.out) == Some(2)
    });

    let is_named = || {
        let ran = ask(&at, "client list --json --timeout 2");
        ran.code == 1 && ran.err.contains("of node 3") && connections(&ran.out) == Some(1)
    };
    nodes.all[2].signal(Signal::SIGSTOP);
    wait_until("the node that hangs is named", PATIENCE, is_named);
    nodes.all[2].kill();
    wait_until("the node that is down is named", PATIENCE, is_named);
    let problem = browser.get("clients")["problem"].to_string();
    assert!(problem.contains("of node 3"), "{problem}");
    wait_until("the topic is described", PATIENCE, || {
        let ran = ask(&at, "topic describe t --json");
        let has_warning = ran.err.contains("producers may be missing");
        ran.is_ok() && has_warning && ran.out.contains("of node 3")
    });
}

#[test]
fn no_route_and_no_command_names_a_topic_that_the_user_may_not_describe() {
    let dir = Scratch::new();
    let (flags, as_admin, _) = secured(&dir);
    let broker =
        Broker::small(1, &with_page(&format!("{flags} --group-initial-rebalance-delay-ms 0")));
    let at = &broker.address();
    let as_bob = as_admin.replace("--user admin", "--user bob");
    let run = |line: &str| hutong(&broker, &format!("{line} {as_admin}"));
    let file = format!("{}/pw", dir.path.display());
    run(&format!("user create bob --new-password-file {file}"));
    run("acl allow bob describe,describe-configs --topic open --group *");
    ["open", "salaries"].iter().for_each(|topic| run(&format!("produce {topic} {file}")));
    let mut member = Command::new(HUTONG);
    let words = format!("consume open salaries --group g --bootstrap {at} {as_admin}");
    hutong_testkit::server::kill_with_test(member.args(words.split_whitespace()));
    let _member = Process(member.stdout(std::process::Stdio::null()).spawn().unwrap());
    let mut admin = Browser::at(&broker);
    let mut bob = Browser::at(&broker);
    assert_eq!([admin.log_in("admin", "pw"), bob.log_in("bob", "pw")], [200; 2]);
    wait_until("the member has both topics", PATIENCE, || {
        admin.status("group?group=g") == 200
            && admin.get("group?group=g")["members"]["rows"][0]["partitions"] == 2
    });

    assert_eq!(bob.status("clients"), 403);
    ask(at, &format!("client list {as_bob}")).expect_line(1, "DESCRIBE on the cluster");
    let described = ask(at, &format!("topic describe open {as_bob}"));
    assert!(described.expect(0, "its producers need the right") == described.out, "no warning");
    run("acl allow bob describe,describe-configs --cluster");
    wait_until("the right has come", PATIENCE, || bob.status("clients") == 200);
    assert_eq!(column(&bob.get("group?group=g")["rows"], "topic"), json!(["open"]));
    assert!(admin.get("clients").to_string().contains("salaries"));

    let routes = include_str!("../../../src/http/ui/api/mod.rs").split("\"/api/").skip(1);
    let routes = Vec::from_iter(routes.filter_map(|rest| Some(rest.split_once("\" =>")?.0)));
    assert!(routes.contains(&"lagging"), "{routes:?}");
    for route in routes {
        for query in ["", "group=g&to=earliest&disks=1", "group=g&topic=open"] {
            let (_, body) = bob.send("GET", &format!("{route}?{query}"), "");
            assert!(!body.contains("salaries"), "{route}?{query}: {body}");
        }
    }
    for line in [
        "group list",
        "group describe g",
        "group describe g --json",
        "topic list",
        "topic describe",
        "topic moves",
        "client list",
        "cluster status",
        "export",
    ] {
        let ran = ask(at, &format!("{line} {as_bob}"));
        assert!(ran.code != 2 && !ran.said().contains("salaries"), "{line}: {ran:?}");
    }
}

#[test]
fn a_mirror_copies_no_dead_letters_without_the_whole_list_of_their_sources() {
    let mut sites = Sites::with_flags(&["t"], &["--super-users", "User:ANONYMOUS"]);
    for line in [
        "topic create dlq.shared -c hutong.letters.sources=t,salaries",
        "acl enable",
        "acl allow ANONYMOUS all --topic t --topic dlq.shared",
    ] {
        hutong(&sites.source, line);
    }
    sites.source.set_flag("--super-users", "User:admin");
    sites.source.stop_and_restart();
    ask(&sites.source.address(), "topic describe dlq.shared").expect(0, "t,(hidden)");
    let mirror = sites.start("--no-acls");
    mirror.wait_for_words("dead letters of a topic that the user may not read");
    sites.wait_until_equal("t");
    assert!(!ask(&sites.target.address(), "topic describe dlq.shared").is_ok());
}

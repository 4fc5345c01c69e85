//! Tests that the web UI gives a visitor what a client would get, and no more.

use std::fs;
use std::net::SocketAddr;

use nix::sys::signal::Signal;
use serde_json::{Value, json};

use super::PAGE;
use super::browser::{Browser, column, hutong};
use crate::broker::{Broker, Scratch, free_ports};
use crate::network::Network;
use crate::nodes::Nodes;
use crate::tls::Ca;
use crate::waiting::{PATIENCE, wait_until};

pub fn with_page(flags: &str) -> Vec<&str> {
    flags.split_whitespace().chain(PAGE).collect()
}

/// Makes the files for a listener with SASL_SSL. Returns its flags, the options of its admin, and
/// its CA. Every password is `pw`, in the file of that name.
pub fn secured(dir: &Scratch) -> (String, String, Ca) {
    let ca = Ca::new(&dir.path, "clients");
    let path = dir.path.display();
    let own = ca.issue("broker");
    fs::write(dir.path.join("pw"), "pw").unwrap();
    let flags = format!(
        "--listeners SASL_SSL://127.0.0.1:{{port}} --ssl-certificate {} --ssl-key {} \
         --bootstrap-user admin --bootstrap-password-file {path}/pw",
        own.certificate, own.key
    );
    (flags, format!("--ssl-ca {} --user admin --password-file {path}/pw", ca.path()), ca)
}

#[test]
fn acls_decide_what_a_visitor_sees() {
    let dir = Scratch::new();
    let (flags, as_admin, _) = secured(&dir);
    let broker = Broker::start(2, &with_page(&flags));
    let run = |line: &str| hutong(&broker, &format!("{line} {as_admin}"));
    let file = format!("{}/pw", dir.path.display());
    run("acl enable");
    run(&format!("user create bob --new-password-file {file}"));
    run("acl allow bob read --topic open");
    run("acl allow bob describe --topic listed");
    ["open", "listed", "secret"].iter().for_each(|topic| run(&format!("produce {topic} {file}")));
    run("consume secret --group hidden --count 1");

    let mut admin = Browser::at(&broker);
    let mut bob = Browser::at(&broker);
    assert_eq!(admin.log_in("admin", "pw"), 200);
    assert_eq!(admin.get("record?topic=secret&partition=0&offset=0")["value"]["size"], 2);
    assert_eq!(column(&admin.get("groups")["rows"], "name"), json!(["hidden"]));
    wait_until("a pulse", PATIENCE, || admin.get("nodes")["rows"][0]["pulse"].is_object());

    assert_eq!(bob.log_in("bob", "wrong"), 401);
    assert_eq!(["topics", "nodes", "groups"].map(|path| bob.status(path)), [401; 3]);
    assert_eq!(bob.log_in("bob", "pw"), 200);
    let topics = &bob.get("topics")["rows"];
    assert_eq!(column(topics, "name"), json!(["listed", "open"]));
    assert_eq!(column(topics, "bytes"), json!([null, null]));
    assert_eq!(bob.get("groups")["rows"], json!([]));
    for group in ["hidden", "absent"] {
        let (status, why) = bob.send("GET", &format!("group?group={group}"), "");
        assert!(
            status == 403 && why.contains("OPERATION --group") && !why.contains("_FAILED"),
            "{status} {why}"
        );
    }
    for path in ["partitions", "settings", "ranges"] {
        assert_eq!(bob.status(&format!("{path}?topic=secret")), 403, "{path}");
    }
    let node = &bob.get("nodes?disks=true")["rows"][0];
    assert!(node["up"] == true && node["pulse"].is_null() && node["disk"].is_null(), "{node}");
    assert!(bob.get("nodes?disks=true")["ownCache"].is_null());
    assert_eq!(bob.status("settings?topic=open"), 403);
    let reads = |topic: &str| {
        let paths = ["record?partition=0&offset=0", "records?limit=1&ranges=[[0,0,1]]"];
        paths.map(|path| bob.status(&format!("{path}&topic={topic}")))
    };
    assert_eq!(["open", "listed", "secret"].map(reads), [[200; 2], [403; 2], [403; 2]]);
    let is_due =
        |topic| bob.get(&format!("due?topic={topic}&partition=0&from=0&to=1"))["isDue"].take();
    assert_eq!(["open", "listed"].map(is_due), [json!(true), json!(null)]);

    run("acl deny bob read --topic open");
    wait_until("the right is gone", PATIENCE, || reads("open") == [403; 2]);
    run("user delete bob");
    wait_until("the session is gone", PATIENCE, || bob.status("topics") == 401);
    assert_eq!(admin.send("DELETE", "session", "").0, 200);
    assert_eq!(admin.status("topics"), 401);
}

#[test]
fn an_open_listener_is_not_used_beside_one_with_a_login() {
    let dir = Scratch::new();
    let (flags, _, ca) = secured(&dir);
    let both = format!("PLAINTEXT://127.0.0.1:{{port}},SASL_SSL://127.0.0.2:{}", free_ports(1));
    let flags = flags.replace("SASL_SSL://127.0.0.1:{port}", &both)
        + " --advertised-listeners SASL_SSL://s{shard}.node.invalid:443";
    let mut broker = Broker::small(3, &with_page(&flags));
    hutong(&broker, "topic create t -p 3");
    let mut browser = Browser::at(&broker);
    assert_eq!(browser.status("topics"), 401);
    assert_eq!(browser.log_in("admin", "pw"), 200);
    // Each shard is reached by its name, though no such host exists.
    assert_eq!(column(&browser.get("partitions?topic=t")["rows"], "latest"), json!([0, 0, 0]));

    broker.kill();
    let file = dir.path.join("hutong.toml");
    fs::write(&file, "[listener.name.sasl_ssl]\nssl-client-auth = 'required'").unwrap();
    let flags = format!("{flags} --no-pin --ssl-ca {} --config {}", ca.path(), file.display());
    broker.restart_with_flags(&with_page(&flags));
    let (status, why) = Browser::at(&broker).insist("GET", "topics", "");
    assert!(status == 403 && why.contains("client's certificate"), "{status} {why}");
}

#[test]
fn one_node_shows_all_nodes_of_a_secured_cluster() {
    let dir = Scratch::new();
    let (flags, as_admin, clients) = secured(&dir);
    let ca = Ca::new(&dir.path, "nodes");
    let own = ca.issue("node");
    let ca = ca.path();
    let certificate = own.certificate;
    let key = own.key;
    let flags = format!("{flags} --peer-ca {ca} --peer-certificate {certificate} --peer-key {key}");
    let mut nodes = Nodes::start(3, &with_page(&flags));
    let run = |line: &str| hutong(&nodes.all[0], &format!("{line} {as_admin}"));
    run("topic create t --partitions 1");
    run(&format!("produce t {}/pw", dir.path.display()));
    let mut browsers: Vec<_> = nodes.all.iter().map(Browser::at).collect();
    let has_answered =
        |stats: &Value| stats["stages"]["total"].as_array().unwrap().contains(&json!(1));
    // Two of the three don't lead the partition.
    for browser in &mut browsers {
        wait_until("the user is known", PATIENCE, || browser.log_in("admin", "pw") == 200);
        assert_eq!(browser.get("record?topic=t&partition=0&offset=0")["value"]["size"], 2);
        wait_until("all pulses are there", PATIENCE, || {
            let node_stats = column(&browser.get("nodes")["rows"], "pulse");
            let node_stats = || node_stats.as_array().unwrap().iter().filter(|it| it.is_object());
            node_stats().count() == 3 && node_stats().any(has_answered)
        });
    }
    nodes.all[2].kill();
    wait_until("the node is shown as down", PATIENCE, || {
        column(&browsers[0].get("nodes")["rows"], "up") == json!([true, true, false])
    });

    // With a certificate from another CA, the node distrusts the others until it has their CA.
    let node = &mut nodes.all[2];
    let own = Ca::new(&dir.path, "other").issue("third");
    node.set_flag("--ssl-certificate", &own.certificate);
    node.set_flag("--ssl-key", &own.key);
    node.restart();
    let mut browser = Browser::at(node);
    assert_eq!(browser.log_in("admin", "pw"), 200);
    wait_until("distrust", PATIENCE, || {
        browser.send("GET", "groups", "").1.contains("certificate")
    });
    let chain = [&own.certificate, clients.path()].map(|path| fs::read(path).unwrap());
    fs::write(&own.certificate, chain.concat()).unwrap();
    node.signal(Signal::SIGHUP);
    assert_eq!(browser.status("groups"), 200);
}

#[test]
fn a_visitor_from_another_machine_gets_no_further_than_a_client() {
    // `Network::new` moves its thread into another network namespace.
    let test = || Network::new(1).as_ref().map(visit_from_afar);
    std::thread::spawn(test).join().unwrap();
}

fn visit_from_afar(network: &Network) {
    let dir = Scratch::new();
    let ip = Network::address(0);
    let start = |flags: &str| {
        let broker = Broker::member_at(0, &[SocketAddr::new(ip.into(), 9092)]);
        let mut broker = broker.in_namespace(network.namespace(0));
        let flags = format!("{flags} --no-pin --page {ip}:0");
        broker.restart_with_flags(&flags.split_whitespace().collect::<Vec<_>>());
        broker
    };
    let refuses = |broker: &Broker, words: &str| {
        for (method, path) in [("GET", "topics"), ("GET", "session"), ("POST", "session")] {
            let (status, why) = Browser::at(broker).insist(method, path, "");
            assert!(status == 403 && why.contains(words), "{status} {why}");
        }
    };
    refuses(&start("--listeners PLAINTEXT://127.0.0.1:9092"), "takes no clients at this address");
    let (flags, ..) = secured(&dir);
    refuses(&start(&flags), "password would cross the network");
    let meant = start(&format!("{flags} --insecure"));
    wait_until("the login works", PATIENCE, || Browser::at(&meant).log_in("admin", "pw") == 200);
    drop(meant);

    let open = start("--super-users User:ANONYMOUS --insecure");
    hutong(&open, "acl enable");
    assert_eq!(Browser::at(&open).status("topics"), 200);
    hutong(&open, &format!("acl allow * read --topic t --from {ip}"));
    refuses(&open, "ACLs name hosts");
}

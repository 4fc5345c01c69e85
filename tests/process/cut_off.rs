//! Tests what the commands say while a node that has a partition's only copy is silent.

use nix::sys::signal::Signal;

use crate::broker::{Broker, Scratch, free_ports};
use crate::nodes::Nodes;
use crate::program::ask;
use crate::raw::RawClient;
use crate::waiting::{LONG_PATIENCE, wait_until};
use hutong_testkit::requests::delete_topics;

/// Three nodes with two shards each. The last has the only copy of the topic `single`.
fn with_single() -> Nodes {
    let ports = [(); 3].map(|()| free_ports(2));
    let node = |at| Broker::member(at, &ports).with_shards(2).with_flags(&["--groups=3"]);
    let mut nodes = Nodes { all: (0..3).map(node).collect() };
    nodes.all.iter_mut().for_each(Broker::spawn);
    nodes.all.iter().for_each(|node| node.wait_for_line("hutong ready:", LONG_PATIENCE));
    let at = nodes.all[0].address();
    ask(&at, "topic create single --partitions 1 --replication-factor 1").ok();
    ask(&at, "topic move single --to-nodes 3").ok();
    nodes
}

/// Waits until the first node can change the catalog without the last one.
fn wait_for_controller(nodes: &Nodes) {
    wait_until("the others go on", LONG_PATIENCE, || {
        ask(&nodes.all[0].address(), "cluster config set message.max.bytes=2MiB --timeout 2")
            .is_ok()
    });
}

#[test]
fn a_deletion_fails_while_the_only_holder_is_silent_and_succeeds_after_its_orderly_stop() {
    let mut nodes = with_single();
    let at = nodes.all[0].address();
    nodes.all[2].kill();
    wait_for_controller(&nodes);
    for line in ["topic delete single", "topic delete single --purge --if-exists"] {
        let said = ask(&at, &format!("{line} --timeout 5")).expect(1, "node 3 is silent");
        assert!(said.contains("'hutong cluster remove 3 --delete-topics'"), "{said}");
    }
    assert!(ask(&at, "topic list").ok().contains("single"));

    nodes.all[2].restart();
    nodes.all[2].stop_cleanly();
    // Any shard knows of the stop, and not only the one that hears gossip.
    let request = delete_topics(6, &["single"]).with_timeout_ms(30_000);
    let answer = RawClient::connect(&nodes.all[1].shard_address(1)).call(6, &request);
    assert_eq!(answer.responses[0].error_code, 0, "{answer:?}");
    nodes.all[2].restart();
    assert!(!ask(&nodes.all[2].address(), "topic list").ok().contains("single"));
}

#[test]
fn a_right_is_taken_away_while_the_only_holder_is_silent_and_that_node_is_named_each_time() {
    let nodes = with_single();
    let at = nodes.all[0].address();
    let dir = Scratch::new();
    let password = dir.path.join("password");
    let file = dir.path.join("wanted.toml");
    std::fs::write(&password, "secret").unwrap();
    std::fs::write(&file, "[topics.single]\npartitions = 1\n").unwrap();
    let with_password = format!("alice --new-password-file {}", password.display());
    ask(&at, &format!("user create {with_password}")).ok();
    let named = "node 3 is silent, and has the only copy of a partition";
    wait_until("no node is named", LONG_PATIENCE, || {
        let ran = ask(&at, &format!("user password {with_password}"));
        ran.is_ok() && !ran.err.contains("is silent")
    });

    nodes.all[2].signal(Signal::SIGSTOP);
    wait_for_controller(&nodes);
    for (line, code) in [
        (format!("user password {with_password}"), 0),
        ("user delete alice".into(), 0),
        ("user delete alice --if-exists".into(), 0),
        ("user delete alice".into(), 1),
        ("cluster config set allow.everyone.if.no.acl.found=false".into(), 0),
        (format!("apply {} --delete users", file.display()), 0),
    ] {
        let ran = ask(&at, &line);
        assert!(ran.code == code && ran.err.contains(named), "{line}: {ran:?}");
    }
}

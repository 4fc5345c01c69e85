//! Tests `hutong cluster backup`, `hutong cluster verify` and `hutong cluster restore`.

mod damage;
mod moves;
mod order;
mod troubles;

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use rdkafka::producer::{BaseProducer, BaseRecord, Producer};

use crate::broker::{Broker, Scratch, free_ports};
use crate::nodes::Nodes;
use crate::program::{Ran, ask, hutong, shell};
use crate::records::config;
use crate::waiting::{LONG_PATIENCE, wait_until};

/// Runs a command that needs no cluster.
fn line(words: String) -> Ran {
    hutong(&Vec::from_iter(words.split(' ')))
}

fn back_up(nodes: &Nodes, place: &Path, more: &str) -> Ran {
    ask(&nodes.bootstrap(), &format!("cluster backup {} {more}", place.display()))
}

/// Nodes of a new cluster, each restored from one of these backups. They don't run yet.
fn restored(backups: &[&Path]) -> Nodes {
    let ports = Vec::from_iter(backups.iter().map(|_| free_ports(1)));
    let peers =
        Vec::from_iter((1..).zip(&ports).map(|(node, port)| format!("{node}@127.0.0.1:{port}")));
    let all = backups.iter().enumerate().map(|(at, backup)| {
        let node = Broker::member(at, &ports);
        let from = backup.display();
        let to = node.data_dir();
        let peers = peers.join(",");
        let words =
            format!("cluster restore {from} {} --node-id {} --peers {peers}", to.display(), at + 1);
        line(words).expect(0, "the cluster test as of");
        node
    });
    Nodes { all: all.collect() }
}

fn started(mut nodes: Nodes) -> Nodes {
    nodes.all.iter_mut().for_each(Broker::spawn);
    nodes.all.iter().for_each(|node| node.wait_for_line("hutong ready", LONG_PATIENCE));
    wait_until("all groups are led", LONG_PATIENCE, || {
        ask(&nodes.bootstrap(), "cluster status").is_ok()
    });
    nodes
}

/// Runs commands against a cluster, and returns their output.
fn run(nodes: &Nodes, script: &str) -> String {
    let dir = Scratch::new();
    Ran::of(shell(script, &dir).env("HUTONG_BOOTSTRAP", nodes.bootstrap())).ok()
}

/// The MiB that a backup says it has read.
fn read_mib(said: &str) -> f64 {
    let words = Vec::from_iter(said.lines().nth(1).unwrap().split(' '));
    words[0].parse::<f64>().unwrap() / if words[1] == "MiB" { 1.0 } else { 1024.0 }
}

#[test]
fn four_nodes_are_backed_up_twice_and_restored_onto_one_and_onto_five() {
    let mut nodes = Nodes::start(4, &["--journal-bytes", "0"]);
    let dir = Scratch::new();
    let place = dir.path.join("backups");
    run(
        &nodes,
        "hutong topic create t --partitions 8; hutong topic create big --config retention.ms=30d
        hutong topic create lone --replication-factor 1; echo one | hutong produce lone
        echo secret >password; hutong user create ann --new-password-file password
        seq 1000 | hutong produce t; hutong consume t --group g --until-end >/dev/null
        yes $(printf '%01000d' 7) | head -n 80000 | hutong produce big || test $? = 141",
    );
    wait_until("records are settled", LONG_PATIENCE, || {
        nodes.all.iter().any(|node| {
            Ran::of(&mut shell(&format!("ls {}/*/dense-*", node.data_dir().display()), &dir))
                .is_ok()
        })
    });
    let first = back_up(&nodes, &place, "")
        .expect(0, "3 topics with 10 partitions, 1 consumer group, 1 user");
    assert!(read_mib(&first) > 75.0, "{first}");
    let state = "hutong consume t --until-end --json | sort | cksum
        hutong consume big --until-end | cksum
        hutong consume lone --until-end; hutong consume t --group g --until-end | wc -l
        hutong user list; hutong topic describe big | grep -c retention.ms.*topic || true";
    let before = run(&nodes, state);
    back_up(&nodes, &place, "").ok();
    let unchanged = back_up(&nodes, &place, "").ok();
    assert!(read_mib(&unchanged) < read_mib(&first) / 20.0, "{unchanged}");
    run(
        &nodes,
        "seq 1001 1100 | hutong produce t; hutong consume t --group g --until-end >/dev/null",
    );
    back_up(&nodes, &place, "--keep 2").expect(0, "000004 has");
    assert!(!place.join("000002").exists());
    let after = run(&nodes, state);
    nodes.all.iter_mut().for_each(Broker::kill);
    back_up(&Nodes { all: vec![Broker::small(1, &[])] }, &place, "")
        .expect_line(1, "name another directory");

    let older = place.join("000003");
    assert_eq!(run(&started(restored(&[&older])), state), before);
    let mut five = started(restored(&[place.as_path(); 5]));
    assert_eq!(run(&five, state), after);
    run(&five, "seq 50 | hutong produce t");
    five.all.iter_mut().for_each(Broker::kill);
    assert_eq!(run(&started(five), "hutong consume t --until-end | wc -l"), "1150\n");

    let mut mixed = restored(&[&older, &place]);
    mixed.all.iter_mut().for_each(Broker::spawn);
    mixed.all[0].wait_for_line("weren't restored from the same backup", LONG_PATIENCE);
}

#[test]
fn no_transaction_is_in_a_backup_in_part() {
    let nodes = Nodes::start(3, &["--groups", "7"]);
    let dir = Scratch::new();
    let place = dir.path.join("backups");
    let at = nodes.bootstrap();
    ask(&at, "topic create t --partitions 6").ok();
    let is_done = AtomicBool::new(false);
    let committed = AtomicU64::new(0);
    let transact = |id: usize| {
        let producer: BaseProducer = config(&at)
            .set("transactional.id", id.to_string())
            .set("linger.ms", "0")
            .create()
            .unwrap();
        producer.init_transactions(LONG_PATIENCE).unwrap();
        for number in (0..).take_while(|_| !is_done.load(Ordering::Relaxed)) {
            producer.begin_transaction().unwrap();
            let value = format!("{id}-{number}");
            (0..6).for_each(|to| {
                producer.send(BaseRecord::<(), _>::to("t").partition(to).payload(&value)).unwrap()
            });
            producer.commit_transaction(LONG_PATIENCE).unwrap();
            committed.fetch_add(1, Ordering::Relaxed);
        }
    };
    let promised = std::thread::scope(|scope| {
        (0..4).for_each(|id| drop(scope.spawn(move || transact(id))));
        let made = (1..=3).map(|round| {
            wait_until("transactions commit", LONG_PATIENCE, || {
                committed.load(Ordering::Relaxed) > 20 * round
            });
            (committed.load(Ordering::Relaxed), back_up(&nodes, &place, ""))
        });
        let made = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| Vec::from_iter(made)));
        is_done.store(true, Ordering::Relaxed);
        made.unwrap()
    });
    for (number, (acknowledged, ran)) in (1..).zip(promised) {
        ran.ok();
        let copy = started(restored(&[&place.join(format!("00000{number}"))]));
        wait_until("all transactions have ended", LONG_PATIENCE, || {
            !run(&copy, "hutong transaction list").contains("Prepare")
        });
        let mut counts = BTreeMap::<String, u32>::new();
        run(&copy, "hutong consume t --until-end")
            .lines()
            .for_each(|it| *counts.entry(it.into()).or_default() += 1);
        assert!(counts.values().all(|count| *count == 6), "{counts:?}");
        assert!(counts.len() as u64 >= acknowledged);
    }
}

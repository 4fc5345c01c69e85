//! Tests that a backup has the result of each record that it counts as done.

use std::collections::BTreeSet;
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::process::{Command, Stdio};
use std::thread;
use std::time::Duration;

use rdkafka::Offset;
use rdkafka::consumer::{CommitMode, Consumer};

use super::line;
use crate::broker::{Broker, Scratch, free_ports};
use crate::program::{HUTONG, Process, Ran, ask, shell};
use crate::records::{Ledger, committed, member, places, producer, send};
use crate::waiting::{Background, LONG_PATIENCE, wait_until};

/// They have their coordinators on both shards.
const GROUPS: [&str; 2] = ["a", "b"];

/// Passes connections on, and delays each request.
fn slow_proxy(from: u16, to: u16) {
    let listener = TcpListener::bind(("127.0.0.1", from)).unwrap();
    let pump = |from: &TcpStream, to: &TcpStream, delay_ms| {
        let mut from = from.try_clone().unwrap();
        let mut to = to.try_clone().unwrap();
        thread::spawn(move || {
            let mut bytes = vec![0; 1 << 20];
            while let Ok(read @ 1..) = from.read(&mut bytes) {
                thread::sleep(Duration::from_millis(delay_ms));
                let _ = to.write_all(&bytes[..read]);
            }
        });
    };
    thread::spawn(move || {
        for near in listener.incoming().flatten() {
            let Ok(far) = TcpStream::connect(("127.0.0.1", to)) else { return };
            pump(&near, &far, 100);
            pump(&far, &near, 0);
        }
    });
}

/// Writes the result of each record, and commits its offset once that is acknowledged.
fn work(at: &str, goes_on: &dyn Fn() -> bool) {
    let ledger = Ledger::default();
    let producer = producer(at, &[], &ledger);
    let members = GROUPS.map(|it| member(at, it));
    for done in (1..).take_while(|_| goes_on()) {
        send(&producer, "out", done % 2, &done.to_string());
        wait_until("it is acknowledged", LONG_PATIENCE, || ledger.count() == done as usize);
        let place = places("in", [(0, Offset::Offset(done.into()))]);
        members.iter().for_each(|it| it.commit(&place, CommitMode::Sync).unwrap());
    }
}

#[test]
fn no_backup_has_an_offset_without_the_result_that_was_acknowledged_before_it() {
    let dir = Scratch::new();
    let [slow, far, near] = [2; 3].map(free_ports);
    let serve = format!(
        "serve --data-dir node --shards 2 --no-pin --no-page --segment-bytes 32MiB \
         --listeners FAR://127.0.0.1:{far},NEAR://127.0.0.1:{near} \
         --advertised-listeners FAR://127.0.0.1:{slow} \
         --listener-security-protocol-map NEAR:PLAINTEXT,FAR:PLAINTEXT"
    );
    let mut command = Command::new(HUTONG);
    command.args(serve.split(' ')).current_dir(&dir.path);
    let _node = Process(command.stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap());
    (0..2).for_each(|shard| slow_proxy(slow + shard, far + shard));
    let at = format!("127.0.0.1:{near}");
    wait_until("the node runs", LONG_PATIENCE, || ask(&at, "topic list").is_ok());
    let run = |script: &str| Ran::of(shell(script, &dir).env("HUTONG_BOOTSTRAP", &at)).ok();
    run("hutong topic create out --partitions 2; seq 20000 | hutong produce in");
    let address = at.clone();
    let worker = Background::start(move |goes_on| work(&address, goes_on));
    wait_until("work is done", LONG_PATIENCE, || committed(&at, GROUPS[1], "in", 1)[0] > 0);
    run(&format!("hutong cluster backup place --bootstrap 127.0.0.1:{slow}"));
    run("hutong backup node copy --per-second 100MiB");
    worker.stop();
    for backup in ["place", "copy"] {
        let to = Scratch::new();
        line(format!("cluster restore {}/{backup} {}/data", dir.path.display(), to.path.display()))
            .ok();
        let node = Broker::start_in(to, 1, &["--no-pin"]);
        let results = ask(&node.address(), "consume out --until-end").ok();
        let results = BTreeSet::from_iter(results.lines().map(|it| it.parse::<i64>().unwrap()));
        for group in GROUPS {
            let done = committed(&node.address(), group, "in", 1)[0];
            let lost = Vec::from_iter((1..=done).filter(|it| !results.contains(it)));
            assert!(done > 0 && lost.is_empty(), "{backup} has offset {done}, and lacks {lost:?}");
        }
    }
}

//! Tests of retention with old timestamps, mirrors and restores.

use crate::broker::{Broker, Scratch};
use crate::console::{Tool, consume, produce, run};
use crate::program::{ask, hutong};
use crate::waiting::{LONG_PATIENCE, wait_until};

const OFTEN: &str = "retention=100";
const HOLD: &str = "cluster config set hutong.retention.hold=true";

fn count(node: &Broker, topic: &str) -> usize {
    consume(&node.address(), topic).lines().count()
}

/// Waits until retention has checked all partitions of a node with one journal.
fn wait_for_retention(node: &Broker, witness: &str) {
    run(&node.address(), &format!("topic create {witness} --config retention.ms=1"));
    produce(&node.address(), witness, "1\n");
    wait_until("retention has run", LONG_PATIENCE, || count(node, witness) == 0);
}

#[test]
fn records_with_old_timestamps_stay_at_their_source_and_in_a_promoted_copy() {
    let [source, target] = [(); 2].map(|()| Broker::small(1, &[]).with_timings(OFTEN));
    let from = source.address();
    let to = target.address();
    let said = produce(&from, "t --json", "{\"timestamp\":1500000000000,\"value\":\"old\"}\n");
    assert!(!said.contains("retention"), "{said}");
    let mirror = Tool::start(&to, &format!("mirror run --from {from} --topics t"));
    wait_until("the record is copied", LONG_PATIENCE, || {
        ask(&to, "consume t --until-end").out == "old\n"
    });
    ask(&to, &format!("mirror promote --all --from {from} --topics t")).ok();
    drop(mirror);
    for node in [&source, &target] {
        wait_for_retention(node, "witness");
        assert_eq!(count(node, "t"), 1);
    }
}

#[test]
fn restored_records_stay_and_the_named_hold_keeps_them_longer() {
    for is_copy in [false, true] {
        let old = Broker::small(1, &[]).with_timings("retention=3600000");
        let dir = Scratch::new();
        let [backup, data] = ["backup", "data"].map(|name| dir.path.join(name));
        let [backup, data] = [&backup, &data].map(|path| path.to_str().unwrap());
        run(&old.address(), "topic create t --config retention.ms=1");
        produce(&old.address(), "t", "1\n2\n");
        if is_copy {
            hutong(&["backup", old.data_dir().to_str().unwrap(), data]).ok();
        } else {
            run(&old.address(), &format!("cluster backup {backup}"));
            let said = hutong(&["cluster", "restore", backup, data]).expect(0, HOLD);
            assert!(said.contains("for a day"), "{said}");
        }
        let mut node = Broker::start_in(dir, 1, &["--no-pin"]).with_timings(OFTEN);
        wait_for_retention(&node, "witness");
        assert_eq!(count(&node, "t"), 2);
        let said = ask(&node.address(), "cluster status").expect(0, HOLD);
        assert!(said.contains("spares the restored records for another 23 h"), "{said}");

        run(&node.address(), HOLD);
        node.stop_cleanly();
        // Without its notes, a node spares nothing, as at the end of the day.
        std::fs::remove_file(node.data_dir().join("ages.json")).unwrap();
        node.restart();
        node.wait_for_line("retention is held", LONG_PATIENCE);
        assert_eq!(count(&node, "t"), 2);
        run(&node.address(), "cluster config unset hutong.retention.hold --execute");
        wait_until("the records are deleted", LONG_PATIENCE, || count(&node, "t") == 0);
    }
}

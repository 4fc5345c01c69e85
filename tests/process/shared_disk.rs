//! Tests how many journals a node uses on a slow disk, and what it tells of the disk's users.

use serde_json::Value;

use crate::broker::{Broker, Scratch, serve};
use crate::program::{Ran, ask, hutong};
use crate::records::read_partition;
use crate::scrape::{METRICS, Scrape, metrics_address};

fn with_six_journals(flags: &[&str]) -> Broker {
    Broker::small(3, &[&METRICS[..], &["--groups", "6"], flags].concat())
}

/// Creates a topic of twelve partitions. Returns how many groups have partitions then.
fn journals_after(broker: &Broker, topic: &str) -> usize {
    broker.with_topic(topic, 12, &[]);
    let told = Scrape::of(broker);
    let partitions = |it: &u32| told.sum("hutong_group_partitions", &[("group", &it.to_string())]);
    (0..6).filter(|group| partitions(group) > 0.0).count()
}

#[test]
fn partitions_go_to_as_many_journals_as_the_disk_serves_until_a_setting_says_otherwise() {
    let mut broker = with_six_journals(&["--disk-iops", "1000"]);
    let line = "go to 2 of this node's 6 journals, since the disk does 1000 operations";
    assert!(broker.said().contains(line), "{}", broker.said());
    assert_eq!(journals_after(&broker, "first"), 2);
    broker.kill_and_restart();
    assert_eq!(journals_after(&broker, "second"), 2);
    let run = |broker: &Broker, line| ask(&broker.address(), line);
    run(&broker, "cluster status").expect(0, "only 2 of 3 shards");
    run(&broker, "cluster config unset hutong.journals.per.node").ok();
    broker.stop_and_restart();
    assert_eq!(journals_after(&broker, "third"), 6);
    run(&broker, "cluster config set hutong.journals.per.node=2").ok();
    run(&broker, "cluster status").expect(0, "has partitions in 6 journals");
}

#[test]
fn a_fast_disk_uses_all_journals() {
    assert_eq!(journals_after(&with_six_journals(&["--disk-iops", "3000"]), "t"), 6);
}

#[test]
fn a_limit_without_its_unit_is_refused() {
    let dir = Scratch::new();
    for [flag, value] in [["--disk-throughput", "125"], ["--disk-iops", "3"]] {
        Ran::of(serve(&dir.path.join("data"), 0, 1).args([flag, value])).expect_line(2, flag);
    }
}

#[test]
fn reads_and_writes_are_counted_for_their_users() {
    let flags = ["--journal-cache", "8MiB", "--scrub-per-second", "0", "--disk-throughput", "1MiB"];
    let broker = Broker::small(1, &[&METRICS[..], &flags].concat());
    broker.with_topic("t", 1, &[]).append("t", 0..32, 500_000);
    let mb = |user| Scrape::of(&broker).sum("hutong_disk_bytes_total", &[("user", user)]) / 1e6;
    assert_eq!(["journals", "readers", "backups"].map(|user| mb(user) as u32), [16, 0, 0]);
    assert_eq!(read_partition(&broker.address(), "t", 0).len(), 32);
    assert!(mb("readers") >= 7.0, "{}", mb("readers"));
    let dir = Scratch::new();
    ask(&broker.address(), &format!("cluster backup {}", dir.path.join("backup").display())).ok();
    assert!(mb("backups") >= 16.0, "{}", mb("backups"));
    let top =
        hutong(&["top", &metrics_address(&broker), "--once", "--interval", "0.1", "--json"]).ok();
    let top: Value = serde_json::from_str(&top).unwrap();
    assert_eq!(top["disk"]["users"][3]["user"], "readers");
}

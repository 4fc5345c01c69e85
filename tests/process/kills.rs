//! Tests kill -9 under load, again and again, and restarts with other numbers of shards.

use std::time::Duration;

use rdkafka::producer::Producer;

use crate::broker::Broker;
use crate::records::{IDEMPOTENT, Ledger, create_topic, producer, read_partition, send};
use crate::waiting::{Background, PATIENCE, wait_until};

const TOPIC: &str = "killed";
const PARTITIONS: i32 = 4;
const PRODUCERS: usize = 3;
const KILLS: usize = 20;
/// How many records must be acknowledged between two kills, so that each kill comes under load.
const PROGRESS: usize = 600;

/// Sends numbered records to all partitions until it is stopped. Its result is how many went to
/// each partition.
fn load(bootstrap: &str, name: usize, ledger: &Ledger) -> Background<u64> {
    let more = [
        ("acks", "all"),
        ("linger.ms", "1"),
        ("batch.num.messages", "50"),
        ("queue.buffering.max.messages", "2000"),
    ];
    let producer = producer(bootstrap, &[&IDEMPOTENT[..], &more].concat(), ledger);
    Background::start(move |goes_on| {
        let mut number = 0;
        while goes_on() {
            for partition in 0..PARTITIONS {
                send(&producer, TOPIC, partition, &format!("{name}/{number}"));
            }
            number += 1;
            // The load must stay moderate. With a flood, the producer's long queue would hide
            // whether the broker is there at all.
            std::thread::sleep(Duration::from_millis(1));
        }
        producer.flush(Duration::from_secs(60)).unwrap();
        number
    })
}

/// Runs a load until 200 records are acknowledged. Returns its ledger and its result.
fn short_load(bootstrap: &str, name: usize) -> (Ledger, u64) {
    let ledger = Ledger::default();
    let loader = load(bootstrap, name, &ledger);
    wait_until("records are acknowledged", PATIENCE, || ledger.count() >= 200);
    let each = loader.stop();
    assert_each_once(&ledger);
    (ledger, each)
}

fn assert_each_once(ledger: &Ledger) {
    ledger.assert_no_failure();
    assert_eq!(ledger.records().len(), ledger.count(), "no offset is given out twice");
}

#[test]
fn over_twenty_kills_nothing_acknowledged_is_lost_or_doubled_or_out_of_order() {
    let mut broker = Broker::small(2, &[]);
    let bootstrap = broker.address();
    create_topic(&bootstrap, TOPIC, PARTITIONS);
    let ledger = Ledger::default();
    let mut slowest_restart = Duration::ZERO;
    let producers: Vec<_> = (0..PRODUCERS).map(|name| load(&bootstrap, name, &ledger)).collect();
    for kill in 0..KILLS {
        let what = format!("progress before kill {kill}");
        let before = ledger.count();
        wait_until(&what, PATIENCE, || ledger.count() >= before + PROGRESS);
        slowest_restart = slowest_restart.max(broker.kill_and_restart());
    }
    let sent: Vec<u64> = producers.into_iter().map(Background::stop).collect();
    assert_each_once(&ledger);
    compare(&bootstrap, &ledger, &sent);
    let count = ledger.count();
    println!("{KILLS} kills: {count} records, the slowest restart took {slowest_restart:?}");
}

/// Compares the broker's records with those that were sent and those that were acknowledged.
fn compare(bootstrap: &str, ledger: &Ledger, sent: &[u64]) {
    let acknowledged = ledger.records();
    let total: u64 = sent.iter().sum::<u64>() * PARTITIONS as u64;
    assert_eq!(acknowledged.len() as u64, total, "all that was sent is acknowledged in the end");
    for partition in 0..PARTITIONS {
        let read = read_partition(bootstrap, TOPIC, partition);
        let mut next = vec![0; sent.len()];
        for (expected_offset, (offset, value)) in (0..).zip(&read) {
            assert_eq!(*offset, expected_offset, "partition {partition}: offsets are dense");
            assert_eq!(
                acknowledged.get(&(partition, *offset)),
                Some(value),
                "partition {partition}, offset {offset}: what was acknowledged is what is there"
            );
            let (producer, number) = value.split_once('/').unwrap();
            let producer: usize = producer.parse().unwrap();
            assert_eq!(number.parse::<u64>().unwrap(), next[producer], "once and in order");
            next[producer] += 1;
        }
        assert_eq!(next, sent, "partition {partition}");
    }
}

#[test]
fn partitions_are_served_by_two_shards_and_one_and_two_again() {
    let flags = ["--segment-bytes", "32MiB", "--groups", "2"];
    let mut broker = Broker::start(2, &flags);
    let bootstrap = broker.address();
    create_topic(&bootstrap, TOPIC, PARTITIONS);
    let mut expected: Vec<String> = Vec::new();
    for (round, shards) in [2, 1, 2, 1].into_iter().enumerate() {
        if round > 0 {
            if round % 2 == 0 {
                broker.kill();
            } else {
                broker.stop_cleanly();
            }
            broker.restart_with(shards);
        }
        let (_, each) = short_load(&bootstrap, round);
        expected.extend((0..each).map(|number| format!("{round}/{number}")));
        for partition in 0..PARTITIONS {
            let read = read_partition(&bootstrap, TOPIC, partition);
            assert!(read.iter().map(|(_, value)| value).eq(&expected), "partition {partition}");
        }
    }
}

#[test]
fn a_shard_without_a_group_sends_its_clients_to_those_that_have_one() {
    let broker = Broker::small(3, &["--groups", "2"]);
    let bootstrap = broker.shard_address(2);
    create_topic(&bootstrap, TOPIC, PARTITIONS);
    let (ledger, each) = short_load(&bootstrap, 0);
    compare(&bootstrap, &ledger, &[each]);
}

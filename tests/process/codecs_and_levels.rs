//! Tests every codec and every acknowledgement level with librdkafka.

use std::time::Duration;

use rdkafka::producer::Producer;

use crate::broker::Broker;
use crate::records::{Ledger, create_topic, producer, read_partition, send, watermarks};
use crate::waiting::{PATIENCE, wait_until};

const PARTITIONS: i32 = 4;
const RECORDS: usize = 40;
/// The codecs of librdkafka in its default build.
const CODECS: [&str; 4] = ["none", "gzip", "snappy", "lz4"];
const LEVELS: [&str; 7] = ["0", "1", "all", "2", "3", "4", "5"];

/// Sends a few records to each partition and waits until all are acknowledged. Returns them in the
/// order in which they were sent.
fn send_all(bootstrap: &str, settings: &[(&str, &str)], label: &str) -> Vec<(i32, i64, String)> {
    let ledger = Ledger::default();
    let producer = producer(bootstrap, &[&[("linger.ms", "5")], settings].concat(), &ledger);
    for number in 0..RECORDS {
        for partition in 0..PARTITIONS {
            // Some of these values compress well, some hardly, some not at all.
            let value = format!("{label}/{partition}/{number}/{}", "so long ".repeat(number * 5));
            send(&producer, "all", partition, &value);
        }
    }
    producer.flush(Duration::from_secs(60)).unwrap();
    ledger.assert_no_failure();
    let mut acknowledged = std::mem::take(&mut *ledger.acknowledged.lock().unwrap());
    // Deliveries are reported on two threads, the producer's own and this one, so they may be out
    // of order.
    let number = |value: &str| value.split('/').nth(2).and_then(|it| it.parse::<usize>().ok());
    acknowledged.sort_by_key(|(_, _, value)| number(value).expect("it has a number"));
    acknowledged
}

#[test]
fn every_codec_at_every_level_comes_back_as_it_was_sent() {
    let broker = Broker::small(2, &[]);
    let bootstrap = broker.address();
    create_topic(&bootstrap, "all", PARTITIONS);
    let mut expected = vec![Vec::new(); PARTITIONS as usize];
    let mut rounds = 0;
    let mut plans = Vec::new();
    for codec in CODECS {
        for level in LEVELS {
            plans.push(vec![("compression.codec", codec), ("request.required.acks", level)]);
        }
        let idempotent =
            vec![("compression.codec", codec), ("acks", "all"), ("enable.idempotence", "true")];
        plans.push(idempotent);
    }
    for settings in plans {
        let label = format!("{settings:?}");
        let acknowledged = send_all(&bootstrap, &settings, &label);
        rounds += 1;
        let end = (rounds * RECORDS) as i64;
        assert_eq!(acknowledged.len(), RECORDS * PARTITIONS as usize, "{label}");
        for (partition, offset, value) in acknowledged {
            let expected: &mut Vec<String> = &mut expected[partition as usize];
            // Without a response the client doesn't learn the offset.
            if !label.contains("\"0\"") {
                assert_eq!(offset, expected.len() as i64, "{label}");
            }
            expected.push(value);
        }
        // Records may be acknowledged before they are on disk, or not at all. So the test waits
        // until they can be read.
        wait_until(&label, PATIENCE, || {
            (0..PARTITIONS).all(|partition| watermarks(&bootstrap, "all", partition) == (0, end))
        });
    }
    for (partition, expected) in (0..).zip(expected) {
        let read = read_partition(&bootstrap, "all", partition);
        let offsets: Vec<i64> = read.iter().map(|(offset, _)| *offset).collect();
        assert_eq!(offsets, (0..expected.len() as i64).collect::<Vec<_>>());
        assert!(read.into_iter().map(|(_, value)| value).eq(expected), "partition {partition}");
    }
}

#[test]
fn a_partition_lives_on_one_shard_and_the_other_says_so() {
    let broker = Broker::small(2, &[]);
    create_topic(&broker.address(), "placed", PARTITIONS);
    let mut served = Vec::new();
    for shard in 0..2 {
        let mut client = crate::raw::RawClient::connect(&broker.shard_address(shard));
        for partition in 0..PARTITIONS {
            let (error, _) = client.produce("placed", partition, crate::raw::one_record(10));
            // 6 is NOT_LEADER_OR_FOLLOWER.
            assert!(error == 0 || error == 6, "{error}");
            if error == 0 {
                served.push(partition);
            }
        }
    }
    served.sort_unstable();
    assert_eq!(served, (0..PARTITIONS).collect::<Vec<_>>());
}

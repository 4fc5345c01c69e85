//! Tests the size limits of a fetch whose partitions come from the disk and from the cache.

use hutong_testkit::{Cluster, Outcome, requests};

const LARGE_BYTES: usize = 20_000;

/// The bytes that one fetch brings of each of these topics.
fn fetch(cluster: &mut Cluster, topics: [&str; 2], limits: (i32, i32)) -> Vec<usize> {
    let mut request = requests::fetch(&topics).with_max_bytes(limits.1);
    request.topics.iter_mut().for_each(|topic| topic.partitions[0].partition_max_bytes = limits.0);
    let answer = cluster.call_within(0, 12, &request, 1000);
    let records = answer.responses.iter().map(|topic| topic.partitions[0].records.as_ref());
    records.map(|records| records.map_or(0, |records| records.len())).collect()
}

#[test]
fn the_first_partition_gets_a_large_batch_from_the_disk_beside_one_from_the_cache() {
    for (journal_bytes, is_drained) in [(u64::MAX, false), (0, true)] {
        // The limits of a partition and of the response.
        for limits in [(1000, 1 << 20), (1 << 20, 1000)] {
            let mut cluster = Cluster::start_with(1, |_, config| {
                (config.segment_bytes, config.journal_cache_bytes) = (64 << 10, 16 << 10);
                config.journal_bytes = journal_bytes;
            });
            ["old", "new"].into_iter().for_each(|topic| cluster.create_topic(topic, 1));
            for offset in 0..12 {
                let outcome = cluster.produce_value(0, "old", -1, &[7; LARGE_BYTES]);
                assert_eq!(outcome, Outcome::At(offset));
            }
            assert_eq!(cluster.produce(0, "new", -1), Outcome::At(0));
            cluster.run_ms(100);
            assert_eq!(!cluster.dense_files(0).is_empty(), is_drained);
            let bytes = fetch(&mut cluster, ["old", "new"], limits);
            assert_eq!(bytes[0] / LARGE_BYTES, 1, "{limits:?}: {bytes:?}");
            assert_eq!(bytes[1] > 0, limits.1 as usize > LARGE_BYTES, "{limits:?}: {bytes:?}");
            let bytes = fetch(&mut cluster, ["new", "old"], limits);
            assert!(bytes[0] > 0 && bytes[1] == 0, "{limits:?}: {bytes:?}");
        }
    }
}

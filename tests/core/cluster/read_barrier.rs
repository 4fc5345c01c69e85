//! Tests that a node deletes nothing by settings which may have changed without its knowledge.

use hutong_core::shard::boundary::bucket::BucketEvent;
use hutong_protocol::kafka::record_batch;
use hutong_testkit::Cluster;
use hutong_testkit::requests::fetch_from;

use crate::cluster::failed_links::{lone_partition_on, takes_record};

/// The offset of the first record that node 2 has in a partition of `t`.
fn first_offset(cluster: &mut Cluster, partition: i32) -> i64 {
    let answer = cluster.call(2, 12, &fetch_from("t", &[(partition, 0)]));
    let part = &answer.responses[0].partitions[0];
    let records = part.records.clone().unwrap_or_default();
    let first = record_batch::batches(&records).next();
    first.map_or(part.log_start_offset, |(_, batch)| batch.last_offset())
}

/// Node 2 leads a partition alone and hears nothing, while the first of these settings is changed
/// to keep everything.
fn assert_old_setting_deletes_nothing(settings: &[(&str, &str)], keeps_all: &str) {
    let mut cluster = Cluster::start(3);
    let partition = lone_partition_on(&mut cluster, 2, settings);
    // The last barrier proof covers this record. Only newer records or a later time could remove
    // it.
    assert!(takes_record(&mut cluster, 2, partition));
    cluster.run_coarsely_ms(11_000);
    cluster.cut_off(2, true);
    let (name, deletes) = settings[0];
    cluster.set(Some("t"), name, keeps_all).unwrap();
    assert!((0..40).all(|_| takes_record(&mut cluster, 2, partition)));
    cluster.run_coarsely_ms(85_000);
    assert_eq!(first_offset(&mut cluster, partition), 0);
    assert_eq!(cluster.said(2, "retention and compaction wait"), 1);
    assert!(cluster.snapshot(2).proof_wait.as_secs() > 60);

    cluster.cut_off(2, false);
    cluster.run_coarsely_ms(25_000);
    assert_eq!(first_offset(&mut cluster, partition), 0);
    assert_eq!(cluster.said(2, "retention and compaction go on"), 1);
    cluster.set(Some("t"), name, deletes).unwrap();
    cluster.run_coarsely_ms(25_000);
    assert!(first_offset(&mut cluster, partition) > 0, "the setting does delete");
}

#[test]
fn an_old_limit_of_age_deletes_nothing() {
    assert_old_setting_deletes_nothing(&[("retention.ms", "20000")], "-1");
}

#[test]
fn an_old_limit_of_size_deletes_nothing() {
    assert_old_setting_deletes_nothing(&[("retention.bytes", "3000")], "-1");
}

#[test]
fn an_old_cleanup_policy_compacts_nothing() {
    let settings = [("cleanup.policy", "compact"), ("max.compaction.lag.ms", "1000")];
    assert_old_setting_deletes_nothing(&settings, "delete");
}

#[test]
fn the_collector_gets_no_grace_time_that_may_have_been_raised() {
    let mut cluster = Cluster::with_topic(3);
    cluster.configure(None, "hutong.bucket.grace.ms", "1000");
    cluster.run_coarsely_ms(11_000);
    cluster.cut_off(2, true);
    cluster.set(None, "hutong.bucket.grace.ms", "604800000").unwrap();
    let facts = |cluster: &Cluster| cluster.shard(2).unwrap().bucket_facts().unwrap();
    let before = facts(&cluster);
    assert_eq!(before.config.grace_ms, 1000);
    let ask_for = |cluster: &mut Cluster, seconds| {
        (0..5 * seconds).find_map(|_| {
            cluster.tell_of_bucket(2, BucketEvent::WantsBarrierProof);
            cluster.run_ms(200);
            facts(cluster).confirmed_after(before.at).map(|config| config.grace_ms)
        })
    };
    assert_eq!(ask_for(&mut cluster, 2), None);
    cluster.cut_off(2, false);
    assert_eq!(ask_for(&mut cluster, 5), Some(604_800_000));
}

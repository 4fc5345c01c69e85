//! Tests that logs and journals don't grow with time alone, and maintenance that takes many time
//! slices.

use hutong_core::shard::log::{Log, checkpoint};
use hutong_protocol::model::ids::{NodeId, RaftGroupId};
use hutong_testkit::requests::commit;
use hutong_testkit::{Cluster, Outcome};

fn log(cluster: &Cluster) -> &Log {
    &cluster.shard(0).unwrap().groups().get(RaftGroupId(0)).unwrap().log
}

/// A node with 20 topics that have a record each, and 20 groups. A step has one item.
fn with_small_steps() -> Cluster {
    let mut cluster = Cluster::start_with(1, |_, config| {
        (config.slice_items, config.checkpoint_bytes) = (1, 800_000);
    });
    for name in (10..30).map(|number| number.to_string()) {
        cluster.create_topic(&name, 1);
        assert_eq!(cluster.produce(0, &name, -1), Outcome::At(0));
        cluster.call_within(0, 8, &commit(&name, &[&name], 1), 100);
    }
    cluster
}

#[test]
fn a_checkpoint_in_steps_has_the_state_of_its_first_step() {
    let mut cluster = with_small_steps();
    cluster.produce_value(0, "10", -1, &vec![7; 900_000]);
    let level = cluster.catalog().level();
    let at_once = checkpoint::encode(log(&cluster), Some(cluster.catalog()), level);
    assert_eq!(cluster.produce(0, "29", -1), Outcome::At(1));
    cluster.delete_records(0, "28", 1);
    cluster.purge_topic(0, "27");
    cluster.create_topic("in-the-free-slot", 2);
    for group in ["29", "new"] {
        cluster.call_within(0, 8, &commit(group, &["29"], 2), 100);
    }
    assert!(log(&cluster).checkpoint.has_time_slices());
    cluster.run_ms(500);
    let [wanted, written] = [&at_once, cluster.disk(0).checkpoint.as_ref().unwrap()].map(|bytes| {
        let mut read = checkpoint::decode(bytes).unwrap();
        let mut partitions = Vec::from_iter(std::mem::take(&mut read.partitions).iter().cloned());
        partitions.sort_by_key(|it| it.key);
        partitions.into_iter().for_each(|it| read.partitions.insert(it));
        read.encode()
    });
    assert!(written == wanted);
    cluster.stop(0);
    cluster.restart(0);
    cluster.run_ms(1000);
    assert_eq!(cluster.produce(0, "29", -1), Outcome::At(2));
}

#[test]
fn retention_reaches_all_partitions_and_groups_a_few_at_a_time() {
    let mut cluster = with_small_steps();
    cluster.configure(None, "offsets.retention.minutes", "10080");
    let left = |cluster: &Cluster| {
        let with_records = log(cluster).partitions.iter().filter(|it| it.log_start().0 == 0);
        [with_records.count(), log(cluster).stores.consumer_groups.len()]
    };
    assert_eq!(left(&cluster), [20, 20]);
    cluster.skip_ms(8 * 24 * 3_600_000);
    cluster.run_ms(10);
    assert!(left(&cluster).iter().all(|it| (10..20).contains(it)), "{:?}", left(&cluster));
    cluster.run_ms(100);
    assert_eq!(left(&cluster), [0, 0]);
}

#[test]
fn a_dead_or_frozen_node_is_logged_when_it_goes_and_when_it_is_back() {
    let mut cluster = Cluster::with_topic(3);
    // Node 0 dials node 1, which dials node 2.
    let told = |cluster: &Cluster| {
        [0, 2].map(|node| {
            let is_up = cluster.snapshot(node).others.contains(&(NodeId(1), true));
            let gone = cluster.said(node, "can't reach node 1");
            (is_up, gone, cluster.said(node, "node 1 can be reached now"))
        })
    };
    assert_eq!(told(&cluster), [(true, 0, 0); 2]);
    cluster.kill(1);
    cluster.run_coarsely_ms(60_000);
    assert_eq!(told(&cluster), [(false, 1, 0); 2]);
    cluster.restart(1);
    cluster.run_ms(3000);
    assert_eq!(told(&cluster), [(true, 1, 1); 2]);
    cluster.pause(1, true);
    cluster.run_coarsely_ms(60_000);
    assert_eq!(told(&cluster), [(false, 2, 1); 2]);
    cluster.pause(1, false);
    cluster.run_ms(3000);
    assert_eq!(told(&cluster), [(true, 2, 2); 2]);
}

#[test]
fn a_journal_with_nothing_to_settle_keeps_its_size() {
    let mut cluster = Cluster::with_topic_and(1, |_, config| {
        (config.journal_bytes, config.checkpoint_bytes) = (config.segment_bytes, 1 << 40);
    });
    let segment_bytes = cluster.config_of(0).segment_bytes;
    let value = vec![7; 900_000];
    for offset in 1..(6 * segment_bytes / value.len() as u64) as i64 {
        cluster.produce_value(0, "t", -1, &value);
        cluster.delete_records(0, "t", offset);
    }
    cluster.run_ms(100);
    assert!(cluster.first_segment(0) >= 3, "{}", cluster.first_segment(0));
}

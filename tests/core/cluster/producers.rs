//! Tests that silent idempotent producers are forgotten, and that no others are.

use hutong_core::shard::log::checkpoint;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::kafka::record_batch::BatchProducer;
use hutong_testkit::{Cluster, Outcome};

/// Sends a batch of a producer. Its timestamp is the time at which the rig began.
fn send(cluster: &mut Cluster, id: i64, base_sequence: i32) -> Outcome {
    let producer = BatchProducer { id, epoch: 0, base_sequence };
    cluster.produce_as(producer, b"record", cluster.leader(), "t", -1)
}

fn known(cluster: &Cluster, node: usize) -> Vec<i64> {
    let groups = cluster.shard(node).expect("it runs").groups().iter();
    let partitions = groups.flat_map(|group| group.log.partitions.iter());
    partitions.flat_map(|it| it.producers.sorted()).map(|(id, _)| id).collect()
}

/// Lets a lone node make a check now, and one after these minutes.
fn wait(cluster: &mut Cluster, minutes: u64) {
    for ms in [10_000, minutes * 60_000] {
        cluster.skip_ms(ms);
        cluster.run_ms(10);
    }
}

#[test]
fn all_members_forget_a_silent_producer_and_it_may_go_on() {
    let mut cluster = Cluster::with_topic(3);
    cluster.configure(None, "producer.id.expiration.ms", "15000");
    assert_eq!(send(&mut cluster, 1, 0), Outcome::At(0));
    for sequence in 0..4 {
        assert_eq!(send(&mut cluster, 2, sequence), Outcome::At(1 + i64::from(sequence)));
        cluster.run_ms(8000);
    }
    (0..3).for_each(|node| assert_eq!(known(&cluster, node), [2], "node {node}"));
    assert_eq!(send(&mut cluster, 2, 3), Outcome::At(4), "a duplicate");
    assert_eq!(send(&mut cluster, 1, 1), Outcome::Error(ErrorCode::NOT_ENOUGH_REPLICAS));
    assert_eq!(send(&mut cluster, 1, 1), Outcome::At(5));
}

#[test]
fn a_member_that_hears_no_majority_forgets_no_producer() {
    let mut cluster = Cluster::with_topic(3);
    cluster.configure(None, "producer.id.expiration.ms", "15000");
    assert_eq!(send(&mut cluster, 1, 0), Outcome::At(0));
    cluster.run_coarsely_ms(11_000);
    cluster.cut_off(2, true);
    cluster.run_coarsely_ms(60_000);
    assert_eq!([0, 2].map(|node| known(&cluster, node)), [vec![], vec![1]]);
}

#[test]
fn a_day_is_a_day_whatever_timestamps_and_the_clock_say() {
    let mut cluster = Cluster::with_topic(1);
    cluster.pass_days(2);
    assert_eq!(send(&mut cluster, 1, 0), Outcome::At(0));
    cluster.set_ahead(0, 30);
    wait(&mut cluster, 23 * 60);
    assert_eq!(send(&mut cluster, 1, 0), Outcome::At(0), "a duplicate");
    cluster.set_ahead(0, -30);
    wait(&mut cluster, 61);
    assert!(known(&cluster, 0).is_empty());
}

#[test]
fn producers_expire_and_leave_the_checkpoint_although_the_node_restarts_twice_a_day() {
    for end in [Cluster::kill, Cluster::stop] {
        let mut cluster = Cluster::with_topic(1);
        (0..1001).for_each(|id| assert_eq!(send(&mut cluster, id, 0), Outcome::At(id)));
        for _ in 0..2 {
            wait(&mut cluster, 13 * 60);
            end(&mut cluster, 0);
            cluster.restart(0);
            cluster.run_ms(100);
        }
        wait(&mut cluster, 9);
        assert_eq!(known(&cluster, 0).len(), 1001, "each may still repeat its batch");
        assert_eq!(send(&mut cluster, 7, 1), Outcome::At(1001));
        wait(&mut cluster, 1);
        assert_eq!(known(&cluster, 0), [7]);
        let file = cluster.copy_disk(0).checkpoint.expect("one was taken");
        let stored = checkpoint::decode(&file).expect("it is whole").partitions;
        assert_eq!(stored.iter().map(|it| it.producers.sorted().len()).sum::<usize>(), 1);
    }
}

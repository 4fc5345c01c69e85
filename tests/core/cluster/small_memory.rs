//! Tests clusters whose queues are as small as under a memory limit, and the bound without one.

use hutong_protocol::kafka::record_batch::BatchProducer;
use hutong_protocol::limits::PEER_QUEUE_BYTES_MAX;
use hutong_testkit::requests::produce_request;
use hutong_testkit::{Cluster, Outcome};

const RECORDS: usize = 24;

fn cluster() -> Cluster {
    let cluster = Cluster::with_topic_and(3, |_, config| {
        let memory = &mut config.memory;
        (memory.request_queue, memory.uncommitted) = (1 << 20, 2 << 20);
        // Less than one record.
        (memory.peer_queue, memory.peer_unsent, memory.unwritten) = (1 << 18, 1 << 18, 1 << 18);
    });
    assert_eq!(cluster.leader(), 0);
    cluster
}

#[test]
fn a_leader_waits_for_slow_followers_and_then_replicates_all_through_small_queues() {
    let mut cluster = cluster();
    (1..3).for_each(|node| cluster.stall_disk(node, true));
    // These producers only wait for the leader's disk.
    let request = produce_request(BatchProducer::NONE, &vec![7; 600_000], "t", 3);
    let mut waiting = Vec::from_iter((0..RECORDS).map(|_| cluster.send(0, 11, &request)));
    cluster.run_ms(100);
    waiting.retain(|client| client.within(&mut cluster, 1).is_none());
    let answered = RECORDS - waiting.len();
    assert!((3..=6).contains(&answered), "{answered} records have passed the limit of 2 MiB");

    (1..3).for_each(|node| cluster.stall_disk(node, false));
    for client in waiting {
        let answer = client.within(&mut cluster, 10_000).expect("an answer");
        assert_eq!(answer.responses[0].partition_responses[0].error_code, 0);
    }
    cluster.run_ms(3000);
    cluster.assert_journals_agree();
}

#[test]
fn a_leader_without_a_memory_limit_waits_for_stalled_followers_too() {
    let mut cluster = Cluster::with_topic(3);
    (1..3).for_each(|node| cluster.stall_disk(node, true));
    let value = vec![7; 1_000_000];
    let fit = PEER_QUEUE_BYTES_MAX / 1_000_000;
    let is_taken = |_: &usize| matches!(cluster.produce_value(0, "t", 3, &value), Outcome::At(_));
    let taken = (0..fit + 10).take_while(is_taken).count();
    assert!((fit..fit + 5).contains(&taken), "{taken} MB");
}

//! Tests which node leads if disks are slow.

use hutong_protocol::kafka::record_batch::BatchProducer;
use hutong_testkit::Cluster;
use hutong_testkit::requests::produce_request;

/// Bytes in a millisecond. A record takes a second.
const SLOW: Option<usize> = Some(1000);
const TOO_SLOW: &str = "the disk is too slow";

/// A cluster that node 0 leads.
fn cluster(nodes: usize) -> Cluster {
    let cluster = Cluster::with_topic_and(nodes, |_, config| config.journal_cache_bytes = 64 << 20);
    assert_eq!(cluster.leader(), 0);
    cluster
}

/// Produces records of a megabyte, two at a time and each pair after the last was answered.
/// Returns how many milliseconds that took.
fn produce(cluster: &mut Cluster, pairs: usize) -> u64 {
    let request = produce_request(BatchProducer::NONE, &vec![7; 1_000_000], "t", -1);
    let began = cluster.now_ms();
    for _ in 0..pairs {
        let leader = cluster.leader();
        for call in [(); 2].map(|()| cluster.send(leader, 11, &request)) {
            call.within(cluster, 10_000).expect("an answer");
        }
        cluster.run_ms(20);
    }
    cluster.now_ms() - began
}

fn term(cluster: &Cluster) -> u64 {
    cluster.snapshot(cluster.leader()).groups[0].term
}

#[test]
fn a_leader_with_a_slow_disk_hands_over_and_leads_again_when_the_disk_keeps_up() {
    let mut cluster = cluster(3);
    let before = term(&cluster);
    cluster.throttle_disk(0, SLOW);
    produce(&mut cluster, 24);
    assert_ne!(cluster.leader(), 0);
    assert_eq!(cluster.said(0, TOO_SLOW), 1);
    assert!(produce(&mut cluster, 3) < 200, "the fast disks set the pace");
    // The slow node lacks few entries, so only its own word keeps the group from going back.
    cluster.run_coarsely_ms(55_000);
    assert_eq!(term(&cluster), before + 1);
    cluster.throttle_disk(0, None);
    cluster.run_coarsely_ms(25_000);
    assert_ne!(cluster.leader(), 0);
    cluster.run_coarsely_ms(15_000);
    assert_eq!((cluster.leader(), term(&cluster)), (0, before + 2));
    assert_eq!(cluster.said(0, "the disk keeps up again"), 1);

    cluster.throttle_disk(0, SLOW);
    produce(&mut cluster, 24);
    assert_ne!(cluster.leader(), 0);
    assert_eq!(cluster.said(0, "until the disk has kept up for 60 s"), 1);
}

#[test]
fn a_disk_that_is_slow_after_a_hang_does_not_get_the_lead_back() {
    let mut cluster = cluster(3);
    let before = term(&cluster);
    cluster.stall_disk(0, true);
    produce(&mut cluster, 12);
    cluster.run_coarsely_ms(10_000);
    assert_eq!((term(&cluster), cluster.said(0, TOO_SLOW)), (before + 1, 0));
    cluster.stall_disk(0, false);
    cluster.throttle_disk(0, SLOW.map(|rate| 10 * rate));
    cluster.run_coarsely_ms(45_000);
    assert_eq!((term(&cluster), cluster.said(0, TOO_SLOW)), (before + 1, 1));
    cluster.run_coarsely_ms(25_000);
    assert_eq!(cluster.leader(), 0);
}

#[test]
fn a_slow_leader_hands_over_to_a_fast_node() {
    let mut cluster = cluster(5);
    let before = term(&cluster);
    (0..2).for_each(|node| cluster.throttle_disk(node, SLOW));
    produce(&mut cluster, 24);
    cluster.run_coarsely_ms(10_000);
    assert!(cluster.leader() >= 2);
    assert_eq!(term(&cluster), before + 1);
}

#[test]
fn disks_that_are_about_equally_slow_move_no_leader() {
    let mut cluster = cluster(3);
    let before = term(&cluster);
    // A short stall leaves the leader as far behind as it can get, and it stays there.
    cluster.stall_disk(0, true);
    produce(&mut cluster, 20);
    cluster.stall_disk(0, false);
    cluster.throttle_disk(0, SLOW);
    (1..3).for_each(|node| cluster.throttle_disk(node, Some(1200)));
    assert!(produce(&mut cluster, 12) > 20_000);
    let group = &cluster.snapshot(0).groups[0];
    assert!(group.append - group.flush > 32 << 20, "the leader's disk sets the pace");
    assert_eq!((term(&cluster), cluster.said(0, TOO_SLOW)), (before, 0));
}

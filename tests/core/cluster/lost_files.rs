//! Tests nodes that come back with files of a group that are missing, or older than the rest.

use crate::cluster::older_copies::{produce, three};
use hutong_core::shard::peers::wire::admin_call::Change;
use hutong_protocol::model::ids::NodeId;
use hutong_testkit::{Cluster, Disk, Outcome};

/// Changes a disk, of which there is an older copy.
type Fault = fn(&mut Disk, Disk);

const FOLDER: &str = "its files are missing, or older than the rest";
const VOTE: &str = "its vote file is missing, damaged, or older than the rest";
const TAIL: &str = "the last segment is missing, damaged, or older than the rest";

/// Each fault, with the words of the log for it.
const FAULTS: [(&str, Fault); 6] = [
    (FOLDER, |disk, _| disk.put_folder(Disk::default())),
    (FOLDER, |disk, old| disk.put_folder(old)),
    (VOTE, |disk, _| disk.vote.clear()),
    (VOTE, |disk, _| disk.vote.fill(1)),
    (VOTE, |disk, old| disk.vote = old.vote),
    (TAIL, |disk, old| disk.put_folder(old.with_vote_of(disk))),
];

/// Kills a node after it has noted what is on its disk, and lets it lose files.
fn lose(cluster: &mut Cluster, node: usize, fault: Fault, old: Disk) {
    cluster.run_ms(3100);
    cluster.kill(node);
    let mut disk = cluster.copy_disk(node);
    fault(&mut disk, old);
    cluster.put_back(node, disk);
}

#[test]
fn a_replica_that_has_lost_files_elects_no_node_that_is_behind_and_gets_a_snapshot() {
    for (line, fault) in FAULTS {
        let (mut cluster, whole, [behind, emptied]) = three();
        let old = cluster.copy_disk(emptied);
        cluster.kill(behind);
        produce(&mut cluster, 10, 10);
        lose(&mut cluster, emptied, fault, old);
        cluster.kill(whole);
        // A second start must not take the emptied replica for a new one either.
        for _ in 0..2 {
            cluster.restart(emptied);
            cluster.restart(behind);
            cluster.run_ms(5000);
            assert_eq!(cluster.leader_if_any(), None, "{line}");
            cluster.kill(emptied);
            cluster.kill(behind);
        }
        assert_eq!(cluster.said(emptied, line), 2, "{:#?}", cluster.log_of(emptied));
        (0..3).for_each(|node| cluster.restart(node));
        cluster.run_ms(8000);
        assert_eq!(cluster.said(emptied, "goes on from the snapshot"), 1, "{line}");
        // The replica counts again, also after a start.
        cluster.kill(emptied);
        cluster.kill(whole);
        cluster.restart(emptied);
        cluster.run_ms(3000);
        produce(&mut cluster, 20, 1);
        assert_eq!(cluster.fetch(cluster.leader(), "t", 0), Outcome::At(21));
    }
}

/// The lost vote may have elected a later leader, of which this one knows nothing.
#[test]
fn a_replica_without_its_vote_only_gets_a_snapshot_from_a_leader_that_commits_without_it() {
    let (mut cluster, leader, [other, emptied]) = three();
    lose(&mut cluster, emptied, FAULTS[0].1, Disk::default());
    // The leader still hears this node, but commits nothing.
    cluster.stall_disk(other, true);
    cluster.restart(emptied);
    cluster.run_ms(5000);
    assert_eq!(cluster.leader(), leader);
    assert_eq!(cluster.said(leader, "it is offered a snapshot"), 0);
    cluster.stall_disk(other, false);
    cluster.run_ms(5000);
    assert_eq!(cluster.said(emptied, "goes on from the snapshot"), 1);
    produce(&mut cluster, 10, 1);
    cluster.assert_tails_agree();
}

#[test]
fn no_voter_leaves_while_another_one_waits_for_a_snapshot() {
    let (mut cluster, leader, [leaving, emptied]) = three();
    lose(&mut cluster, emptied, FAULTS[0].1, Disk::default());
    cluster.stall_disk(emptied, true);
    cluster.restart(emptied);
    cluster.run_ms(2000);
    let node = NodeId(leaving as u32);
    cluster.change(leader, Change::Remove { node }).expect("it is accepted");
    cluster.run_ms(2000);
    produce(&mut cluster, 10, 1);
    cluster.stall_disk(emptied, false);
    cluster.run_ms(8000);
    assert_eq!(cluster.said(leaving, "was deleted here"), 1);
    produce(&mut cluster, 11, 1);
}

#[test]
fn a_node_that_is_alone_refuses_to_start_without_its_records_but_not_without_its_vote() {
    for (line, fault) in FAULTS {
        let mut cluster = Cluster::with_topic(1);
        produce(&mut cluster, 0, 10);
        let old = cluster.copy_disk(0);
        produce(&mut cluster, 10, 10);
        // A node without others notes less often what is on its disk.
        cluster.run_ms(20_000);
        lose(&mut cluster, 0, fault, old);
        match cluster.try_restart(0) {
            Ok(()) => {
                cluster.run_ms(100);
                assert_eq!((line, cluster.said(0, line)), (VOTE, 1));
                produce(&mut cluster, 20, 1);
            }
            Err(why) => {
                assert!(line != VOTE && why.contains(line), "{why}");
                assert!(why.contains("/data/group-0") && why.contains("cluster recover"), "{why}");
            }
        }
    }
}

#[test]
fn of_two_nodes_one_that_has_lost_its_last_entries_gets_them_from_the_other() {
    let mut cluster = Cluster::with_topic(2);
    let old = cluster.copy_disk(0);
    produce(&mut cluster, 0, 10);
    lose(&mut cluster, 0, FAULTS[5].1, old);
    cluster.run_ms(2000);
    cluster.restart(0);
    cluster.run_ms(8000);
    assert_eq!(cluster.said(0, TAIL), 1);
    produce(&mut cluster, 10, 1);
}

#[test]
fn a_recovered_node_does_not_start_without_the_checkpoint_that_says_so() {
    let (mut cluster, last, others) = three();
    others.into_iter().chain([last]).for_each(|node| cluster.kill(node));
    cluster.leave_alone(last).expect("it can be alone");
    cluster.disk(last).checkpoint = None;
    let why = cluster.try_restart(last).unwrap_err();
    assert!(why.contains("its checkpoint is missing or damaged"), "{why}");
}

/// Nodes whose records take several segments before their checkpoints. Node 0 loses the first ones.
fn without_segments(nodes: usize, lost: usize) -> Cluster {
    let mut cluster = Cluster::with_topic_and(nodes, |_, config| {
        (config.segment_bytes, config.journal_cache_bytes) = (64 << 10, 16 << 10);
    });
    produce(&mut cluster, 0, 50);
    cluster.stop(0);
    let mut disk = cluster.copy_disk(0);
    disk.segments.drain(..lost.min(disk.segments.len()));
    cluster.put_back(0, disk);
    cluster
}

#[test]
fn a_member_without_its_first_segments_gets_a_snapshot_also_if_it_leads() {
    for (lost, line) in [(1, "segment 0 is missing in /data/group-0"), (99, "segments are missing")]
    {
        let mut cluster = without_segments(3, lost);
        cluster.restart(0);
        cluster.run_ms(40_000);
        assert_eq!(cluster.said(0, line), 1, "{:#?}", cluster.log_of(0));
        assert_eq!((cluster.leader(), cluster.first_segment(0)), (0, 0));
        produce(&mut cluster, 50, 1);
        cluster.assert_tails_agree();
    }
}

#[test]
fn a_node_that_is_alone_names_a_first_segment_that_is_missing() {
    let mut cluster = without_segments(1, 1);
    cluster.restart(0);
    cluster.run_ms(40_000);
    assert_eq!(cluster.said(0, "segment 0 is missing in /data/group-0"), 1);
    produce(&mut cluster, 50, 1);
    let why = without_segments(1, 99).try_restart(0).unwrap_err();
    assert!(why.contains("all of its segments are missing"), "{why}");
}

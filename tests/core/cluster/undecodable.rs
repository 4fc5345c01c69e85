//! Tests committed entries that have a right checksum, but that this program can't decode.

use hutong_core::journal::format::{
    ENTRY_HEADER_BYTES, Entry, EntryHeader, RUN_BYTES, Run, RunKind, checksum, write_entry,
};
use hutong_protocol::kafka::control_batch::Marker;
use hutong_protocol::model::position::{LogIndex, Offset};
use hutong_testkit::{Cluster, Outcome};

const STOPPED: &str = "It is committed, so this node takes no part in the group";

/// The code of a run's kind, its data, and what the log says of it.
fn bad_runs() -> [(u32, Vec<u8>, &'static str); 7] {
    let marker = Marker { producer_id: 1, epoch: 0, commit: true, coordinator_epoch: 0 };
    let mut marker = marker.encode(0).to_vec();
    marker[7] = 1;
    marker[69] = 9;
    [
        (1, vec![1; 30], "bytes that are no batch"),
        (1, marker, "an unknown marker"),
        (2, vec![1, 200], "in a command, tag 200"),
        (4, vec![1, 0, 0, 0, 200], "in a record about consumer groups"),
        (5, vec![200], "in a list of members"),
        (6, vec![200], "in a record about transactions"),
        (200, vec![], "run 0 has an unknown kind"),
    ]
}

/// Kills all nodes. Behind their last entry, which has offset 0, they get one with this run and
/// one with offset 2.
fn plant(cluster: &mut Cluster, code: u32, data: &[u8]) {
    cluster.create_topic("t", 1);
    assert_eq!(cluster.produce(cluster.leader(), "t", -1), Outcome::At(0));
    cluster.run_ms(100);
    let position = cluster.position_of(0, 0);
    let first = cluster.block(0, position);
    let first = Entry::read(&first, position).expect("it is whole");
    let (records, batch) = first.runs().last().expect("it ends with the record");
    (0..cluster.node_count()).for_each(|node| cluster.kill(node));
    let mut last = (first.end(), first.crc);
    for (offset, code, data) in [(1, code, data), (2, 1, first.data(batch))] {
        let (position, previous_crc) = last;
        let index = LogIndex(first.header.index.0 + offset as u64);
        let header = EntryHeader { position, index, previous_crc, run_count: 1, ..first.header };
        let base_offset = Offset(offset);
        let last_offset = Offset(offset);
        let bytes = data.len() as u32;
        let run = Run { kind: RunKind::Records, base_offset, last_offset, bytes, ..records };
        let mut block = vec![0; 4096];
        write_entry(&mut block, &header, &[run], |into| into.copy_from_slice(data));
        block[ENTRY_HEADER_BYTES..][..4].copy_from_slice(&code.to_le_bytes());
        let crc = checksum(&block[8..ENTRY_HEADER_BYTES + RUN_BYTES + data.len()]);
        block[4..8].copy_from_slice(&crc.to_le_bytes());
        (0..cluster.node_count()).for_each(|node| cluster.put_block(node, position, &block));
        last = (Entry::read(&block, position).expect("it is whole").end(), crc);
    }
}

#[test]
fn a_lone_node_stops_before_the_entry_at_each_start() {
    for (code, data, reason) in bad_runs() {
        let mut cluster = Cluster::start(1);
        plant(&mut cluster, code, &data);
        for starts in 1..=2 {
            cluster.restart(0);
            cluster.run_ms(100);
            let said = (cluster.said(0, STOPPED), cluster.said(0, reason));
            assert_eq!(said, (starts, starts), "{:#?}", cluster.log_of(0));
            assert!(!cluster.leads(0) && cluster.rests(0));
            cluster.stop(0);
        }
    }
}

#[test]
fn no_member_goes_past_the_entry_and_recovery_refuses_it() {
    for (code, data, reason) in bad_runs().into_iter().skip(2).step_by(3) {
        let mut cluster = Cluster::start(3);
        plant(&mut cluster, code, &data);
        (0..3).for_each(|node| cluster.restart(node));
        cluster.run_ms(10_000);
        assert!((0..3).map(|node| cluster.said(node, STOPPED)).sum::<usize>() >= 2);
        assert_eq!(cluster.leader_if_any(), None);
        cluster.kill(0);
        assert!(cluster.leave_alone(0).is_err_and(|why| why.contains(reason)));
    }
}

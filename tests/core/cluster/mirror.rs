//! Tests the broker's side of a mirror: runs with gaps in journals, dense files and snapshots.

use crate::cluster::failed_links::lone_partition_on;
use crate::cluster::settled::bring_back;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::kafka::mirror::{CopiedRange, MIRROR_ACKS};
use hutong_protocol::kafka::mirror_fields::MIRROR_TAG;
use hutong_protocol::kafka::record_batch::{
    self, BatchProducer, build_batch, set_base_offset_and_epoch,
};
use hutong_protocol::model::release::FeatureLevel;
use hutong_protocol::model::{MIRROR_EPOCH, MIRROR_SOURCE};
use hutong_testkit::requests::{
    commit, committed, fetch_from, leader_epochs, metadata, produce, produce_batch,
};
use hutong_testkit::{Call, Cluster, Outcome};
use kafka_protocol::messages::ProduceRequest;

const FIRST: i64 = 9_000_000_000;

/// Nodes with the mirror topic "t", whose journals keep one segment.
fn cluster(nodes: usize) -> Cluster {
    let mut cluster = Cluster::with_topic_and(nodes, |_, config| {
        (config.formed_level, config.marked_level) = (FeatureLevel::NEWEST, FeatureLevel::NEWEST);
        (config.segment_bytes, config.journal_cache_bytes) = (1 << 20, 256 << 10);
        config.journal_bytes = 0;
    });
    cluster.configure(Some("t"), MIRROR_SOURCE, "elsewhere");
    cluster.configure(Some("t"), "retention.ms", "-1");
    cluster
}

/// A batch with one record at each of these offsets.
fn copied_range(from: i64, offsets: &[i64], value_bytes: usize) -> Vec<u8> {
    let mut copied_range = CopiedRange::new(from, 0);
    for offset in offsets {
        let mut batch = build_batch(&[(None, &vec![1; value_bytes][..])], 5, BatchProducer::NONE);
        set_base_offset_and_epoch(&mut batch, *offset, 40);
        copied_range.add(&batch);
    }
    copied_range.finish().to_vec()
}

fn send_with(cluster: &mut Cluster, acks: i16, bytes: Vec<u8>) -> ErrorCode {
    let mut request = produce(&["t"], 1).with_acks(acks);
    request.topic_data[0].partition_data[0].records = Some(bytes.into());
    let answer = cluster.call_within(cluster.leader(), 9, &request, 5000);
    ErrorCode(answer.responses[0].partition_responses[0].error_code)
}

fn send(cluster: &mut Cluster, bytes: Vec<u8>) -> ErrorCode {
    send_with(cluster, MIRROR_ACKS, bytes)
}

/// The offsets of all batches from one on.
fn read(cluster: &mut Cluster, mut next: i64) -> Result<Vec<i64>, ErrorCode> {
    let mut found = Vec::new();
    loop {
        let answer =
            cluster.call_within(cluster.leader(), 12, &fetch_from("t", &[(0, next)]), 5000);
        let part = &answer.responses[0].partitions[0];
        match ErrorCode(part.error_code) {
            ErrorCode::NONE if next == part.high_watermark => return Ok(found),
            ErrorCode::NONE => {}
            code => return Err(code),
        }
        let all = Vec::from_iter(record_batch::batches(part.records.as_ref().unwrap()));
        assert!(all.iter().all(|(_, it)| it.leader_epoch < 40), "the epochs are this cluster's");
        found.extend(all.iter().map(|(_, it)| it.base_offset));
        next = all.last().expect("a fetch brings a record").1.last_offset() + 1;
    }
}

/// Returns the offsets.
fn fill(cluster: &mut Cluster, copied_ranges: i64, value_bytes: usize) -> Vec<i64> {
    let mut all = Vec::new();
    for nth in 0..copied_ranges {
        let offsets = [0, 1, 8, 64].map(|it| FIRST + 256 * nth + it);
        let from = all.last().map_or(0, |last| last + 1);
        assert_eq!(send(cluster, copied_range(from, &offsets, value_bytes)), ErrorCode::NONE);
        all.extend(offsets);
    }
    cluster.run_ms(11_000);
    all
}

#[test]
fn gaps_stay_in_kept_segments_in_copies_and_on_a_node_that_was_away() {
    for (copied_ranges, value_bytes, is_kept) in [(100, 16_000, true), (1400, 10, false)] {
        let mut cluster = cluster(3);
        cluster.kill(0);
        cluster.run_ms(3000);
        let all = fill(&mut cluster, copied_ranges, value_bytes);
        let files = cluster.dense_files(cluster.leader());
        assert!(files.values().any(|it| it.starts_with(b"HTJS") == is_kept));
        assert_eq!(read(&mut cluster, 0).unwrap(), all);
        bring_back(&mut cluster);
        assert_eq!((cluster.leader(), read(&mut cluster, 0).unwrap()), (0, all.clone()));
        for at in [2, 4, all.len() - 1] {
            assert_eq!(read(&mut cluster, all[at] - 3).unwrap(), all[at..]);
        }
    }
}

/// No checksum of the batch covers that offset, and it still rises.
#[test]
fn a_kept_segment_notices_a_damaged_offset_behind_a_gap() {
    let mut cluster = cluster(1);
    fill(&mut cluster, 100, 16_000);
    let file = cluster.dense_files(0).values_mut().next().unwrap();
    let at = file.windows(8).position(|it| it == (FIRST + 8).to_be_bytes()).unwrap();
    file[at + 7] ^= 1;
    assert_eq!(read(&mut cluster, 0), Err(ErrorCode::KAFKA_STORAGE_ERROR));
}

#[test]
fn a_copied_range_is_only_written_where_the_log_ends_and_only_if_it_is_whole() {
    let mut cluster = cluster(1);
    assert_eq!(send(&mut cluster, copied_range(0, &[5, 7], 9)), ErrorCode::NONE);
    for (from, offsets) in [(0, &[5, 7][..]), (7, &[9]), (9, &[9]), (9, &[])] {
        assert_eq!(
            send(&mut cluster, copied_range(from, offsets, 9)),
            ErrorCode::OFFSET_OUT_OF_RANGE
        );
    }
    let good = copied_range(8, &[9], 9);
    let changed = |at: usize, byte| {
        let mut bytes = good.clone();
        bytes[8 + at] = byte;
        record_batch::update_crc(&mut bytes[8..]);
        bytes
    };
    let misplaced = [&[7][..], &[9, 9], &[i64::MAX]].map(|offsets| copied_range(8, offsets, 9));
    let forged = [changed(22, 0x10), changed(22, 0x30), changed(43, 0), changed(60, 0)];
    let cut = [3, 20, good.len() - 1].map(|bytes| good[..bytes].to_vec());
    for bad in misplaced.into_iter().chain(forged).chain(cut) {
        assert_eq!(send(&mut cluster, bad), ErrorCode::INVALID_RECORD);
    }
    assert_eq!(read(&mut cluster, 0), Ok(vec![5, 7]));
    assert_eq!(send(&mut cluster, copied_range(6, &[], 0)), ErrorCode::NONE);
    cluster.run_ms(100);
    assert_eq!(read(&mut cluster, 5), Err(ErrorCode::OFFSET_OUT_OF_RANGE));
    assert_eq!(read(&mut cluster, 6), Ok(vec![7]));
}

#[test]
fn a_topic_takes_a_mirror_or_producers_and_no_mirror_behind_a_producer() {
    let mut cluster = cluster(1);
    let own =
        build_batch(&[(None, &b"v"[..])], 5, BatchProducer { id: 0, epoch: 0, base_sequence: 0 });
    assert_eq!(send(&mut cluster, copied_range(0, &[5], 9)), ErrorCode::NONE);
    assert_eq!(send_with(&mut cluster, -1, own.clone()), ErrorCode::POLICY_VIOLATION);
    cluster.configure(Some("t"), MIRROR_SOURCE, "");
    assert_eq!(send(&mut cluster, copied_range(6, &[6], 9)), ErrorCode::INVALID_REQUIRED_ACKS);
    assert_eq!(cluster.produce_value(0, "t", -1, b"v"), Outcome::At(6));
    assert_eq!(send_with(&mut cluster, -1, own), ErrorCode::NONE);
    // This is how a new leader sees it whose catalog is behind.
    cluster.configure(Some("t"), MIRROR_SOURCE, "elsewhere");
    assert_eq!(send(&mut cluster, copied_range(8, &[8], 9)), ErrorCode::OFFSET_OUT_OF_RANGE);
}

#[test]
fn a_promotion_gets_above_the_leader_epochs_of_the_source_and_rewinds_no_consumer() {
    let cluster = &mut cluster(3);
    let epoch = |cluster: &mut Cluster| {
        cluster.call(0, 12, &metadata(&["t"])).topics[0].partitions[0].leader_epoch
    };
    let end_of = |cluster: &mut Cluster, epoch| {
        let mut request = leader_epochs(&["t"]);
        request.topics[0].partitions[0].leader_epoch = epoch;
        cluster.call(cluster.leader(), 4, &request).topics[0].partitions[0].end_offset
    };
    assert_eq!(send(cluster, copied_range(0, &[0, 1, 2], 1)), ErrorCode::NONE);
    let own = epoch(cluster);
    let of_source = 700_000;
    cluster.configure(Some("t"), MIRROR_EPOCH, &of_source.to_string());
    assert_eq!(epoch(cluster), own);

    cluster.configure(Some("t"), MIRROR_SOURCE, "");
    assert_eq!(cluster.produce(cluster.leader(), "t", -1), Outcome::At(3));
    let promoted = epoch(cluster);
    assert!(promoted > of_source + 5000, "{promoted}");
    assert_eq!([own, of_source, promoted].map(|epoch| end_of(cluster, epoch)), [3, 3, 4]);

    (0..3).for_each(|node| cluster.stop(node));
    (0..3).for_each(|node| cluster.restart(node));
    cluster.run_ms(8000);
    assert!(epoch(cluster) > promoted);
    assert!(end_of(cluster, own) >= 3);
}

#[test]
fn a_leader_that_has_missed_a_promotion_deletes_nothing_for_the_mirror() {
    let cluster = &mut Cluster::start(3);
    let settings = [(MIRROR_SOURCE, "elsewhere"), ("retention.ms", "-1")];
    let partition = lone_partition_on(cluster, 2, &settings);
    let send = |cluster: &mut Cluster, bytes, timeout_ms| {
        let request = produce_batch("t", partition, bytes).with_acks(MIRROR_ACKS);
        cluster.send(2, 9, &request.with_timeout_ms(timeout_ms))
    };
    let code = |cluster: &mut Cluster, call: Call<ProduceRequest>| {
        let answer = call.within(cluster, 10_000).expect("the mirror gets an answer");
        ErrorCode(answer.responses[0].partition_responses[0].error_code)
    };
    for bytes in [copied_range(0, &[0, 1, 2, 3], 9), copied_range(1, &[], 0)] {
        let call = send(cluster, bytes, 1000);
        assert_eq!(code(cluster, call), ErrorCode::NONE);
    }
    // The node's last barrier proof covers all records, but is older than the promotion.
    cluster.run_coarsely_ms(11_000);
    cluster.cut_off(2, true);
    cluster.set(Some("t"), MIRROR_SOURCE, "").unwrap();
    let call = send(cluster, copied_range(2, &[], 0), 500);
    assert_eq!(code(cluster, call), ErrorCode::REQUEST_TIMED_OUT);
    let call = send(cluster, copied_range(3, &[], 0), 10_000);
    cluster.run_ms(100);
    cluster.cut_off(2, false);
    assert_eq!(code(cluster, call), ErrorCode::INVALID_REQUIRED_ACKS);
    cluster.run_ms(3000);
    let answer = cluster.call(2, 12, &fetch_from("t", &[(partition, 3)]));
    assert_eq!(answer.responses[0].partitions[0].log_start_offset, 1);
}

#[test]
fn a_mirror_that_renews_an_offset_undoes_no_commit_that_was_quicker() {
    let mut cluster = cluster(1);
    for (is_mirror, offset, kept) in [(true, 5, 5), (false, 8, 8), (true, 5, 8), (true, 9, 9)] {
        let mut request = commit("g", &["t"], offset);
        request.unknown_tagged_fields.extend(is_mirror.then(|| (MIRROR_TAG, "".into())));
        cluster.call_within(0, 8, &request, 5000);
        let told = cluster.call_within(0, 8, &committed(8, "g", None), 5000);
        assert_eq!(told.groups[0].topics[0].partitions[0].committed_offset, kept);
    }
}

#[test]
fn a_mirror_goes_on_without_a_gap_when_its_target_moves() {
    let cluster = &mut Cluster::with_topic_and(1, |_, config| config.groups = 2);
    cluster.configure(Some("t"), MIRROR_SOURCE, "elsewhere");
    cluster.configure(Some("t"), "retention.ms", "-1");
    let offsets = [FIRST, FIRST + 8, FIRST + 20];
    assert_eq!(send(cluster, copied_range(0, &offsets[..2], 10)), ErrorCode::NONE);
    let target = hutong_protocol::model::ids::RaftGroupId(1 - cluster.group_of(("t", 0)).0);
    crate::moves::relocate(cluster, ("t", 0), target);
    assert_ne!(
        send(cluster, copied_range(0, &offsets[..2], 10)),
        ErrorCode::NONE,
        "it is a repeat"
    );
    assert_eq!(send(cluster, copied_range(FIRST + 9, &offsets[2..], 10)), ErrorCode::NONE);
    let all = cluster
        .call(0, 12, &fetch_from("t", &[(0, FIRST)]))
        .responses
        .remove(0)
        .partitions
        .remove(0);
    let batches = Vec::from_iter(
        record_batch::batches(&all.records.unwrap()).map(|(_, batch)| batch.base_offset),
    );
    assert_eq!(batches, offsets);
}

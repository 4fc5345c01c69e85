//! Tests what readers of committed records get from Fetch and ListOffsets.

use std::collections::{BTreeMap, BTreeSet};

use kafka_protocol::messages::FetchRequest;
use kafka_protocol::messages::fetch_response::PartitionData;
use kafka_protocol::records::{Record, RecordBatchDecoder};
use proptest::prelude::*;

use hutong_protocol::kafka::control_batch::Marker;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::kafka::record_batch::{NewRecord, batches};
use hutong_protocol::model::ids::RaftGroupId;
use hutong_testkit::fetch_session::{changes, in_session};
use hutong_testkit::requests::list_offsets_at;
use hutong_testkit::transactions::Isolation::{self, Committed, Uncommitted};
use hutong_testkit::transactions::{
    Layout, NOTHING, Partition, Producer, Protocol, THIRD, fetch_request, in_each, produced,
    record, values_in,
};
use hutong_testkit::{Call, Cluster};

/// The partition of all these tests. The kit's plain clients use it, too.
const HERE: Partition = THIRD;
const LATEST: i64 = -1;
const LARGEST_TIMESTAMP: i64 = -3;

/// Where a lone node finds old records.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Source {
    Cache,
    Journal,
    Dense,
}

const SOURCES: [Source; 3] = [Source::Cache, Source::Journal, Source::Dense];

impl Source {
    fn start(self) -> Cluster {
        Layout::OneGroup.start_with(|config| {
            if self != Source::Cache {
                (config.segment_bytes, config.journal_cache_bytes) = (64 << 10, 16 << 10);
            }
            if self == Source::Dense {
                config.journal_bytes = 0;
            }
        })
    }

    /// Moves all records so far to this source, by writing to another topic and restarting.
    fn take_over(self, cluster: &mut Cluster) {
        if self != Source::Cache {
            cluster.create_topic_at(0, "filler", 1);
            (0..50).for_each(|_| _ = cluster.produce(0, "filler", -1));
            cluster.run_ms(50);
            cluster.restart_all();
        }
        assert_eq!(cluster.first_segment(0) > 0, self == Source::Dense);
    }
}

fn producers<const N: usize>(cluster: &mut Cluster) -> [Producer; N] {
    std::array::from_fn(|at| Producer::start_as(cluster, &format!("p{at}"), Protocol::BOTH[at % 2]))
}

/// The records and markers of an answer, as another implementation decodes them.
fn records_of(answer: &PartitionData) -> Vec<Record> {
    let batches = RecordBatchDecoder::decode_all(&mut answer.records.clone().unwrap_or_default());
    batches.expect("valid batches").into_iter().flat_map(|batch| batch.records).collect()
}

fn is_abort(record: &Record) -> bool {
    record.control && record.key.as_deref() == Some(&[0; 4])
}

/// The offsets that an application gets of an answer, and where its client goes on. This checks
/// that no filter, be it Java's, kafkajs's or platformatic's, takes any of them away.
fn delivered(answer: &PartitionData, from: i64) -> (Vec<i64>, i64) {
    let mut records = records_of(answer);
    records.retain(|record| record.offset >= from);
    let list = answer.aborted_transactions.as_ref().expect("a list");
    assert!(list.is_sorted_by_key(|it| it.first_offset));
    let mut ranges =
        BTreeMap::from_iter(list.iter().map(|it| (it.producer_id.0, it.first_offset..0)));
    for marker in records.iter().filter(|record| is_abort(record)) {
        ranges.get_mut(&marker.producer_id).expect("the marker is listed").end = marker.offset;
    }
    let mut items = list.iter().peekable();
    let mut dropping = BTreeSet::new();
    let mut offsets = vec![];
    for record @ Record { offset, producer_id, .. } in &records {
        assert!(*offset < answer.last_stable_offset);
        dropping.extend(items.next_if(|it| it.first_offset <= *offset).map(|it| it.producer_id.0));
        if is_abort(record) {
            dropping.remove(producer_id);
        } else if !record.control {
            assert!(!dropping.contains(producer_id), "kafkajs drops {offset}");
            let is_dropped = ranges.get(producer_id).is_some_and(|it| it.contains(offset));
            assert!(!is_dropped, "platformatic drops {offset}");
            offsets.push(*offset);
        }
    }
    assert_eq!(values_in(answer, from, Committed).0.len(), offsets.len(), "Java drops some");
    (offsets, records.last().map_or(from, |record| record.offset + 1))
}

/// Reads up to the stable offset. Returns the delivered offsets and the size of each answer.
fn read_in_steps(cluster: &mut Cluster, mut from: i64, bytes: i32) -> (Vec<i64>, Vec<usize>) {
    let mut all = Vec::new();
    let mut sizes = Vec::new();
    loop {
        let request = fetch_request(HERE, from, Committed).with_max_bytes(bytes);
        let call = cluster.send(0, if from % 2 == 0 { 4 } else { 12 }, &request);
        let answer = answered(cluster, &call).expect("an answer");
        assert_eq!(answer.error_code, 0);
        let (offsets, next) = delivered(&answer, from);
        all.extend(offsets);
        sizes.extend(answer.records.map(|records| records.len()));
        if next >= answer.last_stable_offset {
            return (all, sizes);
        }
        assert!(next > from, "each answer moves the reader on");
        from = next;
    }
}

fn long_poll(cluster: &mut Cluster, from: i64, bytes_min: i32) -> Call<FetchRequest> {
    let request = fetch_request(HERE, from, Committed).with_min_bytes(bytes_min);
    let call = cluster.send(0, 12, &request.with_max_wait_ms(500_000));
    assert_eq!(answered(cluster, &call), None);
    call
}

fn answered(cluster: &mut Cluster, call: &Call<FetchRequest>) -> Option<PartitionData> {
    Some(call.within(cluster, 50)?.responses.remove(0).partitions.remove(0))
}

/// The answers of ListOffsets to a reader of committed records, and to one of all records.
fn listed(cluster: &mut Cluster, timestamp: i64) -> [i64; 2] {
    let request = list_offsets_at(&["t"], timestamp);
    [Committed, Uncommitted].map(|isolation: Isolation| {
        let answer = cluster.call(0, 7, &request.clone().with_isolation_level(isolation as i8));
        assert_eq!(answer.topics[0].partitions[0].error_code, 0);
        answer.topics[0].partitions[0].offset
    })
}

#[test]
fn trap_14_the_record_at_the_stable_offset_is_not_shown() {
    in_each(&[Layout::OneGroup, Layout::Shards], |cluster, mut producer| {
        let mut expected: Vec<&str> = Vec::new();
        for (value, commit) in [("a", false), ("b", true), ("c", false), ("d", true)] {
            let offset = producer.send(cluster, HERE, value);
            assert_eq!(cluster.ends(HERE), (offset, offset + 1));
            assert_eq!(cluster.committed(HERE), expected);
            assert_eq!(cluster.read(HERE, offset, Uncommitted), [value]);
            if commit {
                producer.commit(cluster)
            } else {
                producer.abort(cluster)
            }
            expected.extend(commit.then_some(value));
            assert_eq!(cluster.ends(HERE), (offset + 2, offset + 2));
            assert_eq!(cluster.committed(HERE), expected);
        }
    });
}

#[test]
fn a_fetch_session_is_told_each_move_of_the_stable_offset() {
    let cluster = &mut Layout::OneGroup.start();
    let [mut producer] = producers(cluster);
    let committed = |request: FetchRequest| request.with_isolation_level(Committed as i8);
    let id = cluster.call(0, 12, &committed(in_session(0, 0, &[(0, 0)]))).session_id;
    // The record wakes the partition during the long poll, but only the marker may end that.
    let call = cluster.send(0, 12, &committed(in_session(id, 1, &[])).with_max_wait_ms(9000));
    assert!(call.within(cluster, 5).is_none());
    producer.send(cluster, HERE, "committed");
    assert!(call.within(cluster, 50).is_none());
    producer.commit(cluster);
    assert_eq!(changes(&call.within(cluster, 50).expect("an answer")), "0: 0..2 +2");

    let next = |cluster: &mut Cluster, epoch, moved: &[(i32, i64)]| {
        changes(&cluster.call(0, 12, &committed(in_session(id, epoch, moved))))
    };
    producer.send(cluster, HERE, "aborted");
    assert_eq!(next(cluster, 2, &[(0, 2)]), "0: 0..3 stable 2");
    assert_eq!(next(cluster, 3, &[]), "");
    producer.abort(cluster);
    assert_eq!(next(cluster, 4, &[]), "0: 0..4 +1", "only the marker");
}

#[test]
fn trap_15_no_step_of_a_failover_or_restart_shows_an_open_or_aborted_record() {
    let cluster = &mut Layout::Replicated.start();
    let [mut producer] = producers(cluster);
    producer.send(cluster, HERE, "aborted");
    producer.abort(cluster);
    producer.send(cluster, HERE, "committed");
    producer.commit(cluster);
    producer.send(cluster, HERE, "open");
    let watch = |cluster: &mut Cluster| {
        let is_served = (0..20_000).any(|_| {
            let nodes = Vec::from_iter(cluster.shards().map(|(node, _)| node));
            let ask = |node| cluster.send(node, 12, &fetch_request(HERE, 0, Committed));
            let calls = Vec::from_iter(nodes.into_iter().map(ask));
            let mut answers = calls.iter().filter_map(|call| answered(cluster, call));
            let Some(answer) = answers.find(|it| it.error_code == 0) else { return false };
            assert_eq!((answer.last_stable_offset, answer.high_watermark), (4, 5));
            assert_eq!(delivered(&answer, 0), (vec![2], 4));
            true
        });
        assert!(is_served);
    };
    let leader = cluster.leader();
    cluster.kill(leader);
    watch(cluster);
    cluster.restart(leader);
    // The state comes back from the journal after a kill, and from a checkpoint after a stop.
    for end in [Cluster::kill, Cluster::stop] {
        (0..3).for_each(|node| end(cluster, node));
        (0..3).for_each(|node| cluster.restart(node));
        watch(cluster);
    }
}

#[derive(Clone, Copy, Debug)]
enum Step {
    /// A producer writes a batch of this many records.
    Send(usize, usize),
    End(usize, bool),
    Plain,
}

/// Plays a history, and compares reads from each offset with a list of what is committed.
fn check_history(source: Source, steps: &[Step], bytes: i32) {
    let cluster = &mut source.start();
    let mut producers = producers::<3>(cluster);
    let mut open = [const { Vec::new() }; 3];
    let mut visible = BTreeSet::new();
    let mut end = 0;
    for step in steps {
        match *step {
            Step::Send(who, count) => {
                let records = vec![record("v"); count];
                assert_eq!(producers[who].try_send_batch(cluster, HERE, &records), Ok(end));
                open[who].extend(end..end + count as i64);
                end += count as i64;
            }
            Step::End(who, _) if open[who].is_empty() => {}
            Step::End(who, commit) => {
                producers[who].try_end(cluster, commit).expect("it ends");
                visible.extend(open[who].drain(..).filter(|_| commit));
                end += 1;
            }
            Step::Plain => {
                cluster.produce(0, "t", -1);
                visible.insert(end);
                end += 1;
            }
        }
    }
    source.take_over(cluster);
    let stable = *open.iter().flatten().min().unwrap_or(&end);
    assert_eq!(cluster.ends(HERE), (stable, end));
    for from in 0..=end {
        let expected = Vec::from_iter(visible.range(from.min(stable)..stable).copied());
        assert_eq!(read_in_steps(cluster, from, bytes).0, expected, "{source:?}, from {from}");
    }
}

#[test]
fn trap_16_a_read_may_begin_at_any_offset_of_interleaved_transactions() {
    use Step::{End, Plain, Send};
    let nested = [Send(0, 2), Send(1, 1), Send(2, 3), Plain, End(2, false), End(1, false)];
    let in_turn = [Send(2, 1), End(2, true), Send(2, 1), End(2, false), Send(1, 2), End(1, true)];
    let marker_behind_stable_offset = [Send(0, 2), Send(1, 1), End(0, false), Plain];
    let steps = [&nested[..], &in_turn, &marker_behind_stable_offset].concat();
    for source in SOURCES {
        for bytes in [1, 1 << 20] {
            check_history(source, &steps, bytes);
        }
    }
}

#[test]
fn the_list_has_true_first_offsets_unless_one_transaction_encloses_another() {
    for (order, expected) in [([0, 1], [0, 1]), ([1, 0], [1, 1])] {
        let cluster = &mut Source::Cache.start();
        let mut producers = producers::<2>(cluster);
        producers.iter_mut().for_each(|producer| _ = producer.send(cluster, HERE, "a"));
        order.iter().for_each(|who| producers[*who].abort(cluster));
        for from in 0..=2 {
            let list = cluster.fetch_once(HERE, from, Committed).aborted_transactions;
            let list = list.iter().flatten().map(|it| (it.producer_id.0, it.first_offset));
            assert!(list.eq(order.iter().map(|who| producers[*who].id).zip(expected)));
        }
    }
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        4 => (0..3usize, 1..4usize).prop_map(|(who, count)| Step::Send(who, count)),
        4 => (0..3usize, any::<bool>()).prop_map(|(who, commit)| Step::End(who, commit)),
        1 => Just(Step::Plain),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(12))]

    #[test]
    fn readers_get_the_committed_records_of_any_history(
        source in prop::sample::select(&SOURCES[..]),
        steps in prop::collection::vec(step(), 0..60),
        bytes in 1..2000,
    ) {
        check_history(source, &steps, bytes);
    }
}

#[test]
fn the_stable_offset_may_lie_between_two_batches_of_one_entry() {
    for source in SOURCES {
        let cluster = &mut source.start();
        let [mut first, _, mut second] = producers(cluster);
        for producer in [&mut first, &mut second] {
            producer.try_add(cluster, &[HERE]).expect("it is added");
        }
        let calls = [&first, &second].map(|it| it.begin_send(cluster, HERE, &[record(&it.name)]));
        assert_eq!(calls.map(|call| produced(&call.answer(cluster))), [Ok(0), Ok(1)]);
        assert_eq!(cluster.position_of(0, 0), cluster.position_of(0, 1));
        first.commit(cluster);
        source.take_over(cluster);
        assert_eq!(cluster.committed(HERE), ["p0"], "{source:?}");
        second.commit(cluster);
        assert_eq!(cluster.read(HERE, 1, Committed), ["p2"], "{source:?}");
    }
}

#[test]
fn trap_19_both_kinds_of_readers_get_the_same_bytes_at_the_same_offsets() {
    let cluster = &mut Source::Cache.start();
    let [mut producer] = producers(cluster);
    for commit in [true, false, true] {
        producer.try_send_batch(cluster, HERE, &[record("a"), record("b")]).expect("it is taken");
        producer.try_end(cluster, commit).expect("it ends");
    }
    let [all, committed] = [Uncommitted, Committed].map(|it| cluster.fetch_once(HERE, 1, it));
    assert_eq!(all.aborted_transactions, None);
    let records = records_of(&all);
    assert!(records.iter().map(|record| record.offset).eq(0..9));
    let bytes = all.records.expect("records");
    let mut each = Vec::from_iter(batches(&bytes).map(|(range, _)| &bytes[range]));
    for (batch, record, commit) in [(each[1], &records[2], true), (each[3], &records[5], false)] {
        let marker = Marker::read(batch).expect("a marker");
        assert_eq!((marker.producer_id, marker.commit), (producer.id, commit));
        assert!(record.control && record.transactional);
        assert_eq!(record.key.as_deref(), Some(&[0, 0, 0, u8::from(commit)][..]));
        assert_eq!(
            record.value.as_deref(),
            Some(&i64::from(marker.coordinator_epoch).to_be_bytes()[2..])
        );
    }
    assert_eq!(Marker::read(each.remove(2)), None);
    assert_eq!(committed.records.expect("records"), each.concat());
}

#[test]
fn trap_20_an_idle_reader_is_at_the_end_and_has_no_lag() {
    let cluster = &mut Source::Cache.start();
    let end_for_lag = |cluster: &Cluster| {
        let ends = cluster.shard(0).expect("it runs").ends(RaftGroupId(0), 0).expect("the group");
        ends.ends.iter().map(|(_, ends)| ends.high_watermark).sum::<i64>()
    };
    let [mut first, mut second] = producers(cluster);
    first.send(cluster, HERE, "a");
    second.send(cluster, HERE, "b");
    first.commit(cluster);
    assert_eq!(listed(cluster, LATEST), [1, 3]);
    second.commit(cluster);
    assert_eq!(listed(cluster, LATEST), [4, 4]);
    assert_eq!(delivered(&cluster.fetch_once(HERE, 0, Committed), 0), (vec![0, 1], 4));
    assert_eq!(end_for_lag(cluster), 2, "a group may commit the offset behind its last record");
    cluster.stop(0);
    cluster.restart(0);
    cluster.run_ms(100);
    assert_eq!(end_for_lag(cluster), 2);
    cluster.produce(0, "t", -1);
    assert_eq!(end_for_lag(cluster), 5);
}

#[test]
fn trap_27_small_fetches_get_through_ten_aborted_megabytes_without_carrying_them() {
    let cluster = &mut Source::Cache.start();
    let [mut producer] = producers(cluster);
    let value = "x".repeat(100_000);
    (0..100).for_each(|_| _ = producer.send(cluster, HERE, &value));
    producer.abort(cluster);
    producer.send(cluster, HERE, "behind");
    producer.commit(cluster);
    for (bytes, answers) in [(1000, 101), (1 << 20, 10)] {
        let (offsets, sizes) = read_in_steps(cluster, 0, bytes);
        assert_eq!((offsets, sizes.len()), (vec![101], answers));
        assert!(sizes.iter().all(|size| *size < 300), "{sizes:?}");
    }
}

#[test]
fn a_search_by_time_finds_nothing_behind_the_stable_offset() {
    for source in SOURCES {
        let cluster = &mut source.start();
        let [mut producer] = producers(cluster);
        let start = cluster.clocks().wallclock.0;
        producer.send(cluster, HERE, "a");
        cluster.run_ms(200);
        producer.commit(cluster);
        assert_eq!(listed(cluster, LARGEST_TIMESTAMP), [1, 1], "a marker has a time, too");
        let late = NewRecord { timestamp_delta_ms: 50_000, ..record("b") };
        assert_eq!(producer.try_send_batch(cluster, HERE, &[late]), Ok(2));
        source.take_over(cluster);
        let times = [start, start + 100, start + 40_000, LARGEST_TIMESTAMP];
        assert_eq!(times.map(|time| listed(cluster, time)), [[0, 0], [1, 1], [-1, 2], [-1, 2]]);
        producer.commit(cluster);
        assert_eq!(times.map(|time| listed(cluster, time)), [[0, 0], [1, 1], [2, 2], [2, 2]]);
    }
}

#[test]
fn a_long_poll_wakes_when_the_oldest_transaction_ends() {
    let cluster = &mut Source::Cache.start();
    let [mut first, mut second] = producers(cluster);
    let early = long_poll(cluster, 0, 1);
    first.send(cluster, HERE, "a");
    second.send(cluster, HERE, "b");
    let behind_stable_offset = long_poll(cluster, 1, 1);
    second.commit(cluster);
    cluster.produce(0, "t", -1);
    first.abort(cluster);
    for call in [early, behind_stable_offset] {
        assert_eq!(delivered(&answered(cluster, &call).expect("it wakes"), 0), (vec![1, 3], 5));
    }
}

#[test]
fn min_bytes_counts_the_bytes_that_a_marker_releases() {
    for source in SOURCES {
        let cluster = &mut source.start();
        let [mut first, mut second] = producers(cluster);
        first.send(cluster, HERE, &"a".repeat(1000));
        second.send(cluster, HERE, &"b".repeat(1000));
        source.take_over(cluster);
        let calls = [1000, 2000, 3000].map(|bytes| long_poll(cluster, 0, bytes));
        let woken = |cluster: &mut Cluster| {
            calls.each_ref().map(|call| Some(delivered(&answered(cluster, call)?, 0).0.len()))
        };
        first.commit(cluster);
        assert_eq!(woken(cluster), [Some(1), None, None], "{source:?}");
        second.commit(cluster);
        assert_eq!(woken(cluster), [None, Some(2), None], "{source:?}");
        cluster.produce_value(0, "t", -1, &[0; 1000]);
        assert_eq!(woken(cluster), [None, None, Some(3)], "{source:?}");
    }
}

#[test]
fn the_log_start_may_move_into_an_open_transaction() {
    for (commit, expected) in [(true, vec![1, 2]), (false, vec![])] {
        let cluster = &mut Source::Cache.start();
        let [mut producer] = producers(cluster);
        assert_eq!(producer.try_send_batch(cluster, HERE, &[record("a"); 3]), Ok(0));
        let passed = long_poll(cluster, 0, 10_000);
        cluster.delete_records(0, "t", 1);
        let code = answered(cluster, &passed).expect("it wakes").error_code;
        assert_eq!(ErrorCode(code), ErrorCode::OFFSET_OUT_OF_RANGE);
        cluster.stop(0);
        cluster.restart(0);
        assert_eq!(cluster.read(HERE, 1, Committed), NOTHING);
        assert_eq!(listed(cluster, LATEST), [1, 3]);
        let call = long_poll(cluster, 1, 1);
        producer.try_end(cluster, commit).expect("it ends");
        assert_eq!(delivered(&answered(cluster, &call).expect("it wakes"), 1), (expected, 4));
    }
}

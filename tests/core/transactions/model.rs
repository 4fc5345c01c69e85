//! Compares the broker with a model in which each request takes effect at once and everywhere.
//!
//! The broker gets no time between two requests, so each one meets outcomes that are under way.

use proptest::prelude::*;
use proptest::test_runner::{Config, TestRunner};

use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_testkit::Cluster;
use hutong_testkit::transactions::{ABORT, ALL, COMMIT, Layout, Producer, Protocol};

#[derive(Clone, Copy, Debug)]
enum Step {
    /// Writes to the partition with this number.
    Send(usize),
    /// Sends two ends in the same moment. Each is a commit or not.
    End(bool, bool),
    /// The producer asks for a new epoch.
    Recover,
    /// A new instance takes the id over.
    Replace(Protocol),
    /// The instance that was replaced tries all requests.
    Haunt(usize),
    /// All nodes die.
    Crash,
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        12 => (0..3_usize).prop_map(Step::Send),
        8 => any::<(bool, bool)>().prop_map(|(first, second)| Step::End(first, second)),
        1 => Just(Step::Recover),
        2 => (0..2_usize).prop_map(|at| Step::Replace(Protocol::BOTH[at])),
        2 => (0..3_usize).prop_map(Step::Haunt),
        1 => Just(Step::Crash),
    ]
}

/// A transactional id: its instances, and what the model knows about it.
struct Id {
    producer: Producer,
    replaced: Option<Producer>,
    /// The partitions and values of the open transaction.
    open: Vec<(usize, String)>,
    /// Whether the last transaction of this epoch has committed, if there was one.
    last: Option<bool>,
}

/// What the partitions must hold.
#[derive(Default)]
struct Model {
    /// Each value in the order of its writing, and whether it is committed.
    records: [Vec<(String, bool)>; 3],
    /// The numbers of abort markers and commit markers.
    markers: [[usize; 2]; 3],
}

impl Model {
    fn end(&mut self, id: &mut Id, commit: bool) {
        for (at, records) in self.records.iter_mut().enumerate() {
            for (value, is_committed) in records {
                *is_committed |= commit && id.open.contains(&(at, value.clone()));
            }
            let has_records = id.open.iter().any(|(to, _)| *to == at);
            self.markers[at][usize::from(commit)] += usize::from(has_records);
        }
        id.open.clear();
        id.last = Some(commit);
    }

    fn end_twice(&mut self, cluster: &mut Cluster, id: &mut Id, commits: [bool; 2]) {
        let is_v2 = id.producer.protocol == Protocol::V2;
        let first = id.producer.ask_coordinator(cluster, &id.producer.end_request(commits[0]));
        let second = id.producer.end_request(commits[1]);
        cluster.send_on(first.connection, if is_v2 { 5 } else { 3 }, &second);
        for commit in commits {
            // Version 2 may abort a transaction that has nothing.
            if !id.open.is_empty() || is_v2 && !commit && id.last.is_none() {
                self.end(id, commit);
            }
            let answer = first.answer(cluster);
            let is_taken = id.last == Some(commit);
            let expected = if is_taken { ErrorCode::NONE } else { ErrorCode::INVALID_TXN_STATE };
            assert_eq!(ErrorCode(answer.error_code), expected);
            if is_taken && is_v2 {
                id.producer.go_on_as(answer.producer_id.0, answer.producer_epoch);
            }
        }
        id.producer.added.clear();
        id.last.take_if(|_| is_v2);
    }

    fn take(&mut self, cluster: &mut Cluster, id: &mut Id, step: Step) {
        match step {
            Step::Send(to) => {
                let value = cluster.now_ms().to_string();
                id.producer.send(cluster, ALL[to], &value);
                self.records[to].push((value.clone(), false));
                id.open.push((to, value));
            }
            Step::End(first, second) => self.end_twice(cluster, id, [first, second]),
            Step::Recover => {
                assert_eq!(id.producer.try_init(cluster), Ok(()));
                self.end(id, false);
                id.last = None;
            }
            Step::Replace(protocol) => {
                let new = Producer::new(&id.producer.name, protocol);
                let new = Producer { timeout_ms: 600_000, ..new };
                id.replaced = Some(std::mem::replace(&mut id.producer, new));
                self.take(cluster, id, Step::Recover);
            }
            Step::Haunt(to) => {
                let Some(old) = &mut id.replaced else { return };
                assert!(old.try_send(cluster, ALL[to], "fenced").is_err());
                assert!(old.try_end(cluster, true).is_err());
                assert!(old.try_end(cluster, false).is_err());
                assert_eq!(old.try_init(cluster), Err(ErrorCode::PRODUCER_FENCED));
            }
            Step::Crash => cluster.restart_all(),
        }
    }
}

fn run(layout: Layout, steps: &[(usize, Step)]) {
    let cluster = &mut layout.start_with(|config| {
        (config.producer_epoch_max, config.checkpoint_bytes) = (6, 32 << 10);
    });
    let mut ids = Protocol::BOTH.map(|protocol| {
        let producer = Producer::start_as(cluster, &format!("{protocol:?}"), protocol);
        Id { producer, replaced: None, open: Vec::new(), last: None }
    });
    let mut model = Model::default();
    for (id, step) in steps.iter().chain(&[(0, Step::Recover), (1, Step::Recover)]) {
        model.take(cluster, &mut ids[*id], *step);
    }
    assert!(cluster.is_stable());
    for (at, records) in model.records.into_iter().enumerate() {
        let written = cluster.written(ALL[at]);
        let markers =
            [ABORT, COMMIT].map(|marker| written.iter().filter(|it| *it == marker).count());
        assert_eq!(markers, model.markers[at]);
        assert_eq!(written.len(), records.len() + markers[0] + markers[1]);
        let committed = records.into_iter().filter_map(|(value, is)| is.then_some(value));
        assert_eq!(cluster.committed(ALL[at]), committed.collect::<Vec<_>>());
    }
    cluster.assert_replicas_agree();
}

fn compare(layouts: &'static [Layout], cases: u32) {
    let config =
        Config { cases, failure_persistence: None, max_shrink_iters: 200, ..Config::default() };
    let steps = prop::collection::vec((0..2_usize, step()), 1..100);
    let result =
        TestRunner::new(config).run(&(prop::sample::select(layouts), steps), |(layout, steps)| {
            run(layout, &steps);
            Ok(())
        });
    result.expect("the broker follows the model");
}

#[test]
fn trap_11_ends_and_beginnings_are_decided_in_the_order_of_their_arrival() {
    compare(&[Layout::OneGroup, Layout::OneShard, Layout::Shards], 12);
}

#[test]
#[ignore = "300 clusters"]
fn trap_11_in_many_cases_and_on_three_nodes() {
    compare(&hutong_testkit::transactions::LAYOUTS, 300);
}

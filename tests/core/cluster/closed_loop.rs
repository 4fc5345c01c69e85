//! Tests that an entry waits for producers in a closed loop, and for no others.

use kafka_protocol::messages::ProduceRequest;

use hutong_core::shard::output::Output;
use hutong_protocol::kafka::record_batch::{BatchProducer, build_batch};
use hutong_testkit::requests::produce_batch;
use hutong_testkit::{Call, Cluster};

const WRITE_MS: u64 = 4;

/// The requests of an entry, and how long they have waited for an idle disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Written {
    requests: usize,
    idle_ms: u64,
}

/// A single node, each of whose journal writes takes `WRITE_MS`, and its producers.
struct Producers {
    cluster: Cluster,
    now_ms: u64,
    /// When each request that isn't sent yet is due.
    due: Vec<u64>,
    unanswered: Vec<Call<ProduceRequest>>,
    /// The write under way, and when it is done.
    write: Option<(u64, Output)>,
    next: Written,
}

impl Producers {
    fn start(due: impl IntoIterator<Item = u64>) -> Producers {
        let mut cluster = Cluster::start(1);
        cluster.create_topic("t", 1);
        cluster.run_ms(100);
        cluster.hang(0, |output| matches!(output, Output::WriteJournal { .. }));
        let due = due.into_iter().collect();
        let next = Written::default();
        Producers { cluster, now_ms: 0, due, unanswered: Vec::new(), write: None, next }
    }

    /// Lets time pass. Each answer brings another request after `pause_ms`, if that is given.
    fn run(&mut self, ms: u64, pause_ms: Option<u64>) -> Vec<Written> {
        let mut entries = Vec::new();
        for now in self.now_ms..self.now_ms + ms {
            if let Some((_, write)) = self.write.take_if(|(done, _)| *done == now) {
                self.cluster.carry_out(0, write);
            }
            for _ in self.due.extract_if(.., |due| *due == now) {
                let date = self.cluster.clocks().wallclock.0;
                let batch = build_batch(&[(None, b"small")], date, BatchProducer::NONE);
                let request = produce_batch("t", 0, batch).with_acks(-1);
                self.unanswered.push(self.cluster.send(0, 9, &request));
                self.next.requests += 1;
            }
            self.cluster.run_ms(1);
            if let Some(write) = self.cluster.take_hanging(0).pop() {
                assert!(self.write.replace((now + WRITE_MS, write)).is_none());
                entries.push(std::mem::take(&mut self.next));
            }
            self.next.idle_ms += u64::from(self.write.is_none() && self.next.requests > 0);
            for _ in self.unanswered.extract_if(.., |call| call.take(&mut self.cluster).is_some()) {
                self.due.extend(pause_ms.map(|pause| now + pause));
            }
        }
        self.now_ms += ms;
        entries
    }

    /// Eight producers that have come to share each entry.
    fn in_a_closed_loop() -> Producers {
        let mut producers = Producers::start([0, 0, 0, 0, 1, 1, 1, 1]);
        let entries = producers.run(100, Some(1));
        assert_eq!(entries[..9], [Written { requests: 4, idle_ms: 0 }; 9], "the shard watches");
        assert_eq!(entries[9], Written { requests: 8, idle_ms: 1 });
        assert!(entries[10..].iter().all(|entry| *entry == Written { requests: 8, idle_ms: 0 }));
        producers
    }
}

fn none_waits(entries: &[Written]) -> bool {
    entries.len() > 10 && entries.iter().all(|entry| entry.idle_ms == 0)
}

#[test]
fn when_a_closed_loop_ends_a_few_entries_wait_for_2_ms_and_then_none() {
    let mut producers = Producers::in_a_closed_loop();
    producers.due.extend(100..300);
    let entries = producers.run(200, None);
    let (first, later) = entries.split_at(7);
    assert_eq!(first.iter().map(|entry| entry.idle_ms).max(), Some(2), "{first:?}");
    assert!(none_waits(later), "{later:?}");
}

#[test]
fn a_lone_producer_never_waits_even_after_a_closed_loop() {
    let mut producers = Producers::in_a_closed_loop();
    producers.run(20, None);
    producers.due.push(120);
    assert!(none_waits(&producers.run(100, Some(1))));
}

#[test]
fn an_open_loop_never_waits() {
    for requests_in_a_ms in [1, 2, 10] {
        let due = (0..200 * requests_in_a_ms).map(|nth| nth / requests_in_a_ms);
        assert!(none_waits(&Producers::start(due).run(200, None)), "{requests_in_a_ms}");
    }
}

#[test]
fn producers_that_take_long_to_return_are_not_waited_for() {
    let mut producers = Producers::start([0, 0, 0, 0, 1, 1, 1, 1]);
    assert!(none_waits(&producers.run(200, Some(3))));
}

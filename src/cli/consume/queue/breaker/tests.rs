//! Runs the breaker between a model of a queue and a model of an endpoint, in simulated time.

use std::collections::{BTreeSet, VecDeque};

use super::*;
use Ending::*;

const LIMIT: u32 = 5;

/// A try of a job, as the model of the endpoint sees it. `at` is in simulated milliseconds.
#[derive(Clone, Copy, Debug)]
struct SeenTry {
    offset: i64,
    at: u64,
    /// How many other tries were running when this try began.
    beside: usize,
}

/// When a running try will end, in simulated milliseconds, and how.
#[derive(Clone, Copy)]
struct TryEnd {
    at: u64,
    ending: Ending,
}

struct Held {
    delivery: Delivery,
    /// The end of the job's current try. `None` while the job waits.
    running: Option<TryEnd>,
}

struct BreakerWorld {
    breaker: Breaker,
    start: Instant,
    ms: u64,
    step_ms: u64,
    /// The records that wait for a delivery. A released record goes to the front, as in a group
    /// without a backoff.
    queue: VecDeque<Delivery>,
    held: BTreeMap<u64, Held>,
    fetched: u64,
    /// Whether a try that ends like a crash of the endpoint also ends all other running tries.
    crashes: bool,
    retry_after: Option<Duration>,
    tries: Vec<SeenTry>,
    done: BTreeSet<i64>,
    dead: BTreeSet<i64>,
    has_opened: bool,
}

fn delivery_of(offset: i64, number: u32) -> Delivery {
    Delivery { record: RecordId { partition: 0, offset }, number, limit: LIMIT }
}

impl BreakerWorld {
    fn new(slots: u64, jobs: i64) -> BreakerWorld {
        BreakerWorld {
            breaker: Breaker::new(slots),
            start: Instant::now(),
            ms: 0,
            step_ms: 10,
            queue: (0..jobs).map(|offset| delivery_of(offset, 1)).collect(),
            held: BTreeMap::new(),
            fetched: 0,
            crashes: false,
            retry_after: None,
            tries: Vec::new(),
            done: BTreeSet::new(),
            dead: BTreeSet::new(),
            has_opened: false,
        }
    }

    fn now(&self) -> Instant {
        self.start + Duration::from_millis(self.ms)
    }

    /// Runs until the queue is empty, or for `seconds`. `endpoint` returns how many milliseconds a
    /// try takes, and how it ends.
    fn run(&mut self, seconds: u64, endpoint: impl Fn(SeenTry) -> (u64, Ending)) {
        let end = self.ms + 1000 * seconds;
        while self.ms < end && !(self.queue.is_empty() && self.held.is_empty()) {
            self.ms += self.step_ms;
            self.end_tries();
            while (self.held.len() as u64) < self.breaker.capacity(self.now())
                && let Some(delivery) = self.queue.pop_front()
            {
                self.fetched += 1;
                self.breaker.add(self.fetched, delivery, self.now());
                self.held.insert(self.fetched, Held { delivery, running: None });
            }
            for id in self.ids(|held| held.running.is_none()) {
                self.take_turn(id, &endpoint);
            }
            self.has_opened |= self.breaker.is_open();
        }
    }

    fn ids(&self, is_wanted: impl Fn(&Held) -> bool) -> Vec<u64> {
        self.held.iter().filter(|(_, held)| is_wanted(held)).map(|(id, _)| *id).collect()
    }

    fn end_tries(&mut self) {
        let mut ended = self.held.values().filter_map(|held| held.running);
        let crash =
            ended.find(|end| self.crashes && end.at <= self.ms && end.ending.may_be_crash());
        for id in self.ids(|held| held.running.is_some()) {
            let held = self.held.get_mut(&id).unwrap();
            let ended = held.running.take_if(|end| end.at <= self.ms || crash.is_some());
            let Some(TryEnd { ending, .. }) = ended.map(|own| crash.unwrap_or(own)) else {
                continue;
            };
            let offset = held.delivery.record.offset;
            let outcome =
                JobOutcome { retry_after: self.retry_after, ..JobOutcome::new(ending, "") };
            self.breaker.on_outcome(id, &outcome, self.now());
            if ending == Accepted {
                self.breaker.remove(id);
                self.held.remove(&id);
                self.done.insert(offset);
            }
        }
    }

    fn take_turn(&mut self, id: u64, endpoint: impl Fn(SeenTry) -> (u64, Ending)) {
        let delivery = self.held[&id].delivery;
        let offset = delivery.record.offset;
        match self.breaker.turn(id, self.now()) {
            Turn::Wait => {}
            Turn::Run => {
                let beside = self.held.values().filter(|held| held.running.is_some()).count();
                let seen = SeenTry { offset, at: self.ms, beside };
                let (takes, ending) = endpoint(seen);
                self.tries.push(seen);
                self.held.get_mut(&id).unwrap().running =
                    Some(TryEnd { at: self.ms + takes, ending });
            }
            Turn::Release => {
                self.breaker.remove(id);
                self.held.remove(&id);
                match delivery.is_last() {
                    true => _ = self.dead.insert(offset),
                    false => self.queue.push_front(delivery_of(offset, delivery.number + 1)),
                }
            }
        }
    }

    #[track_caller]
    fn has_ended_with(&self, dead: impl IntoIterator<Item = i64>) {
        assert_eq!(self.dead, BTreeSet::from_iter(dead));
        assert_eq!((self.queue.len(), self.held.len()), (0, 0));
    }
}

#[test]
fn an_outage_of_any_kind_costs_no_job_and_is_probed_with_different_ones() {
    for ending in [Failed, Unanswered, BadGateway, Unavailable, Throttled] {
        for slots in [1, 16] {
            let mut world = BreakerWorld::new(slots, 500);
            world.run(120, |_| (10, ending));
            assert!(world.breaker.is_open() && world.dead.is_empty(), "{ending:?} {slots}");
            assert!(world.breaker.outage(world.now()) > Duration::from_secs(110));
            let probes = Vec::from_iter(world.tries.iter().filter(|seen| seen.at > 60_000));
            assert!(
                probes.windows(2).all(|pair| (3000..5000).contains(&(pair[1].at - pair[0].at)))
            );
            assert!(BTreeSet::from_iter(probes.iter().map(|seen| seen.offset)).len() > 5);
            world.run(15, |_| (10, Accepted));
            world.has_ended_with([]);
            assert_eq!(world.breaker.outage(world.now()), Duration::ZERO);
        }
    }
}

#[test]
fn a_long_outage_locks_a_bounded_number_of_jobs() {
    let mut world = BreakerWorld { step_ms: 500, ..BreakerWorld::new(2, 500) };
    world.run(1200, |_| (10, BadGateway));
    assert_eq!(world.held.len() as u64, 2 + WORKER_WAITING_JOBS_MAX);
    assert!(world.ms - world.tries.last().unwrap().at < 5000);
}

#[test]
fn an_endpoint_that_is_not_reached_gets_no_further_jobs() {
    let mut world = BreakerWorld::new(8, 50);
    world.run(30, |_| (10, Unreached));
    assert_eq!(world.fetched, 8);
    let tries = world.tries.len();
    let now = world.now();
    world.breaker.set_port_down(true, now);
    world.run(30, |_| (10, Accepted));
    assert_eq!((world.tries.len(), world.breaker.outage(world.now()).as_secs()), (tries, 59));
}

#[test]
fn bad_jobs_among_sound_ones_use_up_their_own_deliveries() {
    for ending in [Failed, Unanswered, BadGateway] {
        for slots in [1, 16] {
            let mut world = BreakerWorld::new(slots, 200);
            world.run(120, |seen| (20, if seen.offset % 20 == 0 { ending } else { Accepted }));
            world.has_ended_with((0..200).step_by(20));
        }
    }
}

#[test]
fn a_few_bad_jobs_are_given_up_without_any_sound_one() {
    let mut world = BreakerWorld::new(1, 4);
    world.run(10, |_| (10, Failed));
    world.has_ended_with(0..4);
    assert_eq!((world.tries.len(), world.has_opened), (4 * LIMIT as usize, false));
}

#[test]
fn a_run_of_bad_jobs_does_not_stop_the_queue() {
    let mut world = BreakerWorld::new(1, 100);
    world.run(120, |seen| (10, if seen.offset < 12 { Failed } else { Accepted }));
    assert!(world.has_opened);
    world.has_ended_with(0..12);
}

#[test]
fn a_job_that_crashes_the_endpoint_takes_no_other_along() {
    for ending in [Unanswered, BadGateway] {
        let mut world = BreakerWorld { crashes: true, ..BreakerWorld::new(16, 11) };
        world.run(120, |seen| if seen.offset == 0 { (300, ending) } else { (3000, Accepted) });
        world.has_ended_with([0]);
        assert!(world.tries[11..].iter().all(|seen| seen.beside == 0), "{ending:?}");
    }
}

#[test]
fn a_last_delivery_runs_alone_after_a_common_failure() {
    let mut world = BreakerWorld::new(2, 2);
    world.run(20, |seen| {
        (100, if seen.offset == 1 && seen.beside == 0 { Accepted } else { Failed })
    });
    world.has_ended_with([0]);
}

#[test]
fn a_job_that_a_stopping_server_finishes_is_no_proof_against_another() {
    let mut world = BreakerWorld::new(2, 1);
    world.run(1, |_| (3000, Accepted));
    world.queue.push_back(delivery_of(1, 1));
    world.run(120, |_| (10, BadGateway));
    assert_eq!((world.done.len(), world.fetched), (1, 2));
}

#[test]
fn a_full_endpoint_lowers_the_concurrency_until_it_has_room() {
    for ending in [Unavailable, Throttled] {
        let mut world = BreakerWorld::new(64, 1000);
        world.run(30, |seen| if seen.beside < 2 { (100, Accepted) } else { (10, ending) });
        let refused = world.tries.len() - world.done.len();
        assert!(world.done.len() > 400 && refused < 200, "{} {refused}", world.done.len());
        world.run(30, |_| (100, Accepted));
        world.has_ended_with([]);
        assert_eq!((world.fetched, world.breaker.concurrency), (1000, 64));
    }
}

#[test]
fn retry_after_holds_for_the_job_and_for_its_place() {
    let mut world =
        BreakerWorld { retry_after: Some(Duration::from_secs(20)), ..BreakerWorld::new(1, 9) };
    world.run(130, |_| (10, Unavailable));
    assert!(world.tries.windows(2).all(|pair| pair[1].at - pair[0].at >= 20_000));
}

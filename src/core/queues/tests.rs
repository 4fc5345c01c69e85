//! Compares a queue with a model that has one state for each offset.

use std::collections::BTreeMap;

use proptest::prelude::*;

use super::members::{CoordinatorStart, Members};
use super::ranges::Ranges;
use super::record::RangeState;
use super::*;
use crate::replicated::Store as _;
use hutong_protocol::kafka::queue_headers::{DELIVER_AT, PRIORITY};
use hutong_protocol::kafka::record_batch::{
    BatchHeader, BatchProducer, NewRecord, build_full_batch, set_base_offset_and_epoch,
};
use hutong_protocol::kafka::share::Verdict;
use hutong_protocol::limits::{MemorySizes, QueueBounds};
use hutong_protocol::model::ids::PartitionKey;
use hutong_protocol::model::time::{Now, Time, Wallclock};

const ID: QueueId = QueueId { partition: PartitionKey(1), subscription: 1 };
const BOUNDS: QueueBounds = MemorySizes::DEFAULT.queues;
const RULES: Rules<'static> = Rules {
    lock_ms: 5000,
    deliveries_max: 4,
    locks_max: 12,
    may_renew: true,
    backoff_ms: 700,
    backoff_max_ms: 2000,
    hand_back_ms: 700,
    delay_ms: 0,
    has_due_times: true,
    expects_due_times: true,
    has_letters: false,
    is_ordered: false,
    is_paused: false,
    filter: None,
};

#[derive(Clone, Debug)]
enum Action {
    /// A batch of records, each with its delay and its priority, which is also its key.
    Produce(Vec<(i64, usize)>),
    /// A fetch, as its consumer, the number of records that it asks for, and the most batches in
    /// one read.
    Fetch(u64, usize, usize),
    /// A consumer accepts or releases each of its records, depending on one bit of this number.
    Judge(u64, u32),
    Disconnect(u64),
    /// Moves both clocks forward by this many milliseconds. A negative value only sets the time of
    /// day back.
    Wait(i64),
    DeleteRecords(i64),
    NewLeader,
}

fn action() -> impl Strategy<Value = Action> {
    let record = (prop_oneof![Just(0), 0..9000_i64], 0..3_usize);
    prop_oneof![
        3 => prop::collection::vec(record, 1..6).prop_map(Action::Produce),
        6 => (0..3_u64, 1..9_usize, 1..4_usize)
            .prop_map(|(owner, records, batches)| Action::Fetch(owner, records, batches)),
        4 => (0..3_u64, any::<u32>()).prop_map(|(owner, bits)| Action::Judge(owner, bits)),
        1 => (0..3_u64).prop_map(Action::Disconnect),
        4 => (-2000..3000_i64).prop_map(Action::Wait),
        1 => (0..4_i64).prop_map(Action::DeleteRecords),
        1 => Just(Action::NewLeader),
    ]
}

/// An unfinished record.
#[derive(Clone, Copy, Debug)]
struct Modelled {
    key: usize,
    due: i64,
    deliveries: u16,
    lock: Option<(u64, Time)>,
}

struct QueueWorld {
    now: Now,
    /// The latest time of day so far.
    latest: i64,
    log_start: i64,
    is_ordered: bool,
    batches: Vec<(Vec<u8>, BatchHeader)>,
    model: BTreeMap<i64, Modelled>,
    store: QueueStore,
    leader: QueueLeader,
}

impl QueueWorld {
    fn new(levels: u8, is_ordered: bool) -> QueueWorld {
        let store = QueueStore::default();
        let now = Now { time: Time(0), wallclock: Wallclock(1 << 40) };
        let mut leader =
            QueueLeader::recover(&store, Members::new(CoordinatorStart::default()), BOUNDS);
        assert!(leader.begin(&store, ID, 1, levels, 0));
        let (batches, model) = Default::default();
        QueueWorld { now, latest: 0, log_start: 0, is_ordered, batches, model, store, leader }
    }

    fn end(&self) -> i64 {
        self.batches.last().map_or(0, |(_, header)| header.last_offset() + 1)
    }

    /// Lets the leader work, and applies its records.
    fn with<T>(
        &mut self,
        work: impl FnOnce(&mut Live, &Env<'_>, &[(Vec<u8>, BatchHeader)]) -> T,
    ) -> T {
        let env = Env {
            now: self.now,
            rules: Rules { is_ordered: self.is_ordered, ..RULES },
            parked: 0,
            log_start: self.log_start,
            end: self.end(),
            places: Footprint::default(),
            bounds: BOUNDS,
        };
        let done =
            self.leader.with(&self.store, ID, &env, |live| (work(live, &env, &self.batches), None));
        while let Some((batch, _)) = self.leader.take_batch() {
            self.store.apply_all(&batch.records).unwrap();
        }
        done.unwrap()
    }

    fn produce(&mut self, records: &[(i64, usize)]) {
        let first = self.end();
        let now = self.now.wallclock.0;
        let text = |name: &str, number: String| (name.into(), Some(number.into_bytes()));
        let headers = records.iter().zip(first..).map(|((delay, priority), offset)| {
            self.model.insert(
                offset,
                Modelled { key: *priority, due: now + delay, deliveries: 0, lock: None },
            );
            [text(DELIVER_AT, (now + delay).to_string()), text(PRIORITY, priority.to_string())]
        });
        let headers: Vec<_> = headers.collect();
        let records = headers.iter().map(|headers| {
            (NewRecord { key: headers[1].1.as_deref(), ..NewRecord::default() }, &headers[..])
        });
        let mut batch = build_full_batch(records, now, BatchProducer::NONE, 0).unwrap();
        set_base_offset_and_epoch(&mut batch, first, 0);
        let header = BatchHeader::read(&batch).unwrap();
        self.batches.push((batch, header));
    }

    /// Fetches records for a consumer. Returns how many were acquired.
    fn fetch(&mut self, owner: u64, records: usize, batches_max: usize) -> usize {
        let acquired = self.with(|live, env, batches| {
            let mut want = Want::new(records, false);
            let mut acquired = Vec::new();
            while let Some(mut step) = live.step(env, &want) {
                let read =
                    batches.iter().filter(|(_, header)| header.last_offset() >= step.offsets.start);
                let read = read
                    .take_while(|(_, header)| header.base_offset < step.offsets.end)
                    .take(batches_max);
                let covered = step.offsets.start..read.clone().last().unwrap().1.last_offset() + 1;
                match step.kind {
                    Kind::Classify | Kind::Wake | Kind::Keys => {
                        _ = live.classify(
                            env,
                            &step,
                            covered,
                            read.map(|(batch, header)| (&batch[..], *header)),
                        );
                    }
                    _ => drop(live.acquire(
                        env,
                        Owner(owner),
                        &mut want,
                        &mut step,
                        covered,
                        &mut acquired,
                    )),
                }
            }
            acquired
        });
        let all = acquired
            .iter()
            .flat_map(|run| run.offsets.clone().map(|offset| (offset, run.deliveries)));
        for (offset, deliveries) in all.clone() {
            let is_first = self
                .model
                .range(..offset)
                .all(|(_, earlier)| earlier.key != self.model[&offset].key);
            assert!(is_first || !self.is_ordered, "{offset} is out of order");
            let record = self.model.get_mut(&offset).expect("it isn't finished");
            assert!(record.lock.is_none() && record.due <= self.latest, "{offset}: {record:?}");
            assert_eq!(deliveries, record.deliveries + 1);
            assert!(
                u32::from(deliveries) < RULES.deliveries_max
                    || all.clone().all(|(_, other)| u32::from(other) >= RULES.deliveries_max)
            );
            record.deliveries = deliveries;
            record.lock = Some((owner, self.now.time.after_ms(RULES.lock_ms)));
        }
        all.count()
    }

    /// Ends the deliveries of these records in the model, as failures.
    fn fail(&mut self, has_failed: impl Fn(i64, (u64, Time)) -> bool) {
        let now = self.now.wallclock.0;
        self.model.retain(|offset, record| {
            if record.lock.take_if(|lock| has_failed(*offset, *lock)).is_none() {
                return true;
            }
            record.due = now + (700 << (record.deliveries - 1)).min(2000);
            u32::from(record.deliveries) < RULES.deliveries_max
        });
    }

    fn judge(&mut self, owner: u64, bits: u32) {
        let is_released = |offset: i64| bits >> (offset % 32) & 1 == 1;
        let is_own = |record: &Modelled| record.lock.is_some_and(|(holder, _)| holder == owner);
        let own = self.model.iter().filter(|(_, record)| is_own(record)).map(|(offset, _)| {
            (
                *offset..offset + 1,
                if is_released(*offset) { Verdict::Release } else { Verdict::Accept },
            )
        });
        let own: Vec<_> = own.collect();
        self.with(|live, env, _| live.acknowledge(env, Owner(owner), owner, 0, &own)).unwrap();
        self.model.retain(|offset, record| !is_own(record) || is_released(*offset));
        self.fail(|_, (holder, _)| holder == owner);
    }

    fn act(&mut self, action: &Action) {
        self.latest = self.latest.max(self.now.wallclock.0);
        match *action {
            Action::Produce(ref records) => self.produce(records),
            Action::Fetch(owner, records, batches) => {
                assert!(self.fetch(owner, records, batches) <= records)
            }
            Action::Judge(owner, bits) => self.judge(owner, bits),
            Action::Disconnect(owner) => {
                self.with(|live, env, _| live.release_all(env, Owner(owner), Some(owner)));
                self.fail(|_, (holder, _)| holder == owner);
            }
            Action::Wait(ms) => {
                self.now.wallclock.0 += ms;
                self.now.time = self.now.time.after_ms(ms.max(0) as u32);
                self.with(|live, env, _| live.expire(env));
                let now = self.now.time;
                self.fail(|_, (_, until)| until <= now);
            }
            Action::DeleteRecords(count) => {
                self.log_start = self.end().min(self.log_start + count);
                self.model = self.model.split_off(&self.log_start);
            }
            Action::NewLeader => {
                self.with(|_, _, _| ());
                let mut bytes = Vec::new();
                let mut loaded = QueueStore::default();
                self.store.encode(&mut bytes);
                loaded.load(&bytes).unwrap();
                assert_eq!(loaded, self.store);
                self.leader = QueueLeader::recover(
                    &self.store,
                    Members::new(CoordinatorStart::default()),
                    BOUNDS,
                );
                self.model.values_mut().for_each(|record| record.lock = None);
            }
        }
    }

    /// Checks that the store lists no finished record, and has the number of deliveries of each
    /// delivered one.
    fn check_store(&mut self) {
        self.with(|_, _, _| ());
        let ranges =
            self.store.get(ID).unwrap().levels.iter().flat_map(|level| level.ranges.iter());
        let mut listed = BTreeMap::new();
        for (offsets, state) in ranges {
            let RangeState::Open { deliveries, .. } = state else { panic!("there are no letters") };
            offsets.for_each(|offset| assert!(listed.insert(offset, deliveries).is_none()));
        }
        assert!(listed.keys().all(|offset| self.model.contains_key(offset)));
        for (offset, record) in &self.model {
            assert_eq!(listed.get(offset).copied().unwrap_or(0), record.deliveries, "{offset}");
        }
    }
}

proptest! {
    #[test]
    fn ranges_hold_what_a_map_of_offsets_holds(
        changes in prop::collection::vec((0..600_i64, 0..7_i64, 0..3_u8), 1..600),
    ) {
        let mut ranges = Ranges::<u8>::default();
        let mut model = BTreeMap::<i64, u8>::new();
        for (start, count, value) in changes {
            let offsets = start..start + count;
            let seen = Vec::from_iter(ranges.within(offsets.clone()));
            prop_assert_eq!(&ranges.take(offsets.clone()), &seen);
            let each = seen.into_iter().flat_map(|(run, value)| run.map(move |at| (at, value)));
            prop_assert!(each.eq(model.extract_if(offsets.clone(), |_, _| true)));
            if value > 0 {
                ranges.put(offsets.clone(), value);
                model.extend(offsets.map(|at| (at, value)));
            }
        }
        let runs = model.keys().filter(|at| model.get(&(**at - 1)) != model.get(*at)).count();
        prop_assert_eq!((ranges.count(), ranges.offsets()), (runs, model.len() as u64));
    }

    #[test]
    fn trap_each_offset_has_one_state_and_none_is_forgotten_or_early(
        levels in 1..4_u8,
        is_ordered in any::<bool>(),
        actions in prop::collection::vec(action(), 1..150),
    ) {
        let mut world = QueueWorld::new(levels, is_ordered);
        for action in &actions {
            world.act(action);
            world.check_store();
        }
        world.act(&Action::NewLeader);
        world.act(&Action::Wait(1_000_000));
        world.act(&Action::Judge(0, 0));
        while world.fetch(0, 5, 2) > 0 {
            world.judge(0, 0);
        }
        prop_assert!(world.model.is_empty(), "{:?}", world.model);
        let queue = world.store.get(ID).unwrap();
        let end = world.end();
        prop_assert_eq!((queue.start(), queue.lag(end)), (end, 0));
        prop_assert_eq!(world.store.places(), Footprint::default());
    }
}

#[test]
fn records_keep_their_bytes_and_damaged_ones_are_refused() {
    let open = RangeState::Open { deliveries: 2, due: 5 };
    let mut bytes = Vec::new();
    QueueRecord::Begin { id: ID, number: 3, levels: 1, offset: 4 }.encode(&mut bytes);
    QueueRecord::Change(ID, vec![(0, Edit::Range(4..6, Some(open))), (0, Edit::Next(6))])
        .encode(&mut bytes);
    let hex: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
    let expected = "01 01000000 0100000000000000 0300000000000000 01 0400000000000000 \
                    03 01000000 0100000000000000 02000000 \
                    00 02 0400000000000000 0600000000000000 01 0200 01 0500000000000000 \
                    00 01 0600000000000000";
    assert_eq!(hex, expected.replace(' ', ""));
    let begin_bytes = 30;
    for end in (1..bytes.len()).filter(|end| *end != begin_bytes) {
        assert!(QueueStore::default().apply_all(&bytes[..end]).is_err(), "{end}");
    }
    assert!(QueueStore::default().apply_all(&bytes[begin_bytes..]).is_err(), "it has never begun");
}

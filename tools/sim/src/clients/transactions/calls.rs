//! Gets the requests of a transactional producer through to their answers. It finds coordinators,
//! keeps a connection to each shard, and asks again. Some requests are held up on their way, and
//! arrive after their repetitions over newer connections.

use std::collections::BTreeMap;

use crate::base::{Lie, MS, SECOND, ShardAddress};
use crate::clients::transactions::requests;
use crate::kafka::{Answer, Asked, Batch, Gain, Question, Reaction, Sender, SentBatch, Step, What};
use crate::world::World;

/// The requests that a producer has under way.
#[derive(Debug, Default)]
pub struct Calls {
    client: usize,
    calls: Vec<Call>,
    coordinators: BTreeMap<String, ShardAddress>,
    connections: BTreeMap<ShardAddress, u64>,
    /// Connections that it has given up. Most stay open until their requests are answered.
    abandoned: Vec<u64>,
}

#[derive(Debug)]
struct Call {
    step: Step,
    /// The connection and the correlation id of the request that is under way.
    sent: Option<(u64, i32)>,
    /// The connection on which its last request was answered, unless another one was sent since.
    answered_on: Option<u64>,
    /// When the request is sent, or sent again.
    due: u64,
    retries: u64,
}

impl Calls {
    /// No requests yet, for the client with this number.
    pub fn new(client: usize) -> Calls {
        Calls { client, ..Calls::default() }
    }

    /// Begins these steps side by side, and forgets the earlier ones.
    pub fn begin(&mut self, steps: Vec<Step>) {
        let call = |step| Call { step, sent: None, answered_on: None, due: 0, retries: 0 };
        self.calls = steps.into_iter().map(call).collect();
    }

    /// Whether all steps have ended.
    pub fn is_empty(&self) -> bool {
        self.calls.is_empty()
    }

    /// Whether the producer waits for the answer to this request.
    pub fn awaits(&self, correlation: i32) -> bool {
        self.calls.iter().any(|call| call.sent.is_some_and(|sent| sent.1 == correlation))
    }

    /// Whether a step that a producer may give up has failed this often.
    pub fn has_failed(&self, times: u64) -> bool {
        let may_give_up = |call: &&Call| !matches!(call.step, Step::Init | Step::End { .. });
        self.calls.iter().filter(may_give_up).any(|call| call.retries >= times)
    }

    /// The producer's process ends. What it has sent may still arrive.
    pub fn vanish(&mut self, world: &mut World) {
        self.calls.clear();
        self.coordinators.clear();
        for id in std::mem::take(&mut self.connections).into_values() {
            self.abandon(world, id);
        }
    }

    fn abandon(&mut self, world: &mut World, id: u64) {
        self.connections.retain(|_, known| *known != id);
        if let Some(connection) = world.connections.get_mut(&id) {
            connection.may_be_closed = true;
            connection.is_half_closed = connection.awaiting.iter().any(is_oldest_end);
            self.abandoned.push(id);
            world.follow_with_close(id);
        }
    }

    /// Sends all requests that are due.
    pub fn send(&mut self, world: &mut World, by: &Sender) {
        self.connections.retain(|_, id| world.connections.contains_key(id));
        for id in std::mem::take(&mut self.abandoned) {
            match world
                .connections
                .get(&id)
                .is_some_and(|connection| !connection.awaiting.is_empty())
            {
                true => self.abandoned.push(id),
                false => world.disconnect(id),
            }
        }
        let mut calls = std::mem::take(&mut self.calls);
        for call in &mut calls {
            let is_open = |id: u64| self.connections.values().any(|known| *known == id);
            if call.due > world.now && call.sent.is_none_or(|(id, _)| is_open(id)) {
                continue;
            }
            if let Some((id, _)) = call.sent.take() {
                self.abandon(world, id);
                self.coordinators.clear();
            }
            if self.send_one(world, by, call).is_none() {
                self.retry(world, call);
            }
        }
        calls.retain(|call| !skips_wait(world, &call.step));
        self.calls = calls;
    }

    fn retry(&mut self, world: &mut World, call: &mut Call) {
        self.coordinators.clear();
        call.retries += 1;
        call.due = world.now + world.random.below(call.retries.min(10) * 40 * MS);
    }

    /// The request that a step needs next, and the shard for it.
    fn route(&self, world: &mut World, by: &Sender, step: &Step) -> Option<(Step, ShardAddress)> {
        let key = match step {
            Step::Produce(batches) => {
                let leader = world.topics.leader(&batches[0].sent.partition);
                world.topics.stale |= leader.is_none();
                let mut batches = batches.clone();
                batches.retain(|batch| world.topics.leader(&batch.sent.partition) == leader);
                return Some((Step::Produce(batches), leader?));
            }
            Step::Kill(partition) => return Some((step.clone(), world.topics.leader(partition)?)),
            _ => coordinated(step, by),
        };
        Some(match self.coordinators.get(key) {
            Some(place) => (step.clone(), *place),
            None => (Step::Find(key.clone()), world.random_place()),
        })
    }

    fn send_one(&mut self, world: &mut World, by: &Sender, call: &mut Call) -> Option<()> {
        let load = world.plan.transactions?;
        let (step, place) = self.route(world, by, &call.step)?;
        let known = self.connections.get(&place).copied();
        let id = known.or_else(|| world.connect(self.client, place))?;
        self.connections.insert(place, id);
        let is_late = world.is_loaded()
            && may_be_late(&step, by)
            && (world.random.chance(load.late_percent) || skips_wait(world, &step));
        if is_late {
            let mean = world.random.pick(&[4 * world.plan.write, 100 * MS, 500 * MS]);
            world.hold_up(id, mean);
        }
        if world.random.below(1000) < load.crash_permille {
            let node = if world.random.chance(70) { place.node } else { world.random_node() };
            let at = world.now + world.random.around(world.plan.write + 2 * world.plan.network);
            world.crash_at(at, node);
        }
        let question = Question { step, by: by.clone(), is_late };
        let correlation = world.next_correlation;
        world.checks.transactions.asks(&question, correlation, place.node);
        requests::send(world, id, &question);
        if is_late {
            self.abandon(world, id);
        }
        call.sent = Some((id, correlation));
        call.answered_on = None;
        call.due = world.now + world.random.pick(&[SECOND / 2, 2 * SECOND, 15 * SECOND]);
        Some(())
    }

    /// An answer has arrived. Returns its step, if that has ended for good or bad.
    pub fn told(&mut self, world: &mut World, by: &Sender, answer: &Answer) -> Option<Step> {
        let waits = |call: &Call| call.sent.is_some_and(|sent| sent.1 == answer.correlation);
        let at = self.calls.iter().position(waits)?;
        let mut call = self.calls.remove(at);
        call.answered_on = call.sent.take().map(|(connection, _)| connection);
        call.due = 0;
        if !by.is_modern {
            self.infer_delivery(&call, &answer.gain);
        }
        let goes_on = match (&mut call.step, &answer.gain) {
            (Step::Produce(batches), Gain::Stored(stored)) => {
                batches.retain(|batch| !stored.contains(&batch.sent.partition));
                !batches.is_empty()
            }
            (step, Gain::Coordinator(place)) => {
                self.coordinators.insert(coordinated(step, by).clone(), *place);
                true
            }
            // The answer is lost, so the producer asks again.
            _ => world.is_loaded() && world.random.chance(10),
        };
        match answer.verdict {
            Reaction::Done if goes_on => {}
            Reaction::Retry => self.retry(world, &mut call),
            _ => return Some(call.step),
        }
        self.calls.insert(at.min(self.calls.len()), call);
        None
    }

    /// Counts a success for the earlier batches of the same partitions that were refused on the
    /// same connection. librdkafka does that, and speaks version 1 of transactions.
    fn infer_delivery(&mut self, later: &Call, gain: &Gain) {
        let (Step::Produce(taken), Gain::Stored(stored)) = (&later.step, gain) else { return };
        let is_passed = |earlier: &Batch| {
            let SentBatch { partition, first, .. } = earlier.sent;
            stored.contains(&partition)
                && taken
                    .iter()
                    .any(|batch| batch.sent.partition == partition && batch.sent.first > first)
        };
        self.calls.retain_mut(|call| {
            let Step::Produce(batches) = &mut call.step else { return true };
            if call.answered_on == later.answered_on {
                batches.retain(|batch| !is_passed(batch));
            }
            !batches.is_empty()
        });
    }
}

/// Whether a request is an EndTxn below version 2. A new leader can't ask its client to repeat it,
/// so only the close of the connection tells that it is late.
fn is_oldest_end(asked: &Asked) -> bool {
    asked.version < 2
        && matches!(&asked.what, What::Transaction(question)
            if matches!(question.step, Step::End { .. }))
}

/// Whether the protocol promises that a late copy of a request does no harm. In version 1, no
/// broker can tell to which transaction a late TxnOffsetCommit belongs.
fn may_be_late(step: &Step, by: &Sender) -> bool {
    match step {
        Step::Find(_) | Step::Read(_) | Step::Kill(_) => false,
        Step::Init => by.grant.is_some(),
        Step::Stage(_) => by.is_modern,
        _ => true,
    }
}

/// The consumer group or the transactional id whose coordinator a step is for.
fn coordinated<'a>(step: &'a Step, by: &'a Sender) -> &'a String {
    match step {
        Step::Read(source) | Step::Stage(source) => &source.who.group,
        _ => &by.id,
    }
}

/// A planted bug: a batch counts as stored while it is still held up, and the marker overtakes it.
fn skips_wait(world: &World, step: &Step) -> bool {
    world.lie == Lie::MarksTooEarly
        && matches!(step, Step::Produce(batches) if batches[0].sent.first.sequence > 8)
}

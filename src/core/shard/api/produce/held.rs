//! Batches that are held while the node's threads check their records against schemas.
//!
//! A held request blocks the later requests of its connection, so a producer's batches stay in
//! order. Its batches for other topics are queued at once. Once the result of the check (its
//! *verdict*) has come, a batch goes through all other checks, as if it had just arrived. Only the
//! client's right was checked before.
//!
//! Single batches are held. To hold whole requests, a shard would have to look through all topics
//! of each request before it queues any batch, and every producer would pay for that.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;

use super::checks::{Checked, find_topic};
use super::{Produce, ProduceOptions, mirror};
use crate::metadata::Topic;
use crate::shard::boundary::output::Output;
use crate::shard::boundary::request_ids::{RequestContext, RequestId};
use crate::shard::boundary::schemas::{SchemaOutput, SchemaVerdict, UncheckedBatch};
use crate::shard::log::outcome::ProduceOutcome::{self, Refused};
use crate::shard::log::request_queue::{BatchOrder, ProduceAnswer};
use crate::transactions::Fault;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::kafka::produce::{ProducePartition, ProduceRequest};
use hutong_protocol::limits::PRODUCE_DECOMPRESSED_BYTES_MAX;
use hutong_protocol::model::ids::RaftGroupId;
use hutong_protocol::model::time::{Now, Time};

const IS_REGISTRY: ProduceOutcome = Refused(
    ErrorCode::POLICY_VIOLATION,
    "only the built-in schema registry writes to this topic: use its REST API, or 'hutong schema'",
);

/// Clients retry after this code, and know that nothing was written.
const TRY_AGAIN: ErrorCode = ErrorCode::NOT_ENOUGH_REPLICAS;

const UNKNOWN_SCHEMA: ProduceOutcome = Refused(
    TRY_AGAIN,
    "a record names a schema that this node doesn't know, and topic _schemas can't be read now",
);
const TOO_MANY: ProduceOutcome =
    Refused(TRY_AGAIN, "too many batches wait for the check of their schemas: send it again");
const TOO_LATE: ProduceOutcome =
    Refused(TRY_AGAIN, "the check of the schemas took longer than the request's timeout");

/// The Produce requests of a shard with batches that wait for the check of their schemas.
#[derive(Debug, Default)]
pub(crate) struct HeldRequests {
    /// The requests of this turn, which aren't passed to the checking threads yet.
    new: Vec<HeldRequest>,
    /// The requests that wait for the results of their schema checks, by the number of the check.
    checking: BTreeMap<u64, HeldRequest>,
    deadlines: BTreeSet<(Time, u64)>,
    /// The size of each request that the checking threads still have, even if it has timed out.
    /// `bytes` is their sum.
    sizes: BTreeMap<u64, usize>,
    bytes: usize,
    next_number: u64,
}

#[derive(Debug)]
struct HeldRequest {
    origin: BatchOrigin,
    /// The Raft groups that couldn't join the request's transaction, each with the reason.
    refusals: Vec<(RaftGroupId, Fault)>,
    /// The held batches, in the order of the request.
    batches: Vec<HeldBatch>,
}

/// The Produce request of a batch that waits for the check of its schemas.
#[derive(Clone, Debug)]
pub(super) struct BatchOrigin {
    pub request_context: RequestContext,
    pub frame: Bytes,
    /// When the producer is told to try again. With `acks=0` that is never.
    pub deadline: Time,
    /// The request's index in `ProduceState::requests`. With `acks=0` it has none.
    pub slot: Option<usize>,
}

#[derive(Debug)]
struct HeldBatch {
    /// The batch's index in its request.
    part: usize,
    order: BatchOrder,
    unchecked: UncheckedBatch,
}

impl HeldRequests {
    /// When the next held request times out.
    pub(crate) fn next_deadline(&self) -> Option<Time> {
        self.deadlines.first().map(|(deadline, _)| *deadline)
    }
}

impl BatchOrigin {
    /// The id under which the request blocks the later requests of its connection. It isn't the
    /// request's own id, since a request with `acks=0` counts as answered at once.
    fn holder(&self) -> RequestId {
        RequestId { sequence: u64::MAX, ..self.request_context.id }
    }
}

/// Why a producer's batch can't be queued at once in a topic that `is_guarded`: the topic is a
/// mirror, belongs to the schema registry, or has its records checked against schemas.
#[cold]
#[inline(never)]
pub(super) fn guard_of(topic: &Topic) -> ProduceOutcome {
    if topic.config.is_mirror {
        mirror::IS_MIRROR
    } else if topic.is_registry() {
        IS_REGISTRY
    } else {
        ProduceOutcome::Unchecked
    }
}

impl Produce<'_> {
    /// Sets a batch aside for the check of its schemas, which [`guard_of`] has asked for.
    #[cold]
    #[inline(never)]
    pub(super) fn hold(
        &mut self,
        origin: &BatchOrigin,
        request: &ProduceRequest<'_>,
        part: usize,
        partition: &ProducePartition<'_>,
        order: BatchOrder,
    ) {
        let topic = self.topic_of(request, partition).expect("it has asked for the check");
        let bytes = origin.frame.slice(partition.records.clone().unwrap_or_default());
        let unchecked = UncheckedBatch { bytes, checks: topic.config.schemas.checks(&topic.name) };
        let batch = HeldBatch { part, order, unchecked };
        self.state.has_waiters = true;
        self.connections.hold(origin.holder());
        let new = &mut self.state.held.new;
        match new
            .last_mut()
            .filter(|held| held.origin.request_context.id == origin.request_context.id)
        {
            Some(held) => held.batches.push(batch),
            None => new.push(HeldRequest {
                origin: origin.clone(),
                refusals: self.refusals.to_vec(),
                batches: vec![batch],
            }),
        }
    }

    /// Passes this turn's requests to the threads that check schemas. Those that would bring the
    /// bytes being checked above `bytes_max` are refused.
    pub(crate) fn hand_over_held(&mut self, bytes_max: usize, outputs: &mut VecDeque<Output>) {
        for request in std::mem::take(&mut self.state.held.new) {
            let held = &mut self.state.held;
            let bytes = held.bytes + request.origin.frame.len();
            if bytes > bytes_max && held.bytes > 0 {
                self.refuse_held(&request, TOO_MANY);
                continue;
            }
            let number = held.next_number;
            let batches = request.batches.iter().map(|batch| batch.unchecked.clone()).collect();
            outputs.push_back(Output::Schemas(Box::new(SchemaOutput::Check { number, batches })));
            held.next_number += 1;
            held.bytes = bytes;
            held.sizes.insert(number, request.origin.frame.len());
            held.deadlines.insert((request.origin.deadline, number));
            held.checking.insert(number, request);
        }
    }

    /// Refuses the held requests whose deadlines have passed. Returns whether others still wait.
    pub(crate) fn expire_held(&mut self, now: Time) -> bool {
        while self.state.held.next_deadline().is_some_and(|deadline| deadline <= now) {
            let all = &mut self.state.held;
            let expired =
                all.deadlines.pop_first().and_then(|(_, number)| all.checking.remove(&number));
            self.refuse_held(&expired.expect("each deadline has its request"), TOO_LATE);
        }
        !self.state.held.checking.is_empty()
    }

    /// Queues or refuses the batches of a request whose check is done. A shard that doesn't serve
    /// any more refuses them all.
    pub(crate) fn on_verdicts(
        &mut self,
        now: Now,
        number: u64,
        verdicts: Vec<SchemaVerdict>,
        is_serving: bool,
    ) {
        let all = &mut self.state.held;
        all.bytes -= all.sizes.remove(&number).expect("a check has one result");
        let Some(held) = all.checking.remove(&number) else { return };
        assert_eq!(verdicts.len(), held.batches.len(), "each batch has a verdict");
        let HeldRequest { origin, refusals, batches } = &held;
        all.deadlines.remove(&(origin.deadline, number));
        let (request, partitions) = parts_of(origin);
        // A producer that has disconnected may have sent this batch and later ones on a new
        // connection, so this copy is dropped.
        let has_hung_up =
            origin.slot.is_some() && !self.connections.is_open(origin.request_context.connection());
        if !is_serving || has_hung_up {
            return self.refuse_held(&held, ProduceOutcome::Elsewhere);
        } else if origin.deadline <= now.time {
            return self.refuse_held(&held, TOO_LATE);
        }
        self.connections.release(origin.holder());
        let mut produce = Produce {
            catalog: self.catalog,
            cluster: self.cluster,
            groups: self.groups,
            connections: self.connections,
            sessions: self.sessions,
            state: self.state,
            refusals,
        };
        // With `acks=0` this value is meaningless, but `enqueue` ignores it then.
        let wait_ms = origin.deadline.since(now.time).as_millis() as u32;
        let mut resumed = Resumed {
            origin,
            request: &request,
            wanted: ProduceOptions { acks: request.acks, wait_ms },
            bytes_left: PRODUCE_DECOMPRESSED_BYTES_MAX,
        };
        for (batch, verdict) in batches.iter().zip(verdicts) {
            let partition = &partitions[batch.part];
            if let Err(outcome) = produce.resume(now, &mut resumed, batch, partition, verdict) {
                produce.fail_held(origin, batch.part, outcome);
            }
        }
    }

    fn resume(
        &mut self,
        now: Now,
        Resumed { origin, request, wanted, bytes_left }: &mut Resumed<'_>,
        batch: &HeldBatch,
        partition: &ProducePartition<'_>,
        verdict: SchemaVerdict,
    ) -> Result<(), ProduceOutcome> {
        let BatchOrigin { request_context: RequestContext { id, header }, frame, slot, .. } =
            origin;
        let guarded = self.topic_of(request, partition).filter(|topic| topic.config.is_guarded);
        match guarded.map(guard_of) {
            None | Some(ProduceOutcome::Unchecked) => {}
            Some(refusal) => return Err(refusal),
        }
        let checks = guarded.map(|topic| topic.config.schemas.checks(&topic.name));
        match verdict {
            // The topic no longer has its records checked, or was deleted, so the verdict is
            // ignored.
            _ if checks.is_none() => {}
            _ if checks.as_ref() != Some(&batch.unchecked.checks) => {
                self.hold(origin, request, batch.part, partition, batch.order);
                return Ok(());
            }
            SchemaVerdict::Passed => {}
            SchemaVerdict::Mismatch { index, why } => {
                if let Some(slot) = slot {
                    let mismatches = &mut self.state.requests[*slot].mismatches;
                    mismatches.get_or_insert_default().insert(batch.part, why);
                }
                return Err(ProduceOutcome::Mismatch { index });
            }
            SchemaVerdict::Unreadable(error) => return Err(ProduceOutcome::BadBatch(error)),
            SchemaVerdict::Unknown => return Err(UNKNOWN_SCHEMA),
        }
        let check = match (request.transactional, request.by_id) {
            (false, false) => Self::check::<false, false, false, true>,
            (false, true) => Self::check::<false, true, false, true>,
            (true, false) => Self::check::<true, false, false, true>,
            (true, true) => Self::check::<true, true, false, true>,
        };
        let (topic, checked) =
            check(self, now.wallclock, header, request, frame, partition, bytes_left)?;
        let records = partition.records.clone().unwrap_or_default();
        self.count_write(*id, header, frame, &topic.id, records.len());
        let answer = slot.map_or(ProduceAnswer::None, |request| ProduceAnswer::Multi {
            request,
            part: batch.part,
            connection: id.connection,
        });
        let checked = Checked { order: batch.order, ..checked };
        self.enqueue(now.time, *wanted, frame, records, checked, answer);
        Ok(())
    }

    /// Refuses all held batches of a request with an error after which producers retry.
    fn refuse_held(&mut self, held: &HeldRequest, outcome: ProduceOutcome) {
        self.connections.release(held.origin.holder());
        for batch in &held.batches {
            self.fail_held(&held.origin, batch.part, outcome);
        }
    }

    fn fail_held(&mut self, origin: &BatchOrigin, part: usize, outcome: ProduceOutcome) {
        self.note_failure(Some(origin.request_context.connection()), &outcome);
        match origin.slot {
            Some(slot) => self.complete_part(slot, part, outcome),
            // No response could have the error, so the connection is closed, as Kafka does.
            None => self.connections.close(origin.request_context.connection()),
        }
    }
}

impl<'a> Produce<'a> {
    fn topic_of(
        &mut self,
        request: &ProduceRequest<'_>,
        partition: &ProducePartition<'_>,
    ) -> Option<&'a Topic> {
        find_topic(self.catalog, request.by_id, partition, &mut self.state.last_topic)
    }
}

/// The state that the batches of a request share when they continue after the check of their
/// schemas.
struct Resumed<'a> {
    origin: &'a BatchOrigin,
    request: &'a ProduceRequest<'a>,
    wanted: ProduceOptions,
    /// How many bytes may still be decompressed.
    bytes_left: u64,
}

/// Decodes a held request again.
fn parts_of(origin: &BatchOrigin) -> (ProduceRequest<'_>, Vec<ProducePartition<'_>>) {
    let request = ProduceRequest::decode(&origin.request_context.header, &origin.frame);
    let request = request.expect("it was decoded before");
    (request, request.partitions().map_while(Result::ok).collect())
}

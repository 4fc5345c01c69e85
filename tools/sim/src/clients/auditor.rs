//! Writes a record to every partition and then fetches its whole content, after all other clients
//! have stopped writing.

use std::collections::VecDeque;

use crate::base::{MS, PartitionId};
use crate::clients::behaviour::{Behaviour, Link, Next};
use crate::clients::requests::{Fetch, Produce, list_offsets};
use crate::kafka::{Batch, EARLIEST, Fetched, LATEST, RecordId, Reply, SentBatch, wire};
use crate::machine::Host;
use crate::world::World;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::kafka::record_batch::BatchProducer;

/// The first auditor's number as a producer.
const PRODUCER: u32 = 1_000_000;
const FETCH: Fetch =
    Fetch { version: 12, wait_ms: 500, bytes_max: 1 << 20, committed: false, rack: "" };

/// An auditor.
#[derive(Debug, Default)]
pub struct Auditor {
    /// The partitions that it still has to check. `None` before it has started.
    todo: Option<VecDeque<PartitionId>>,
    audit: Option<Audit>,
    /// Its number as a producer.
    number: u32,
    next_sequence: u64,
}

#[derive(Debug, Default)]
struct Audit {
    partition: PartitionId,
    /// The offset of its acknowledged record.
    wrote: Option<i64>,
    log_start: Option<i64>,
    end: Option<i64>,
    records: Vec<Fetched>,
}

impl Auditor {
    /// An auditor that hasn't started yet.
    pub fn new(round: u32) -> Auditor {
        Auditor { number: PRODUCER + round, ..Auditor::default() }
    }
}

impl Behaviour for Auditor {
    fn step(&mut self, world: &mut World, link: &mut Link) -> Next {
        let again = Ok(Some(MS));
        if link.is_waiting(world) {
            return again;
        }
        let todo = self.todo.get_or_insert_with(|| world.topics.partitions().collect());
        if self.audit.is_none() {
            self.audit = todo.pop_front().map(|partition| Audit { partition, ..Audit::default() });
        }
        let Some(audit @ &Audit { partition, .. }) = self.audit.as_ref() else { return Ok(None) };
        if world.topics.leader(&partition).is_none() {
            link.hang_up(world);
        }
        let Some(id) = link.follow_leader(world, &partition) else { return Ok(Some(100 * MS)) };
        match (audit.log_start, audit.end) {
            _ if audit.wrote.is_none() => {
                let first = RecordId { producer: self.number, sequence: self.next_sequence };
                self.next_sequence += 1;
                let records = wire::batch(first, 1, 0, world.timestamp(0), BatchProducer::NONE);
                let sent = SentBatch { partition, first, count: 1 };
                Produce::DURABLE.send(world, id, &[Batch { sent, records }]);
            }
            (None, _) => list_offsets(world, id, &[partition], EARLIEST, false),
            (_, None) => list_offsets(world, id, &[partition], LATEST, false),
            (Some(log_start), Some(end)) => {
                let next = audit.records.last().map_or(log_start, |last| last.offset + 1);
                if next < end {
                    FETCH.send(world, id, &[(partition, next)], None);
                } else {
                    world.checks.audited(partition, log_start, end, &audit.records)?;
                    self.audit = None;
                }
            }
        }
        again
    }

    fn told(&mut self, world: &mut World, reply: Reply) {
        let Some(audit) = &mut self.audit else { return };
        match reply {
            Reply::Produce(outcomes) => {
                let taken = outcomes.first().filter(|(_, code, _)| code.is_none());
                audit.wrote = taken.map(|(_, _, offset)| *offset);
            }
            Reply::ListOffsets(listed, timestamp) => {
                let found =
                    listed.first().filter(|(_, code, _)| code.is_none()).map(|(_, _, at)| *at);
                match timestamp {
                    EARLIEST => audit.log_start = found,
                    // A leader with a slow disk may show a record later than it acknowledges it.
                    // Then the auditor asks again.
                    _ => audit.end = found.filter(|end| Some(*end) > audit.wrote),
                }
            }
            Reply::Fetch(next, parts) => {
                let code = next.first().map_or(ErrorCode::NONE, |(_, code, _)| *code);
                let is_damaged = code == ErrorCode::KAFKA_STORAGE_ERROR;
                if is_damaged && world.hosts.iter().any(Host::is_damaged) {
                    // The leader reports the damage, and returns no other data. In a cluster, other
                    // nodes have the records.
                    if !world.is_cluster() {
                        self.audit = None;
                    }
                    return;
                }
                if code == ErrorCode::OFFSET_OUT_OF_RANGE {
                    // Retention has deleted old records in the meantime.
                    audit.log_start = None;
                    audit.end = None;
                    audit.records.clear();
                }
                for part in parts {
                    let wanted = part.records.into_iter();
                    audit.records.extend(wanted.filter(|fetched| fetched.offset >= part.from));
                }
            }
            _ => {}
        }
    }

    fn is_done(&self) -> bool {
        self.todo.as_ref().is_some_and(VecDeque::is_empty) && self.audit.is_none()
    }
}

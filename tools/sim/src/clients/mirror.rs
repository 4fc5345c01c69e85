//! The clients of a mirror topic. Its owner creates it, makes up the log of its source, tries to
//! produce, and may promote it. Each mirror copies that log.

use std::collections::VecDeque;

use bytes::Bytes;

use crate::base::{MS, PartitionId, SECOND};
use crate::clients::behaviour::{Behaviour, Link, Next};
use crate::clients::requests::{TOPIC, alter, create_topic, list_offsets, produce_request};
use crate::kafka::shares::headers;
use crate::kafka::{
    Batch, Keyed, LATEST, Policies, Policy, RecordId, Reply, SentBatch, What, wire,
};
use crate::world::World;
use hutong_protocol::kafka::compact::retain;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::kafka::mirror::{CopiedRange, FROM_BYTES, MIRROR_ACKS};
use hutong_protocol::kafka::record_batch::{
    BatchProducer, NewRecord, build_full_batch, build_timed_batch, set_base_offset_and_epoch,
};
use hutong_protocol::model::MIRROR_SOURCE;

const TIMEOUT: u64 = 3 * SECOND;

fn send(world: &mut World, connection: u64, partition: PartitionId, acks: i16, records: Bytes) {
    let sent = SentBatch { partition, first: RecordId::default(), count: 0 };
    let request = produce_request(world.topics.name(&partition), &[Batch { sent, records }]);
    let request = request.with_acks(acks).with_timeout_ms((TIMEOUT / MS) as i32);
    world.ask(connection, 13, What::Mirror { partition, acks }, Some(TIMEOUT), &request);
}

/// The owner of the topic.
#[derive(Debug, Default)]
pub struct Owner {
    /// Its topic, and when it has asked for it.
    topic: Option<(String, u64)>,
    promotes_at: u64,
}

impl Owner {
    fn create(&mut self, world: &mut World, link: &mut Link) {
        let Some(id) = link.roam(world, 50) else { return };
        let name = format!("mirror-{}", world.topics.by_name.len());
        let may_compact = !world.plan.settling.has_large_runs && world.random.chance(60);
        let settings = [
            (MIRROR_SOURCE, "made up"),
            ("cleanup.policy", if may_compact { "compact" } else { "delete" }),
            // This retention must delete nothing while the topic is mirrored. The promotion turns
            // it off.
            ("retention.ms", "1000"),
            ("delete.retention.ms", "3000"),
            ("segment.ms", "1000"),
        ];
        let settings = settings.map(|(name, value)| (name, value.to_owned()));
        let topic = create_topic(world, id, &name, 1, &settings, (TIMEOUT / MS) as i32);
        topic.policies = Policies::new(Policy { compacts: may_compact, ..Policy::default() });
        topic.keyed = Some(Keyed { delete_retention_ms: 3000, min_lag_ms: 0, has_deadline: false });
        self.topic = Some((name, world.now));
        self.promotes_at = world.plan.faults_for / 2 + world.random.below(world.plan.faults_for);
    }
}

/// Adds a copied range with gaps between its batches, within them and behind them.
fn make_up(world: &mut World) -> Result<(), String> {
    let timestamp = world.timestamp(0);
    let is_large = world.plan.settling.has_large_runs;
    let source = &mut world.checks.mirror;
    let random = &mut world.random;
    let from = source.copied_ranges.last_key_value().map_or(0, |(_, (_, end))| *end);
    let mut copied_range = CopiedRange::new(from, 0);
    let mut next = from;
    for _ in 0..random.below(4) {
        let keys = Vec::from_iter((0..random.between(1, 5)).map(|_| {
            let key = random.below(40) as u32;
            (key.to_be_bytes(), headers(key, timestamp, random))
        }));
        let value = next.to_be_bytes().repeat(if is_large { 1000 } else { 2 });
        let records = keys.iter().map(|(key, headers)| {
            let value = random.chance(80).then_some(&value[..]);
            (NewRecord { key: Some(key), value, timestamp_delta_ms: 0 }, &headers[..])
        });
        let mut whole =
            build_full_batch(records, timestamp, BatchProducer::NONE, 0).expect("no codec");
        let mut batch = Vec::new();
        next += random.pick(&[0, 0, 1, 20]);
        set_base_offset_and_epoch(&mut whole, next, 40);
        next += keys.len() as i64;
        retain(&whole, &mut Vec::new(), &mut batch, |record| {
            record.offset + 1 == next || random.chance(80)
        });
        copied_range.add(&batch);
    }
    if next == from || random.chance(30) {
        next += random.pick(&[1, 1, 9]);
        copied_range.add_marker(next - 1, timestamp);
    }
    let bytes = copied_range.finish();
    source
        .records
        .extend(wire::stored(&bytes[FROM_BYTES..])?.iter().map(|record| (record.offset, *record)));
    source.copied_ranges.insert(from, (bytes, next));
    Ok(())
}

impl Behaviour for Owner {
    fn step(&mut self, world: &mut World, link: &mut Link) -> Next {
        let again = Ok(world.is_loaded().then(|| world.random.around(200 * MS)));
        if !world.is_loaded() || link.is_waiting(world) {
            return again;
        }
        let topic = self.topic.as_ref().map(|(name, _)| &world.topics.by_name[name]);
        let Some((name, partition)) =
            topic.and_then(|topic| Some((topic.name.clone(), (topic.id?, 0))))
        else {
            if self.topic.as_ref().is_none_or(|(_, since)| since + 2 * TIMEOUT < world.now) {
                self.create(world, link);
            }
            return again;
        };
        world.checks.mirror.partition = Some(partition);
        make_up(world)?;
        let Some(id) = link.follow_leader(world, &partition) else { return again };
        if world.now > self.promotes_at && world.random.chance(10) {
            world.checks.mirror.may_be_promoted = true;
            let request = alter(TOPIC, &name, &[(MIRROR_SOURCE, ""), ("retention.ms", "-1")]);
            world.ask(id, 1, What::Promote, None, &request);
        } else if world.random.chance(20) {
            let producer = BatchProducer { id: world.now as i64, epoch: 0, base_sequence: 0 };
            // A share group that filters expects a header with each even key.
            let record =
                NewRecord { key: Some(&[1; 4]), value: Some(b"own"), timestamp_delta_ms: 0 };
            let batch = build_timed_batch(&[record], world.timestamp(0), producer);
            send(world, id, partition, -1, batch.into());
        }
        again
    }
}

/// A mirror. It compares no records, so only the broker keeps it from a wrong place.
#[derive(Debug, Default)]
pub struct Mirror {
    /// Where it takes the copy to end.
    end: Option<i64>,
    /// The ends of the copied ranges that are under way.
    sent: VecDeque<i64>,
}

impl Behaviour for Mirror {
    fn step(&mut self, world: &mut World, link: &mut Link) -> Next {
        let again = Ok(world.is_loaded().then(|| world.random.around(250 * MS)));
        let is_ready = world.is_loaded() && !link.is_waiting(world);
        let Some(partition) = world.checks.mirror.partition.filter(|_| is_ready) else {
            return again;
        };
        let Some(id) = link.follow_leader(world, &partition) else { return again };
        self.sent.clear();
        let Some(end) = self.end else {
            list_offsets(world, id, &[partition], LATEST, false);
            return again;
        };
        let next = world
            .checks
            .mirror
            .copied_ranges
            .range(end..)
            .map(|(_, copied_range)| copied_range.clone());
        let mut next = Vec::from_iter(next.take(4));
        if world.random.chance(5) {
            next.reverse();
        }
        if world.random.chance(2) {
            let start = world.random.below(end as u64 / 2 + 1) as i64;
            world.checks.visibility.deletes(partition, start);
            next.push((CopiedRange::new(start, 0).finish(), start));
        }
        for (copied_range, end) in next {
            self.sent.push_back(end);
            send(world, id, partition, MIRROR_ACKS, copied_range);
        }
        again
    }

    fn told(&mut self, world: &mut World, reply: Reply) {
        match (reply, self.sent.pop_front()) {
            (Reply::ListOffsets(listed, _), _) => {
                self.end = listed
                    .first()
                    .filter(|(_, code, _)| code.is_none())
                    .map(|(_, _, offset)| *offset);
            }
            (Reply::Told { code: ErrorCode::NONE }, Some(end)) => {
                let source = &mut world.checks.mirror;
                source.acknowledged_end = source.acknowledged_end.max(end);
                world.report.mirror.copied_ranges += 1;
                self.end = self.end.map(|known| known.max(end));
            }
            _ => self.end = None,
        }
    }
}

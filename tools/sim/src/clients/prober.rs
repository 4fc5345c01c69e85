//! Writes a record to one partition after the other, and insists where progress is promised. After
//! each failure it asks the next node for the leaders. `checkers/service` judges how long it takes.

use kafka_protocol::messages::MetadataRequest;

use crate::base::{MS, PartitionId, Place, SECOND};
use crate::clients::behaviour::{Behaviour, Link, Next};
use crate::clients::requests::{Produce, lone_record};
use crate::kafka::{RecordId, Reply, What};
use crate::world::World;
use hutong_protocol::model::ids::RaftGroupId;

/// Its number as a producer.
const PRODUCER: u32 = 900_000;
/// How long it waits for a response.
const PATIENCE: u64 = 2 * SECOND;

/// The client that probes.
#[derive(Debug, Default)]
pub struct Prober {
    /// The partition that it writes to, and since when.
    target: Option<(PartitionId, u64)>,
    /// Whether it has tried the leader that it knows.
    has_tried: bool,
    /// The node that it has last asked for the leaders.
    informant: usize,
    sent_at: u64,
    sequence: u64,
}

fn owes_progress(world: &mut World, partition: &PartitionId) -> bool {
    let group = world.checks.consensus.group_of(partition).map(RaftGroupId);
    world.topics.is_live(&partition.0)
        && group.is_some_and(|group| world.copies_at_rest(group) > 0)
        && world.checker().owes_progress(partition)
}

impl Behaviour for Prober {
    fn step(&mut self, world: &mut World, link: &mut Link) -> Next {
        if !world.is_loaded() {
            return Ok(None);
        }
        let again = Ok(Some(150 * MS));
        self.target.take_if(|(partition, _)| !owes_progress(world, partition));
        if let Some((partition, since)) = &self.target {
            world.checker().check_progress(partition, *since)?;
        }
        if link.waits_until(world, self.sent_at + PATIENCE) {
            return again;
        }
        let all = Vec::from_iter(world.topics.partitions());
        if all.is_empty() {
            return again;
        }
        let (partition, _) = *self.target.get_or_insert((world.random.pick(&all), world.now));
        (self.sent_at, self.has_tried) = (world.now, !self.has_tried);
        if !self.has_tried {
            self.informant = (self.informant + 1) % world.hosts.len();
            if let Some(id) = link.follow(world, Place { node: self.informant, shard: 0 }) {
                let request = MetadataRequest::default().with_topics(None);
                world.ask(id, 12, What::Metadata, Some(0), &request);
            }
        } else if let Some(id) = link.follow_leader(world, &partition) {
            self.sequence += 1;
            let record = RecordId { producer: PRODUCER, sequence: self.sequence };
            let batch = lone_record(world, partition, record);
            Produce::DURABLE.send(world, id, &[batch]);
        }
        again
    }

    fn told(&mut self, world: &mut World, reply: Reply) {
        if matches!(reply, Reply::Produce(outcomes) if outcomes[0].1.is_none()) {
            (self.target, self.has_tried) = (None, false);
            world.report.lasting.probes += u64::from(world.has_links_down());
        }
    }
}

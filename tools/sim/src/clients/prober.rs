//! A client that writes a record to one partition after the other, and keeps retrying where the
//! cluster must make progress. After each failure it asks the next node for the leaders.
//! `checkers/service` checks how long a write takes.

use kafka_protocol::messages::MetadataRequest;

use crate::base::{MS, PartitionId, SECOND, ShardAddress};
use crate::clients::behaviour::{Behaviour, Link, Next};
use crate::clients::requests::{Produce, lone_record};
use crate::kafka::{RecordId, Reply, What};
use crate::world::World;
use hutong_protocol::model::ids::RaftGroupId;

/// The number by which the checkers know this client's records.
const PRODUCER: u32 = 900_000;
/// How long the client waits for a response, in nanoseconds.
const RESPONSE_TIMEOUT: u64 = 2 * SECOND;

/// The client that checks whether partitions accept records during lasting faults.
#[derive(Debug, Default)]
pub struct Prober {
    /// The partition that the client is trying to write to.
    target: Option<Target>,
    /// Whether the client has tried the leader that it knows, so that it must refresh its metadata
    /// next.
    has_tried: bool,
    /// The node that the client last asked for the leaders.
    informant: usize,
    sent_at: u64,
    sequence: u64,
}

/// A partition that hasn't accepted the client's record yet.
#[derive(Clone, Copy, Debug)]
struct Target {
    partition: PartitionId,
    /// The time of the first attempt to write to the partition.
    since: u64,
}

fn owes_progress(world: &mut World, partition: &PartitionId) -> bool {
    let group = world.checks.consensus.group_of(partition).map(RaftGroupId);
    world.topics.is_live(&partition.0)
        && !world.checks.trash.was_hidden(&partition.0, world.now.saturating_sub(SECOND))
        && group.is_some_and(|group| world.plan.lasting.removals || world.copies_at_rest(group) > 0)
        && world.checker().owes_progress(partition)
}

impl Behaviour for Prober {
    fn step(&mut self, world: &mut World, link: &mut Link) -> Next {
        if !world.is_loaded() {
            return Ok(None);
        }
        let again = Ok(Some(150 * MS));
        self.target.take_if(|target| !owes_progress(world, &target.partition));
        if let Some(Target { partition, since }) = &self.target {
            world.checker().check_progress(partition, *since)?;
        }
        if link.waits_until(world, self.sent_at + RESPONSE_TIMEOUT) {
            return again;
        }
        let all = Vec::from_iter(world.topics.partitions());
        if all.is_empty() {
            return again;
        }
        let next = Target { partition: world.random.pick(&all), since: world.now };
        let partition = self.target.get_or_insert(next).partition;
        self.sent_at = world.now;
        self.has_tried = !self.has_tried;
        if !self.has_tried {
            self.informant = (self.informant + 1) % world.hosts.len();
            if let Some(id) = link.follow(world, ShardAddress { node: self.informant, shard: 0 }) {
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
            self.target = None;
            self.has_tried = false;
            world.report.lasting.probes += u64::from(world.has_links_down());
        }
    }
}

//! Moves partitions to other Raft groups, and cancels some of the moves. It also turns the uploads
//! of tiered topics off and on, since a move then has to tell which records were in the bucket.

use kafka_protocol::messages::alter_partition_reassignments_request::{
    ReassignablePartition, ReassignableTopic,
};
use kafka_protocol::messages::{AlterPartitionReassignmentsRequest, BrokerId};

use crate::base::{MS, Random, SECOND};
use crate::checkers::packs::Packs;
use crate::clients::behaviour::{Behaviour, Link, Next};
use crate::clients::requests::{TOPIC, alter};
use crate::kafka::{What, text};
use crate::world::World;
use hutong_core::metadata::Catalog;
use hutong_protocol::kafka::move_fields::MoveGoal;
use hutong_protocol::model::ids::{CATALOG_GROUP, RaftGroupId, ShardId, broker_id};

/// How long the client waits for a response, in nanoseconds.
const RESPONSE_TIMEOUT: u64 = 2 * SECOND;
/// Now and then the client pauses for this long, since the balancer only acts while nothing moves.
const REST: u64 = 8 * SECOND;
/// The client begins no move while this many are unfinished, so that most of them end.
const UNFINISHED_MAX: usize = 4;

/// The operator who moves partitions.
#[derive(Debug)]
pub struct Mover {
    /// The mean time between two requests.
    every: u64,
    sent_at: u64,
}

impl Mover {
    pub fn new(random: &mut Random) -> Mover {
        Mover { every: random.pick(&[200 * MS, SECOND, 3 * SECOND]), sent_at: 0 }
    }
}

/// Chooses a partition, and what is asked for it. Returns its topic's name, too.
fn choose(
    catalog: &Catalog,
    packs: &Packs,
    random: &mut Random,
) -> Option<(String, ReassignablePartition)> {
    let moving = Vec::from_iter(catalog.moves().map(|moving| moving.from));
    if !moving.is_empty() && random.chance(8) {
        let (topic, number) = catalog.live_partition(random.pick(&moving))?;
        let cancel = ReassignablePartition::default().with_partition_index(number);
        return Some((topic.name.to_string(), cancel.with_replicas(None)));
    }
    let all =
        catalog.live_topics().flat_map(|topic| &topic.partitions).map(|placement| placement.key);
    let all = Vec::from_iter(all);
    if all.is_empty() || moving.len() >= UNFINISHED_MAX {
        return None;
    }
    // Only the copy of a long history is uploaded before its move ends.
    let longest = all.iter().copied().max_by_key(|key| packs.end(*key));
    let longest = longest.filter(|key| packs.end(*key).0 > 0 && random.chance(40));
    let key = longest.unwrap_or_else(|| random.pick(&all));
    let (topic, number) = catalog.live_partition(key)?;
    let own = catalog.placement(key)?.group;
    // A run counts on the usual number of replicas when it takes nodes away.
    let layout = catalog.layout();
    let copies = layout.count_members().min(3);
    let is_other = |group: &RaftGroupId| {
        ![own, CATALOG_GROUP].contains(group) && layout.holders(*group).len() >= copies
    };
    let others = Vec::from_iter(layout.group_ids().filter(is_other));
    let asked = if others.is_empty() || random.chance(10) {
        let mut nodes = Vec::from_iter(layout.nodes.keys().filter(|node| layout.is_member(**node)));
        nodes.sort_by_cached_key(|_| random.next());
        let brokers =
            nodes.get(..copies)?.iter().map(|node| BrokerId(broker_id(**node, ShardId(0))));
        let asked = ReassignablePartition::default().with_partition_index(number);
        asked.with_replicas(Some(brokers.collect()))
    } else {
        MoveGoal::Planned(random.pick(&others)).for_partition(number)
    };
    Some((topic.name.to_string(), asked))
}

/// Chooses a tiered topic, and a value for its `remote.log.copy.disable`.
fn choose_uploads(catalog: &Catalog, random: &mut Random) -> Option<(String, bool)> {
    let tiered = Vec::from_iter(catalog.live_topics().filter(|topic| topic.config.tiering.is_on));
    if tiered.is_empty() || !random.chance(12) {
        return None;
    }
    Some((random.pick(&tiered).name.to_string(), random.chance(35)))
}

impl Behaviour for Mover {
    fn step(&mut self, world: &mut World, link: &mut Link) -> Next {
        if !world.is_loaded() {
            return Ok(None);
        }
        let rests = world.plan.moves_leaders && world.random.chance(15);
        let again = Ok(Some(if rests { REST } else { world.random.around(self.every) }));
        if link.waits_until(world, self.sent_at + RESPONSE_TIMEOUT) {
            return again;
        }
        let catalog = world.checks.consensus.placement.catalog();
        if let Some((name, is_off)) =
            catalog.and_then(|catalog| choose_uploads(catalog, &mut world.random))
        {
            let Some(connection) = link.roam(world, 20) else { return again };
            let request = alter(TOPIC, &name, &[("remote.log.copy.disable", &is_off.to_string())]);
            world.ask(connection, 1, What::Reassign, None, &request);
            self.sent_at = world.now;
        } else if let Some((name, partition)) =
            catalog.and_then(|catalog| choose(catalog, &world.checks.packs, &mut world.random))
            && let Some(connection) = link.roam(world, 20)
        {
            let topic = ReassignableTopic::default().with_name(text(&name).into());
            let request = AlterPartitionReassignmentsRequest::default()
                .with_timeout_ms((RESPONSE_TIMEOUT / MS) as i32)
                .with_topics(vec![topic.with_partitions(vec![partition])]);
            world.ask(connection, 1, What::Reassign, None, &request);
            self.sent_at = world.now;
        }
        again
    }
}

//! Removals that last: the copies of a leaving node's groups take tens of seconds, and the node is
//! restarted at any stage.

use crate::base::{Event, Fault, Lie, MS, SECOND, ShardAddress};
use crate::run::Run;
use hutong_core::shard::output::Output;
use hutong_protocol::model::ids::CATALOG_GROUP;

/// How often the stage of a removal is looked at.
const PERIOD: u64 = 20 * MS;

/// The state of the faults of removals.
#[derive(Debug, Default)]
pub struct Removals {
    /// The stage that was last seen: the layout's epoch, plus all changes of members so far.
    stage: u64,
    held: Vec<Held>,
}

/// The creation of a group's new replica, which stands for a long copy.
#[derive(Debug)]
struct Held {
    place: ShardAddress,
    life: u64,
    until: u64,
    output: Output,
}

impl Run {
    /// Holds the creation of a replica back during a removal, by chance. Returns any other output.
    pub fn hold_copy(&mut self, place: ShardAddress, output: Output) -> Option<Output> {
        let world = &mut self.world;
        let is_copy = matches!(&output, Output::CreateGroup { group, .. }
            if group.0 > 0 && world.checks.majority.members_of(*group).is_some());
        let last = world.plan.faults_for - 5 * PERIOD;
        if !is_copy || !world.plan.lasting.removals || world.now >= last {
            return Some(output);
        }
        let is_removal = !world.leaving_nodes().is_empty();
        let percent = match &output {
            // This bug only shows while a node has handed over all but its only replicas, and
            // the first shard runs none of those.
            Output::CreateGroup { group, .. } if world.lie == Lie::TakesCatalogFromLeaver => {
                let is_single = world.layout().holders(*group).len() == 1;
                if is_single && place.shard > 0 { 100 } else { 0 }
            }
            _ => 40,
        };
        if !is_removal || !world.random.chance(percent) {
            return Some(output);
        }
        let until = last.min(world.now + world.random.between(25, 45) * SECOND);
        self.removals.held.push(Held { place, life: world.hosts[place.node].life, until, output });
        None
    }

    /// Lets the copies go on that have waited enough, and may restart a leaving node whose removal
    /// has reached another stage.
    pub fn disturb_removal(&mut self) -> Result<(), String> {
        let world = &mut self.world;
        let removals = &mut self.removals;
        world.events.push(world.now + PERIOD, Event::Fault(Fault::Removal));
        let layout = world.layout();
        let leaving = world.leaving_nodes();
        let members = layout.group_ids().filter_map(|id| world.checks.majority.members_of(id));
        let stage = layout.epoch + members.map(|members| members.version).sum::<u64>();
        let is_new_stage = std::mem::replace(&mut removals.stage, stage) != stage;
        let now = world.now;
        for held in removals.held.extract_if(.., |held| held.until <= now) {
            if world.lives(held.place.node, held.life) {
                world.carry_to_disk(held.place, held.output)?;
            }
        }
        if world.lie == Lie::TakesCatalogFromLeaver {
            return self.restart_leaver_without_catalog();
        }
        if !is_new_stage || leaving.is_empty() || !world.random.chance(25) {
            return Ok(());
        }
        let node = world.random.pick(&leaving).0 as usize;
        if world.hosts[node].is_up() && world.random.chance(50) {
            world.stop(node);
            return Ok(());
        }
        self.crash(node)
    }

    /// Restarts a leaving node that has deleted the catalog, and still serves other groups. No
    /// other node is restarted, since each restart puts off the deadline for taking records.
    fn restart_leaver_without_catalog(&mut self) -> Result<(), String> {
        let mut leaving = self.world.leaving_nodes().into_iter().map(|node| node.0 as usize);
        let found = leaving.find(|node| {
            let host = &self.world.hosts[*node];
            host.is_ready()
                && host.held(CATALOG_GROUP).is_none()
                && host.replicas().any(|group| group.log.is_serving())
        });
        found.map_or(Ok(()), |node| self.crash(node))
    }
}

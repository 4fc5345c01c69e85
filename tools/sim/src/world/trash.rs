//! Follows the commands that purge topics. Nodes do that by themselves, so the clients and the
//! checks must learn from the catalog that the records may vanish.

use crate::base::ShardAddress;
use crate::checkers::placement::Removal;
use crate::world::World;
use hutong_core::metadata::TrashChange;

impl World {
    /// Checks the commands that were committed in a shard's turn, and then the shard's own trash.
    pub fn follow_trash(&mut self, place: ShardAddress) -> Result<(), String> {
        let removals = std::mem::take(&mut self.checks.consensus.placement.removals);
        if !self.checks.trash.is_on {
            return Ok(());
        }
        for Removal { change, gone } in removals {
            self.trace.event(self.now, &[25], || format!("the catalog has {change:?}"));
            for id in &gone {
                self.checker().check_purge(id, change.as_ref())?;
                self.give_up_topic(id);
            }
            let counts = &mut self.report.trash;
            let gone = gone.len() as u64;
            match change {
                Some(TrashChange::Put { .. }) => counts.deleted += 1,
                Some(TrashChange::Restore(restoration)) => {
                    counts.restored += 1;
                    counts.replaced += u64::from(restoration.asked.replaces.is_some());
                    self.topics.stale = true;
                }
                Some(TrashChange::Purge { .. }) => counts.purged += gone,
                Some(TrashChange::Expire(_)) => counts.expired += gone,
                Some(TrashChange::GiveWay { .. }) => counts.gave_way += gone,
                None => {}
            }
        }
        self.checker().check_trash(place)
    }

    /// Whether a topic was in a shard's trash since this time, and is going to come back.
    pub fn may_return(&self, id: &[u8; 16], since: u64) -> bool {
        self.checks.trash.was_hidden(id, since) && self.topics.is_live(id)
    }

    /// Lets a topic's records vanish.
    pub fn give_up_topic(&mut self, id: &[u8; 16]) {
        self.checks.forget(id);
        if let Some(topic) = self.topics.by_id_mut(id) {
            topic.doomed = true;
        }
    }
}

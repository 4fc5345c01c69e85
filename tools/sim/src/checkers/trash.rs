//! Checks that a deleted topic is either purged for a reason, or has all that its retention allows.
//!
//! To all other checks, a topic in the trash is a topic like any other. So they go on comparing its
//! dense files, packs, markers and queues, and the audits read all its records and offsets once it
//! is back. They only allow that clients are told that it doesn't exist.

use std::collections::{BTreeMap, BTreeSet};

use crate::base::{MS, ShardAddress};
use crate::checkers::Checker;
use crate::machine::replicas;
use hutong_core::metadata::{Catalog, TrashChange};

/// When shards had topics in their trash.
#[derive(Debug, Default)]
pub struct Trash {
    /// Whether the run uses the trash.
    pub is_on: bool,
    /// The topics in each shard's trash after its last turn, by node and shard.
    held: BTreeMap<(usize, u16), BTreeSet<[u8; 16]>>,
    /// The last turn of any shard before or after which a topic was in its trash.
    hidden_at: BTreeMap<[u8; 16], u64>,
}

impl Trash {
    /// Whether a shard may have told a client since this time that a topic doesn't exist.
    pub fn was_hidden(&self, id: &[u8; 16], since: u64) -> bool {
        self.hidden_at.get(id).is_some_and(|at| *at >= since)
    }
}

fn ids(catalog: &Catalog) -> BTreeSet<[u8; 16]> {
    catalog.trash().iter().map(|trashed| trashed.topic.id.0).collect()
}

impl Checker<'_> {
    /// Checks a shard after its turn: it has the cluster's trash, and the partitions of that.
    pub fn check_trash(&mut self, place: ShardAddress) -> Result<(), String> {
        let running = self.hosts[place.node].running().nth(place.shard.into());
        let Some(running) = running else { return Ok(()) };
        let catalog = running.shard.catalog();
        let trash = &mut self.checks.trash;
        let held = ids(catalog);
        let before = trash.held.insert((place.node, place.shard), held.clone());
        for id in held.iter().chain(before.iter().flatten()) {
            trash.hidden_at.insert(*id, self.now);
        }
        let agreed = self.checks.consensus.placement.catalog();
        let Some(agreed) = agreed.filter(|it| running.ready && it.version == catalog.version)
        else {
            return Ok(());
        };
        for topic in agreed.trash().iter().map(|trashed| &trashed.topic) {
            let lacking = topic.partitions.iter().position(|placement| {
                running.shard.groups().get(placement.group).is_some_and(|group| {
                    !group.is_installing() && group.log.partitions.by_key(placement.key).is_none()
                })
            });
            if let Some(number) = lacking {
                let name = &topic.name;
                return Err(format!("trash: {place:?} lacks partition {number} of {name}"));
            }
        }
        match held == ids(agreed) {
            true => Ok(()),
            false => Err(format!("trash: {place:?} has another trash than its cluster")),
        }
    }

    /// Checks that a command had a reason to delete a topic for good. `change` is `None` for a
    /// deletion that skips the trash.
    pub fn check_purge(&self, id: &[u8; 16], change: Option<&TrashChange>) -> Result<(), String> {
        let Some(topic) = self.topics.by_id(id).filter(|topic| !topic.doomed) else {
            return Ok(());
        };
        let has_reason = match change {
            Some(TrashChange::Expire(_)) => {
                topic.trashed_at.zip(topic.trash_ms).is_some_and(|(at, ms)| {
                    // Steady clocks drift by less than a hundredth.
                    let slack_ms = self.clock_slack_ms() as u64 + ms / 100;
                    self.now + slack_ms * MS >= at + ms * MS
                })
            }
            Some(TrashChange::GiveWay { node, .. }) => self.hosts[node.0 as usize].full_last > 0,
            _ => false,
        };
        match has_reason {
            true => Ok(()),
            false => Err(format!("trash: {change:?} purges without a reason: {topic:?}")),
        }
    }

    /// Says which topic isn't back yet, or lacks committed records, if any does.
    pub fn trash_unfinished(&self) -> Option<String> {
        let catalog = self.checks.consensus.placement.catalog();
        let catalog = catalog.filter(|_| self.checks.trash.is_on)?;
        let mut kept = catalog.stored_topics().filter(|topic| self.topics.is_live(&topic.id.0));
        kept.find_map(|topic| {
            if catalog.trash().get(&topic.id).is_some() {
                return Some(format!("trash: {} isn't back", topic.name));
            }
            let short = topic.partitions.iter().position(|placement| {
                let end = self.history(placement.key).map_or(0, |(_, it)| it.records.len() as i64);
                let mut own = replicas(self.hosts)
                    .filter_map(|(_, group)| group.log.partitions.by_key(placement.key));
                end > 0 && !own.any(|partition| partition.log_end().0 >= end)
            });
            Some(format!("trash: partition {} of {} lacks records", short?, topic.name))
        })
    }
}

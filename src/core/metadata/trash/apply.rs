//! Checks the commands about the trash, and carries them out.

use std::rc::Rc;

use super::refusals::{check_unlocked, has_own_lock};
use super::{Comeback, Expiry, PurgeCause, Purged, Restoration, TrashChange, Trashed};
use crate::metadata::{Applied, Catalog, CatalogError, Topic};
use hutong_protocol::limits::{PARTITIONS_MAX, TRASH_PARTITIONS_MAX};
use hutong_protocol::model::ids::{PartitionKey, TopicId};
use hutong_protocol::model::letters::PREFIX;
use hutong_protocol::model::restore::Replaced;
use hutong_protocol::model::time::Wallclock;

/// A topic that clients no longer see, and the keys of the copies made by its unfinished moves.
type Withdrawn = (Topic, Vec<PartitionKey>);

impl Catalog {
    pub(in crate::metadata) fn check_trash(
        &self,
        change: &TrashChange,
    ) -> Result<(), CatalogError> {
        match change {
            TrashChange::Put { id, .. } => self.checked_deletion(id).map(drop),
            TrashChange::Restore(restoration) => self.checked_restore(restoration).map(drop),
            _ => self.checked_purge(change).map(drop),
        }
    }

    pub(in crate::metadata) fn change_trash(
        &mut self,
        change: &TrashChange,
    ) -> Result<Applied, CatalogError> {
        match change {
            TrashChange::Put { id, terms, at } => {
                let ms = self.checked_deletion(id)?.config.trash_ms;
                if ms == 0 {
                    return self.delete_topic(id, terms);
                }
                let (topic, copies) = self.withdraw(id, terms);
                let keys = topic.keys();
                self.put_in_trash(topic, *at);
                Ok(Applied::TopicTrashed { ms, keys, copies })
            }
            TrashChange::Restore(restoration) => self.restore(restoration),
            _ => {
                let (stays, cause) = self.checked_purge(change)?;
                stays.into_iter().for_each(|since| self.purge(since, cause));
                Ok(Applied::TopicsPurged)
            }
        }
    }

    /// Purges the oldest topics until the cluster has room for `count` more partitions.
    pub(in crate::metadata) fn make_room(&mut self, count: usize) {
        self.shrink_trash(PARTITIONS_MAX.saturating_sub(self.partition_count() + count));
    }

    /// Checks a command that purges topics. Returns those topics, each as its `Trashed::since`, and
    /// the cause.
    fn checked_purge(&self, change: &TrashChange) -> Result<(Vec<u64>, PurgeCause), CatalogError> {
        let (stays, cause) = match change {
            TrashChange::Purge { id, since } => {
                let trashed = self.trash.get(id).filter(|trashed| trashed.since == *since);
                check_unlocked(&trashed.ok_or(CatalogError::NotInTrash)?.topic)?;
                (vec![*since], PurgeCause::Asked)
            }
            TrashChange::Expire(expiries) if !self.broker_config.holds_retention => {
                let has_expired = |Expiry { since, ms }: &&Expiry| {
                    let trashed = self.trash.topics.get(since);
                    trashed.is_some_and(|trashed| trashed.topic.config.trash_ms <= *ms)
                };
                (
                    expiries.iter().filter(has_expired).map(|at| at.since).collect(),
                    PurgeCause::Expired,
                )
            }
            TrashChange::GiveWay { node, until } => {
                let stays = self.trash_on(*node).map(|trashed| trashed.since);
                (stays.take_while(|since| since <= until).collect(), PurgeCause::Disk(*node))
            }
            _ => return Err(CatalogError::NotInTrash),
        };
        if stays.is_empty() { Err(CatalogError::NotInTrash) } else { Ok((stays, cause)) }
    }

    /// Checks a restore. Returns the topic's `Trashed::since`, and the live topic that must be
    /// renamed to free the name, if that topic still exists.
    fn checked_restore<'a>(
        &self,
        Restoration { asked, name, .. }: &'a Restoration,
    ) -> Result<(u64, Option<&'a Replaced>), CatalogError> {
        let trashed = self.trash.get(&asked.id).ok_or(CatalogError::NotInTrash)?;
        self.check_other_name(&trashed.topic, name)?;
        let owner = self.topic(name.as_bytes()).zip(asked.replaces.as_ref());
        let Some((owner, replaced)) = owner.filter(|(owner, asked)| owner.id == asked.id) else {
            return self.checked_name(name).map(|()| (trashed.since, None));
        };
        owner.check_unprotected("be replaced").map_err(CatalogError::DeletionDisabled)?;
        self.checked_name(&replaced.new_name)?;
        self.check_other_name(owner, &replaced.new_name)?;
        // Only the topic's own `delete.topic.enable` counts here. Operators often turn off deletion
        // for the whole cluster after a mass deletion, and that must not block the restores.
        if has_own_lock(owner) {
            check_unlocked(owner)?;
        }
        Ok((trashed.since, Some(replaced)))
    }

    /// Refuses to restore or rename a topic under a name at which it would lose its protection: as
    /// a mirror's copy, or as a dead-letter topic.
    fn check_other_name(&self, topic: &Topic, name: &str) -> Result<(), CatalogError> {
        let old = &topic.name;
        let why = if **old == *name {
            return Ok(());
        } else if topic.config.is_mirror {
            format!("Topic {old} is a mirror's copy, which only fits under that name: keep it.")
        } else if topic.letter_sources().next().is_some() && !name.starts_with(PREFIX) {
            format!("Topic {old} has dead letters: choose a name that begins with '{PREFIX}'.")
        } else {
            return self.check_new_id(&topic.id.renamed(name));
        };
        Err(CatalogError::InvalidName(why))
    }

    fn restore(&mut self, restoration: &Restoration) -> Result<Applied, CatalogError> {
        let (since, replaced) = self.checked_restore(restoration)?;
        let Restoration { name, terms, .. } = restoration;
        let Trashed { topic, floor, has_successor, .. } =
            self.remove_trashed(since).expect("it was checked");
        let foreign_from = (has_successor || *topic.name != **name).then_some(floor);
        let mut keys = topic.keys();
        let (owner, copies) = replaced.map(|replaced| self.withdraw(&replaced.id, terms)).unzip();
        self.bring_back(topic, name, foreign_from, terms);
        if let Some((owner, Replaced { new_name, .. })) = owner.zip(replaced) {
            keys.extend(owner.keys());
            self.bring_back(owner, new_name, None, terms);
        }
        Ok(Applied::TopicRestored { keys, copies: copies.unwrap_or_default() })
    }

    /// Takes a topic away from clients, and cancels its moves. The topic must exist.
    fn withdraw(&mut self, id: &TopicId, terms: &[u32]) -> Withdrawn {
        let topic = self.topic_by_id(id).expect("it was checked");
        let copies = self.drop_copies(&topic.keys());
        let topic = self.remove(id).expect("it was checked");
        self.epoch_floor.pass(&topic.partitions, terms);
        (topic, copies)
    }

    fn put_in_trash(&mut self, topic: Topic, at: Wallclock) {
        self.shrink_trash(TRASH_PARTITIONS_MAX - topic.partitions.len());
        let since = self.version;
        let floor = self.epoch_floor.get();
        self.insert_trashed(Trashed { topic, since, at, floor, has_successor: false });
    }

    /// Makes a topic live again under `name`. If clients may have known another topic under that
    /// name, `foreign_from` is the first leader epoch of that other topic.
    fn bring_back(
        &mut self,
        mut topic: Topic,
        name: &str,
        foreign_from: Option<i32>,
        terms: &[u32],
    ) {
        if *topic.name != *name {
            let id = topic.id.renamed(name);
            self.share_groups.pass_on(topic.id, id);
            self.trash.forget(&topic.id);
            topic = Topic { name: Rc::from(name), id, id_bytes: Rc::from(id.0), ..topic };
        }
        if topic.config.is_mirror {
            self.mirrored.forget(name);
        }
        let first = self.epoch_floor.renew(&mut topic.partitions, terms);
        let foreign = foreign_from.unwrap_or(first)..first;
        self.trash.note_comeback(topic.id, Comeback { foreign, epoch: self.epoch_floor.get() });
        self.insert(topic);
    }

    /// Purges the oldest topics until the trash has at most this many partitions.
    fn shrink_trash(&mut self, partitions: usize) {
        while self.trash.partition_count() > partitions
            && let Some(&since) = self.trash.topics.keys().next()
        {
            self.purge(since, PurgeCause::Limit);
        }
    }

    fn purge(&mut self, since: u64, cause: PurgeCause) {
        let Some(Trashed { topic, .. }) = self.remove_trashed(since) else { return };
        let keys = self.forget_topic(&topic);
        self.trash.purged.push(Purged { name: topic.name, keys, cause });
    }
}

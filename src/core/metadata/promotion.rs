//! Turns a mirror's copy into a topic of its own.
//!
//! Producers may go on running through a failover. librdkafka then ignores leaders whose epochs are
//! lower than those that it has seen at the source. So a promotion raises the copy's epochs.

use super::epochs::NO_EPOCH;
use super::trash::Comeback;
use super::{Catalog, Topic, legacy};
use hutong_protocol::model::ids::TopicId;
use hutong_protocol::model::release::FeatureLevel;

impl Catalog {
    /// Records the promotion of a topic, which still has the settings of a copy.
    pub(super) fn promote(&mut self, id: &TopicId) {
        let Some(Topic { name, config, partitions, .. }) = self.topic_by_id(id) else { return };
        let name = name.clone();
        let mark = config.mirror_source().cloned().unwrap_or_default();
        let first = self.epoch_floor.first_above(partitions, config.source_epoch);
        if legacy::remembers_promotions(self.level) {
            self.mirrored.promote(&name, &mark, self.version);
        }
        if self.level < FeatureLevel::PROMOTED_EPOCHS {
            return;
        }
        self.epoch_floor.raise_to(first);
        for partition in self.partitions_mut(id).into_iter().flatten() {
            partition.epoch_base = first;
        }
        // Consumers still hold the earlier epochs, as after a restore from the trash.
        self.trash.note_comeback(*id, Comeback { foreign: first..first, epoch: NO_EPOCH });
    }
}

//! The compacted partitions of a group. Their runs get disk blocks of their own in an entry, so
//! that they can be erased in a kept segment.

use std::collections::BTreeMap;

use crate::dense::remains::Erasure;
use crate::metadata::Catalog;
use hutong_protocol::model::ids::{PartitionKey, RaftGroupId};
use hutong_protocol::model::release::FeatureLevel;

/// The cluster level from which on followers accept a segment that is closed early.
pub const CLOSING_FROM: FeatureLevel = FeatureLevel(3);
/// The cluster level from which on entries have padding, and kept segments have remains.
pub const ERASING_FROM: FeatureLevel = FeatureLevel(4);

/// Whether the catalog is known to have all deadlines.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Trust {
    /// The shard starts, so its catalog may be outdated.
    #[default]
    Starting,
    /// Meanwhile, a segment was removed that may have values with a deadline.
    InDoubt,
    Current,
}

/// A group's extract of the catalog.
#[derive(Debug, Default)]
pub(crate) struct Erasures {
    pub partitions: BTreeMap<PartitionKey, Erasure>,
    /// Whether the journal keeps its segments. Only then does padding save a topic without a
    /// deadline anything: the rewrite of these segments.
    pub is_busy: bool,
    /// The largest erasure of any partition, if the cluster's level allows padding.
    largest: Erasure,
    /// Whether a partition may have a deadline, at a level that knows deadlines.
    pub forbids_spares: bool,
    pub trust: Trust,
    /// The catalog's version and the trust in it, when it was last read.
    seen: (u64, Trust),
}

impl Erasures {
    /// Catches up with the catalog. Returns whether the group must do without spares, if that is
    /// news.
    #[inline(always)]
    pub fn follow(&mut self, catalog: &Catalog, group: RaftGroupId) -> Option<bool> {
        if self.seen == (catalog.version, self.trust) { None } else { self.read(catalog, group) }
    }

    #[cold]
    fn read(&mut self, catalog: &Catalog, group: RaftGroupId) -> Option<bool> {
        self.seen = (catalog.version, self.trust);
        let mut partitions = Vec::new();
        for topic in catalog.topics() {
            let erasure = match topic.config.compaction {
                Some(rules) if rules.max_lag_ms < i64::MAX => Erasure::ByDeadline,
                Some(_) => Erasure::InSpareTime,
                None => continue,
            };
            let here = topic.partitions.iter().filter(|it| it.group == group);
            partitions.extend(here.map(|it| (it.key, erasure)));
        }
        self.partitions = partitions.into_iter().collect();
        let largest = self.partitions.values().copied().max();
        self.largest = largest.filter(|_| catalog.level() >= ERASING_FROM).unwrap_or_default();
        let is_on = self.trust == Trust::InDoubt
            || (largest == Some(Erasure::ByDeadline) && catalog.level() >= CLOSING_FROM);
        (std::mem::replace(&mut self.forbids_spares, is_on) != is_on).then_some(is_on)
    }

    /// Whether runs with a deadline are set apart.
    pub fn has_deadline(&self) -> bool {
        self.largest == Erasure::ByDeadline
    }

    /// Whether any runs are set apart.
    pub fn pads(&self) -> bool {
        self.largest > Erasure::Never && (self.is_busy || self.has_deadline())
    }

    /// The part of an entry in which a partition's run lies.
    pub fn part_of(&self, key: PartitionKey) -> Erasure {
        let erasure = self.partitions.get(&key).copied();
        erasure.filter(|it| self.is_busy || *it == Erasure::ByDeadline).unwrap_or_default()
    }
}

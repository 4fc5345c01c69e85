//! The rules of the feature levels below [`FeatureLevel::FLOOR`].
//!
//! No node serves clients at these levels. But journals and backups have commands from them, and
//! each command must have the result that it had then. So these rules never change. `layout/legacy`
//! and `move_target/legacy` have the rules by which such commands placed partitions.
//!
//! - `commands`: the commands that each of these levels accepts
//! - `settings`: the settings that each of these levels stores
//! - `rise`: what an operator must know when a cluster has left these levels

use hutong_protocol::model::release::FeatureLevel;

pub mod commands;
pub(crate) mod rise;
pub(super) mod settings;

/// The feature level that added dense files, transactions, users, ACLs and quotas.
const LEVEL_2: FeatureLevel = FeatureLevel(2);
/// The feature level that added queues, the settings of single groups, and a layout with shards and
/// racks.
const LEVEL_3: FeatureLevel = FeatureLevel(3);
/// The feature level that added the bucket, the hold on retention, and the catalog's state for
/// mirrors.
const LEVEL_4: FeatureLevel = FeatureLevel(4);
/// The feature level that added moves, leader epochs that never fall, and other defaults for new
/// clusters.
const LEVEL_5: FeatureLevel = FeatureLevel(5);
/// The feature level that added the trash, the schema registry and the safe defaults.
const LEVEL_6: FeatureLevel = FeatureLevel(6);

/// The feature level of a catalog, a data directory or a peer's hello message that names none.
pub const UNNAMED_LEVEL: FeatureLevel = FeatureLevel::FIRST;

/// Whether new partitions may stay out of Raft group 0 at this level.
pub(super) fn may_spare_catalog(level: FeatureLevel) -> bool {
    level >= LEVEL_3
}

/// Whether the catalog has share groups, and the settings of single groups, at this level.
pub(super) fn has_group_state(level: FeatureLevel) -> bool {
    level >= LEVEL_3
}

/// Whether the catalog remembers the promotion of a mirrored topic at this level.
pub(super) fn remembers_promotions(level: FeatureLevel) -> bool {
    level >= LEVEL_4
}

/// Whether the deletion of a topic raises the leader epochs of later partitions at this level.
pub(super) fn raises_epochs(level: FeatureLevel) -> bool {
    level >= LEVEL_5
}

/// Whether partitions can move at this level.
pub(super) fn has_moves(level: FeatureLevel) -> bool {
    level >= LEVEL_5
}

/// Whether the catalog keeps the brokers that were named for a partition at this level.
pub(super) fn has_assignments(level: FeatureLevel) -> bool {
    level >= LEVEL_6
}

/// Whether a deleted topic can stay in the trash at this level.
pub(super) fn has_trash(level: FeatureLevel) -> bool {
    level >= LEVEL_6
}

/// Whether the catalog knows who has set each setting of the cluster at this level.
pub(super) fn has_origins(level: FeatureLevel) -> bool {
    level >= LEVEL_6
}

/// Whether a mirror's copy keeps its source at this level, if a change of all settings omits it.
pub(super) fn keeps_mirror_source(level: FeatureLevel) -> bool {
    level >= LEVEL_6
}

/// Whether the catalog counts the cluster's restores at this level.
pub(crate) fn counts_restores(level: FeatureLevel) -> bool {
    level >= LEVEL_6
}

/// Whether late records are stored with the times of their arrival at this level.
pub(crate) fn has_arrival_times(level: FeatureLevel) -> bool {
    level >= LEVEL_6
}

/// Whether a cluster that was formed at this level is balanced as soon as the shards of its nodes
/// are known. An older one may have records by then.
pub(crate) fn is_balanced_at_first(formed_level: FeatureLevel) -> bool {
    formed_level >= LEVEL_3
}

/// Whether a cluster that was formed at this level has the older defaults: two replicas for a
/// replication factor of 2, and no balancing by load. An upgrade must not change how much room
/// topics take, nor move leaders that an operator has chosen.
pub(crate) fn has_older_defaults(formed_level: FeatureLevel) -> bool {
    formed_level < LEVEL_5
}

/// Whether a backup at this level may lack the list of its files' checksums.
pub fn may_lack_checksums(level: FeatureLevel) -> bool {
    level < LEVEL_4
}

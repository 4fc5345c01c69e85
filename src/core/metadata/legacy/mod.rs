//! The rules of the levels below [`FeatureLevel::FLOOR`].
//!
//! No node serves clients at these levels. But journals and backups have commands from them, and
//! each command must have the result that it had then. So these rules never change.
//! `layout/legacy` has the rules by which such commands placed partitions.
//!
//! - `settings`: the settings that each of these levels stores
//! - `rise`: what an operator must know when a cluster has left these levels

use super::access::AccessChange;
use super::broker_config::RETENTION_HOLD;
use super::{Catalog, CatalogError, Command, ConfigChange};
use hutong_protocol::model::release::FeatureLevel;

mod rise;
pub(super) mod settings;

pub(crate) use rise::notes_of_rise;

/// Brought dense files, transactions, users, ACLs and quotas.
const LEVEL_2: FeatureLevel = FeatureLevel(2);
/// Brought queues, the settings of groups, and a layout with shards and racks.
const LEVEL_3: FeatureLevel = FeatureLevel(3);
/// Brought the bucket, the hold on retention, and a memory of mirrors.
const LEVEL_4: FeatureLevel = FeatureLevel(4);
/// Brought moves, leader epochs that never fall, and other defaults for new clusters.
const LEVEL_5: FeatureLevel = FeatureLevel(5);

/// The level of a catalog or a data directory that names none.
pub const UNNAMED_LEVEL: FeatureLevel = FeatureLevel::FIRST;

/// Refuses a command that didn't exist at this level.
pub(super) fn check_command(command: &Command, level: FeatureLevel) -> Result<(), CatalogError> {
    let needed = match command {
        Command::Access(AccessChange::CreateAcls(acls) | AccessChange::DeleteAcls(acls))
            if acls.iter().any(|acl| acl.has_host_name()) =>
        {
            LEVEL_3
        }
        Command::Access(_) | Command::SetTransactionVersion(_) => LEVEL_2,
        Command::AlterGroupConfig { .. }
        | Command::ChangeShareGroup { .. }
        | Command::AddPartitionIn { .. } => LEVEL_3,
        Command::ChangeReceipts(_) => LEVEL_4,
        Command::Move(_) | Command::Assigned { .. } => LEVEL_5,
        _ => return Ok(()),
    };
    if level < needed {
        return Err(CatalogError::HeldUp(format!("This needs level {needed} of the cluster.")));
    }
    Ok(())
}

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

/// Holds retention in the catalog of a backup. A lower level rises to the first one that stores the
/// setting.
///
/// # Errors
/// Why the catalog refuses it.
pub fn hold_retention(catalog: &mut Catalog) -> Result<(), String> {
    let changes = vec![(RETENTION_HOLD.to_owned(), ConfigChange::Set("true".into()))];
    let commands = [
        Command::RaiseLevel { to: LEVEL_4, epoch: catalog.layout().epoch },
        Command::AlterBrokerConfig { changes, replace_all: false },
    ];
    commands
        .iter()
        .try_for_each(|command| catalog.apply(command).map(drop).map_err(|why| why.to_string()))
}

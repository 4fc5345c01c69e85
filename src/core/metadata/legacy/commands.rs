//! The commands that the feature levels below `FeatureLevel::FLOOR` accept.

use super::{LEVEL_2, LEVEL_3, LEVEL_4, LEVEL_5, LEVEL_6};
use crate::metadata::access::AccessChange;
use crate::metadata::settings::broker_config::RETENTION_HOLD;
use crate::metadata::{Catalog, CatalogError, Command, ConfigChange};
use hutong_protocol::model::release::FeatureLevel;

/// Refuses a command that didn't exist at this level.
pub(crate) fn check(command: &Command, level: FeatureLevel) -> Result<(), CatalogError> {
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
        Command::ChangeFingerprints(_) => LEVEL_4,
        Command::Move(_) | Command::Assigned { .. } => LEVEL_5,
        Command::CreateLetterTopic(_) | Command::Trash(_) | Command::NoteOptions { .. } => LEVEL_6,
        _ => return Ok(()),
    };
    if level < needed {
        return Err(CatalogError::HeldUp(format!("This needs level {needed} of the cluster.")));
    }
    Ok(())
}

/// Turns on `hutong.retention.hold` in the catalog of a backup. If the catalog's feature level is
/// too low to store the setting, raises it to the first level that can.
///
/// # Errors
/// Why the catalog refuses that.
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

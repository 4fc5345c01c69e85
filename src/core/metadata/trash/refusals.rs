//! Refuses deletions that `delete.topic.enable` forbids, and settings of the trash below their
//! feature level.

use super::settings::{DELETE_ENABLE, is_of_trash};
use crate::metadata::catalog::Topic;
use crate::metadata::error::CatalogError;
use crate::metadata::setting::ConfigChange;
use hutong_protocol::model::release::FeatureLevel;

/// Refuses a setting of the trash below the feature level that has it. The error says how to
/// upgrade, instead of calling the setting unknown.
pub(in crate::metadata) fn check_level(
    changes: &[(String, ConfigChange)],
    level: FeatureLevel,
) -> Result<(), CatalogError> {
    let is_early = |(name, change): &&(String, ConfigChange)| {
        level < FeatureLevel::TRASH && *change != ConfigChange::Delete && is_of_trash(name)
    };
    let Some((name, _)) = changes.iter().find(is_early) else { return Ok(()) };
    Err(CatalogError::InvalidConfig(format!(
        "Configuration {name} needs level {} of the cluster: raise it with 'hutong cluster \
         upgrade'",
        FeatureLevel::TRASH
    )))
}

/// Whether [`DELETE_ENABLE`] is set on the topic itself, and not only for the cluster.
pub(super) fn has_own_lock(topic: &Topic) -> bool {
    topic.config.raw.contains_key(DELETE_ENABLE)
}

/// Refuses to delete a topic whose [`DELETE_ENABLE`] is off.
pub(in crate::metadata) fn check_unlocked(topic: &Topic) -> Result<(), CatalogError> {
    if !topic.config.is_locked {
        return Ok(());
    }
    let name = &topic.name;
    let cure = match has_own_lock(topic) {
        true => format!("'hutong topic alter {name} --config {DELETE_ENABLE}=true'"),
        false => format!("'hutong cluster config set {DELETE_ENABLE}=true'"),
    };
    Err(CatalogError::DeletionDisabled(format!(
        "Topic {name} can't be deleted, since {DELETE_ENABLE} is false: {cure} allows it."
    )))
}

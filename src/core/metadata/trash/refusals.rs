//! Refuses deletions that `delete.topic.enable` forbids.

use super::settings::DELETE_ENABLE;
use crate::metadata::catalog::Topic;
use crate::metadata::error::CatalogError;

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

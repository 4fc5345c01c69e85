//! The settings that decide whether a topic can be deleted, and how long that can be undone. The
//! cluster's defaults for them have the same names.

use crate::metadata::setting::{ConfigChange, Setting, boolean, find, long};
use crate::metadata::{CatalogError, Topic};
use hutong_protocol::model::release::FeatureLevel;

pub(in crate::metadata) const TRASH_MS: &str = "hutong.trash.ms";
pub(in crate::metadata) const DELETE_ENABLE: &str = "delete.topic.enable";

/// The default of [`TRASH_MS`], which is a day.
pub(in crate::metadata) const TRASH_MS_DEFAULT: i64 = 86_400_000;

pub(in crate::metadata) const TRASH_SETTINGS: &[Setting] = &[
    long(TRASH_MS, TRASH_MS_DEFAULT, 0).about(
        "How long a deleted topic stays in the trash, from which 'hutong topic undelete' brings it \
         back, in milliseconds. With 0, a deletion is final.",
    ),
    boolean(DELETE_ENABLE, true).about("Whether clients may delete a topic, or purge it."),
];

/// Whether a setting is one of these.
pub(in crate::metadata) fn is_of_trash(name: &str) -> bool {
    find(&[TRASH_SETTINGS], name).is_ok()
}

/// Names the cure if one of these settings is set below its level, at which it is unknown.
pub(in crate::metadata) fn check_level(
    changes: &[(String, ConfigChange)],
    level: FeatureLevel,
) -> Result<(), CatalogError> {
    let is_early = |(name, change): &&(String, ConfigChange)| {
        level < FeatureLevel::TRASH && *change != ConfigChange::Delete && is_of_trash(name)
    };
    let Some((name, _)) = changes.iter().find(is_early) else { return Ok(()) };
    Err(CatalogError::InvalidConfig(format!(
        "Configuration {name} needs level {} of the cluster: raise it with 'hutong cluster upgrade'",
        FeatureLevel::TRASH
    )))
}

/// Whether the topic itself has [`DELETE_ENABLE`].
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

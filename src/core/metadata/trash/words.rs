//! Describes the commands about the trash for the audit log.

use super::change::{Restoration, TrashChange};
use crate::metadata::catalog::Catalog;
use hutong_protocol::model::ids::TopicId;
use hutong_protocol::model::restore::{Replaced, Restore};

impl Catalog {
    /// Describes what a command about the trash would do to this catalog. Several topics in the
    /// trash may have the same name, so the text has their ids, too.
    pub(in crate::metadata) fn trash_change_in_words(&self, change: &TrashChange) -> String {
        let name = |id: &TopicId| {
            self.stored_topic(id).map_or_else(|| id.to_string(), |topic| topic.name.to_string())
        };
        let what = change.name();
        match change {
            TrashChange::Put { id, .. } => format!("{what} {}", name(id)),
            TrashChange::Purge { id, .. } => format!("{what} {} with id {id}", name(id)),
            TrashChange::Restore(restoration) => {
                let Restoration { asked: Restore { id, replaces }, name: new, .. } = &**restoration;
                let old = name(id);
                let renamed = if old == *new { String::new() } else { format!(" as {new}") };
                let replaced = match replaces {
                    None => String::new(),
                    Some(Replaced { new_name, .. }) => {
                        format!(", rename topic {new} to {new_name}")
                    }
                };
                format!("{what} {old} with id {id}{renamed}{replaced}")
            }
            TrashChange::Expire(_) | TrashChange::GiveWay { .. } => what.to_owned(),
        }
    }
}

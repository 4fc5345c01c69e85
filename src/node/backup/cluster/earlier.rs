//! The last backup in a directory of backups. This file checks that it is of the same cluster as
//! the next backup, and tells which of its files the next backup may reuse.

use std::collections::BTreeSet;
use std::path::Path;

use anyhow::{Result, ensure};

use super::place::{CONTENTS, GroupContents, backups_in};
use super::shared::SharedFiles;
use crate::backup::checksums::Checksums;
use crate::backup::restore::HOLDING;
use crate::backup::stored::{Backup, Faults, read_contents};
use crate::backup::target::Final;
use crate::backup::verify::name_of;
use hutong_core::shard::boundary::files::GroupFile;
use hutong_core::shard::log::checkpoint::Checkpoint;
use hutong_core::shard::peers::hello::Hello;
use hutong_protocol::model::ids::{CATALOG_GROUP, RaftGroupId};
use hutong_protocol::model::text::printable;

/// The newest backup whose description can be read.
pub(super) struct Earlier {
    pub stored: Backup,
    faults: Faults,
    /// The random ids of all backups in the same directory.
    ids: Vec<u64>,
}

impl Earlier {
    /// Finds the newest usable backup in the directory `place`, and verifies all its files. The
    /// damage that is found on the way is noted in `shared`.
    pub fn find(
        place: &Path,
        cluster_id: &str,
        shared: &mut SharedFiles,
    ) -> Result<Option<Earlier>> {
        let all = backups_in(place)?;
        let ids = all.iter().filter_map(|dir| Some(read_contents(dir).ok()?.id)).collect();
        for dir in all.iter().rev() {
            let stored = match Backup::open(dir, true) {
                Ok(stored) => Some(stored),
                Err(error) if error.is::<Final>() => return Err(error),
                Err(error) => {
                    shared.pass_over(&error);
                    // An earlier backup that fails to open may still be usable, if only its file of
                    // checksums is lost.
                    Backup::with(dir, Checksums::read(dir).ok().flatten()).ok()
                }
            };
            let Some(stored) = stored else { continue };
            let Some(contents) = stored.contents() else { continue };
            ensure!(
                contents.cluster_id == cluster_id,
                "{} is a backup of the cluster {}, and this is {}: name another directory",
                dir.display(),
                printable(&contents.cluster_id),
                printable(cluster_id)
            );
            let faults = shared.check(&stored, None)?;
            return Ok(Some(Earlier { stored, faults, ids }));
        }
        Ok(None)
    }

    pub fn group(&self, group: RaftGroupId) -> Option<&GroupContents> {
        self.stored.contents()?.groups.get(&group.0)
    }

    pub fn is_intact(&self, group: RaftGroupId, file: GroupFile) -> bool {
        !self.faults.contains_key(&name_of(group, file))
    }

    /// Whether the backup's journal of a group can be continued: its segments are intact, and so
    /// are the checkpoint and the description, which say where it ends.
    pub fn has_journal(&self, group: RaftGroupId) -> bool {
        let segments = format!("group-{group}/segment-");
        self.is_intact(group, GroupFile::Checkpoint)
            && !self.faults.keys().any(|name| name == CONTENTS || name.starts_with(&segments))
    }

    /// Whether this backup was read from the node, or the node was restored from any backup in the
    /// same directory.
    pub fn knows(&self, node: &Hello) -> bool {
        let mut groups =
            self.stored.contents().into_iter().flat_map(|contents| contents.groups.values());
        groups.any(|group| group.directory == node.directory)
            || self.ids.iter().any(|id| node.origin.wrapping_sub(*id) <= HOLDING)
    }

    /// Checks that a cluster shares a past with this backup, although the backup knows none of its
    /// nodes. All nodes may have been replaced, or restored from a backup elsewhere. `first` is the
    /// cluster's checkpoint of group 0, which has the catalog of topics.
    pub fn check_descendant(&self, first: &Checkpoint) -> Result<()> {
        let backed_up = self.stored.try_checkpoint(CATALOG_GROUP).ok();
        let backed_up = backed_up.and_then(|checkpoint| checkpoint.catalog);
        // The id of a topic is random, so one topic in common proves a common past.
        let shares_a_topic = backed_up.zip(first.catalog.as_ref()).is_some_and(|(old, current)| {
            let ids = BTreeSet::from_iter(old.stored_topics().map(|topic| topic.id));
            current.stored_topics().any(|topic| ids.contains(&topic.id))
        });
        ensure!(
            shares_a_topic,
            Final(format!(
                "this cluster has the id of the one in {}, but none of its nodes and topics, so it \
                 was formed anew: restore it from there, or name another directory",
                self.stored.dir.display()
            ))
        );
        Ok(())
    }
}

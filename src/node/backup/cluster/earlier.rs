//! The last backup in a place: whether it is of the same cluster, and what the next one may share.

use std::collections::BTreeSet;
use std::path::Path;

use anyhow::{Result, ensure};

use super::place::{CONTENTS, GroupContents, backups_in};
use super::shared::SharedFiles;
use crate::backup::checksums::Checksums;
use crate::backup::restore::HOLDING;
use crate::backup::stored::{Faults, Stored, read_contents};
use crate::backup::target::Final;
use crate::backup::verify::name_of;
use hutong_core::shard::boundary::files::GroupFile;
use hutong_core::shard::log::checkpoint::Checkpoint;
use hutong_core::shard::peers::hello::Hello;
use hutong_protocol::model::ids::{CATALOG_GROUP, RaftGroupId};
use hutong_protocol::model::text::printable;

/// The newest backup whose description can be read.
pub(super) struct Earlier {
    pub stored: Stored,
    faults: Faults,
    /// The ids of all backups in its place.
    ids: Vec<u64>,
}

impl Earlier {
    /// Finds it, and reads all its files. `shared` learns of each damaged backup.
    pub fn find(
        place: &Path,
        cluster_id: &str,
        shared: &mut SharedFiles,
    ) -> Result<Option<Earlier>> {
        let all = backups_in(place)?;
        let ids = all.iter().filter_map(|dir| Some(read_contents(dir).ok()?.id)).collect();
        for dir in all.iter().rev() {
            let stored = match Stored::open(dir, true) {
                Ok(stored) => Some(stored),
                Err(error) if error.is::<Final>() => return Err(error),
                Err(error) => {
                    shared.pass_over(&error);
                    // It may only have lost its list of files.
                    Stored::with(dir, Checksums::read(dir).ok().flatten()).ok()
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

    /// Whether all segments of a group are intact, and it is sure where they end.
    pub fn has_journal(&self, group: RaftGroupId) -> bool {
        let segments = format!("group-{group}/segment-");
        self.is_intact(group, GroupFile::Checkpoint)
            && !self.faults.keys().any(|name| name == CONTENTS || name.starts_with(&segments))
    }

    /// Whether it was read from this node, or the node was restored from its place.
    pub fn knows(&self, node: &Hello) -> bool {
        let mut groups = self.stored.contents().into_iter().flat_map(|it| it.groups.values());
        groups.any(|group| group.directory == node.directory)
            || self.ids.iter().any(|id| node.origin.wrapping_sub(*id) <= HOLDING)
    }

    /// Checks that a cluster with none of the known nodes has the same past. All its nodes may have
    /// been replaced, or restored from another backup. `first` has the cluster's catalog.
    pub fn check_descendant(&self, first: &Checkpoint) -> Result<()> {
        let backed_up = self.stored.try_checkpoint(CATALOG_GROUP).ok();
        let backed_up = backed_up.and_then(|checkpoint| checkpoint.catalog);
        // The id of a topic is random, so one topic in common proves a common past.
        let shares_a_topic = backed_up.zip(first.catalog.as_ref()).is_some_and(|(old, current)| {
            let ids = BTreeSet::from_iter(old.topics().map(|topic| topic.id));
            current.topics().any(|topic| ids.contains(&topic.id))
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

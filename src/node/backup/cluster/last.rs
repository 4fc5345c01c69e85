//! Finds a cluster's last backup in a bucket, whose uploaded files the next backup may reuse.

use std::collections::BTreeMap;

use super::order::BucketOrder;
use super::place::Contents;
use super::shards::Survey;
use crate::bucket::claims::Claim;
use hutong_core::packs::claim_names::ClaimName;
use hutong_core::shard::peers::wire::backup::{GroupPacks, GroupPoint};
use hutong_protocol::model::ids::RaftGroupId;

/// The newest readable backup of the cluster, in the bucket that gets the next backup.
pub(super) struct LastBackup {
    pub name: ClaimName,
    pub claim: Claim,
    pub contents: Contents,
    /// Whether the next backup must leave out the deleted records that this backup still has.
    pub must_erase: bool,
}

impl LastBackup {
    /// Finds the cluster's last backup among the claims `all`. A cluster that has no owner number
    /// recognizes its backups by the ids of the data directories from which they were read.
    pub fn find(
        order: &BucketOrder<'_>,
        all: &[ClaimName],
        owner: Option<u64>,
        found: &Survey,
    ) -> Option<LastBackup> {
        let may_be_own =
            |name: &&ClaimName| name.is_backup() && owner.is_none_or(|owner| owner == name.owner);
        all.iter().rev().filter(may_be_own).find_map(|name| {
            let claim = Claim::read(order.place, name).ok()?;
            let contents: Contents = serde_json::from_value(claim.contents.clone()?).ok()?;
            if owner.is_none() && !was_read_from(&contents, found) {
                return None;
            }
            let must_erase = order.maker.must_erase(all, name.owner);
            Some(LastBackup { name: name.clone(), claim, contents, must_erase })
        })
    }

    /// Whether the cluster has written nothing since this backup: each journal still ends with the
    /// backup's last entry. `leaders` and `packs` are the current answers of the groups' leaders.
    pub fn is_up_to_date(
        &self,
        leaders: &BTreeMap<RaftGroupId, GroupPoint>,
        packs: &BTreeMap<RaftGroupId, GroupPacks>,
    ) -> bool {
        let groups = &self.contents.groups;
        let is_unchanged = |led: &GroupPoint| {
            let (Some(copied), Some(current)) = (groups.get(&led.group.0), packs.get(&led.group))
            else {
                return false;
            };
            copied.last.index == current.appended.0 && copied.last.term == led.term.0
        };
        self.claim.has_all_progress
            && groups.len() == leaders.len()
            && leaders.values().all(is_unchanged)
    }
}

/// Whether any group of a backup was read from the data directory of one of these shards.
fn was_read_from(contents: &Contents, found: &Survey) -> bool {
    found.shards().any(|shard| {
        contents.groups.values().any(|group| group.directory == shard.hello().directory)
    })
}

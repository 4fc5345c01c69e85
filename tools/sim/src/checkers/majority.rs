//! Checks that committed entries are on the disks of a majority. The members at the time of the
//! commit count.

use std::collections::BTreeMap;

use crate::checkers::consensus::Consensus;
use hutong_core::replica::Members;
use hutong_core::shard::Shard;
use hutong_protocol::model::ids::RaftGroupId;

/// What each node knew about each group after its shard's last turn.
#[derive(Debug, Default)]
pub struct Majority {
    last: BTreeMap<(usize, RaftGroupId), Known>,
    /// The newest members that any leader has applied.
    members: BTreeMap<RaftGroupId, Members>,
}

#[derive(Debug)]
struct Known {
    leads: bool,
    /// The index of the last committed entry.
    committed: u64,
    members: Members,
}

impl Majority {
    /// The members that a group really has. `None` until it has had a leader.
    pub fn members_of(&self, group: RaftGroupId) -> Option<&Members> {
        self.members.get(&group)
    }

    /// Checks a shard after a turn. `consensus` must have checked it before.
    ///
    /// # Errors
    /// If a leader has committed an entry that too few members have.
    pub fn turned(
        &mut self,
        node: usize,
        shard: &Shard,
        consensus: &Consensus,
    ) -> Result<(), String> {
        for group in shard.groups().iter() {
            let replica = &group.log.replica;
            let committed = group.log.replica.committed().0.0;
            let leads = replica.is_leader();
            let members = replica.group_members();
            if leads
                && self.members_of(group.log.id).is_none_or(|last| last.version < members.version)
            {
                self.members.insert(group.log.id, members.clone());
            }
            let Some(known) = self.last.get_mut(&(node, group.log.id)) else {
                let known = Known { leads, committed, members: members.clone() };
                self.last.insert((node, group.log.id), known);
                continue;
            };
            if leads && known.leads && committed > known.committed {
                // The members may have changed in this turn, before or after the commit.
                let is_held = |members: &Members| {
                    consensus.majority_has(node, group.log.id.0, committed, &members.voters)
                };
                let now = is_held(members);
                let before = is_held(&known.members);
                if let (Err(why), Err(_)) = (now, before) {
                    return Err(format!(
                        "durability: node {node} has committed entry {committed} of group {}, and \
                         on the disks of a majority {why}",
                        group.log.id
                    ));
                }
            }
            known.leads = leads;
            known.committed = committed;
            if known.members.version != members.version {
                known.members = members.clone();
            }
        }
        Ok(())
    }

    /// A node drops a group.
    pub fn let_go(&mut self, node: usize, group: RaftGroupId) {
        self.last.remove(&(node, group));
    }

    /// A process has ended.
    pub fn restarted(&mut self, node: usize) {
        self.last.retain(|(of, _), _| *of != node);
    }
}

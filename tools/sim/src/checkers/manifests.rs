//! Checks what each member keeps, whether it leads or not. After every start, job and removal:
//!
//! - Each committed record is in a block, a pack or the journal, unless a fault has taken it.
//!   Without this check, a node could lose records and quietly get them back from the others.
//! - No member has a value without the tombstone that has deleted it.
//!
//! When the faults have stopped, all damage is repaired, journals are back at their size, no dead
//! file is left, and compaction comes to an end. A single node can't repair, but a damaged entry
//! only costs it that entry's records, and its journals get short all the same.

use std::collections::BTreeSet;

use crate::base::{RARE, ShardAddress};
use crate::checkers::Checker;
use crate::machine::{Replica, replicas};
use hutong_core::dense::Block;
use hutong_core::partition::Partition;
use hutong_core::shard::log::settled::Waits;
use hutong_protocol::model::ids::RaftGroupId;
use hutong_protocol::model::position::Offset;

impl Checker<'_> {
    /// Checks those groups of a shard whose files have changed.
    pub fn check_manifests(
        &mut self,
        ShardAddress { node, shard }: ShardAddress,
    ) -> Result<(), String> {
        let host = &mut self.hosts[node];
        // The check of a damaged group reads all its blocks, which is too much for each turn.
        let mut waiting = std::mem::take(&mut host.intact_but_busy);
        host.intact_but_busy =
            waiting.extract_if(.., |group| host.may_learn_of_damage(*group)).collect();
        host.unchecked.extend(waiting);
        let Some(process) = host.node.as_ref().filter(|_| !host.unchecked.is_empty()) else {
            return Ok(());
        };
        let changed = host.unchecked.extract_if(.., |group| process.shard_of(*group) == shard);
        Vec::from_iter(changed).into_iter().try_for_each(|group| self.check_manifest(node, group))
    }

    fn check_manifest(&mut self, node: usize, id: RaftGroupId) -> Result<(), String> {
        if !self.plan.is_cluster() && self.hosts[node].has_rotten(id) {
            // A single node skips damaged journal entries when it writes dense files, so their
            // records may be missing.
            self.hurt(node, id);
        }
        let host = &self.hosts[node];
        let Some(group) = host.held(id) else { return Ok(()) };
        if group.is_installing() {
            self.hosts[node].unchecked.insert(id);
            return Ok(());
        }
        let wrong = |why| format!("dense: node {node}, group {id}: {why}");
        let was_damaged = host.disk.dense.damaged.contains(&id);
        let mut is_whole = !was_damaged || self.has_directories(node, group);
        for partition in group.log.partitions.iter() {
            match self.find_loss(node, group, partition, was_damaged) {
                Some(_) if was_damaged => {
                    is_whole = false;
                    let placed = self.checks.consensus.placement.ids.get(&partition.key);
                    let topic = placed.and_then(|(topic, _)| self.topics.by_id(topic));
                    let counts = &mut self.report.counts;
                    counts.damaged_letters += u64::from(topic.is_none());
                    counts.damaged_doomed += u64::from(topic.is_some_and(|topic| topic.doomed));
                }
                Some(loss) => {
                    return Err(wrong(format!("partition key {}: {loss}", partition.key)));
                }
                None => self.check_deleted(node, group, partition).map_err(wrong)?,
            }
        }
        if was_damaged && is_whole {
            if host.may_learn_of_damage(id) {
                self.hosts[node].intact_but_busy.insert(id);
                return Ok(());
            }
            self.hosts[node].disk.dense.damaged.remove(&id);
            self.hosts[node].dense_repaired_at = self.now;
        }
        Ok(())
    }

    fn has_directories(&self, node: usize, group: &Replica) -> bool {
        let dense = &self.hosts[node].disk.dense;
        let manifest = &group.log.settled.manifest;
        manifest.files().keys().all(|file| dense.directory((group.log.id, *file)).is_some())
            && group
                .log
                .partitions
                .iter()
                .all(|partition| group.log.settled.missing(partition).is_empty())
    }

    /// The first records of a partition that a node should have and hasn't.
    fn find_loss(
        &self,
        node: usize,
        group: &Replica,
        partition: &Partition,
        reads_blocks: bool,
    ) -> Option<String> {
        let key = partition.key;
        let dense = &self.hosts[node].disk.dense;
        let history = self.history(key).map(|(_, history)| history);
        // The topic of dead letters has no history, but its damage must be repaired as well. The
        // same holds for a topic whose deletion a client has asked for, while the catalog has it.
        let placement = &self.checks.consensus.placement;
        let (topic, _) = placement.ids.get(&key)?;
        let is_deleted = || {
            self.topics.by_id(topic).is_some()
                && placement.catalog().is_some_and(|catalog| catalog.was_deleted(key))
        };
        if history.is_none() && (!reads_blocks || is_deleted()) {
            return None;
        }
        // After a crash, a node may have forgotten a log start for which it has removed files. But
        // damage is only over once the node itself knows that nobody can ask for the block.
        let known = partition.log_start();
        let blocks = group.log.settled.manifest.blocks_from(key, known).iter();
        let packed = group.log.settled.packed.end(key).min(self.checks.packs.end(key));
        let is_gone = |block: &&Block| match reads_blocks {
            // Nobody repairs a block whose records are in the bucket.
            true if block.next <= packed => false,
            true => dense.batches(group.log.id, key, block).is_none(),
            false => !dense.files.contains_key(&(group.log.id, block.file)),
        };
        if let Some(block) = blocks.clone().find(is_gone) {
            return Some(format!("{block:?} isn't on the disk"));
        }
        let mut next = history.map_or(known, |history| Offset(history.log_start));
        next = next.max(self.checks.packs.end(key));
        for block in blocks {
            if block.first <= next && group.log.settled.manifest.flaw(block).is_none() {
                next = next.max(block.next);
            }
        }
        let is_trimmed = match history {
            Some(history) => *history.entries.get(next.0 as usize)? < group.log.journal.start(),
            None => false,
        };
        let is_lost = next < partition.log_end() && (next < partition.journal_from() || is_trimmed);
        is_lost.then(|| format!("offset {next} is neither in a block nor in the journal"))
    }

    fn check_deleted(
        &self,
        node: usize,
        group: &Replica,
        partition: &Partition,
    ) -> Result<(), String> {
        let found =
            self.checks.compaction.orphans.get(&partition.key).zip(self.history(partition.key));
        let found = found.filter(|_| group.log.settled.missing(partition).is_empty());
        let Some((orphans, (_, history))) = found else { return Ok(()) };
        let mut gone = BTreeSet::new();
        for block in
            group.log.settled.manifest.blocks_from(partition.key, Offset(history.log_start))
        {
            let lacking = self.check_block(node, group.log.id, partition.key, block)?;
            gone.extend(lacking.iter().map(|record| record.offset));
        }
        let kept = orphans.range(history.log_start..).filter(|(offset, _)| !gone.contains(*offset));
        for (offset, _) in kept {
            let value = &history.records[*offset as usize];
            let is_for_good = history.last_of_key(value).is_some_and(|last| gone.contains(&last));
            if is_for_good || self.stays_clean(node, group.log.id) {
                let how = if is_for_good { "here" } else { "on another node" };
                let key = partition.key;
                return Err(format!(
                    "{value:?} of partition key {key} is back, and its tombstone is gone {how}"
                ));
            }
        }
        Ok(())
    }

    /// Has all manifests checked after their next turns, even those that haven't changed.
    pub fn check_all_manifests(&mut self) {
        for host in self.hosts.iter_mut() {
            host.unchecked.extend(host.disk.groups_here());
        }
    }

    /// Compares every block that counts with the committed records.
    pub fn audit_manifests(&self) -> Result<(), String> {
        for (node, group) in replicas(self.hosts) {
            if self.hosts[node].disk.dense.damaged.contains(&group.log.id) {
                continue;
            }
            for (key, _) in group.log.settled.manifest.partitions() {
                let Some((_, history)) = self.history(key) else { continue };
                for block in group.log.settled.manifest.blocks_from(key, Offset(history.log_start))
                {
                    let is_given_up = block.next <= self.checks.packs.end(key)
                        && self.checks.compaction.repaired.contains(&(node, group.log.id))
                        && self.hosts[node].disk.dense.batches(group.log.id, key, block).is_none();
                    if is_given_up {
                        continue;
                    }
                    let checked = self.check_block(node, group.log.id, key, block);
                    checked.map_err(|why| format!("dense: the disk of node {node}: {why}"))?;
                }
            }
        }
        Ok(())
    }

    /// The faults have stopped. Returns what the work on dense files hasn't achieved yet.
    pub fn manifests_unfinished(&self) -> Option<String> {
        if !self.plan.settling.is_on() {
            return None;
        }
        if !self.plan.is_cluster() && self.hosts[0].is_damaged() {
            return self.hosts[0].replicas().find_map(|group| {
                let why = self.long_journal(0, group).or_else(|| self.needless_loss(group))?;
                Some(format!("group {}: behind damage, {why}", group.log.id))
            });
        }
        replicas(self.hosts)
            .find_map(|(node, group)| {
                let why = self.unfinished(node, group).or_else(|| self.packs_unfinished(group))?;
                Some(format!("node {node}, group {}: {why}", group.log.id))
            })
            .or_else(|| self.unerased())
    }

    fn unfinished(&self, node: usize, group: &Replica) -> Option<String> {
        let host = &self.hosts[node];
        let settled = &group.log.settled;
        let dense = &host.disk.dense;
        if dense.damaged.contains(&group.log.id) {
            return Some("damage isn't mended".into());
        }
        let is_dead = |file| !settled.manifest.files().contains_key(file);
        if dense.list(group.log.id).iter().any(|(file, _)| is_dead(file)) || dense.has_unfinished()
        {
            return Some("a dead file is left".into());
        }
        self.long_journal(node, group).or_else(|| self.uncompacted(group))
    }

    fn uncompacted(&self, group: &Replica) -> Option<String> {
        let rests = |waits: &Waits| matches!(waits, Waits::Settling | Waits::Ratio);
        let busy = group.log.settled.waits.iter().find(|(_, waits)| !rests(waits));
        let (key, waits) = busy.filter(|_| self.plan.settling.awaits_compaction)?;
        Some(format!("the compaction of partition key {key} waits for: {}", waits.name()))
    }

    fn long_journal(&self, node: usize, group: &Replica) -> Option<String> {
        // The oldest segment stays until the journal has its size without it. One that no partition
        // needs stays until the next checkpoint.
        let segment = self.plan.segment_bytes;
        let size = self.plan.settling.journal_bytes(node).max(segment) + segment;
        let disk = &self.hosts[node].disk;
        let length_from = |from| disk.space_between(group.log.id, from..group.log.applied().end);
        let length = length_from(group.log.journal.start());
        let waits = group.log.checkpoint.position.0 < group.log.journal.start().0 + segment
            && group
                .log
                .partitions
                .iter()
                .filter_map(Partition::oldest_position)
                .all(|oldest| length_from(oldest) <= size);
        (length > size && !waits).then(|| format!("the journal keeps {length} bytes"))
    }

    /// Describes a record that a single node has lost although its journal entry was never damaged.
    /// Records in dense files share a checksum, so this is only checked in a run that damages no
    /// dense file.
    fn needless_loss(&self, group: &Replica) -> Option<String> {
        let dense = self.report.dense;
        let plan = self.plan;
        if dense.rotten + dense.lost + plan.settling.fail_percent > 0 || plan.fail_every < RARE {
            return None;
        }
        group.log.partitions.iter().find_map(|partition| {
            let (topic, history) = self.history(partition.key)?;
            let missing = group.log.settled.missing(partition);
            let offset = missing.iter().flat_map(|gap| gap.start.0..gap.end.0).find(|offset| {
                let entry = (group.log.id, history.entries[*offset as usize]);
                !self.hosts[0].ever_rotten.contains(&entry)
                    && self.must_stay(topic, history, &history.records[*offset as usize]).is_some()
            })?;
            Some(format!("the intact offset {offset} of partition key {} is lost", partition.key))
        })
    }
}

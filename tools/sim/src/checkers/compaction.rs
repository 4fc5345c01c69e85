//! Checks which records a dense file or a Fetch response may lack:
//!
//! - Every record is the one that was committed at its offset, and offsets rise.
//! - A record only goes if its topic may have been compacted after it was written, and if it is
//!   older than `min.compaction.lag.ms`.
//! - The last value of each key stays, and so does the last record of a partition.
//! - Nothing goes from the last stable offset on. An aborted record replaces no other.
//! - A key's last tombstone stays until no member has had a value of the key for
//!   `delete.retention.ms`, and no such value comes back. So a consumer that is quicker than that
//!   ends with the right values, whichever nodes it reads from.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use crate::base::{MS, PartitionId};
use crate::checkers::Checker;
use crate::checkers::ledger::History;
use crate::disk::dense::Name;
use crate::kafka::{Asked, FetchedPart, Record, RecordId, Role, Topic, wire};
use crate::machine::true_wallclock;
use hutong_core::dense::Block;
use hutong_protocol::kafka::record_batch::BatchHeader;
use hutong_protocol::model::ids::{NodeId, PartitionKey, RaftGroupId};

/// What compaction has removed so far.
#[derive(Debug, Default)]
pub struct Compaction {
    /// When each node has first written a file without the record at an offset.
    gone: BTreeMap<(usize, PartitionKey), BTreeMap<i64, u64>>,
    /// The offsets of values whose tombstones some node has dropped, and when it did.
    pub orphans: BTreeMap<PartitionKey, BTreeMap<i64, u64>>,
    /// The tombstones that were dropped.
    dropped: BTreeSet<(PartitionKey, i64)>,
    /// Replicas that were damaged, or had a snapshot. That can undo their compaction for a while.
    pub repaired: BTreeSet<(usize, RaftGroupId)>,
    /// The batches that were sent without keys.
    pub keyless: BTreeSet<(PartitionId, RecordId)>,
    /// How far wall clocks were set, all together. Ages may be wrong by that much.
    pub clock_steps_ms: i64,
}

impl Checker<'_> {
    /// The topic and the history of a partition, unless it is empty or may be deleted. A move
    /// deletes a key, too.
    pub fn history(&self, key: PartitionKey) -> Option<(&Topic, &History)> {
        let consensus = &self.checks.consensus;
        let topic = self.topics.by_id(&consensus.placement.ids.get(&key)?.0)?;
        let stays = !topic.doomed && !consensus.placement.discarded.contains(&key);
        Some((topic, consensus.ledger.history(key).filter(|_| stays)?))
    }

    /// `records` claim to be all that is left of these offsets. Returns those that they lack.
    ///
    /// # Errors
    /// If one is wrong, or must not be lacking.
    pub fn lacking(
        &self,
        key: PartitionKey,
        offsets: Range<i64>,
        records: &[Record],
    ) -> Result<Vec<Record>, String> {
        let Some((topic, history)) = self.history(key) else { return Ok(Vec::new()) };
        let wrong = |what: String| Err(format!("partition key {key} of {}: {what}", topic.name));
        if offsets.end > history.records.len() as i64 {
            return wrong(format!("offsets {offsets:?} aren't all committed"));
        }
        if !records.is_sorted_by(|earlier, later| earlier.offset < later.offset) {
            return wrong(format!("the offsets in {offsets:?} don't rise"));
        }
        let committed = |record: &Record| history.records.get(record.offset as usize);
        if let Some(record) = records.iter().find(|record| committed(record) != Some(record)) {
            return wrong(format!("{record:?} was committed as {:?}", committed(record)));
        }
        let first = offsets.start.max(history.log_start).min(offsets.end);
        let mut there = records.iter().skip_while(|record| record.offset < first).peekable();
        let mut lacking = Vec::new();
        for record in &history.records[first as usize..offsets.end as usize] {
            if there.next_if(|kept| kept.offset == record.offset).is_some()
                || record.role == Role::Gap
            {
                continue;
            }
            if let Some(why) = self.must_stay(topic, history, record) {
                return wrong(format!("{record:?} is left out, though {why}"));
            }
            lacking.push(*record);
        }
        Ok(lacking)
    }

    /// Returns the reason why compaction must not remove a record, or `None` if it may.
    pub fn must_stay(&self, topic: &Topic, history: &History, record: &Record) -> Option<&str> {
        let Some(rules) = topic.keyed.filter(|_| topic.policies.may_compact()) else {
            return Some("its topic isn't compacted");
        };
        let mut policies = topic.policies.between(history.written_at(record), self.now);
        if !policies.any(|(policy, _)| policy.compacts) {
            return Some("compaction was turned off before it was written");
        }
        let age = self.wallclock_ms() - history.born(record) + self.clock_slack_ms();
        let is_last = history.is_last_of_key(record);
        let stable = history.stable_offset(history.records.len() as i64);
        let reasons = [
            (record.offset >= stable, "it isn't stable"),
            (record.offset + 1 == history.records.len() as i64, "it is the last record"),
            (is_last && record.value.is_some(), "it is the last value of its key"),
            (is_last && age < rules.delete_retention_ms, "delete.retention.ms isn't over"),
            (age < rules.min_lag_ms, "min.compaction.lag.ms isn't over"),
        ];
        reasons.into_iter().find_map(|(holds, why)| holds.then_some(why))
    }

    /// Whether compaction has removed this record on some node. The removal was checked when that
    /// node wrote the file.
    pub fn was_compacted(&self, key: PartitionKey, record: &Record) -> bool {
        let mut by_node =
            (0..self.hosts.len()).filter_map(|node| self.checks.compaction.gone.get(&(node, key)));
        by_node.any(|gone| gone.contains_key(&record.offset))
    }

    /// The time that a correct wall clock shows now, in milliseconds.
    pub fn wallclock_ms(&self) -> i64 {
        true_wallclock(self.now)
    }

    /// A group's dense files are damaged on this node, or look so because a read has failed.
    pub fn hurt(&mut self, node: usize, group: RaftGroupId) {
        let host = &mut self.hosts[node];
        host.disk.dense.damaged.insert(group);
        self.checks.compaction.repaired.insert((node, group));
    }

    /// Clocks count whole milliseconds, and writers date records up to 2 ms ahead.
    pub fn clock_slack_ms(&self) -> i64 {
        2 * self.checks.compaction.clock_steps_ms + 3
    }

    /// A job has finished a file. It `may_be_rotten` if it is a segment with a damaged entry.
    pub fn check_file(
        &mut self,
        node: usize,
        name: Name,
        may_be_rotten: bool,
    ) -> Result<(), String> {
        let (group, file) = name;
        let wrong = |why| format!("dense: node {node} writes file {file} of group {group}: {why}");
        let directory = self.hosts[node].disk.dense.directory(name);
        for (key, block) in directory.ok_or_else(|| wrong("it is unreadable".into()))?.blocks {
            if may_be_rotten && self.hosts[node].disk.dense.batches(group, key, &block).is_none() {
                self.hurt(node, group);
                continue;
            }
            let lacking = self.check_block(node, group, key, &block).map_err(wrong)?;
            let gone = self.checks.compaction.gone.entry((node, key)).or_default();
            let mut tombstones = Vec::new();
            for record in lacking {
                if *gone.entry(record.offset).or_insert(self.now) == self.now {
                    self.report.transactions.compacted += u64::from(record.role != Role::Plain);
                    tombstones.extend(record.value.is_none().then_some(record));
                }
            }
            for tombstone in tombstones {
                self.check_dropped(group, key, &tombstone).map_err(wrong)?;
            }
        }
        Ok(())
    }

    fn check_dropped(
        &mut self,
        group: RaftGroupId,
        key: PartitionKey,
        tombstone: &Record,
    ) -> Result<(), String> {
        let found = self.history(key).filter(|(_, history)| history.is_last_of_key(tombstone));
        let Some((topic, history)) = found else { return Ok(()) };
        let values: Vec<i64> = history.values_of_key(tombstone).collect();
        let retention_ms = topic.keyed.map_or(0, |rules| rules.delete_retention_ms);
        let retention = (retention_ms - self.clock_slack_ms()).max(0) as u64 * MS;
        for member in (0..self.hosts.len()).filter(|node| self.has_always_held(*node, group)) {
            let gone = self.checks.compaction.gone.get(&(member, key));
            for value in &values {
                let since = gone.and_then(|gone| gone.get(value));
                if since.is_none_or(|since| since + retention > self.now) {
                    return Err(format!(
                        "the tombstone {tombstone:?} of partition key {key} goes too early: node \
                         {member} has dropped the value at offset {value} at {since:?}"
                    ));
                }
            }
        }
        let compaction = &mut self.checks.compaction;
        self.report.dense.tombstones +=
            u64::from(compaction.dropped.insert((key, tombstone.offset)));
        for value in values {
            compaction.orphans.entry(key).or_default().entry(value).or_insert(self.now);
        }
        Ok(())
    }

    /// Members learn of changes at different times. They all agree about such a node.
    fn has_always_held(&self, node: usize, group: RaftGroupId) -> bool {
        let layouts = self.checks.consensus.layouts().iter();
        let mut layouts = layouts.filter(|layout| layout.groups.len() > group.0 as usize);
        layouts.all(|layout| layout.holders(group).contains(&NodeId(node as u32)))
    }

    /// Compares a block with the committed records. Returns those that compaction has taken.
    pub fn check_block(
        &self,
        node: usize,
        group: RaftGroupId,
        key: PartitionKey,
        block: &Block,
    ) -> Result<Vec<Record>, String> {
        let batches = self.hosts[node].disk.dense.batches(group, key, block);
        let records = wire::stored(&batches.ok_or_else(|| format!("{block:?} is damaged"))?)?;
        if let Some(record) = records.iter().find(|record| record.timestamp > block.max_timestamp) {
            return Err(format!("{block:?} would expire before {record:?}"));
        }
        self.lacking(key, block.first.0..block.next.0, &records)
    }

    /// Whether the values that a node has compacted away must stay away.
    pub fn stays_clean(&self, node: usize, group: RaftGroupId) -> bool {
        !self.checks.compaction.repaired.contains(&(node, group))
            && self.has_always_held(node, group)
    }

    /// A consumer gets these batches for a request. Returns the offset at which it goes on.
    pub fn check_served(
        &mut self,
        asked: &Asked,
        part: &FetchedPart,
        batches: &[u8],
    ) -> Result<i64, String> {
        let node = asked.place.node;
        let sent_at = asked.sent_at;
        let FetchedPart { partition, from, high_watermark, .. } = *part;
        let wrong = |why| format!("dense: node {node} answers a fetch from offset {from}: {why}");
        let mut records = wire::stored(batches).map_err(wrong)?;
        let Some(next) = records.last().map(|last| last.offset + 1) else { return Ok(from) };
        if next <= from || next > high_watermark {
            return Err(wrong(format!("it ends at {next}, and the log at {high_watermark}")));
        }
        if let Some(first) = BatchHeader::read(batches).filter(|first| first.last_offset() < from) {
            return Err(wrong(format!("its first batch ends at {}", first.last_offset())));
        }
        let consensus = &self.checks.consensus;
        let place = consensus.placement.keys.get(&partition).zip(consensus.group_of(&partition));
        let Some((&key, group)) = place else { return Ok(next) };
        // A follower may still serve the records that a moved partition has left with it. These
        // were compacted otherwise than the copy.
        let shard = self.hosts[node].running().nth(asked.place.shard.into());
        if shard.is_some_and(|running| running.shard.catalog().move_to(key).is_some()) {
            return Ok(next);
        }
        if let Some((_, history)) = self.history(key).filter(|_| part.committed) {
            // The node leaves aborted records out, and may put a marker in place of the last one.
            let passed = history.records.get(from as usize..next as usize).unwrap_or_default();
            records.retain(|record| !history.is_aborted(record));
            records.extend(passed.iter().filter(|record| history.is_aborted(record)));
            records.sort_by_key(|record| record.offset);
        }
        self.report.dense.skipped +=
            self.lacking(key, from..next, &records).map_err(wrong)?.len() as u64;
        let orphans = self.checks.compaction.orphans.get(&key);
        let orphaned_at = |record: &Record| orphans?.get(&record.offset).copied();
        match records.iter().find(|record| orphaned_at(record).is_some_and(|at| at < sent_at)) {
            Some(record) if self.stays_clean(node, RaftGroupId(group)) => {
                Err(wrong(format!("{record:?} is back after its tombstone was dropped")))
            }
            _ => Ok(next),
        }
    }
}

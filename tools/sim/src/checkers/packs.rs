//! Checks tiered storage. A *pack* is an object in the bucket that holds records, and a *twin* is a
//! cluster that was restored from a backup and shares the bucket. The bucket is compared with the
//! committed journal records, without using the core's own bookkeeping:
//!
//! - An object exists for as long as it is live in the cluster or a twin, and no name is sent
//!   twice.
//! - A pack has exactly the committed records.
//! - Packs cover each partition from its log start to its packed end, as their indexes list them.
//! - A search by time skips no packed record.
//!
//! Once the faults have stopped, all records in dense files must get uploaded, and deleted records
//! must leave the bucket. If uploads are off, that holds for the records that were in the bucket
//! before their partition moved.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use crate::base::PartitionId;
use crate::checkers::Checker;
use crate::disk::dense;
use crate::kafka::{Role, wire};
use crate::machine::Replica;
use hutong_core::dense::Block;
use hutong_core::metadata::Move;
use hutong_core::packs::record::decode_index;
use hutong_core::packs::{Name, PackRecord};
use hutong_protocol::model::ids::{PartitionKey, RaftGroupId};
use hutong_protocol::model::position::Offset;

/// The largest step of the clocks after which a run still waits for deleted records to leave the
/// bucket. Their removal is scheduled by the wall clock, so a larger step delays it too long.
const CLOCK_SLACK_MS_MAX: i64 = 100_000;

/// The objects in the bucket, and what the journals say of them.
#[derive(Debug, Default)]
pub struct Packs {
    pub objects: BTreeMap<Name, Bytes>,
    /// The objects that clusters restored from a backup still need.
    pub of_twins: BTreeSet<Name>,
    sent: BTreeSet<Name>,
    groups: BTreeMap<RaftGroupId, BTreeMap<u32, LiveObject>>,
    ends: BTreeMap<PartitionKey, (RaftGroupId, Offset)>,
    /// The offset up to which each partition was in the bucket, by the time at which that was
    /// committed.
    ends_at: BTreeMap<(PartitionKey, u64), Offset>,
    /// For each copy, the offset up to which its partition belonged in the bucket when the move
    /// began.
    ends_before_move: BTreeMap<PartitionKey, Offset>,
}

/// A pack or an index that the committed journal still refers to. An index has no blocks.
#[derive(Debug)]
struct LiveObject {
    name: Name,
    written: Vec<(PartitionKey, Block)>,
    /// The blocks of this pack that a new leader would learn of, from the journal or from the index
    /// with the number `index`.
    listed: Vec<(PartitionKey, Block)>,
    index: Option<u32>,
}

impl Packs {
    /// The offset up to which a partition's records are committed as being in the bucket, or 0.
    pub fn end(&self, key: PartitionKey) -> Offset {
        self.ends.get(&key).map_or(Offset(0), |(_, end)| *end)
    }

    /// The offset up to which a partition's records were committed as being in the bucket before
    /// `time`, or 0.
    pub fn end_before(&self, key: PartitionKey, time: u64) -> Offset {
        self.ends_at.range((key, 0)..(key, time)).next_back().map_or(Offset(0), |(_, end)| *end)
    }

    /// Notes how far a moving partition is in the bucket, unless its move is known already.
    pub fn on_move(&mut self, moving: &Move) {
        let end = self.end(moving.from).max(self.end_before_move(moving.from));
        self.ends_before_move.entry(moving.copy).or_insert(end);
    }

    fn end_before_move(&self, key: PartitionKey) -> Offset {
        self.ends_before_move.get(&key).copied().unwrap_or_default()
    }

    /// Whether any record was ever packed.
    pub fn has_any(&self) -> bool {
        !self.ends.is_empty()
    }

    /// Records that a node begins an upload, and fails if that name was used before.
    pub fn sends(&mut self, name: Name) -> Result<(), String> {
        self.sent.insert(name).then_some(()).ok_or_else(|| format!("packs: {name} is sent twice"))
    }

    /// Deletes an object for the garbage collector, and fails if the object is still live.
    pub fn delete(&mut self, name: Name) -> Result<(), String> {
        self.objects.remove(&name);
        match self.of(name.group).any(|object| object.name == name) {
            true => Err(format!("packs: {name} is collected while it counts")),
            false if self.of_twins.contains(&name) => Err(format!("packs: a twin needs {name}")),
            false => Ok(()),
        }
    }

    /// The last offset of each block that only lost packs have.
    pub fn only_in(&self, lost: &BTreeSet<Name>) -> Vec<(RaftGroupId, PartitionKey, Offset)> {
        let mut found = Vec::new();
        for &group in self.groups.keys() {
            let blocks = |is_lost| {
                self.of(group)
                    .filter(move |object| lost.contains(&object.name) == is_lost)
                    .flat_map(|object| &object.written)
            };
            for (key, block) in blocks(true) {
                let last = Offset(block.next.0 - 1);
                if !blocks(false)
                    .any(|(other, block)| other == key && (block.first..block.next).contains(&last))
                {
                    found.push((group, *key, last));
                }
            }
        }
        found
    }

    fn of(&self, group: RaftGroupId) -> impl Iterator<Item = &LiveObject> {
        self.groups.get(&group).into_iter().flat_map(BTreeMap::values)
    }

    fn add(&mut self, name: Name, blocks: &[(PartitionKey, Block)]) -> Result<Bytes, String> {
        let new = LiveObject { name, written: blocks.into(), listed: blocks.into(), index: None };
        if self.groups.entry(name.group).or_default().insert(name.number, new).is_some() {
            return Err(format!("the number of {name} counts twice"));
        }
        self.objects.get(&name).cloned().ok_or_else(|| format!("{name} isn't in the bucket"))
    }

    fn remove(&mut self, group: RaftGroupId, numbers: &[u32]) {
        let all = self.groups.entry(group).or_default();
        all.retain(|number, _| !numbers.contains(number));
        for pack in
            all.values_mut().filter(|pack| pack.index.is_some_and(|index| numbers.contains(&index)))
        {
            pack.listed.clear();
        }
    }
}

impl Checker<'_> {
    /// Checks the records about packs that were committed since the last call.
    pub fn check_packs(&mut self) -> Result<(), String> {
        for (group, record) in std::mem::take(&mut self.checks.consensus.ledger.about_packs) {
            self.trace.event(self.now, &[83], || format!("  group {group} commits {record:?}"));
            let checked = self.follow(group, &record).and_then(|()| self.check_cover(group));
            checked.map_err(|why| format!("packs: group {group}: {why}, after {record:?}"))?;
        }
        Ok(())
    }

    fn follow(&mut self, group: RaftGroupId, record: &PackRecord) -> Result<(), String> {
        let packs = &mut self.checks.packs;
        let counts = &mut self.report.bucket;
        match record {
            PackRecord::Added { name, replaces, pack, .. } => {
                counts.packs += u64::from(replaces.is_none());
                counts.repacks += u64::from(replaces.is_some());
                packs.remove(group, replaces.as_slice());
                let object = packs.add(*name, &pack.blocks)?;
                for (key, block) in &pack.blocks {
                    packs.ends.insert(*key, (group, packs.end(*key).max(block.next)));
                    packs.ends_at.insert((*key, self.now), packs.end(*key));
                }
                pack.blocks
                    .iter()
                    .try_for_each(|(key, block)| self.check_packed(&object, *key, block))?;
            }
            PackRecord::Indexed { name, replaces, index } => {
                counts.indexes += 1;
                packs.remove(group, replaces.as_slice());
                let lines = decode_index(*name, &packs.add(*name, &[])?).ok_or("it is damaged")?;
                let all = packs.groups.entry(group).or_default();
                for (number, pack) in all.range_mut(index.packs.clone()) {
                    let own = lines.iter().filter(|line| line.number == *number);
                    pack.listed = own.flat_map(|line| line.blocks.clone()).collect();
                    pack.index = Some(name.number);
                }
            }
            PackRecord::Dropped(numbers) => {
                counts.dropped += numbers.len() as u64;
                packs.remove(group, numbers);
            }
            PackRecord::Forgotten(keys) => {
                for pack in packs.groups.entry(group).or_default().values_mut() {
                    pack.listed.retain(|(key, _)| !keys.contains(key));
                }
            }
            PackRecord::Owner(_) | PackRecord::Swept(_) => {}
        }
        Ok(())
    }

    fn check_packed(&self, object: &[u8], key: PartitionKey, block: &Block) -> Result<(), String> {
        let extent =
            object.get(block.extent().0 as usize..).filter(|bytes| block.is_intact(key, bytes));
        let extent = extent.ok_or_else(|| format!("{block:?} is damaged"))?;
        let records = wire::stored(&extent[block.batches(extent)])?;
        if let Some(record) = records.iter().find(|record| record.timestamp > block.max_timestamp) {
            return Err(format!("{block:?} would expire before {record:?}"));
        }
        self.lacking(key, block.first.0..block.next.0, &records).map(drop)
    }

    fn check_cover(&self, group: RaftGroupId) -> Result<(), String> {
        let packs = &self.checks.packs;
        for (key, (_, end)) in packs.ends.iter().filter(|(_, (of, _))| *of == group) {
            let Some((_, history)) = self.history(*key) else { continue };
            let own = packs.of(group).flat_map(|pack| &pack.listed).filter(|(of, _)| *of == *key);
            let mut next = Offset(history.log_start);
            for (first, until) in
                BTreeSet::from_iter(own.map(|(_, block)| (block.first, block.next)))
            {
                if first <= next {
                    next = next.max(until);
                }
            }
            if next < *end {
                return Err(format!("offset {next} of partition key {key} is in no pack"));
            }
        }
        Ok(())
    }

    /// Checks the result of a search by timestamp: no record in the bucket before the offset
    /// `found` may match it.
    pub fn check_search(&self, id: &PartitionId, timestamp: i64, found: i64) -> Result<(), String> {
        let Some(&key) = self.checks.consensus.placement.keys.get(id) else { return Ok(()) };
        let Some((_, history)) = self.history(key) else { return Ok(()) };
        let until = found.clamp(0, self.checks.packs.end(key).0);
        let passed = history.records.get(history.log_start as usize..until as usize);
        let mut plain = passed.into_iter().flatten().filter(|record| record.role == Role::Plain);
        match plain.find(|record| record.timestamp >= timestamp) {
            Some(record) => {
                Err(format!("packs: a search for {timestamp} finds {found}, not {record:?}"))
            }
            None => Ok(()),
        }
    }

    /// Counts the blocks of a dense file that is about to be deleted, if afterwards only the bucket
    /// has their records.
    pub fn count_freed(&mut self, node: usize, name: dense::Name) {
        let host = &self.hosts[node];
        let Some(group) = host.held(name.0).filter(|_| self.checks.packs.has_any()) else { return };
        let blocks =
            host.disk.dense.directory(name).into_iter().flat_map(|directory| directory.blocks);
        let freed = blocks.filter(|(key, block)| {
            block.next <= self.checks.packs.end(*key)
                && self.history(*key).is_some_and(|(_, history)| history.log_start <= block.first.0)
                && group.log.settled.manifest.find(*key, block.first).is_none()
        });
        self.report.bucket.freed += freed.count() as u64;
    }

    /// Describes an upload or a deletion in the bucket that a leader has yet to do. It is called
    /// after the faults have stopped.
    pub fn packs_unfinished(&self, group: &Replica) -> Option<String> {
        self.plan.bucket.filter(|_| group.log.is_serving())?;
        let packs = &self.checks.packs;
        for partition in group.log.partitions.iter() {
            let key = partition.key;
            let next = packs.end(key).max(partition.log_start());
            let found =
                self.checks.consensus.placement.catalog().and_then(|all| all.stored_partition(key));
            let is_off = found.is_some_and(|(topic, _)| topic.config.tiering.is_copy_disabled);
            let end = if is_off { packs.end_before_move(key) } else { Offset(i64::MAX) };
            if self.history(key).is_some_and(|(topic, _)| topic.is_tiered)
                && next < group.log.settled.manifest.end(key).min(end)
            {
                return Some(format!("offset {next} of partition key {key} isn't packed"));
            }
        }
        let is_deleted = |(key, block): &&(PartitionKey, Block)| {
            group
                .log
                .partitions
                .by_key(*key)
                .is_none_or(|partition| block.first < partition.log_start())
        };
        let mut all = packs.of(group.log.id).filter(|_| self.clock_slack_ms() < CLOCK_SLACK_MS_MAX);
        all.find_map(|pack| {
            let block = pack.written.iter().find(is_deleted)?;
            Some(format!("the pack {} keeps deleted records in {block:?}", pack.name))
        })
    }
}

//! Checks that a partition stays whole when it moves to another Raft group:
//!
//! - Each record of a copy is the source's, with the same producer and leader epoch. A copy only
//!   lacks records that the source has deleted or compacted away.
//! - When a move finishes, the copy's adoption is committed. Behind the offset of the adoption, the
//!   source and the copy have only markers. The copy has the source's log start, and no value
//!   without the tombstone that has deleted it.
//! - From then on, the source commits only markers, and the leader epoch is higher than all before.
//! - Once the faults have stopped, every move ends, and nothing of it is left. Records that were in
//!   the bucket return there, even if uploads are off (`packs`).
//!
//! The other checks go by a partition's present key. So they show that clients notice nothing else.

use crate::base::PartitionId;
use crate::checkers::Checker;
use crate::checkers::ledger::History;
use crate::checkers::placement::Finished;
use crate::kafka::{Record, Role};
use crate::machine::replicas;
use hutong_protocol::model::ids::PartitionKey;

impl Checker<'_> {
    /// Checks the records that were committed since the last call, and the moves that have ended.
    ///
    /// # Errors
    /// If a copy differs from its source, or a source goes on after its partition has left.
    pub fn check_moves(&mut self) -> Result<(), String> {
        for (key, offsets) in std::mem::take(&mut self.checks.consensus.ledger.grown) {
            let placement = &self.checks.consensus.placement;
            let history = self.checks.consensus.ledger.history(key).expect("it has grown");
            if placement.left.contains(&key) && !has_only_markers(history, offsets.start) {
                return Err(format!("moves: partition key {key} has left, and gets {offsets:?}"));
            }
            if let Some(moving) = placement.catalog().and_then(|catalog| catalog.move_to(key)) {
                let checked = self.check_copied(moving.from, key, offsets.start);
                checked.map_err(|why| format!("moves: the copy with key {key} {why}"))?;
            }
        }
        for finished in std::mem::take(&mut self.checks.consensus.placement.finished) {
            let from = finished.from.key;
            let to = finished.to.key;
            let checked = self.check_finished(&finished);
            checked.map_err(|why| format!("moves: partition key {from} becomes {to}, {why}"))?;
            self.report.moves.finished += 1;
            self.report.moves.uploaded += u64::from(self.checks.packs.end(to).0 > 0);
            let mut stores = replicas(self.hosts).map(|(_, group)| &group.log.stores.moves);
            let is_outdated = stores.any(|moves| moves.source_ends(to).compacted.0 > 0);
            self.report.moves.outdated += u64::from(is_outdated);
        }
        let placement = &self.checks.consensus.placement;
        if let Some(catalog) = placement.catalog() {
            for moving in catalog.moves() {
                self.checks.packs.on_move(moving);
            }
        }
        (self.report.moves.reopened, self.report.moves.cancelled) =
            (placement.reopened, placement.cancelled);
        Ok(())
    }

    fn check_copied(
        &mut self,
        from: PartitionKey,
        key: PartitionKey,
        first: i64,
    ) -> Result<(), String> {
        let ledger = &self.checks.consensus.ledger;
        let (Some(source), Some(copy)) = (ledger.history(from), ledger.history(key)) else {
            return Err("has records, and its source has none".into());
        };
        let mut gaps = 0;
        let end = copy.adopted_until.unwrap_or(copy.records.len() as i64);
        if !has_only_markers(copy, end) {
            return Err(format!("has got records behind offset {end}, where it was adopted"));
        }
        for record in &copy.records[first.min(end) as usize..end as usize] {
            let Some(original) = source.records.get(record.offset as usize) else {
                return Err(format!("is longer than its source at offset {}", record.offset));
            };
            let is_gone = || original.role == Role::Gap || self.was_compacted(from, original);
            // Topics that are deleted or not tracked have no list of compacted records.
            let may_lack = record.role == Role::Gap && (is_gone() || self.history(from).is_none());
            if record != original && record.offset >= source.log_start && !may_lack {
                return Err(format!("has {record:?} in place of {original:?}"));
            }
            gaps += u64::from(record.role == Role::Gap);
        }
        self.report.moves.copied_ranges += 1;
        self.report.moves.gaps += gaps;
        Ok(())
    }

    fn check_finished(&self, Finished { from, to }: &Finished) -> Result<(), String> {
        let consensus = &self.checks.consensus;
        let empty = History::default();
        let [source, copy] =
            [from, to].map(|place| consensus.ledger.history(place.key).unwrap_or(&empty));
        let end = copy.adopted_until.ok_or("whose adoption isn't committed")?;
        let of_copy = copy.log_start..end;
        let of_source = source.log_start..source.records.len() as i64;
        if of_copy.start != of_source.start.min(end)
            || end > of_source.end
            || !has_only_markers(source, end)
        {
            return Err(format!("which has {of_copy:?} in place of {of_source:?}"));
        }
        let is_copied = |offset: i64| copy.records[offset as usize].role != Role::Gap;
        let is_back = |record: &&Record| {
            record.value.is_some()
                && copy.is_visible(record)
                && source.last_of_key(record).is_some_and(|last| !is_copied(last))
        };
        if let Some(value) = copy.records[copy.log_start as usize..].iter().find(is_back) {
            return Err(format!("which has {value:?} without the last record of its key"));
        }
        let [before, after] = [from, to].map(|place| place.epoch(consensus.last_term(place.group)));
        match after > before {
            true => Ok(()),
            false => Err(format!("whose leader epoch falls from {before} to {after}")),
        }
    }

    /// Whether a move's source has compacted this offset during the copy. Its consumers then wait
    /// until the target has done so, too.
    pub fn may_be_outdated(&self, partition: &PartitionId, offset: i64) -> bool {
        let Some(&key) = self.checks.consensus.placement.keys.get(partition) else { return false };
        let mut stores = replicas(self.hosts).map(|(_, group)| &group.log.stores.moves);
        stores.any(|moves| offset < moves.source_ends(key).compacted.0)
    }

    /// The faults have stopped. Describes a move that hasn't ended, or what is left of one.
    pub fn moves_unfinished(&self) -> Option<String> {
        let catalog = self.checks.consensus.placement.catalog()?;
        if let Some(moving) = catalog.moves().next() {
            return Some(format!("moves: {moving:?} doesn't end"));
        }
        replicas(self.hosts).find_map(|(node, group)| {
            let moves = &group.log.stores.moves;
            let own = group.log.partitions.iter().map(|partition| &partition.key);
            let mut deleted =
                own.chain(moves.arrivals().keys()).filter(|key| catalog.was_deleted(**key));
            let key = moves.fences().keys().next().or_else(|| deleted.next())?;
            Some(format!("moves: node {node} keeps partition key {key} in group {}", group.log.id))
        })
    }
}

fn has_only_markers(history: &History, from: i64) -> bool {
    history.records[from as usize..].iter().all(|record| matches!(record.role, Role::Marker { .. }))
}

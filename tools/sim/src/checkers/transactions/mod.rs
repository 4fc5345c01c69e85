//! Checks that a transaction is all or nothing.
//!
//! Answers, markers and offsets each tell how a transaction has ended, and they must all agree.
//! Only a transaction whose producer asked for it commits, and then with all its batches. Each
//! partition with records gets one marker behind them, and no other partition gets one.
//!
//! `answers` checks what producers are told, `isolation` what consumers get, and `replicas` what
//! the nodes keep.

mod answers;
pub mod isolation;
mod replicas;

use std::collections::{BTreeMap, BTreeSet};

use crate::base::{PartitionId, name};
use crate::checkers::Checker;
use crate::kafka::{Epoch, Identity, Record, Role, Sender, Source};
use hutong_protocol::kafka::record_batch::BatchProducer;
use hutong_protocol::model::ids::PartitionKey;

/// All that is known about the transactions of a run.
#[derive(Debug, Default)]
pub struct Transactions {
    all: Vec<Transaction>,
    /// The transaction of each batch that isn't stored yet, by its first sequence number.
    unstored: BTreeMap<(PartitionId, Epoch, i32), usize>,
    /// The transaction that each producer id has open under a partition key. Around the end of a
    /// move, a transaction is open in both the source and the copy.
    open: BTreeMap<(PartitionKey, i64), usize>,
    /// The transaction that begins at each such offset of a partition.
    beginnings: BTreeMap<(PartitionId, i64), usize>,
    /// By consumer group and partition: the offsets from which committed transactions have
    /// consumed. Each has the transaction, and the time since when its commit is known.
    consumed: BTreeMap<(String, PartitionId), BTreeMap<i64, (usize, u64)>>,
    ids: BTreeMap<String, answers::Id>,
    replicas: replicas::Replicas,
}

#[derive(Debug)]
struct Transaction {
    /// Its producer, at the time of its last request.
    by: Sender,
    begun_at: u64,
    /// The offset from which it has consumed.
    read: Option<(Source, i64)>,
    /// The partition of each batch that isn't stored yet.
    unstored: Vec<PartitionId>,
    /// The groups that have written a marker.
    marked: BTreeSet<u32>,
    /// Whether its producer has asked to commit before it was fenced.
    may_commit: bool,
    /// Whether its producer has asked to abort, or for a new epoch.
    may_abort: bool,
    /// Whether it has committed, and what has shown that first.
    outcome: Option<(bool, &'static str)>,
}

impl Transactions {
    /// A producer begins a transaction. Returns its number.
    pub fn begin(&mut self, by: &Sender, read: Option<(Source, i64)>, now: u64) -> usize {
        if let Some((source, _)) = &read {
            self.consumed.entry((source.who.group.clone(), source.partition)).or_default();
        }
        self.all.push(Transaction {
            by: by.clone(),
            begun_at: now,
            read,
            unstored: Vec::new(),
            marked: BTreeSet::new(),
            may_commit: false,
            may_abort: false,
            outcome: None,
        });
        self.all.len() - 1
    }

    /// The newest transaction has this batch.
    pub fn writes(&mut self, partition: PartitionId, by: BatchProducer) {
        let number = self.all.len() - 1;
        self.unstored.insert((partition, (by.id, by.epoch), by.base_sequence), number);
        self.all[number].unstored.push(partition);
    }

    /// Whether the outcome of a transaction is known.
    pub fn has_ended(&self, number: usize) -> bool {
        self.all[number].outcome.is_some()
    }

    /// All that transactions have consumed from.
    pub fn sources(&self) -> impl Iterator<Item = Source> {
        let places = self.consumed.keys().cloned();
        places.map(|(group, partition)| Source { who: Identity::outside(group), partition })
    }

    fn broken(&self, number: usize, why: &str) -> Result<(), String> {
        Err(format!("transactions: number {number} {why}: {:?}", self.all[number]))
    }
}

impl Checker<'_> {
    /// `witness` shows how a transaction has ended.
    fn ended(&mut self, number: usize, commit: bool, witness: &'static str) -> Result<(), String> {
        let may_be_overdue = self.may_be_overdue(number);
        let checks = &mut self.checks.transactions;
        match checks.all[number].outcome {
            Some((known, _)) if known == commit => return Ok(()),
            Some((_, first)) => {
                let (commits, aborts) = if commit { (witness, first) } else { (first, witness) };
                return checks.broken(number, &format!("commits by {commits}, aborts by {aborts}"));
            }
            None => checks.all[number].outcome = Some((commit, witness)),
        }
        let transaction = &checks.all[number];
        if !commit {
            let has_cause = transaction.may_abort || checks.is_disturbed(&transaction.by);
            self.report.transactions.aborted += 1;
            self.report.transactions.timed_out += u64::from(!has_cause);
            return match has_cause || may_be_overdue {
                true => Ok(()),
                false => checks.broken(number, "is aborted without a cause"),
            };
        }
        if !transaction.may_commit {
            return checks.broken(number, "commits unasked, or for a fenced producer");
        }
        self.report.transactions.committed += 1;
        let Some((Source { who, partition }, from)) = &transaction.read else { return Ok(()) };
        self.report.transactions.offsets += 1;
        let consumed = checks.consumed.entry((who.group.clone(), *partition)).or_default();
        match consumed.insert(*from, (number, self.now)) {
            Some((other, _)) if self.topics.is_live(&partition.0) => {
                checks.broken(number, &format!("has consumed the same as number {other}"))
            }
            _ => Ok(()),
        }
    }

    /// Checks the batches and markers that were committed since the last call.
    pub fn check_markers(&mut self) -> Result<(), String> {
        for (copy, first) in std::mem::take(&mut self.checks.consensus.ledger.inherited) {
            let partition = self.checks.consensus.placement.ids[&copy];
            let checks = &mut self.checks.transactions;
            match checks.beginnings.get(&(partition, first.offset)) {
                Some(number) => _ = checks.open.insert((copy, first.producer.id), *number),
                None if !self.topics.is_live(&partition.0) => {}
                None => {
                    return Err(format!("moves: key {copy} inherits a transaction at {first:?}"));
                }
            }
            self.report.moves.inherited += 1;
        }
        for (group, key, record) in std::mem::take(&mut self.checks.consensus.ledger.transactional)
        {
            let partition = self.checks.consensus.placement.ids[&key];
            let line = || format!("{} in group {group} gets {record:?}", name(&partition));
            self.trace.event(self.now, &[25], line);
            let checked = match record.role {
                _ if !self.topics.is_live(&partition.0) => Ok(()),
                Role::Marker { commit } => self.marked(group.0, (partition, key), &record, commit),
                _ => self.appended(group.0, (partition, key), &record),
            };
            checked.map_err(|why| format!("{why}; {}", line()))?;
        }
        Ok(())
    }

    fn appended(
        &mut self,
        group: u32,
        (partition, key): (PartitionId, PartitionKey),
        first: &Record,
    ) -> Result<(), String> {
        let checks = &mut self.checks.transactions;
        let by = first.producer;
        let number = checks.unstored.remove(&(partition, (by.id, by.epoch), by.base_sequence));
        let number = number.ok_or("transactions: a batch is stored twice")?;
        let transaction = &mut checks.all[number];
        let at = transaction.unstored.iter().position(|unstored| *unstored == partition);
        transaction.unstored.swap_remove(at.expect("both lists have the same batches"));
        if transaction.marked.contains(&group) {
            return checks.broken(number, "has a batch behind its marker");
        }
        match checks.open.insert((key, by.id), number) {
            None => {
                checks.beginnings.insert((partition, first.offset), number);
                Ok(())
            }
            Some(open) if open != number => {
                checks.broken(number, &format!("has a batch before the marker of number {open}"))
            }
            _ => Ok(()),
        }
    }

    fn marked(
        &mut self,
        group: u32,
        (partition, key): (PartitionId, PartitionKey),
        marker: &Record,
        commit: bool,
    ) -> Result<(), String> {
        let number = self.checks.transactions.open.remove(&(key, marker.producer.id));
        let number = number.ok_or("transactions: a marker has no records")?;
        self.ended(number, commit, "a marker")?;
        let checks = &mut self.checks.transactions;
        let Transaction { marked, unstored, .. } = &mut checks.all[number];
        self.report.transactions.spanning += u64::from(marked.insert(group) && marked.len() == 2);
        match commit && unstored.contains(&partition) {
            true => checks.broken(number, "has its marker in front of a batch"),
            false => Ok(()),
        }
    }

    /// A coordinator has told a stable offset, for a request from the time `asked_at`.
    fn check_offset(&mut self, source: &Source, offset: i64, asked_at: u64) -> Result<(), String> {
        if !self.topics.is_live(&source.partition.0) {
            return Ok(());
        }
        let checks = &self.checks.transactions;
        let place = (source.who.group.clone(), source.partition);
        let mut committed = checks.consumed.get(&place).into_iter().flat_map(BTreeMap::values);
        if let Some((lost, _)) =
            committed.find(|(committed, at)| *committed as i64 > offset && *at < asked_at)
        {
            return checks.broken(*lost, "has committed without its offset");
        }
        let Ok(number) = usize::try_from(offset) else { return Ok(()) };
        match checks.all.get(number).and_then(|transaction| transaction.read.as_ref()) {
            Some((source, _)) if source.who.group == place.0 && source.partition == place.1 => {
                self.ended(number, true, "its offset")
            }
            _ => Err("transactions: nobody has committed this offset".into()),
        }
    }

    /// The producers are gone, and their time-outs have passed. Checks that nothing is left over.
    ///
    /// # Errors
    /// A transaction that hangs, or that has committed in part.
    pub fn transactions_at_rest(&self) -> Result<(), String> {
        let checks = &self.checks.transactions;
        let is_live = |partition: &PartitionId| self.topics.is_live(&partition.0);
        let placement = &self.checks.consensus.placement;
        for ((key, _), number) in &checks.open {
            let partition = &placement.ids[key];
            if is_live(partition) && !placement.discarded.contains(key) {
                return checks.broken(*number, &format!("hangs in {}", name(partition)));
            }
        }
        let is_torn = |transaction: &Transaction| {
            matches!(transaction.outcome, Some((true, _)))
                && transaction.unstored.iter().any(is_live)
        };
        match checks.all.iter().position(is_torn) {
            Some(number) => checks.broken(number, "has committed without a batch"),
            None => self.leaders_at_rest(),
        }
    }
}

//! Checks what readers of committed records get.
//!
//! The last stable offset is exactly where the committed entries put it, at the answer's high
//! watermark. So it never goes back, and is never above that. A client that filters an answer is
//! left with the committed records, no more and no fewer.

use std::collections::BTreeSet;

use kafka_protocol::messages::fetch_response::PartitionData;

use crate::base::{PartitionId, lie, name};
use crate::checkers::Checker;
use crate::checkers::ledger::History;
use crate::checkers::placement::Placement;
use crate::kafka::{Asked, FetchedPart, Record, Role, What, wire};
use crate::machine::Host;

/// The first offsets and the producer ids of the aborted transactions in an answer.
type Aborted = [(i64, i64)];

impl Checker<'_> {
    fn history_of(&self, partition: &PartitionId) -> Option<&History> {
        self.plan.transactions?;
        Some(self.history(*self.checks.consensus.placement.keys.get(partition)?)?.1)
    }

    /// Checks the answer to a fetch from the offset `from`.
    pub fn check_isolation(
        &mut self,
        &FetchedPart { partition, from, committed, .. }: &FetchedPart,
        part: &PartitionData,
    ) -> Result<(), String> {
        let Some(history) = self.history_of(&partition) else { return Ok(()) };
        let listed = part.aborted_transactions.iter().flatten();
        let aborted: Vec<_> =
            listed.map(|aborted| (aborted.first_offset, aborted.producer_id.0)).collect();
        let wrong = |why: String| {
            Err(format!("isolation: {} from {from}: {why}; aborted {aborted:?}", name(&partition)))
        };
        let stable = lie::stable_offset(self.lie, part.last_stable_offset, part.high_watermark);
        let expected = history.stable_offset(part.high_watermark).max(part.log_start_offset);
        if stable != expected {
            return wrong(format!("the stable offset is {stable}, and should be {expected}"));
        }
        if !committed {
            return if aborted.is_empty() { Ok(()) } else { wrong("a needless list".into()) };
        }
        let records = wire::stored(part.records.as_deref().unwrap_or_default())?;
        let next = records.last().map_or(from, |last| last.offset + 1);
        if next > stable.max(from) {
            return wrong(format!("it ends at {next}, behind the stable offset {stable}"));
        }
        if !records.is_sorted_by(|earlier, later| earlier.offset < later.offset) {
            return wrong("the offsets don't rise".into());
        }
        let right = records.iter().filter(|record| history.is_visible(record));
        let right: Vec<i64> = right.map(|record| record.offset).collect();
        for (client, shown) in filter_as_clients(&records, &aborted) {
            if shown != right {
                return wrong(format!("{client} shows {shown:?} in place of {right:?}"));
            }
        }
        let passed = history.records.get(from as usize..next as usize).unwrap_or_default();
        let filtered = passed.iter().filter(|record| history.is_aborted(record)).count();
        self.report.transactions.filtered += filtered as u64;
        Ok(())
    }

    /// Checks the end that ListOffsets tells a reader of committed records.
    ///
    /// # Errors
    /// If a transaction below it is open.
    pub fn check_stable_end(&self, partition: &PartitionId, end: i64) -> Result<(), String> {
        let stable = |history: &History| {
            history.stable_offset(history.records.len() as i64).max(history.log_start)
        };
        match self.history_of(partition).map(stable).filter(|stable| *stable < end) {
            Some(stable) => {
                Err(format!("isolation: {} ends at {stable}, not {end}", name(partition)))
            }
            None => Ok(()),
        }
    }
}

/// Checks a request that waits although its shard has nothing else to do.
///
/// # Errors
/// If it is a long poll whose records have become stable.
pub fn check_long_poll(hosts: &[Host], placement: &Placement, asked: &Asked) -> Result<(), String> {
    let What::Fetch { wanted, committed: true, .. } = &asked.what else { return Ok(()) };
    let Some(process) = &hosts[asked.place.node].node else { return Ok(()) };
    let running = &process.shards[usize::from(asked.place.shard)];
    if running.turn_scheduled || asked.arrived_at.is_none() {
        return Ok(());
    }
    let led = running.shard.groups().iter().filter(|group| group.log.is_serving());
    let partitions = led.flat_map(|group| group.log.partitions.iter());
    for partition in partitions.filter(|it| running.shard.catalog().move_to(it.key).is_none()) {
        let id = placement.ids.get(&partition.key);
        let stable = partition.log_start().0..partition.stable_offset().0;
        if wanted.iter().any(|(partition, from)| Some(partition) == id && stable.contains(from)) {
            return Err(format!("isolation: {stable:?} is stable, and {asked:?} sleeps"));
        }
    }
    Ok(())
}

/// The offsets that three clients show. Java's sorts the list. kafkajs doesn't, and takes only one
/// item for each record. @platformatic/kafka only heeds the last item of each producer.
fn filter_as_clients(records: &[Record], aborted: &Aborted) -> [(&'static str, Vec<i64>); 3] {
    let mut sorted = aborted.to_vec();
    sorted.sort_unstable();
    let mut last = sorted.clone();
    last.retain(|item| aborted.iter().rfind(|other| other.1 == item.1) == Some(item));
    [
        ("Java", filter(records, &sorted, usize::MAX)),
        ("kafkajs", filter(records, aborted, 1)),
        ("platformatic", filter(records, &last, usize::MAX)),
    ]
}

/// Drops a producer's records from each listed offset on, until its next abort marker.
fn filter(records: &[Record], aborted: &Aborted, items_per_record: usize) -> Vec<i64> {
    let mut listed = aborted.iter().peekable();
    let mut dropped = BTreeSet::new();
    let mut shown = Vec::new();
    for record in records {
        let begun = std::iter::from_fn(|| listed.next_if(|(first, _)| *first <= record.offset));
        dropped.extend(begun.take(items_per_record).map(|(_, producer)| *producer));
        match record.role {
            Role::Marker { commit: false } => drop(dropped.remove(&record.producer.id)),
            Role::Marker { commit: true } | Role::Gap => {}
            Role::Transactional if dropped.contains(&record.producer.id) => {}
            Role::Transactional | Role::Plain => shown.push(record.offset),
        }
    }
    shown
}

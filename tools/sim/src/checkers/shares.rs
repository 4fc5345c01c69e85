//! Checks share groups, by what their consumers are told and by the committed records.
//!
//! A record is only delivered if it is committed, wanted and due. No leader gives it to two
//! consumers at a time, and its count never falls below a confirmed one. It doesn't come again
//! after a confirmed end. It has one dead letter if it has ended badly, and otherwise none. After
//! the faults, each record comes to an end, and no fetch waits long beside one that is due, unless
//! the leader reports a bound. In an ordered queue, the records of a key come one after the other.
//!
//! A leader that was replaced may deliver until it learns of that. So some rules only hold from the
//! term on in which something was confirmed.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};

use crate::base::{MS, PartitionId, SECOND, name};
use crate::checkers::Checker;
use crate::checkers::consensus::Consensus;
use crate::kafka::shares::{BACKOFF_MAX_MS, Delivery, Letter, ShareAsk, ShareGroup};
use crate::kafka::{Asked, Record, Role};
use hutong_core::shard::Shard;
use hutong_core::shard::report::queues::QueuesFrom;
use hutong_protocol::kafka::share::Verdict;
use hutong_protocol::model::time::Wallclock;

/// How long after the last fault the elections, locks and backoffs that it has caused are certainly
/// over.
const CALM: u64 = 15 * SECOND;

/// How long a queue's record that is due may stay undelivered while a consumer's fetch is waiting.
pub const TURN: u64 = 2 * SECOND;

/// All that is known about share groups.
#[derive(Debug, Default)]
pub struct Shares {
    pub groups: Vec<ShareGroup>,
    /// The partitions that each group has subscribed to.
    pub queues: BTreeSet<(usize, PartitionId)>,
    /// Where the queues with altered offsets begin.
    pub starts: BTreeMap<(usize, PartitionId), i64>,
    /// The topics in which records may have times of delivery.
    pub with_due_times: BTreeSet<[u8; 16]>,
    /// The last term in which each node has led each Raft group.
    pub terms: BTreeMap<(usize, u32), u64>,
    /// When each partition last got a new leader, and the end of its committed records at that
    /// time. The earlier leaders can only have locked records before that end.
    elections: BTreeMap<PartitionId, (u64, i64)>,
    /// The latest time that any node's wall clock has shown.
    pub latest_clock: i64,
    /// For each share group and topic, when a leader last reported that the queue is stalled at one
    /// of its limits.
    stalled_at: BTreeMap<(String, String), u64>,
    fates: BTreeMap<(usize, PartitionId), BTreeMap<i64, Fate>>,
}

/// What has happened to a record in a group.
#[derive(Debug, Default)]
struct Fate {
    /// The term and the count of each delivery.
    deliveries: Vec<(u64, i16)>,
    /// For each connection that has got it, the term of the last such delivery.
    holders: BTreeMap<u64, u64>,
    delivered_at: u64,
    /// When a consumer last received the record, or sent an acknowledgement for it.
    touched_at: u64,
    lock: Option<Lock>,
    /// Whether any consumer has sent such a verdict.
    may_be_accepted: bool,
    may_be_rejected: bool,
    /// The last verdict that a leader has confirmed.
    confirmed: Option<Confirmed>,
    /// Whether a leader has confirmed its rejection before the record was deleted.
    needs_letter: bool,
    has_letter: bool,
}

#[derive(Clone, Copy, Debug)]
struct Lock {
    connection: u64,
    term: u64,
    count: i16,
    /// It holds at least until then.
    until: u64,
}

#[derive(Clone, Copy, Debug)]
struct Confirmed {
    verdict: Verdict,
    count: i16,
    term: u64,
    at: u64,
}

impl Fate {
    fn deliver(&mut self, lock: Lock, now: u64) {
        self.lock = Some(lock);
        self.deliveries.push((lock.term, lock.count));
        self.holders.insert(lock.connection, lock.term);
        self.delivered_at = now;
        self.touched_at = now;
    }

    /// Whether a connection's last lock is of an earlier term. A lock ends with its term, even if
    /// the same node leads again.
    fn was_held_before(&self, connection: u64, term: u64) -> bool {
        self.holders.get(&connection).is_some_and(|since| *since < term)
    }
}

impl Shares {
    fn fate(&mut self, group: usize, partition: PartitionId, offset: i64) -> &mut Fate {
        self.fates.entry((group, partition)).or_default().entry(offset).or_default()
    }

    fn start(&self, group: usize, partition: PartitionId) -> i64 {
        self.starts.get(&(group, partition)).copied().unwrap_or(0)
    }

    /// Whether a queue has delivered any record.
    pub fn has_delivered(&self, group: usize, partition: PartitionId) -> bool {
        self.fates.contains_key(&(group, partition))
    }

    /// A Raft group has got a new leader.
    pub fn on_elected(&mut self, raft_group: u32, consensus: &Consensus, now: u64) {
        let partitions = self.queues.iter().map(|(_, partition)| *partition);
        for partition in partitions.filter(|own| consensus.group_of(own) == Some(raft_group)) {
            let key = consensus.placement.keys.get(&partition);
            let history = key.and_then(|key| consensus.ledger.history(*key));
            let end = history.map_or(0, |history| history.records.len() as i64);
            self.elections.insert(partition, (now, end));
        }
    }

    /// Reads a shard's metrics of queues.
    pub fn note_stalls(&mut self, shard: &Shard, clock: Wallclock, now: u64) {
        for (names, sum) in shard.queues(QueuesFrom::START, clock).sums {
            let group = self.groups.iter().find(|group| group.name() == names.0);
            if sum.state.stalled > 0
                || group.is_some_and(|group| sum.state.locked >= i64::from(group.locks))
            {
                self.stalled_at.insert(names, now);
            }
        }
    }

    /// A consumer sends its verdicts.
    pub fn sent(&mut self, ask: &ShareAsk, now: u64) {
        for (delivery, verdict) in &ask.verdicts {
            let fate = self.fate(ask.group.number, ask.partition, delivery.offset);
            fate.may_be_accepted |= *verdict == Verdict::Accept;
            fate.may_be_rejected |= *verdict == Verdict::Reject;
            fate.lock
                .take_if(|lock| lock.connection == ask.connection && *verdict != Verdict::Renew);
            fate.touched_at = now;
        }
    }
}

impl Checker<'_> {
    /// The leader epoch in which a node last led a partition. A term would fall at a move.
    fn term(&self, node: usize, partition @ (topic, number): PartitionId) -> u64 {
        let placement = &self.checks.consensus.placement;
        let group = placement.groups[&topic][number as usize];
        let term = self.checks.shares.terms.get(&(node, group)).copied().unwrap_or(0);
        term + placement.epoch_base(&partition) as u64
    }

    /// A leader has confirmed a request's verdicts.
    pub fn confirmed(&mut self, asked: &Asked, ask: &ShareAsk) -> Result<(), String> {
        let term = self.term(asked.place.node, ask.partition);
        let at = self.now;
        // As in Kafka, a late verdict is confirmed and ignored if the queue's start has passed it.
        let timely = ask.verdicts.iter().filter(|(delivery, _)| at < delivery.until);
        for &(Delivery { offset, count, .. }, verdict) in timely {
            let is_kept = self.is_kept(ask.partition, offset);
            let fate = self.checks.shares.fate(ask.group.number, ask.partition, offset);
            if fate.was_held_before(ask.connection, term) {
                continue;
            }
            if verdict == Verdict::Renew {
                let own = fate
                    .lock
                    .iter_mut()
                    .filter(|lock| lock.connection == ask.connection && lock.count == count);
                own.for_each(|lock| lock.until = ask.group.locked_until(asked.sent_at));
                self.report.queues.renewed += 1;
                continue;
            }
            let has_ended =
                fate.confirmed.is_some_and(|confirmed| confirmed.verdict != Verdict::Release);
            // The answer to a release may come late, with the records of its fetch.
            let is_second = has_ended || fate.has_letter && verdict == Verdict::Accept;
            if is_kept && is_second && verdict != Verdict::Release {
                return Err(format!("shares: {ask:?} ends {offset} a second time: {fate:?}"));
            }
            let is_newer = fate
                .confirmed
                .is_none_or(|confirmed| (confirmed.term, confirmed.count) < (term, count));
            if !has_ended && (is_newer || verdict != Verdict::Release) {
                fate.confirmed = Some(Confirmed { verdict, count, term, at });
            }
            fate.needs_letter |= is_kept && verdict == Verdict::Reject;
            self.report.queues.accepted += u64::from(verdict == Verdict::Accept);
        }
        Ok(())
    }

    /// How many offsets of a partition are committed.
    pub fn committed_end(&self, partition: PartitionId) -> u64 {
        let key = self.checks.consensus.placement.keys.get(&partition);
        key.and_then(|key| self.history(*key))
            .map_or(0, |(_, history)| history.records.len() as u64)
    }

    /// Whether a record hasn't been deleted. A verdict on a deleted one is confirmed, and ignored.
    fn is_kept(&self, partition: PartitionId, offset: i64) -> bool {
        let key = self.checks.consensus.placement.keys[&partition];
        self.history(key).is_some_and(|(_, history)| offset >= history.log_start)
    }

    /// A consumer gets a record. `is_open` tells whether a connection is still open.
    pub fn delivered(
        &mut self,
        (asked, ask): (&Asked, &ShareAsk),
        record: &Record,
        Delivery { count, until, .. }: Delivery,
        is_open: impl Fn(u64) -> bool,
    ) -> Result<(), String> {
        let group = ask.group;
        let partition = ask.partition;
        let offset = record.offset;
        let wrong = |why: &str| {
            let group = group.name();
            let partition = name(&partition);
            Err(format!("shares: {group} gets {offset} of {partition} as delivery {count}: {why}"))
        };
        let key = self.checks.consensus.placement.keys[&partition];
        let Some((_, history)) = self.history(key) else { return Ok(()) };
        let known = history.records.get(offset as usize);
        if known.map(|known| (known.key, known.value)) != Some((record.key, record.value)) {
            return wrong(&format!("it was committed as {known:?}"));
        }
        if !wants(&group, record) || group.committed && !history.is_visible(record) {
            return wrong("it isn't wanted");
        }
        if offset < self.checks.shares.start(group.number, partition) {
            return wrong("it lies before the altered start");
        }
        if let Some(other) = self.out_of_order(asked, ask, record) {
            return wrong(&format!("it is out of order with {other}, which has its key"));
        }
        let term = self.term(asked.place.node, partition);
        let now = self.now;
        let shares = &mut self.checks.shares;
        let due = record.due.filter(|_| shares.with_due_times.contains(&partition.0));
        let delayed = (group.delay_ms > 0).then_some(record.timestamp + group.delay_ms);
        if due.max(delayed) > Some(shares.latest_clock) {
            return wrong("it is early");
        }
        let fate = shares.fate(group.number, partition, offset);
        // A change of leaders ends no record, so a new leader delivers at least once.
        let is_over =
            count > group.limit && fate.deliveries.iter().any(|(in_term, _)| *in_term == term);
        if count < 1 || is_over || fate.deliveries.contains(&(term, count)) {
            return wrong(&format!("the count is wrong: {fate:?}"));
        }
        if let Some(confirmed) = fate
            .confirmed
            .filter(|confirmed| confirmed.term <= term && confirmed.at < asked.sent_at)
            && (confirmed.verdict != Verdict::Release || count <= confirmed.count)
        {
            return wrong(&format!("it comes again after {confirmed:?}"));
        }
        let is_held = |lock: &Lock| lock.term == term && lock.count < count && now < lock.until;
        if let Some(lock) = fate.lock.filter(|lock| is_held(lock) && is_open(lock.connection)) {
            return wrong(&format!("it has two locks: {lock:?}"));
        }
        fate.deliver(Lock { connection: ask.connection, term, count, until }, now);
        self.report.queues.delivered += 1;
        self.report.queues.in_order += u64::from(group.is_ordered && record.key.is_some());
        self.report.queues.repeated += u64::from(count > 1);
        self.report.queues.delayed += u64::from(due.is_some());
        Ok(())
    }

    /// Checks the delivery of a record in a queue that is ordered by key. Returns the offset of an
    /// earlier record with the same key that isn't finished, or of a later one that was already
    /// delivered.
    fn out_of_order(&self, asked: &Asked, ask: &ShareAsk, record: &Record) -> Option<i64> {
        let shares = &self.checks.shares;
        let key = self.checks.consensus.placement.keys[&ask.partition];
        let (topic, history) = self.history(key).filter(|_| ask.group.is_ordered)?;
        let fates = shares.fates.get(&(ask.group.number, ask.partition));
        let start = shares.start(ask.group.number, ask.partition).max(history.log_start);
        let may_compact = topic.policies.may_compact();
        // Order only holds within one priority. The records of transactions have no priority
        // header, so they are only compared with each other.
        let mut others = history
            .of_key(record)
            .filter(|other| other.offset >= start && other.role == record.role);
        let found = others.find(|other| {
            let fate = fates.and_then(|fates| fates.get(&other.offset));
            match other.offset.cmp(&record.offset) {
                Ordering::Less => {
                    !may_compact
                        && !fate.is_some_and(|fate| fate.may_be_accepted || fate.has_letter)
                }
                Ordering::Equal => false,
                Ordering::Greater => {
                    fate.is_some_and(|fate| (1..asked.sent_at).contains(&fate.delivered_at))
                }
            }
        });
        found.map(|other| other.offset)
    }

    /// Checks the dead letters that were committed since the last call.
    pub fn check_letters(&mut self) -> Result<(), String> {
        for letter in std::mem::take(&mut self.checks.consensus.ledger.letters) {
            let found = self.check_letter(&letter);
            found.map_err(|why| format!("shares: {letter:?} {why}"))?;
            self.report.queues.letters += 1;
        }
        Ok(())
    }

    fn check_letter(&mut self, letter: &Letter) -> Result<(), String> {
        let group = self.checks.shares.groups.iter().find(|group| group.name() == letter.group);
        let topic = self.topics.by_name.get(&letter.topic).and_then(|topic| topic.id);
        let (&group, topic) = group.zip(topic).ok_or("comes from nowhere")?;
        let partition = (topic, letter.partition);
        let key = self.checks.consensus.placement.keys[&partition];
        let Some((topic, history)) = self.history(key) else { return Ok(()) };
        let record = history.records.get(letter.offset as usize).ok_or("has no record")?;
        let may_be_gone = letter.offset < history.log_start || topic.policies.may_compact();
        if letter.value != record.value && !(may_be_gone && letter.value.is_none()) {
            return Err("has the wrong value".into());
        }
        let fate = self.checks.shares.fate(group.number, partition, letter.offset);
        let is_accepted =
            fate.confirmed.is_some_and(|confirmed| confirmed.verdict == Verdict::Accept);
        let has_cause = match letter.is_rejected {
            true => fate.may_be_rejected,
            false => letter.count >= group.limit,
        };
        if std::mem::replace(&mut fate.has_letter, true)
            || !has_cause
            || is_accepted && !may_be_gone
        {
            return Err(format!("is one too many: {fate:?}"));
        }
        Ok(())
    }

    /// The offsets of a queue whose records have neither been accepted nor become dead letters.
    pub fn owed(&self, (group, partition): (usize, PartitionId)) -> impl Iterator<Item = i64> {
        let shares = &self.checks.shares;
        let fates = shares.fates.get(&(group, partition));
        let group = shares.groups[group];
        let start = shares.start(group.number, partition);
        let key = self.checks.consensus.placement.keys.get(&partition);
        key.and_then(|key| self.history(*key)).into_iter().flat_map(move |(topic, history)| {
            let may_compact = topic.policies.may_compact();
            let kept = history.records.iter().skip(history.log_start.max(start) as usize);
            kept.filter_map(move |record| {
                let fate = fates.and_then(|fates| fates.get(&record.offset));
                let stays =
                    !may_compact || record.value.is_some() && history.is_last_of_key(record);
                let is_owed = stays && wants(&group, record) && history.is_visible(record);
                let is_rejected = |fate: &Fate| {
                    fate.confirmed.is_some_and(|confirmed| confirmed.verdict == Verdict::Reject)
                };
                let has_ended = fate.is_some_and(|fate| {
                    fate.has_letter || fate.may_be_accepted && !is_rejected(fate)
                });
                (is_owed && !has_ended).then_some(record.offset)
            })
        })
    }

    /// Checks a fetch that has waited for a whole [`TURN`] without getting a record: no record may
    /// have been due meanwhile. The faults have stopped at `healed_at`.
    pub fn waited(&self, asked: &Asked, ask: &ShareAsk, healed_at: u64) -> Result<(), String> {
        let shares = &self.checks.shares;
        let group = ask.group;
        let slack_ms = self.clock_slack_ms();
        let key = self.checks.consensus.placement.keys[&ask.partition];
        let Some((topic, history)) = self.history(key) else { return Ok(()) };
        let stalled_at = shares.stalled_at.get(&(group.name(), topic.name.clone()));
        if self.now < healed_at + CALM + TURN + slack_ms as u64 * MS
            || stalled_at.is_some_and(|at| *at >= asked.sent_at)
            || self.plan.transactions.is_some()
        {
            return Ok(());
        }
        let fates = shares.fates.get(&(group.number, ask.partition));
        let latest = self.wallclock_ms() - slack_ms - (TURN / MS) as i64;
        let busy = (group.lock_ms + BACKOFF_MAX_MS) * MS + TURN;
        // A new leader holds back the records that its predecessor has locked. No consumer has seen
        // those of a fetch that the change of leader has failed.
        let election = shares.elections.get(&ask.partition);
        let recent = election.filter(|(at, _)| self.now < at + group.lock_ms * MS + TURN);
        let held_before = recent.map_or(0, |(_, end)| *end);
        let may_wait = |record: &Record| {
            let fate = fates.and_then(|fates| fates.get(&record.offset));
            record.due > Some(latest)
                || record.offset < held_before
                || fate.is_some_and(|fate| fate.touched_at + busy > self.now)
        };
        let late = self.owed((group.number, ask.partition)).find(|offset| {
            let record = &history.records[*offset as usize];
            let mut before = history
                .of_key(record)
                .filter(|earlier| group.is_ordered && earlier.offset < *offset);
            !may_wait(record) && !before.any(may_wait)
        });
        let Some(offset) = late else { return Ok(()) };
        let record = &history.records[offset as usize];
        let fate = fates.and_then(|it| it.get(&offset));
        Err(format!("shares: {ask:?} waits in vain beside {offset}: {record:?}, {fate:?}"))
    }

    /// The offsets of a queue's rejected records that have no dead letter yet. The deletion of such
    /// a record is no excuse, unless its whole topic is gone.
    fn lacking_letters(&self, queue: (usize, PartitionId)) -> impl Iterator<Item = i64> {
        let key = self.checks.consensus.placement.keys.get(&queue.1);
        let fates =
            key.and_then(|key| self.history(*key)).and(self.checks.shares.fates.get(&queue));
        let lacking = fates.into_iter().flatten();
        lacking.filter(|(_, fate)| fate.needs_letter && !fate.has_letter).map(|(offset, _)| *offset)
    }

    /// Says which record is still owed to a group, if any is.
    pub fn queues_unfinished(&self) -> Option<String> {
        self.checks.shares.queues.iter().find_map(|&(group, partition)| {
            let queue = (group, partition);
            let offset = self.owed(queue).chain(self.lacking_letters(queue)).next()?;
            let fate = self
                .checks
                .shares
                .fates
                .get(&(group, partition))
                .and_then(|fates| fates.get(&offset));
            let group = self.checks.shares.groups[group];
            let partition = name(&partition);
            Some(format!("shares: {offset} of {partition} is forgotten by {group:?}: {fate:?}"))
        })
    }
}

/// Whether a record is for consumers, and passes a group's filter.
fn wants(group: &ShareGroup, record: &Record) -> bool {
    // Only the writers of keys set headers, and they use no transactions.
    let is_even = record.role == Role::Plain && record.key.is_some_and(|key| key.is_multiple_of(2));
    !matches!(record.role, Role::Marker { .. } | Role::Gap) && (is_even || !group.filters)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lock_ends_with_its_term_whoever_gets_the_record_next() {
        let mut fate = Fate::default();
        fate.deliver(Lock { connection: 7, term: 2, count: 1, until: SECOND }, 0);
        assert!(!fate.was_held_before(7, 2));
        fate.deliver(Lock { connection: 8, term: 4, count: 1, until: SECOND }, MS);
        assert!(fate.was_held_before(7, 4) && !fate.was_held_before(8, 4));
    }
}

//! What clients and checks know about share groups: their settings, requests and dead letters.

use crate::base::{MS, PartitionId, Random, SECOND};
use hutong_core::journal::format::checksum;
use hutong_protocol::kafka::record_batch::{NewHeader, batches};
use hutong_protocol::kafka::share::Verdict;
use hutong_protocol::kafka::unpack::{Record, Unpacked};

/// The version of the share group requests that clients send. It is the only one that
/// `kafka-protocol` knows.
pub const VERSION: i16 = 1;
/// The topic for the dead letters of all groups that name one.
pub const LETTERS: &str = "dlq.all";
/// The longest backoff.
pub const BACKOFF_MAX_MS: u64 = 2000;
/// How long a header delays a record at most. The longest delays outlast the faults.
const DELAYS_MS: [u64; 4] = [1_500, 1_500, 15_000, 40_000];
/// How long a fetch waits once the faults have stopped. That outlasts a lock and a backoff.
pub const LONG_POLL: u64 = 8 * SECOND;
pub const DUE: &str = "hutong.deliver.at";

/// The settings of a share group. The checks compare with the same ones.
#[derive(Clone, Copy, Debug)]
pub struct ShareGroup {
    pub number: usize,
    pub lock_ms: u64,
    pub limit: i16,
    pub locks: u32,
    pub backoff_ms: u64,
    pub delay_ms: i64,
    pub committed: bool,
    /// Whether it only wants the records with even keys.
    pub filters: bool,
    /// Whether its queues begin at altered offsets.
    pub alters: bool,
    pub is_ordered: bool,
    pub letters: LetterSettings,
}

/// What the settings of a share group say about its dead letters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LetterSettings {
    /// They name a topic and ask for copies.
    TopicAndCopies,
    Topic,
    /// Nothing, so the cluster makes topics for the letters.
    Nothing,
}

impl ShareGroup {
    /// Random settings.
    pub fn new(number: usize, random: &mut Random) -> ShareGroup {
        ShareGroup {
            number,
            lock_ms: random.pick(&[1000, 3000]),
            limit: random.pick(&[1, 2, 3, 5]),
            locks: random.pick(&[100, 2000]),
            backoff_ms: random.pick(&[0, 0, 10, 700]),
            delay_ms: random.pick(&[0, 0, 0, 1500]),
            committed: random.chance(50),
            filters: random.chance(15),
            alters: random.chance(25),
            is_ordered: random.chance(40),
            letters: random.pick(&[
                LetterSettings::TopicAndCopies,
                LetterSettings::Topic,
                LetterSettings::Nothing,
                LetterSettings::Nothing,
            ]),
        }
    }

    pub fn name(&self) -> String {
        format!("workers-{}", self.number)
    }

    /// The time until which a record's lock certainly holds, if it was requested at `sent_at`. One
    /// percent is taken off, since a node's clock may run a little fast.
    pub fn locked_until(&self, sent_at: u64) -> u64 {
        sent_at + self.lock_ms * MS / 100 * 99
    }

    /// The settings as a client sets them.
    pub fn settings(&self) -> Vec<(&'static str, String)> {
        let isolation = if self.committed { "read_committed" } else { "read_uncommitted" };
        let mut all = vec![
            ("share.auto.offset.reset", "earliest".into()),
            ("share.record.lock.duration.ms", self.lock_ms.to_string()),
            ("share.delivery.count.limit", self.limit.to_string()),
            ("share.partition.max.record.locks", self.locks.to_string()),
            ("share.isolation.level", isolation.into()),
            ("hutong.backoff.ms", self.backoff_ms.to_string()),
            ("hutong.backoff.max.ms", BACKOFF_MAX_MS.to_string()),
            ("hutong.delay.ms", self.delay_ms.to_string()),
            ("hutong.filter", if self.filters { "kind=even" } else { "" }.into()),
        ];
        if self.letters != LetterSettings::Nothing {
            all.push(("errors.deadletterqueue.topic.name", LETTERS.into()));
        }
        if self.letters == LetterSettings::TopicAndCopies {
            all.push(("errors.deadletterqueue.copy.record.enable", "true".into()));
        }
        all
    }
}

/// A ShareFetch or a ShareAcknowledge, for one partition.
#[derive(Clone, Debug)]
pub struct ShareAsk {
    pub group: ShareGroup,
    pub partition: PartitionId,
    pub connection: u64,
    pub verdicts: Vec<(Delivery, Verdict)>,
    /// How many records it wants. An acknowledgement wants none.
    pub records: usize,
    pub wait: u64,
}

/// A record that a consumer has got.
#[derive(Clone, Copy, Debug)]
pub struct Delivery {
    pub offset: i64,
    pub count: i16,
    /// Whether it names its own time of delivery.
    pub is_delayed: bool,
    /// Its lock holds at least until then.
    pub until: u64,
}

/// A dead letter in a journal.
#[derive(Clone, Debug)]
pub struct Letter {
    pub group: String,
    pub topic: String,
    pub partition: i32,
    pub offset: i64,
    pub count: i16,
    pub is_rejected: bool,
    /// The checksum of its value.
    pub value: Option<u32>,
}

/// Random headers for a record with this key, at this time.
pub fn headers(key: u32, now_ms: i64, random: &mut Random) -> Vec<NewHeader> {
    let longest = random.pick(&DELAYS_MS);
    let due = now_ms + random.below(longest) as i64;
    let all = [
        key.is_multiple_of(2).then(|| ("kind", "even".to_string())),
        random.chance(30).then(|| (DUE, due.to_string())),
        // The priority is derived from the key, because order by key only holds within one
        // priority.
        key.is_multiple_of(3).then(|| ("hutong.priority", (key % 4).to_string())),
    ];
    all.into_iter().flatten().map(|(name, value)| (name.into(), Some(value.into()))).collect()
}

/// What `read` finds in the records of sound batches.
fn find<T>(bytes: &[u8], read: impl Fn(&Record<'_>) -> Option<T>) -> Vec<T> {
    let mut found = Vec::new();
    for (place, _) in batches(bytes) {
        if let Ok(batch) = Unpacked::new(&bytes[place], &mut { u64::MAX }) {
            found.extend(batch.records().flatten().filter_map(|record| read(&record)));
        }
    }
    found
}

/// The dead letters among these batches.
pub fn letters(bytes: &[u8]) -> Vec<Letter> {
    find(bytes, |record| {
        Some(Letter {
            group: record.header("__dlq.errors.group")??.into(),
            topic: record.header("__dlq.errors.topic")??.into(),
            partition: record.header("__dlq.errors.partition")??.parse().ok()?,
            offset: record.header("__dlq.errors.offset")??.parse().ok()?,
            count: record.header("__dlq.errors.delivery.count")??.parse().ok()?,
            is_rejected: record.header("__dlq.errors.message")??.contains("rejected"),
            value: record.value.map(checksum),
        })
    })
}

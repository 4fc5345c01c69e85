//! Sends the jobs in a share group's dead letters back to their topics. A *letter* is a dead
//! letter: the record that a broker writes when a share group gives a record up.
//!
//! A letter is sent before its bookmark says so. So a run that is killed loses
//! no job, and the next one may repeat its last letters.
//!
//! - `replaced`: the jobs of compacted topics that must not be sent back

use std::collections::BTreeMap;
use std::ops::{ControlFlow, Range};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, ensure};

use self::replaced::CurrentValues;
use super::bookmark::{Bookmark, ResentLetters};
use super::describe::{Queues, queues};
use super::leaders::Led;
use crate::cluster::{Cluster, Key, topic};
use crate::connection::{check, code_of};
use crate::produce::{OutgoingRecord, Receipts, SendOptions, Sender};
use crate::records::leaders::Leaders;
use crate::records::retry::RetryTimeout;
use crate::records::{FETCH_DECOMPRESSED_BYTES_MAX, FetchOptions, Fetched, Record, fetch};
use crate::topic::offsets::{EARLIEST, Ends, list_offsets, offsets};
use crate::topic::trash::trash;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::kafka::queue_headers::{
    DELIVER_AT, LETTER_COPY, LETTER_PREFIX, LETTER_SOURCE, of_letter,
};
use hutong_protocol::kafka::record_batch::{CODEC_NONE, CODEC_ZSTD};
use hutong_protocol::limits::RECORD_BATCH_BYTES_MAX;
use hutong_protocol::model::text::printable;

mod replaced;

/// How much is fetched at a time, unless one batch is larger.
const FETCH_BYTES: i32 = 2 << 20;
/// How many bytes of letters are fetched at a time if a run has a time limit.
const HURRIED_FETCH_BYTES: i32 = 256 << 10;
/// How many bytes of jobs are collected before they are sent.
const SEND_BYTES: usize = 4 << 20;

/// How many milliseconds a producer's clock may be ahead of the broker's.
const CLOCK_SKEW_MS: i64 = 1000;
/// The errors with which a broker refuses a single record, while its topic takes other records.
const REFUSALS: [ErrorCode; 3] =
    [ErrorCode::MESSAGE_TOO_LARGE, ErrorCode::RECORD_LIST_TOO_LARGE, ErrorCode::INVALID_RECORD];

/// The partition and the offset of a dead letter in the dead letter topic.
#[derive(Clone, Copy, Debug)]
pub struct LetterPosition {
    pub partition: i32,
    pub offset: i64,
}

/// Which letters of a topic are sent back.
#[derive(Clone, Copy, Debug)]
pub enum Which<'a> {
    /// The unsent letters that exist now.
    All,
    /// The unsent letters of these partitions that lie before these offsets.
    Before(&'a BTreeMap<i32, i64>),
    /// One letter, unless it was sent before.
    One(LetterPosition),
    /// One letter, even if it was sent before, or a run would pass it over.
    Forced(LetterPosition),
}

/// What has become of the letters so far.
#[derive(Clone, Copy, Debug, Default)]
pub struct ResendOutcome {
    pub sent: usize,
    pub passed_over: usize,
    /// How many jobs are neither in a letter nor in their topic any more.
    pub gone: usize,
    /// Whether letters are left because the time was over.
    pub is_cut_short: bool,
}

/// The topic, partition and offset of the record that a dead letter stands for.
#[derive(Clone)]
struct LetterOrigin {
    topic: String,
    partition: i32,
    offset: i64,
    letter: LetterPosition,
    /// The timestamp of the dead letter, in milliseconds since 1970.
    died: i64,
    /// The ids of the record's cluster and topic, as `CLUSTER/TOPIC`, if the dead letter has them.
    source: Option<String>,
    /// Whether the dead letter has a copy of the record.
    has_copy: bool,
}

/// Sends dead letters of one share group back.
pub struct Resender<'a> {
    pub outcome: ResendOutcome,
    /// What stands before `--only` in the advice for a letter that is passed over.
    pub advice: String,
    /// No further letters are begun after this time.
    pub until: Option<Instant>,
    group: &'a str,
    cluster: &'a mut Cluster,
    retry_timeout: RetryTimeout,
    complain: &'a mut dyn FnMut(&str),
    /// The share group's queues, read when first needed. A queue is deleted with its topic, so a
    /// missing queue shows that the topic was created again.
    queues: Queues,
    /// The offset of the first dead letter in the current partition that is neither sent nor
    /// skipped.
    next: i64,
    /// Whether jobs are sent without the checks that would pass them over.
    is_forced: bool,
    current: CurrentValues,
}

impl<'a> Resender<'a> {
    /// `complain` is told of each letter that can't be sent back.
    pub fn new(
        cluster: &'a mut Cluster,
        group: &'a str,
        retry_timeout: RetryTimeout,
        complain: &'a mut dyn FnMut(&str),
    ) -> Resender<'a> {
        Resender {
            outcome: ResendOutcome::default(),
            advice: String::new(),
            until: None,
            group,
            cluster,
            retry_timeout,
            complain,
            queues: Queues::new(),
            next: 0,
            is_forced: false,
            current: CurrentValues::default(),
        }
    }

    /// Sends letters of one topic back. Letters that arrive meanwhile are left for the next run.
    pub fn resend_from(&mut self, letters: &str, which: Which<'_>) -> Result<()> {
        self.is_forced = matches!(which, Which::Forced(_));
        let topics = self.cluster.metadata(Some(&[letters.to_owned()]))?.topics;
        let code = topics.first().map_or(0, |topic| topic.error_code);
        check(code, None).with_context(|| format!("can't read topic {}", printable(letters)))?;
        let mut bookmark = Some(Bookmark::read(self.cluster, self.group)?);
        let mut all_ends = offsets(self.cluster, &topics);
        for at in topics.iter().flat_map(Led::all_of) {
            let (_, partition) = at.key;
            let limit = match which {
                Which::All => i64::MAX,
                Which::Before(ends) if ends.contains_key(&partition) => ends[&partition],
                Which::One(one) | Which::Forced(one) if one.partition == partition => one.offset,
                _ => continue,
            };
            let ends = all_ends.remove(&at.key).unwrap_or(Err("it has no leader".into()));
            let ends =
                ends.map_err(|why| anyhow!("can't find the ends of partition {partition}: {why}"))?;
            let progress = self.progress(&mut bookmark, &at, ends.earliest)?;
            match which {
                Which::All | Which::Before(_) => self.resend_before(&at, progress, ends, limit)?,
                _ if !(ends.earliest..ends.latest).contains(&limit) => {}
                _ => self.resend_one(&at, progress, limit)?,
            }
        }
        Ok(())
    }

    /// Finds out which letters of a partition were sent. A failure drops the `bookmark`, so that
    /// the next try reads it again.
    fn progress(
        &mut self,
        bookmark: &mut Option<Bookmark>,
        at: &Led,
        earliest: i64,
    ) -> Result<ResentLetters> {
        self.retry_timeout.retry(|| {
            let (topic, partition) = &at.key;
            let mut at = at.clone();
            let read = match bookmark.take() {
                Some(read) => read,
                None => {
                    at.leader = Leaders::ask(self.cluster, topic, false)?.of(*partition)?;
                    Bookmark::read(self.cluster, self.group)?
                }
            };
            let progress = read.progress(self.cluster, &at, earliest)?;
            *bookmark = Some(read);
            Ok(progress)
        })
    }

    /// Sends the unsent letters of a partition that lie before the offset `limit`.
    fn resend_before(
        &mut self,
        at: &Led,
        mut progress: ResentLetters,
        ends: Ends,
        limit: i64,
    ) -> Result<()> {
        let (letters, partition) = &at.key;
        let end = limit.min(ends.latest);
        let lost = (ends.earliest - progress.from).max(0) as usize;
        if lost > 0 {
            self.outcome.gone += lost;
            (self.complain)(&format!(
                "partition {partition} of topic {} has lost {} that no run has sent back, to its \
                 retention or to a deletion",
                printable(letters),
                count_letters(lost)
            ));
        }
        progress.advance(ends.earliest);
        // The progress is stored once before anything is sent. A user who lacks the right to store
        // it would otherwise send the same dead letters in each run.
        if progress.from < end || lost > 0 {
            self.retry_timeout.retry(|| progress.store(self.cluster))?;
        }
        while progress.from < end && !self.outcome.is_cut_short {
            let sent = self.resend_some(&at.key, progress.from..end, &progress);
            progress.advance(self.next);
            sent.and(self.retry_timeout.retry(|| progress.store(self.cluster)))?;
            self.outcome.is_cut_short = progress.from < end && self.is_late();
        }
        self.outcome.is_cut_short |= progress.from < end;
        Ok(())
    }

    /// Sends the letter at an offset, and notes that, so that no run sends it once more.
    fn resend_one(&mut self, at: &Led, mut progress: ResentLetters, offset: i64) -> Result<()> {
        const CANT: &str = "can't note that the letter is sent";
        let was_sent = progress.is_sent(offset);
        let before = self.outcome.sent;
        if was_sent && !self.is_forced {
            return Ok(());
        } else if !self.is_forced {
            progress.check_room()?;
            self.retry_timeout.retry(|| progress.store_each(self.cluster)).context(CANT)?;
        }
        self.resend_some(&at.key, offset..offset + 1, &progress)?;
        if was_sent || self.outcome.sent == before {
            return Ok(());
        }
        let noted = progress.check_room().and_then(|()| {
            progress.add(offset);
            self.retry_timeout.retry(|| progress.store(self.cluster))
        });
        if let Err(why) = noted {
            (self.complain)(&format!("{CANT}, so a later run sends it again: {why:#}"));
        }
        Ok(())
    }

    fn is_late(&self) -> bool {
        self.until.is_some_and(|until| Instant::now() >= until)
    }

    /// The offset of a partition at a time, or at one of its ends. It is negative if no record is
    /// that late.
    fn offset_at(&mut self, name: &str, partition: i32, time: i64) -> Result<i64> {
        self.retry_timeout.retry(|| {
            let leader = Leaders::ask(self.cluster, name, false)?.of(partition)?;
            let mut all =
                list_offsets(self.cluster, leader, &[(topic(name), partition)], time, false)?;
            let (_, answer) = all.pop_first().context("the answer names no partition")?;
            check(answer.error_code, None).map(|()| answer.offset)
        })
    }

    /// Fetches dead letters once from the start of `offsets`, and sends their records back.
    fn resend_some(
        &mut self,
        (letters, partition): &Key,
        offsets: Range<i64>,
        progress: &ResentLetters,
    ) -> Result<()> {
        self.next = offsets.start;
        let bytes = if self.until.is_some() { HURRIED_FETCH_BYTES } else { FETCH_BYTES };
        let fetched = self.fetch(letters, *partition, offsets.start, bytes)?;
        check(fetched.code.0, None)?;
        let mut found = Vec::new();
        let after = fetched.read(&mut { FETCH_DECOMPRESSED_BYTES_MAX }, |letter| {
            if letter.offset < offsets.end
                && (self.is_forced || !progress.is_sent(letter.offset))
                && let Some(origin) = origin_of(letter, *partition, self.group)
            {
                found.push(entry_of(letter, origin));
            }
            ControlFlow::Continue(())
        })?;
        for of_topic in found.chunk_by(|letter, next| letter.origin.topic == next.origin.topic) {
            self.resend(of_topic)?;
        }
        self.next = after.min(offsets.end);
        Ok(())
    }

    /// Fetches from a partition's leader. An offset that is gone is no error.
    fn fetch(&mut self, topic: &str, partition: i32, offset: i64, bytes: i32) -> Result<Fetched> {
        let wait = Duration::from_millis(500);
        let options = FetchOptions { wait, bytes, committed_only: false, is_delayed: false };
        self.retry_timeout.retry(|| {
            let leader = Leaders::ask(self.cluster, topic, false)?.of(partition)?;
            let mut all =
                fetch(self.cluster.broker(leader)?, topic, &[(partition, offset)], options)?;
            let fetched = all.pop().context("the answer names no partition")?;
            if fetched.code != ErrorCode::OFFSET_OUT_OF_RANGE {
                check(fetched.code.0, None)?;
            }
            Ok(fetched)
        })
    }

    /// Sends the records of dead letters back. All must come from the same topic.
    fn resend(&mut self, letters: &[OutgoingRecord<LetterOrigin>]) -> Result<()> {
        let topic = &letters[0].origin.topic;
        // The topic is looked up first, because producing to a deleted topic would create it again.
        let Some(leaders) =
            self.retry_timeout.retry(|| Leaders::find(self.cluster, topic, false))?
        else {
            // The bookmark must stay before letters that can still be sent.
            let deleted = self.retry_timeout.retry(|| trash(self.cluster))?.topics;
            ensure!(
                deleted.iter().all(|deleted| deleted.name != *topic),
                "topic {} is in the trash, so its letters wait: bring it back with 'hutong topic \
                 undelete', or give it up with 'hutong topic purge'",
                printable(topic)
            );
            self.outcome.gone += letters.len();
            let topic = printable(topic);
            let letters = count_letters(letters.len());
            (self.complain)(&format!("topic {topic} is gone, so {letters} can't be sent back"));
            return Ok(());
        };
        let mut entries = Vec::new();
        let mut bytes = 0;
        for letter in letters {
            self.retry_timeout.check_stop()?;
            if let Err(error) = leaders.check_partition(letter.origin.partition) {
                let why = format!("{}: {error}", Quiet.describe(&letter.origin));
                self.pass_over(&letter.origin, &format!("{why}; add partitions to its topic"));
            } else if let Some(entry) = self.filled(letter)? {
                if !self.is_forced && self.is_replaced(&entry)? {
                    let why = "has an old value of its key, which would replace the current one";
                    let which = Quiet.describe(&entry.origin);
                    self.pass_over(&entry.origin, &format!("{which} {why}"));
                    continue;
                }
                bytes += entry.bytes();
                entries.push(entry);
            }
            if bytes >= SEND_BYTES {
                self.send_all(&std::mem::take(&mut entries))?;
                bytes = 0;
            }
        }
        self.send_all(&entries)
    }

    /// Sends records to one topic. A record that the topic refuses is skipped, and doesn't hold up
    /// the others.
    fn send_all(&mut self, mut entries: &[OutgoingRecord<LetterOrigin>]) -> Result<()> {
        // No broker takes such a record unless it is compressed.
        let is_huge = entries.iter().any(|entry| entry.bytes() > RECORD_BATCH_BYTES_MAX);
        let first_codec = if is_huge { CODEC_ZSTD } else { CODEC_NONE };
        let mut codec = first_codec;
        while !entries.is_empty() {
            let Err(error) = self.send(&mut entries, codec) else { break };
            if !code_of(&error).is_some_and(|code| REFUSALS.contains(&code)) {
                return Err(error);
            }
            if codec == CODEC_NONE {
                // A refused record is tried again with compression: it may only have fitted the
                // first time because its producer had compressed it.
                codec = CODEC_ZSTD;
            } else {
                let refused = entries.split_off_first().context("no record was sent")?;
                self.pass_over(&refused.origin, &format!("{error:#}"));
                codec = first_codec;
            }
        }
        Ok(())
    }

    /// Sends records in their order, and removes the acknowledged ones from the front of `entries`.
    fn send(&mut self, entries: &mut &[OutgoingRecord<LetterOrigin>], codec: u8) -> Result<()> {
        let all = *entries;
        let options = SendOptions { topic: &all[0].origin.topic, needed_partition: None, codec };
        let mut sender = Sender::new(self.cluster, options, self.retry_timeout.clone(), Quiet)?;
        let mut runs = all.chunk_by(|entry, next| entry.partition == next.partition);
        let outcome = runs.try_for_each(|run| sender.send(run.to_vec()));
        let (sent, rest) = all.split_at(sender.acknowledged());
        self.next = sent.last().map_or(self.next, |last| last.origin.letter.offset + 1);
        self.outcome.sent += sent.len();
        *entries = rest;
        outcome
    }

    fn pass_over(&mut self, origin: &LetterOrigin, why: &str) {
        let LetterPosition { partition, offset } = origin.letter;
        let why = why.trim_end_matches('.');
        self.outcome.passed_over += 1;
        let options = format!("{}--only {partition}:{offset}", self.advice);
        (self.complain)(&format!("{why}; it is passed over, and {options} sends it"));
    }

    /// The record to send for a dead letter. If the letter has no copy of the record, it is read
    /// from its original partition. `None` if the record is gone or is skipped.
    fn filled(
        &mut self,
        letter: &OutgoingRecord<LetterOrigin>,
    ) -> Result<Option<OutgoingRecord<LetterOrigin>>> {
        let origin = &letter.origin;
        if origin.has_copy {
            return Ok(Some(letter.clone()));
        }
        let which = Quiet.describe(origin);
        let fetched = self.fetch(&origin.topic, origin.partition, origin.offset, 1)?;
        let mut found = None;
        fetched.read(&mut { FETCH_DECOMPRESSED_BYTES_MAX }, |record| {
            if record.offset == origin.offset {
                found = Some((entry_of(record, origin.clone()), record.timestamp));
            }
            ControlFlow::Break(())
        })?;
        let Some((entry, timestamp)) = found else {
            self.outcome.gone += 1;
            (self.complain)(&format!("{which} is gone, and its letter has no copy of it"));
            return Ok(None);
        };
        if !self.is_forced && self.may_be_another(origin, timestamp)? {
            let why =
                "may not be the record that died, since the topic seems newer than the letter";
            self.pass_over(origin, &format!("{which} {why}"));
            return Ok(None);
        }
        Ok(Some(entry))
    }

    /// Whether the record at a dead letter's original offset may be a different one, because the
    /// topic was deleted and created again since the letter was written.
    fn may_be_another(&mut self, origin: &LetterOrigin, timestamp: i64) -> Result<bool> {
        if let Some((cluster, id)) = origin.source.as_deref().and_then(|ids| ids.rsplit_once('/')) {
            let names = std::slice::from_ref(&origin.topic);
            let now = self.retry_timeout.retry(|| self.cluster.metadata(Some(names)))?;
            // Topic ids are only compared within one cluster. A mirror's copy of a topic has an id
            // of its own, so there the timestamps must decide.
            if now.cluster_id.as_deref() == Some(cluster) {
                return Ok(now
                    .topics
                    .iter()
                    .all(|topic| topic.topic_id.simple().to_string() != id));
            }
        }
        if self.queues.is_empty() {
            self.queues = self.retry_timeout.retry(|| queues(self.cluster, self.group))?;
        }
        let LetterOrigin { topic: name, partition, .. } = origin;
        let has_queue = self.queues.contains_key(&(topic(name), *partition));
        Ok(match timestamp.saturating_sub(origin.died) {
            _ if !has_queue => true,
            ..=0 => false,
            // The record at the failed job's offset is slightly newer than the job's dead letter.
            // If the partition also has records from before the dead letter, the topic wasn't
            // created again: the producer's clock was merely ahead.
            1..=CLOCK_SKEW_MS => {
                self.offset_at(name, *partition, origin.died + 1)?
                    == self.offset_at(name, *partition, EARLIEST)?
            }
            _ => true,
        })
    }
}

fn count_letters(count: usize) -> String {
    format!("{count} letter{}", if count == 1 { "" } else { "s" })
}

/// Reads the origin of a record from its dead letter's headers. `None` if `letter` is no dead
/// letter of this group.
fn origin_of(letter: &Record<'_>, lies_in: i32, group: &str) -> Option<LetterOrigin> {
    let partition = of_letter(letter, "partition")?;
    let offset = of_letter(letter, "offset")?;
    let topic = of_letter(letter, "topic")?;
    let died = letter.timestamp;
    let position = LetterPosition { partition: lies_in, offset: letter.offset };
    let source = letter.header(LETTER_SOURCE).flatten().map(str::to_owned);
    let has_copy = letter.key.or(letter.value).is_some() || letter.header(LETTER_COPY).is_some();
    let origin =
        LetterOrigin { topic, partition, offset, letter: position, died, source, has_copy };
    (of_letter::<String>(letter, "group")? == group).then_some(origin)
}

/// The record to send back. It lacks the headers that a dead letter adds, and the header that
/// delays a delivery.
fn entry_of(record: &Record<'_>, origin: LetterOrigin) -> OutgoingRecord<LetterOrigin> {
    let is_own = |name: &[u8]| {
        !name.starts_with(LETTER_PREFIX.as_bytes())
            && [DELIVER_AT, LETTER_COPY, LETTER_SOURCE].iter().all(|added| name != added.as_bytes())
    };
    let headers = record.headers.filter(|(name, _)| is_own(name));
    OutgoingRecord {
        key: record.key.map(Vec::from),
        value: record.value.map(Vec::from),
        headers: headers.map(|(name, value)| (name.into(), value.map(Vec::from))).collect(),
        timestamp: None,
        partition: Some(origin.partition),
        origin,
    }
}

/// Receives the producer's acknowledgements, and prints none of them.
struct Quiet;

impl Receipts for Quiet {
    type Origin = LetterOrigin;

    fn describe(&self, LetterOrigin { topic, partition, offset, .. }: &LetterOrigin) -> String {
        format!("offset {offset} of partition {partition} of topic {}", printable(topic))
    }

    fn acknowledged(&mut self, _: &[LetterOrigin], _: i32, _: i64) {}
}

//! Copies the journal of one group while the node appends entries and deletes old segments.

use std::rc::Rc;
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow, bail};

use super::live_source::{Frontier, LiveSource, Pace};
use super::segment_writer::SegmentWriter;
use super::source::NodeFiles;
use super::target::{CopyRoom, Final, Target};
use hutong_core::journal::cluster_tag::ClusterTag;
use hutong_core::journal::format::SEGMENT_HEADER_BYTES;
use hutong_core::journal::recovery::{Chain, JournalFiles, RecoverError, Recovered, recover};
use hutong_core::journal::salvage::Salvage;
use hutong_core::journal::tail::{DamagedTail, damaged_tail};
use hutong_core::replica::vote::VoteFile;
use hutong_core::shard::boundary::files::GroupFile;
use hutong_core::shard::log::checkpoint;
use hutong_protocol::model::ids::{NodeId, RaftGroupId, SegmentId};
use hutong_protocol::model::position::{self, LogIndex, Position, Term};

/// The pause before a journal is read again, if its next entry isn't there yet.
const PAUSE: Duration = Duration::from_millis(200);
/// How long a backup waits for the next entry of a journal before it fails. A running node takes
/// less time to note in its vote file that an entry is on disk.
const ENTRY_TIMEOUT: Duration = Duration::from_secs(20);
/// An entry that is missing for this long isn't just being written.
const WRITE_TIME: Duration = Duration::from_secs(2);
/// How many times the copy of a journal may start. It starts again whenever the node has deleted
/// the segment with the next entry to copy.
const BEGINNINGS_MAX: u32 = 20;

/// The progress of copying one Raft group's journal into a backup.
pub(crate) struct JournalCopy {
    from: Rc<dyn NodeFiles>,
    group: RaftGroupId,
    segment_bytes: u64,
    room: CopyRoom,
    writer: SegmentWriter,
    /// The end of the last copied entry. If none was copied yet, the position of the first entry.
    end: Position,
    /// The index, term and checksum of the last copied entry. If none was copied yet, those of the
    /// entry before the first one, or `None` if they aren't known.
    chain: Option<Chain>,
    /// Where the last copied entry lies, if there is one.
    last: Option<Position>,
    /// Where a crash has left an unfinished entry. The copy waits for that entry only once.
    torn_at: Option<Position>,
    beginnings: u32,
    /// The size of all copied entries.
    bytes: u64,
    /// How long the copy waits for the journal's next entry before it fails.
    pub timeout: Duration,
    /// Whether no other node has this journal. A committed entry that it lacks then never comes.
    pub is_only_replica: bool,
}

/// The last entry of a copied journal, as `backup.json` stores it.
#[derive(Clone, Copy, Debug, Default, serde::Serialize, serde::Deserialize)]
pub(super) struct Tail {
    pub index: u64,
    pub term: u64,
    pub crc: u32,
    /// The entry's position in the journal, or `None` if the node had deleted all entries.
    pub at: Option<u64>,
    pub end: u64,
}

impl Tail {
    /// Whether this is the same entry as `last`, the last entry that a checkpoint covers.
    pub fn is(&self, last: position::Chain) -> bool {
        (self.index, self.term, self.crc) == (last.index.0, last.term.0, last.crc)
            && self.at.is_none_or(|at| at < self.end && self.end == last.end.0)
    }

    /// Whether the copy has all entries before this position of the journal.
    pub fn reaches(&self, position: Position, segment_bytes: u64) -> bool {
        let header = if self.end.is_multiple_of(segment_bytes) { SEGMENT_HEADER_BYTES } else { 0 };
        self.end + header >= position.0
    }
}

/// Why a scan of a journal has found no further entry to copy.
enum Walked {
    /// The journal has no further entry.
    End,
    /// The next entry isn't whole. It is being written, was torn by a crash, or is damaged in a
    /// way that looks alike.
    Unfinished,
    /// The next entry has a sign of damage, or later ones prove that it was on disk. It may also
    /// have been written during the scan.
    Gap(RecoverError),
    /// A segment can't be read. The node may have deleted it during the scan.
    Failed(RecoverError),
}

impl JournalCopy {
    /// Prepares to copy the journal of a group, for a directory of `node` in `cluster`.
    ///
    /// # Errors
    /// If the target can't be written to.
    pub fn new(
        from: Rc<dyn NodeFiles>,
        node: NodeId,
        cluster: ClusterTag,
        segment_bytes: u64,
        group: RaftGroupId,
        target: &Target,
    ) -> Result<JournalCopy> {
        target.group(group)?;
        let room = target.room();
        Ok(JournalCopy {
            from,
            group,
            segment_bytes,
            writer: SegmentWriter::new(room.clone(), group, node, cluster, segment_bytes),
            room,
            end: Position(0),
            chain: None,
            last: None,
            torn_at: None,
            beginnings: 0,
            bytes: 0,
            timeout: ENTRY_TIMEOUT,
            is_only_replica: false,
        })
    }

    /// The group whose journal this is.
    pub fn group(&self) -> RaftGroupId {
        self.group
    }

    /// The size of all entries in the copy.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// The last copied entry, or the last entry that the node has deleted if none was copied.
    pub(super) fn tail(&self) -> Tail {
        let Chain { index, term, crc } = self.chain.unwrap_or_default();
        Tail {
            index: index.0,
            term: term.0,
            crc,
            at: self.last.map(|last| last.0),
            end: self.end.0,
        }
    }

    /// Continues an earlier backup, whose segments are already linked into the target directory.
    pub(super) fn resume(&mut self, tail: Tail) {
        let Some(at) = tail.at.map(Position) else { return };
        self.chain =
            Some(Chain { index: LogIndex(tail.index), term: Term(tail.term), crc: tail.crc });
        self.last = Some(at);
        self.end = Position(tail.end);
        self.beginnings = 1;
        self.writer.resume(at, self.end);
    }

    /// Deletes the copies of the segments that the node has deleted by now. A checkpoint that is
    /// read after this doesn't need them.
    pub(super) fn trim(&self) -> Result<()> {
        let first = self.segments()?.first().copied().unwrap_or(SegmentId(0));
        self.writer.remove_before(first).map_err(|error| self.room.failed(&error))
    }

    /// The term of the last copied entry.
    pub fn term(&self) -> Term {
        self.chain.unwrap_or_default().term
    }

    /// Copies entries up to the Raft index `until`, or all that are on the disk when this is
    /// called. Returns whether it had to start again at the oldest segment, because the node had
    /// deleted the one with the next entry. The caller must then copy the group's checkpoint again.
    ///
    /// # Errors
    /// If an entry is damaged or doesn't come, the node is faster than the copy, or the
    /// target can't be written to.
    pub fn go_on(&mut self, until: Option<LogIndex>, pace: &mut Pace<'_>) -> Result<bool> {
        let mut has_begun_anew = false;
        let mut after_gap = false;
        let mut since = Instant::now();
        let mut has_warned = false;
        // If the copy has no Raft index to end at, only the vote file tells lost last entries from
        // the journal's end: it says how far the journal was flushed.
        let vote = match until {
            Some(_) => VoteFile::default(),
            None => self.from.vote(self.group),
        };
        while !self.has(until) {
            pace.check_time()?;
            let segments = self.segments()?;
            if self.begin_anew(&segments)? {
                has_begun_anew = true;
                after_gap = false;
                // If all entries were deleted, there may be nothing to copy.
                continue;
            }
            let before = self.end;
            let walked = self.walk(&segments, until, &vote, pace)?;
            if matches!(walked, Walked::Failed(_)) && !self.has(until) {
                // A read also fails when the time has run out, and that is no fault of the node.
                pace.check_time()?;
            }
            if !self.has_next(&self.segments()?) {
                // The node may have reused the segment's file during the scan, so the end that the
                // scan has found means nothing.
                continue;
            }
            let has_moved = self.end > before;
            let has_all_flushed = self.tail().reaches(vote.flushed, self.segment_bytes);
            match (&walked, until) {
                // If the entry before the oldest segment isn't known, the journal can't be empty.
                // The scan is then repeated until it finds the first entry.
                (Walked::End, None) if self.chain.is_some() && has_all_flushed => break,
                // The entry that the last scan of the journal missed is there now, so it was being
                // written, and isn't damaged. All entries that were on the disk at the start come
                // before it.
                (Walked::Unfinished | Walked::Gap(_), None)
                    if after_gap && has_moved && has_all_flushed =>
                {
                    break;
                }
                _ => {}
            }
            after_gap = matches!(walked, Walked::Unfinished | Walked::Gap(_));
            if has_moved {
                since = Instant::now();
            } else if since.elapsed() <= self.timeout {
                if since.elapsed() > WRITE_TIME {
                    if self.is_only_replica && !matches!(walked, Walked::Failed(_)) {
                        return Err(self.beyond_repair().into());
                    } else if !std::mem::replace(&mut has_warned, true) {
                        (pace.warn)(&self.waiting_for(&walked));
                    }
                }
                std::thread::sleep(PAUSE);
            } else if until.is_none() && self.is_torn(&walked) {
                self.torn_at = Some(self.end);
            } else {
                return Err(self.stuck(walked, until));
            }
        }
        self.writer.finish().map_err(|error| self.room.failed(&error))?;
        Ok(has_begun_anew)
    }

    /// Whether the entry that the copy has waited for in vain was torn by a crash. Otherwise, the
    /// node would have noted by now that the entry was on disk.
    fn is_torn(&self, walked: &Walked) -> bool {
        matches!(walked, Walked::Unfinished)
            && self.tail().reaches(self.from.vote(self.group).flushed, self.segment_bytes)
    }

    fn has(&self, until: Option<LogIndex>) -> bool {
        let index = self.chain.map_or(LogIndex(0), |chain| chain.index);
        until.is_some_and(|until| self.beginnings > 0 && index >= until)
    }

    fn segments(&self) -> Result<Vec<SegmentId>> {
        let files = self.from.list(self.group)?.into_keys();
        let segments = files.filter_map(|file| match file {
            GroupFile::Segment(segment) => Some(segment),
            _ => None,
        });
        Ok(segments.collect())
    }

    /// Whether the segment with the next entry still exists.
    fn has_next(&self, segments: &[SegmentId]) -> bool {
        segments.first().is_none_or(|first| self.end.0 / self.segment_bytes >= first.0)
    }

    /// Starts again at the oldest segment, unless the segment with the next entry still exists.
    fn begin_anew(&mut self, segments: &[SegmentId]) -> Result<bool> {
        let first = segments.first().copied().unwrap_or(SegmentId(0));
        if self.beginnings > 0 && self.has_next(segments) {
            return Ok(false);
        }
        if self.beginnings == BEGINNINGS_MAX {
            bail!(
                "Raft group {} of {} lets go of its journal faster than it can be copied: allow \
                 more with --per-second, choose a faster disk, or try again when less is produced",
                self.group,
                self.from
            );
        }
        self.writer.begin_anew().map_err(|error| self.room.failed(&error))?;
        self.end = Position(first.0 * self.segment_bytes + SEGMENT_HEADER_BYTES);
        self.chain = match first {
            SegmentId(0) => Some(Chain::default()),
            first => self.last_before(first),
        };
        self.beginnings += 1;
        self.bytes = 0;
        self.last = None;
        Ok(true)
    }

    /// The last entry before a segment, if the group's checkpoint ends there. That is so if all
    /// entries were deleted and none has come since.
    fn last_before(&self, segment: SegmentId) -> Option<Chain> {
        let bytes = self.from.checkpoint(self.group).ok()??;
        let applied = checkpoint::decode(&bytes).ok()?.applied;
        let chain = Chain { index: applied.index, term: applied.term, crc: applied.crc };
        (applied.end.0 == segment.0 * self.segment_bytes).then_some(chain)
    }

    /// Copies entries as long as each one is whole and follows the one before.
    fn walk(
        &mut self,
        segments: &[SegmentId],
        until: Option<LogIndex>,
        vote: &VoteFile,
        pace: &mut Pace<'_>,
    ) -> Result<Walked> {
        let frontier = Frontier::default();
        frontier.end.set(self.end.0);
        let mut bytes = 0;
        let mut end = self.end;
        let mut chain = self.chain;
        let mut failed = None;
        let JournalCopy { group, segment_bytes, .. } = *self;
        let node = self.from.node();
        let VoteFile { truncation, flushed, .. } = *vote;
        let files = JournalFiles { group, node, segment_bytes, segments, truncation, flushed };

        let mut source = LiveSource::new(&*self.from, segment_bytes, pace, &frontier);
        // A bad sector must only stop the copy if it lies in an entry.
        let mut source = Salvage::new(&mut source, segment_bytes);
        let walked = recover(&files, end, chain, &mut source, |entry| {
            let position = entry.header.position;
            // If the previous entry isn't known, recovery accepts any intact entry as the first.
            // The copy must begin with the very first entry of the oldest segment.
            let is_first = chain.is_some() || position == end;
            if frontier.is_done.get() || !is_first {
                return frontier.is_done.set(true);
            }
            if let Err(error) = self.writer.put(position, entry.data(0..entry.used_bytes())) {
                failed = Some(error);
                return frontier.is_done.set(true);
            }
            let index = entry.header.index;
            end = entry.end();
            chain = Some(Chain { index, term: entry.header.term, crc: entry.crc });
            bytes += end.0 - position.0;
            self.last = Some(position);
            frontier.end.set(end.0);
            frontier.is_done.set(until.is_some_and(|until| index >= until));
        });
        if let Some(error) = failed {
            return Err(self.room.failed(&error));
        }
        self.end = end;
        self.chain = chain;
        self.bytes += bytes;
        let walked = walked.and_then(|recovered| judge_tail(&files, &recovered, &mut source));
        Ok(match walked {
            Ok(Walked::Unfinished) if self.torn_at == Some(end) => Walked::End,
            Ok(walked) => walked,
            Err(error @ RecoverError::Damaged { .. }) => Walked::Gap(error),
            Err(error) => Walked::Failed(error),
        })
    }

    /// Says what the copy waits for.
    fn waiting_for(&self, walked: &Walked) -> String {
        let JournalCopy { group, from, end, .. } = self;
        let waits = format!("the backup waits up to {} s", self.timeout.as_secs());
        let entry = format!("the entry at position {end} of Raft group {group}");
        match walked {
            Walked::End => format!("{from} lacks {entry}; {waits} for it"),
            Walked::Unfinished | Walked::Gap(_) => {
                format!("{entry} is damaged on {from}; {waits} for its repair")
            }
            Walked::Failed(error) => format!("{from} can't be read ({error}); {waits} for it"),
        }
    }

    fn beyond_repair(&self) -> Final {
        let JournalCopy { group, from, end, .. } = self;
        Final(format!(
            "{from} can't be copied: the entry at position {end} of Raft group {group} is damaged, \
             and no other node can repair it; keep the earlier backups, and run 'hutong journal \
             verify' once the node is stopped"
        ))
    }

    /// Says why the next entry can't be copied.
    fn stuck(&self, walked: Walked, until: Option<LogIndex>) -> anyhow::Error {
        let JournalCopy { group, from, .. } = self;
        match (walked, until) {
            (Walked::End, Some(until)) => anyhow!(
                "Raft group {group} of {from} doesn't get entry {until}, which is committed: the \
                 node doesn't run, or can't keep up ('hutong cluster status' tells). Copy another \
                 node"
            ),
            (Walked::End, None) | (Walked::Unfinished, _) => anyhow!(
                "Raft group {group} of {from} has no whole entry at position {}: 'hutong journal \
                 verify' tells more once the node is stopped",
                self.end
            ),
            (Walked::Gap(error) | Walked::Failed(error), _) => {
                anyhow!("{from} can't be copied: {error}")
            }
        }
    }
}

/// Examines what follows the last whole entry, by the rules of a node's start.
fn judge_tail(
    files: &JournalFiles<'_>,
    recovered: &Recovered,
    source: &mut Salvage<'_>,
) -> Result<Walked, RecoverError> {
    let Some(DamagedTail { position, sign, .. }) = damaged_tail(files, recovered, source)? else {
        return Ok(if recovered.cut.is_some() { Walked::Unfinished } else { Walked::End });
    };
    let group = files.group;
    let segment = SegmentId(position.0 / files.segment_bytes);
    let problem = format!("the entry at position {position} is damaged: {sign}");
    Ok(Walked::Gap(RecoverError::Segment { group, segment, problem }))
}

//! How far this node has compacted a partition, and since when. A *round* is one run of compaction
//! over the partition.

use hutong_protocol::model::codec::{DecodeError, Reader};
use hutong_protocol::model::position::Offset;
use hutong_protocol::model::time::Wallclock;

/// How many rounds of compaction are remembered. Forgetting a round only makes its tombstones stay
/// longer.
const ROUNDS_MAX: usize = 4;

/// A round of compaction that has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FinishedRound {
    /// No key has two records before this offset.
    pub until: Offset,
    pub ended_at: Wallclock,
}

/// The state of a partition's compaction. Each file that replaces blocks of the partition stores a
/// copy of this state.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Cleaned {
    /// The latest rounds of compaction, oldest first.
    pub rounds: Vec<FinishedRound>,
    /// Tombstones and transaction markers before this offset may have been removed. The records
    /// that they deleted or aborted have been removed, too.
    pub dropped: Offset,
    /// The first tombstone that the last round of compaction has kept, or the first transaction
    /// marker that has no batches left.
    pub tombstone: Option<Offset>,
    /// Whether compaction had to keep an outdated record, because its batch couldn't be rebuilt.
    /// All tombstones then stay, since one of them may delete that record.
    pub has_leftovers: bool,
}

impl Cleaned {
    /// The first offset that no round of compaction has reached.
    pub fn until(&self) -> Offset {
        self.rounds.last().map_or(Offset(0), |round| round.until)
    }

    /// How far the partition was compacted at this time.
    pub fn until_at(&self, time: Wallclock) -> Offset {
        let has_ended = |round: &&FinishedRound| round.ended_at.0 <= time.0;
        let round = self.rounds.iter().rfind(|round| has_ended(round) && !self.has_leftovers);
        round.map_or(Offset(0), |round| round.until)
    }

    /// The offset before which every tombstone has taken effect: this node has none of the records
    /// that those tombstones delete.
    pub(crate) fn purged(&self) -> Offset {
        self.until_at(Wallclock(i64::MAX)).max(self.dropped)
    }

    /// The offset up to which the blocks were compacted, by this node or by the node from which
    /// they were copied.
    pub fn reached(&self) -> Offset {
        self.until().max(self.dropped)
    }

    /// Marks the records from offset `dirty` on as not compacted.
    pub(crate) fn undo_from(&mut self, dirty: Offset) {
        for round in &mut self.rounds {
            round.until = dirty.min(round.until);
        }
        self.rounds.dedup_by_key(|round| round.until);
    }

    /// Records a finished round of compaction. Of the rounds that are older than `retention_ms`,
    /// only the newest is kept.
    pub(crate) fn add_round(&mut self, until: Offset, now: Wallclock, retention_ms: i64) {
        if until <= self.until() {
            return;
        }
        let ripe = self.until_at(Wallclock(now.0.saturating_sub(retention_ms)));
        self.rounds.retain(|round| round.until >= ripe);
        self.rounds.truncate(ROUNDS_MAX - 1);
        self.rounds.push(FinishedRound { until, ended_at: now });
    }

    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        out.extend(self.dropped.0.to_le_bytes());
        out.extend(self.tombstone.map_or(-1, |offset| offset.0).to_le_bytes());
        out.push(self.has_leftovers.into());
        out.push(self.rounds.len() as u8);
        for round in &self.rounds {
            out.extend(round.until.0.to_le_bytes());
            out.extend(round.ended_at.0.to_le_bytes());
        }
    }

    pub(super) fn decode(reader: &mut Reader<'_>) -> Result<Cleaned, DecodeError> {
        let dropped = Offset(reader.i64()?);
        let tombstone = Some(Offset(reader.i64()?)).filter(|offset| offset.0 >= 0);
        let has_leftovers = reader.u8()? != 0;
        let mut rounds = Vec::new();
        for _ in 0..reader.u8()? {
            let until = Offset(reader.i64()?);
            let ended_at = Wallclock(reader.i64()?);
            rounds.push(FinishedRound { until, ended_at });
        }
        Ok(Cleaned { rounds, dropped, tombstone, has_leftovers })
    }
}

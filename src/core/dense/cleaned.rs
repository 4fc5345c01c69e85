//! How far this node has compacted a partition, and since when.

use hutong_protocol::model::codec::{DecodeError, Reader};
use hutong_protocol::model::position::Offset;
use hutong_protocol::model::time::Wallclock;

/// How many rounds are remembered. A forgotten round only makes its tombstones stay longer.
const ROUNDS_MAX: usize = 4;

/// The state of a partition's compaction. Each file that replaces blocks of it has a copy.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Cleaned {
    /// Since each of these times, no key has two records before the offset. Oldest first.
    pub rounds: Vec<(Offset, Wallclock)>,
    /// Tombstones and markers before this offset may be gone. So are the records that they deleted
    /// or aborted.
    pub dropped: Offset,
    /// The first tombstone that the last round has kept, or the first marker without batches.
    pub tombstone: Option<Offset>,
    /// A replaced record has stayed, because its batch couldn't be rebuilt. So all tombstones stay.
    pub has_leftovers: bool,
}

impl Cleaned {
    /// The first offset that no round has reached.
    pub fn until(&self) -> Offset {
        self.rounds.last().map_or(Offset(0), |(until, _)| *until)
    }

    /// How far the partition was compacted at this time.
    pub fn until_at(&self, time: Wallclock) -> Offset {
        let round = self.rounds.iter().rfind(|(_, at)| at.0 <= time.0 && !self.has_leftovers);
        round.map_or(Offset(0), |(until, _)| *until)
    }

    /// No record is left here that a tombstone before this offset has deleted.
    pub(crate) fn purged(&self) -> Offset {
        self.until_at(Wallclock(i64::MAX)).max(self.dropped)
    }

    /// How far compaction has gone through the blocks, here or on the node that gave them.
    pub fn reached(&self) -> Offset {
        self.until().max(self.dropped)
    }

    /// Takes back what the rounds say about the records from this offset on.
    pub(crate) fn undo_from(&mut self, dirty: Offset) {
        self.rounds.iter_mut().for_each(|(until, _)| *until = dirty.min(*until));
        self.rounds.dedup_by_key(|(until, _)| *until);
    }

    /// Notes a round. Of the rounds that are older than `retention_ms`, only the last one matters.
    pub(crate) fn add_round(&mut self, until: Offset, now: Wallclock, retention_ms: i64) {
        if until <= self.until() {
            return;
        }
        let ripe = self.until_at(Wallclock(now.0.saturating_sub(retention_ms)));
        self.rounds.retain(|(until, _)| *until >= ripe);
        self.rounds.truncate(ROUNDS_MAX - 1);
        self.rounds.push((until, now));
    }

    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        out.extend(self.dropped.0.to_le_bytes());
        out.extend(self.tombstone.map_or(-1, |offset| offset.0).to_le_bytes());
        out.push(self.has_leftovers.into());
        out.push(self.rounds.len() as u8);
        for (until, at) in &self.rounds {
            out.extend(until.0.to_le_bytes());
            out.extend(at.0.to_le_bytes());
        }
    }

    pub(super) fn decode(reader: &mut Reader<'_>) -> Result<Cleaned, DecodeError> {
        let dropped = Offset(reader.i64()?);
        let tombstone = Some(Offset(reader.i64()?)).filter(|offset| offset.0 >= 0);
        let (has_leftovers, mut rounds) = (reader.u8()? != 0, Vec::new());
        for _ in 0..reader.u8()? {
            rounds.push((Offset(reader.i64()?), Wallclock(reader.i64()?)));
        }
        Ok(Cleaned { rounds, dropped, tombstone, has_leftovers })
    }
}

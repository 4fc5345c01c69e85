//! The scrub reads all journals of a shard slowly, from their beginnings to the last entry that is
//! committed and on disk. It finds damage before somebody needs the entry.

use std::collections::BTreeMap;
use std::time::Duration;

use super::entry_scan::{EntryScan, Scanned};
use super::{FoundBy, Repair, RepairRead, limit};
use crate::journal::buffer::Buffer;
use crate::shard::peers::wire::repair::JournalPlace;
use crate::shard::replication::RaftGroup;
use crate::shard::replication::groups::RaftGroups;
use hutong_protocol::limits::SCRUB_READ_BYTES;
use hutong_protocol::model::ids::RaftGroupId;
use hutong_protocol::model::position::Position;
use hutong_protocol::model::time::{Now, Time};

/// The pause between two rounds through all journals.
pub(crate) const SCRUB_PAUSE: Duration = Duration::from_secs(3600);

/// If a round of the scrub takes longer than this, the first round after a restart begins at a
/// random segment. Otherwise a node that is restarted regularly would never read its last journals.
const LONG_ROUND_SECONDS: u64 = 600;

/// How long a scrub that must wait does so, before it checks again.
pub(crate) const SCRUB_RETRY_PAUSE: Duration = Duration::from_secs(1);

/// A repair for which the scrub waits.
#[derive(Clone, Copy, Debug)]
struct AwaitedRepair {
    /// The damaged place, at which the scrub continues after the repair.
    place: JournalPlace,
    /// Where the scrub continues if the repair fails.
    otherwise: JournalPlace,
}

/// The progress of the scrub.
#[derive(Debug)]
pub struct Scrub {
    bytes_per_second: u64,
    /// When the scrub reads next. It is `Time::NEVER` while a read or a repair is under way.
    next: Time,
    /// The group to read. If it has left this shard, the next one is read.
    group: RaftGroupId,
    /// Where the scrub continues in the current group. `None` is the beginning of its journal.
    place: Option<JournalPlace>,
    /// The first of the entries that the scrub has read last, and that aren't proven yet to belong
    /// to the group's log. They may be entries that were once truncated.
    unproven: Option<JournalPlace>,
    /// The end of the group's journal when the scrub began with that group. The scrub stops there,
    /// since a journal may grow faster than it is read.
    until: Option<Position>,
    /// The random number that chooses where the first round begins. It is `None` once it is used.
    seed: Option<u64>,
    /// Whether the next round follows this one without a pause. That is so if this round began in
    /// the middle of the journals, or has left out entries that can be read now.
    is_partial: bool,
    /// Whether the scrub is in the pause between two rounds.
    is_pausing: bool,
    /// Whether the scrub has gone past damage that no node could repair then. It may have left out
    /// the rest of that segment, since a damaged header doesn't say where the next entry begins.
    has_passed_damage: bool,
    /// Set while the scrub waits for a repair.
    waits: Option<AwaitedRepair>,
    /// The last place that was repaired for the scrub. If it is damaged again, the scrub doesn't
    /// wait a second time.
    repaired: Option<Position>,
    /// How far each group has been read in this round or, if not yet, in the last one.
    reached: BTreeMap<RaftGroupId, Position>,
    /// How many rounds through all journals are complete.
    pub rounds: u64,
    /// How many bytes were read.
    pub bytes: u64,
}

impl Scrub {
    /// A scrub that begins at once, or never if the rate is 0.
    pub fn new(bytes_per_second: u64, seed: u64, now: Time) -> Scrub {
        Scrub {
            bytes_per_second,
            next: if bytes_per_second > 0 { now } else { Time::NEVER },
            group: RaftGroupId(0),
            place: None,
            unproven: None,
            until: None,
            seed: Some(seed),
            is_partial: false,
            is_pausing: false,
            has_passed_damage: false,
            waits: None,
            repaired: None,
            reached: BTreeMap::new(),
            rounds: 0,
            bytes: 0,
        }
    }

    /// When the scrub reads next.
    pub fn next(&self) -> Time {
        self.next
    }

    /// How far a group was read in this round or, if not yet, in the last one. Position 0 if never.
    pub fn reached(&self, group: RaftGroupId) -> Position {
        self.reached.get(&group).copied().unwrap_or_default()
    }

    /// Counts the bytes of a read, and sets the time of the next read so that the rate isn't
    /// exceeded.
    fn spend(&mut self, bytes: usize, now: Time) {
        self.bytes += bytes as u64;
        let nanos = (bytes as u64).saturating_mul(1_000_000_000) / self.bytes_per_second.max(1);
        self.next = now + Duration::from_nanos(nanos);
    }

    fn go_on(&mut self, place: JournalPlace, now: Now) {
        self.place = Some(place);
        self.next = self.next.max(now.time);
    }

    fn next_group(&mut self, done: RaftGroupId) {
        self.group = RaftGroupId(done.0 + 1);
        self.place = None;
        self.unproven = None;
        self.until = None;
        self.repaired = None;
    }

    /// Lets a long round begin at a random segment.
    fn begin_anywhere(&mut self, groups: &RaftGroups, seed: u64) {
        let bytes = |group: &RaftGroup| limit(group).0.saturating_sub(group.log.journal.start().0);
        let all: u64 = groups.iter().map(bytes).sum();
        if all / LONG_ROUND_SECONDS <= self.bytes_per_second {
            return;
        }
        let mut skipped = seed % all;
        for group in groups.iter() {
            if skipped < bytes(group) {
                let skipped = skipped - skipped % group.log.journal.segment_bytes();
                let at = Position(group.log.journal.start().0 + skipped);
                self.place = Some(JournalPlace { group: group.log.id, at, previous_crc: None });
                self.group = group.log.id;
                self.is_partial = true;
                return;
            }
            skipped -= bytes(group);
        }
    }

    /// Reads all journals again without the usual pause. Further damage must be found while other
    /// nodes still have the entries.
    fn repeat_round(&mut self) {
        match self.is_pausing {
            true => self.next = Time(0),
            false => self.is_partial = true,
        }
    }

    /// Resumes the scrub if it waits for the repair of this place, which has succeeded or has
    /// failed for now. Any other repair that succeeds may be of damage that the scrub has passed.
    pub(super) fn on_outcome(&mut self, group: RaftGroupId, at: Position, repaired: bool) {
        let is_awaited =
            |waits: &mut AwaitedRepair| (waits.place.group, waits.place.at) == (group, at);
        let Some(AwaitedRepair { place, otherwise }) = self.waits.take_if(is_awaited) else {
            if repaired && std::mem::take(&mut self.has_passed_damage) {
                self.repeat_round();
            }
            return;
        };
        self.has_passed_damage |= !repaired;
        self.next = Time(0);
        self.place = Some(if repaired { place } else { otherwise });
        self.repaired = repaired.then_some(at);
    }
}

impl Repair<'_> {
    /// Reads the next part of a journal, if it is time. The scrub waits while the shard doesn't
    /// serve yet, and while one of its replicas catches up.
    pub fn scrub(&mut self, serves: bool, now: Now) {
        if self.repairs.scrub.next > now.time {
            return;
        }
        if !serves || self.groups.iter().any(|group| group.holds_up_scrub(now.time)) {
            self.repairs.scrub.next = now.time + SCRUB_RETRY_PAUSE;
            return;
        }
        let scrub = &mut self.repairs.scrub;
        scrub.is_pausing = false;
        if let Some(seed) = scrub.seed.take() {
            scrub.begin_anywhere(self.groups, seed);
        }
        let Some(own) = self.groups.iter().find(|own| own.log.id >= scrub.group) else {
            scrub.group = RaftGroupId(0);
            scrub.place = None;
            scrub.until = None;
            if !std::mem::take(&mut scrub.is_partial) {
                scrub.rounds += 1;
                scrub.is_pausing = true;
                scrub.next = now.time + SCRUB_PAUSE;
            }
            return;
        };
        if std::mem::replace(&mut scrub.group, own.log.id) != own.log.id {
            scrub.until = None;
        }
        let start = own.log.journal.start();
        let begin = JournalPlace { group: own.log.id, at: start, previous_crc: None };
        let is_here = |place: &JournalPlace| place.group == own.log.id && place.at >= start;
        let place = scrub.place.filter(is_here).unwrap_or(begin);
        scrub.place = Some(place);
        scrub.unproven = scrub.unproven.filter(is_here);
        scrub.reached.insert(own.log.id, place.at);
        if place.at >= *scrub.until.get_or_insert(limit(own)) {
            return scrub.next_group(own.log.id);
        }
        let mut scan = EntryScan::new(place, SCRUB_READ_BYTES);
        let scanned = scan.begin(&own.log.journal, limit(own));
        self.scrubbed(scan, scanned, now);
    }

    /// Handles a finished read of the scrub.
    pub(super) fn on_scrub_read(&mut self, mut scan: EntryScan, buffer: Option<Buffer>, now: Now) {
        let read = buffer.as_ref().map_or(0, |buffer| buffer.bytes().len());
        self.repairs.scrub.spend(read, now.time);
        let Some(own) = self.groups.get(scan.place.group) else { return };
        let scanned = scan.on_judged_read(own, limit(own), buffer);
        self.scrubbed(scan, scanned, now);
    }

    fn scrubbed(&mut self, scan: EntryScan, scanned: Scanned, now: Now) {
        let place = scan.place;
        let Some(own) = self.groups.get(place.group) else { return };
        let journal = &own.log.journal;
        match scanned {
            Scanned::Read { position, bytes } => {
                self.repairs.scrub.next = Time::NEVER;
                let read = self.repairs.read(own, position, bytes, RepairRead::Scrub(scan));
                self.outputs.push_back(read);
            }
            Scanned::Entries { buffer, heads, end } => {
                let proven = own.judge().proven(&heads, buffer.bytes());
                let earlier = if proven == 0 { self.repairs.scrub.unproven } else { None };
                self.repairs.scrub.unproven =
                    (proven < heads.len()).then(|| earlier.unwrap_or(place));
                let previous_crc = heads.last().map(|head| head.crc);
                let at = journal.entry_start(end);
                self.repairs.scrub.reached.insert(own.log.id, at);
                self.repairs.scrub.place = Some(JournalPlace { at, previous_crc, ..place });
            }
            Scanned::End => self.repairs.scrub.next_group(place.group),
            Scanned::Bad { .. } if place.at < journal.start() => {
                // The segment was removed while the scrub read it.
                self.repairs.scrub.place = None;
            }
            Scanned::Bad { says } => {
                // After damage there is no checksum to check the next entry by. And the end that
                // the damaged entry's header states may itself be damaged, so the next position is
                // only a guess.
                let next = journal.next_segment_start(place.at);
                let at = says.map_or(next, |end| journal.entry_start(end));
                let otherwise = JournalPlace { at, previous_crc: None, ..place };
                let is_guess = place.previous_crc.is_none() && !journal.is_segment_start(place.at);
                match is_guess {
                    true => self.repairs.scrub.go_on(JournalPlace { at: next, ..otherwise }, now),
                    false => self.scrub_found(place, otherwise, now),
                }
            }
        }
    }

    /// Reports damage. Waits for the repair if one is possible, and otherwise goes on after the
    /// damage.
    fn scrub_found(&mut self, place: JournalPlace, otherwise: JournalPlace, now: Now) {
        let Some(own) = self.groups.get(place.group) else { return };
        let repairs = &mut *self.repairs;
        let outputs = &mut *self.outputs;
        // The fault may lie in the entries before the one that looks damaged: they may have been
        // truncated, although the disk still returns them. So their chain of checksums is checked
        // first (`trace`).
        if let Some(from) = repairs.scrub.unproven.take()
            && repairs.scrub.repaired != Some(from.at)
            && own.minds_others()
            && repairs.trace(from, place.at, FoundBy::Scrub)
        {
            repairs.scrub.waits = Some(AwaitedRepair { place: from, otherwise });
            repairs.scrub.next = Time::NEVER;
            return;
        }
        let is_new_damage = repairs.scrub.repaired != Some(place.at)
            && repairs.damaged(own, place.at, place.previous_crc, FoundBy::Scrub, outputs);
        let scrub = &mut repairs.scrub;
        if is_new_damage {
            scrub.waits = Some(AwaitedRepair { place, otherwise });
            scrub.next = Time::NEVER;
        } else {
            scrub.has_passed_damage |= scrub.repaired != Some(place.at);
            scrub.go_on(otherwise, now);
        }
    }
}

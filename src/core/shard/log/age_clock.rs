//! Measures ages by the time that has really passed, even if the wall clock has jumped.
//!
//! Records and committed offsets are dated by the wall clock. A comparison with the steady
//! (monotonic) clock reveals each *clock jump*. A timestamp only counts as a week old if it is
//! earlier than every time that the wall clock can have shown in the last week of running time. So
//! a jump makes nothing older, and has no effect once that week is over. A jump delays a deletion
//! by no more than its own length, and by no more than the retention time.
//!
//! If the clock stays wrong after a jump, each new record of a producer looks old. Arrival times
//! protect such records. Feature levels below 6 store no arrival times, so for records from those
//! levels, jumps from before that week delay deletions, too.

use std::time::Duration;

use crate::metadata::settings::retention_rules::RetentionRules;
use crate::metadata::{Trashed, legacy};
use crate::shard::boundary::ages::{AgeNotes, ClockJump, Spared};
use crate::shard::log::retention::Retained;
use hutong_protocol::limits::CLOCKS_APART_MS_MAX;
use hutong_protocol::model::ids::FirstKey;
use hutong_protocol::model::release::FeatureLevel;
use hutong_protocol::model::time::{Now, Time};

/// The largest change of the wall clock that doesn't count as a jump.
const STEP_MS_MAX: i64 = CLOCKS_APART_MS_MAX as i64;

/// The longest downtime that a node of a cluster counts as time that has passed. It can trust so
/// long a gap because other nodes' clocks have agreed with its own.
const CONFIRMED_STOP_MS_MAX: i64 = 86_400_000;

/// Beyond this number, jumps that lie close together are joined.
const JUMPS_MAX: usize = 64;

/// The longest time between two saves of the `AgeNotes`. It is shorter than `STEP_MS_MAX`, so that
/// a quick restart doesn't look like a jump.
const SAVE_INTERVAL_MAX: Duration = Duration::from_secs(180);

/// Tracks the wall-clock readings that deletions may use, and the clock jumps between them.
#[derive(Debug)]
pub(crate) struct AgeClock {
    notes: AgeNotes,
    /// The steady time of the last reading. `None` before the first one since the start.
    read_at: Option<Time>,
    /// The longest downtime that counts as time that has passed. A longer one counts as a jump.
    stop_ms_max: i64,
    /// Whether the feature level stored arrival times at the last reading.
    had_arrival_times: bool,
    started_at: Time,
    next_save: Time,
}

/// How the clocks have moved since the last reading.
struct ClockChange {
    passed_ms: i64,
    /// How far the wall clock has jumped ahead, or 0 if it hasn't jumped.
    jump_ms: i64,
}

impl AgeClock {
    /// Continues from the notes that were saved before the node's restart.
    pub fn new(notes: AgeNotes, is_alone: bool, now: Time) -> AgeClock {
        let stop_ms_max = if is_alone { STEP_MS_MAX } else { CONFIRMED_STOP_MS_MAX };
        let had_arrival_times = notes.arrival_times_age_ms != Some(0);
        AgeClock {
            notes,
            read_at: None,
            stop_ms_max,
            had_arrival_times,
            started_at: now,
            next_save: now,
        }
    }

    #[inline(always)]
    fn change(&self, now: Now) -> ClockChange {
        let shown_ms = self.notes.as_of.map_or(0, |then| now.wallclock.0.saturating_sub(then.0));
        let Some(read_at) = self.read_at else {
            return match (-STEP_MS_MAX..=self.stop_ms_max).contains(&shown_ms) {
                true => ClockChange { passed_ms: shown_ms.max(0), jump_ms: 0 },
                false => ClockChange { passed_ms: 0, jump_ms: shown_ms },
            };
        };
        let passed_ms = (now.time.0.saturating_sub(read_at.0) / 1_000_000) as i64;
        let step_ms = shown_ms.saturating_sub(passed_ms);
        let is_jump = !(-STEP_MS_MAX..=STEP_MS_MAX).contains(&step_ms);
        ClockChange { passed_ms, jump_ms: if is_jump { step_ms } else { 0 } }
    }

    /// Whether the clock has jumped since the last reading, or hasn't been read yet.
    #[inline(always)]
    pub fn must_read(&self, now: Now) -> bool {
        self.read_at.is_none() || self.change(now).jump_ms != 0
    }

    /// Takes a reading. Returns a line for the log if the clock has jumped.
    pub fn read(&mut self, now: Now, level: FeatureLevel) -> Option<String> {
        let ClockChange { passed_ms, jump_ms } = self.change(now);
        let is_first = self.read_at.replace(now.time).is_none();
        let AgeNotes { as_of, jumps, spared, arrival_times_age_ms } = &mut self.notes;
        // The level may have risen at any moment since the last reading. So the time with arrival
        // times only counts from the first reading after the rise.
        let has_arrival_times = legacy::has_arrival_times(level);
        *arrival_times_age_ms = match self.had_arrival_times && has_arrival_times {
            true => arrival_times_age_ms.map(|age_ms| age_ms.saturating_add(passed_ms)),
            false => Some(0),
        };
        self.had_arrival_times = has_arrival_times;
        *as_of = Some(now.wallclock);
        jumps.iter_mut().for_each(|jump| jump.age_ms = jump.age_ms.saturating_add(passed_ms));
        if let Some(spared) = spared {
            spared.left_ms = spared.left_ms.saturating_sub(passed_ms).max(0);
        }
        if jump_ms == 0 {
            return None;
        }
        jumps.push(ClockJump { by_ms: jump_ms, age_ms: 0 });
        if jumps.len() > JUMPS_MAX {
            join_closest(jumps);
        }
        self.next_save = now.time;
        let seconds = jump_ms.unsigned_abs() / 1000;
        Some(match (jump_ms > 0, is_first) {
            (true, true) => format!(
                "by its clock this node was stopped for {seconds} s: retention doesn't count that \
                 time, so it deletes older records later"
            ),
            (true, false) => format!(
                "the clock has jumped {seconds} s ahead: retention doesn't count that time, so it \
                 deletes older records later"
            ),
            (false, _) => format!(
                "the clock has gone back by {seconds} s: retention deletes older records later by \
                 as much"
            ),
        })
    }

    /// The timestamp before which something is at least `ms` milliseconds old.
    pub fn ago(&self, now: Now, ms: i64) -> i64 {
        self.ago_despite_jumps(now, ms, ms)
    }

    /// The timestamp before which a partition's records have outlived a retention of `ms`
    /// milliseconds. `None` while the partition is in the grace period after a restore.
    pub fn expired_before(
        &self,
        now: Now,
        ms: i64,
        stored: &Retained<'_>,
        rules: RetentionRules,
    ) -> Option<i64> {
        if rules.has_deadline {
            return Some(now.wallclock.0.saturating_sub(ms));
        }
        let newest = stored.partition.largest_timestamp_of_producers();
        (!self.spares(stored.first_key())).then(|| self.ago_for_records(now, ms, newest))
    }

    /// Whether a deleted topic has been in the trash for as long as its settings ask.
    pub fn has_expired(&self, now: Now, Trashed { topic, at, .. }: &Trashed) -> bool {
        !self.spares(topic.partitions[0].first_key) && at.0 <= self.ago(now, topic.config.trash_ms)
    }

    /// Like [`AgeClock::ago`], for records that producers have dated. `newest` is the largest
    /// timestamp in their partition, if a producer has set it.
    fn ago_for_records(&self, now: Now, ms: i64, newest: Option<i64>) -> i64 {
        let by_clock = self.ago(now, ms);
        if self.notes.arrival_times_age_ms.is_none_or(|age_ms| age_ms >= ms) {
            return by_clock;
        }
        // Some records are from before arrival times were stored, and any earlier jump may have
        // left the clock wrong. So all jumps are left out. But the newest record's timestamp shows
        // how much time has surely passed. Using it keeps a busy partition from growing by the
        // length of each downtime.
        let by_newest = newest.map_or(i64::MIN, |newest| newest.saturating_sub(ms));
        by_clock.min(by_newest.max(self.ago_despite_jumps(now, ms, i64::MAX)))
    }

    /// The timestamp of `ms` milliseconds ago, moved back so that the clock jumps of the last
    /// `within_ms` add to no age.
    fn ago_despite_jumps(&self, now: Now, ms: i64, within_ms: i64) -> i64 {
        let ClockChange { passed_ms, jump_ms } = self.change(now);
        let earlier = self.notes.jumps.iter().rev();
        let within = earlier.take_while(|jump| jump.age_ms.saturating_add(passed_ms) < within_ms);
        // Finds the largest net jump ahead between any moment in that period and now. It is enough
        // to check the moment just before each jump.
        let mut behind_ms = jump_ms;
        let mut furthest_ms = jump_ms.max(0);
        for jump in within {
            behind_ms = behind_ms.saturating_add(jump.by_ms);
            furthest_ms = furthest_ms.max(behind_ms);
        }
        now.wallclock.0.saturating_sub(ms).saturating_sub(furthest_ms)
    }

    /// The grace period of restored partitions, if it still lasts. During it, nothing in them is
    /// deleted because of its age.
    pub fn spared(&self) -> Option<Spared> {
        self.notes.spared.filter(|spared| spared.left_ms > 0)
    }

    /// Whether nothing of a partition may be deleted because of its age, since it was restored
    /// lately.
    pub fn spares(&self, key: FirstKey) -> bool {
        self.spared().is_some_and(|spared| key <= spared.last_key)
    }

    /// Adopts another node's grace period for restored partitions, unless this node knows of the
    /// restore. So a node that has joined since the restore deletes no restored records either.
    pub fn hear_of_restore(&mut self, spared: Spared) {
        if self.notes.spared.is_none() {
            self.notes.spared = Some(spared);
            self.next_save = self.started_at;
        }
    }

    /// The notes, if it is time to store them. They are stored more often after a start, so that
    /// the time counts even if the node only runs briefly.
    pub fn take_due_notes(&mut self, now: Time) -> Option<AgeNotes> {
        (self.next_save <= now).then(|| {
            self.next_save = now + now.since(self.started_at).min(SAVE_INTERVAL_MAX);
            self.notes.clone()
        })
    }
}

/// Merges two neighbouring jumps into one with the age of the younger, so nothing is deleted
/// earlier. It picks the pair whose merge leaves the smallest ratio between the ages of adjacent
/// jumps. If only the pair's own ages counted, the oldest jump would be merged again and again, and
/// would never grow old.
fn join_closest(jumps: &mut Vec<ClockJump>) {
    let ratio = |at: &usize| {
        let older = jumps[*at - 1].age_ms;
        let younger = jumps[*at + 1].age_ms;
        1000 * i128::from(older.max(1)) / i128::from(younger.max(1))
    };
    let Some(at) = (1..jumps.len() - 1).min_by_key(ratio) else { return };
    let older = jumps.remove(at);
    jumps[at].by_ms = jumps[at].by_ms.saturating_add(older.by_ms.max(0));
}

#[cfg(test)]
mod tests {
    use super::*;
    use hutong_protocol::model::time::Wallclock;

    const NOON: i64 = 1_718_000_000_000;
    const HOUR: i64 = 3_600_000;
    const WEEK: i64 = 168 * HOUR;

    /// The clocks after `hours` of running, with the wall clock `ahead` hours fast.
    fn at(hours: i64, ahead: i64) -> Now {
        let time = Time((hours * HOUR) as u64 * 1_000_000);
        Now { time, wallclock: Wallclock(NOON + (hours + ahead) * HOUR) }
    }

    fn having_read(readings: &[(i64, i64)]) -> AgeClock {
        let mut clock = AgeClock::new(AgeNotes::default(), true, Time(0));
        for (hours, ahead) in readings {
            clock.read(at(*hours, *ahead), FeatureLevel::NEWEST);
        }
        clock
    }

    #[test]
    fn a_jump_ahead_counts_neither_before_nor_after_it_is_read_until_the_age_has_passed() {
        for clock in [having_read(&[(0, 0)]), having_read(&[(0, 0), (1, 720)])] {
            assert_eq!(clock.ago(at(168, 720), WEEK), NOON);
        }
        let clock = having_read(&[(0, 0), (1, 720)]);
        assert_eq!(clock.ago(at(169, 720), WEEK), at(1, 720).wallclock.0);
    }

    #[test]
    fn a_jump_ahead_that_is_undone_delays_nothing() {
        let clock = having_read(&[(0, 0), (1, 720), (2, 0)]);
        assert_eq!(clock.ago(at(3, 0), WEEK), at(3, 0).wallclock.0 - WEEK);
    }

    #[test]
    fn what_a_clock_has_dated_while_it_was_behind_keeps_its_age() {
        let clock = having_read(&[(0, 0), (1, -720), (2, 0)]);
        assert_eq!(clock.ago(at(169, 0), WEEK), at(1, -720).wallclock.0);
    }

    #[test]
    fn an_old_jump_spares_records_until_their_retention_has_surely_passed_since_level_6() {
        let mut running = having_read(&[(0, 0)]);
        running.read(at(1, 720), FeatureLevel(5));
        running.read(at(190, 720), FeatureLevel(5));
        // A new record shows that the clock is right.
        let newest = at(190, 720).wallclock.0;
        assert_eq!(running.ago_for_records(at(190, 720), WEEK, Some(newest)), newest - WEEK);
        let restarted = AgeClock::new(running.notes.clone(), false, Time(0));
        for mut clock in [running, restarted] {
            // The level has risen between the hours 190 and 200.
            for (hours, ahead) in [(200, 0), (367, 0), (368, 720)] {
                clock.read(at(hours, 720), FeatureLevel::NEWEST);
                let expired_before = clock.ago_for_records(at(hours, 720), WEEK, None);
                assert_eq!(expired_before, at(hours, ahead).wallclock.0 - WEEK, "hour {hours}");
            }
        }
    }

    #[test]
    fn only_a_short_stop_counts_and_in_a_cluster_a_day() {
        for (is_alone, hours, counts) in [(true, 1, false), (false, 24, true), (false, 25, false)] {
            let clock = AgeClock::new(having_read(&[(0, 0)]).notes, is_alone, Time(0));
            let expected = if counts { NOON + hours * HOUR } else { NOON };
            assert_eq!(clock.ago(at(0, hours), WEEK), expected - WEEK);
        }
    }

    #[test]
    fn a_node_that_sleeps_every_other_hour_keeps_few_jumps_and_still_deletes() {
        let clock = having_read(&Vec::from_iter((0..5000).map(|hours| (hours, hours))));
        assert_eq!(clock.notes.jumps.len(), JUMPS_MAX);
        let kept_ms = at(4999, 4999).wallclock.0 - clock.ago(at(4999, 4999), WEEK);
        assert!((2 * WEEK..3 * WEEK).contains(&kept_ms), "{kept_ms}");
    }
}

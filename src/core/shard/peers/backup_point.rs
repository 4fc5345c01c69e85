//! Chooses the *backup point* of a cluster: a consistent cut, with one last entry for each journal.
//!
//! Shards are asked one after the other, so no two journals end at the same moment. A program
//! writes its result to one Raft group, gets the acknowledgement, and then commits an offset or
//! accepts a queue's record in another. A backup with that consumer *progress* and without the
//! result would lose the result for good. So two entries are chosen in each journal, and
//! `restore/progress` leaves out the progress between them. There are five rounds, and each ends
//! before the next begins:
//!
//! 1. The leaders report their commit indexes. The backup keeps the progress up to there.
//! 2. The leaders report their last entries, and are polled until they have committed these.
//! 3. The shards stop clients from ending transactions.
//! 4. The leaders report their commit indexes again. The backup's journals end there. The group
//!    with the topic `_schemas` is asked once more, after all others.
//! 5. Transactions may end again. A majority of each group confirms that its term is the same.
//!
//! Progress that is kept was committed before round 1 ended. A result that was acknowledged before
//! that progress, at any ack level, was appended by then. Round 5 shows that the leader who
//! appended it was the one that was asked, or an earlier one. So the result is among the entries of
//! round 2, unless the cluster itself has lost it, and the journal of round 4 has it. This argument
//! doesn't rely on clocks.
//!
//! A transaction that a journal of round 4 knows as committed was ended before round 3 was over.
//! Its records and offsets were committed before that, so round 4 finds them all.
//!
//! A schema was committed before a producer got its id. So if a record is in the backup, its schema
//! is too. Since the group with `_schemas` is asked last, it may have records of a topic that is
//! newer than the backup's catalog. The backup drops those records.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::shard::peers::wire::backup::GroupPoint;
use hutong_protocol::limits::BACKUP_HOLD_MS_MAX;
use hutong_protocol::model::ids::{CATALOG_GROUP, RaftGroupId};
use hutong_protocol::model::position::LogIndex;

/// How long leaders may take to commit what they have appended. `COMMIT_PAUSE` is the time between
/// two checks.
pub const COMMIT_TIMEOUT: Duration = Duration::from_secs(10);
pub const COMMIT_PAUSE: Duration = Duration::from_millis(20);

/// One entry index for each Raft group.
pub type Indexes = BTreeMap<RaftGroupId, LogIndex>;

/// The shards of a cluster, numbered from 0. The backup command and the simulator each implement
/// how they are asked.
pub trait Shards {
    fn count(&self) -> usize;

    /// Asks a shard for the state of its groups
    /// ([`AdminCall::BackupPoint`](super::wire::admin_call::AdminCall::BackupPoint)). `None` if no
    /// answer comes.
    fn ask(&mut self, shard: usize, hold_ms: u32) -> Option<Vec<GroupPoint>>;

    /// The answer to [`AdminCall::SchemasPoint`](super::wire::admin_call::AdminCall::SchemasPoint),
    /// if one comes.
    fn ask_for_schemas(&mut self, shard: usize) -> Option<Vec<GroupPoint>>;

    /// The last entry of each leader, committed or not.
    fn appended(&mut self) -> Result<Indexes, String>;

    /// Sleeps for `pause`, and then reads a monotonic clock.
    fn time_after(&mut self, pause: Duration) -> Duration;
}

/// A backup point. It has two entries for each journal: the last one whose consumer progress is
/// kept (`progress`), and the last one that the backup contains (`ends`).
#[derive(Debug)]
pub struct BackupPoint {
    pub progress: Indexes,
    pub ends: BTreeMap<RaftGroupId, GroupPoint>,
}

/// The answers that a backup got when it asked the shards once for the state of their groups, each
/// with the number of its shard.
struct Round {
    answers: Vec<(usize, Vec<GroupPoint>)>,
}

impl BackupPoint {
    /// Whether each journal's progress is kept up to its end, so that no progress of consumers is
    /// left out.
    pub fn has_all_progress(&self) -> bool {
        self.ends.iter().all(|(group, end)| self.progress.get(group) == Some(&end.committed))
    }

    /// Chooses the backup point of these groups, by the five rounds that the file's comment lists.
    ///
    /// # Errors
    /// Why no consistent point was found. The caller should try again.
    pub fn make(shards: &mut dyn Shards, groups: &[RaftGroupId]) -> Result<BackupPoint, String> {
        let all = Round { answers: (0..shards.count()).map(|shard| (shard, Vec::new())).collect() };
        let mut first = all.again(shards, 0);
        let progress = first.leaders(groups)?;
        // The leader of the catalog is asked last, so that the catalog knows every topic that has
        // records in another group.
        first.answers.sort_by_key(|(_, told)| {
            told.iter().any(|point| point.group == CATALOG_GROUP && point.leads)
        });
        let drained = first.until_committed(shards, groups)?;
        let began = shards.time_after(Duration::ZERO);
        let held = drained.again(shards, BACKUP_HOLD_MS_MAX);
        let last = held.again(shards, BACKUP_HOLD_MS_MAX);
        let of_schemas = last.again_by(|shard| shards.ask_for_schemas(shard));
        let took = shards.time_after(Duration::ZERO) - began;
        let after = held.again(shards, 0);
        if took.as_millis() >= BACKUP_HOLD_MS_MAX.into() {
            return Err(format!("the nodes took {took:.0?} to answer"));
        }
        let mut ends = last.leaders(groups)?;
        let has_schemas = |group: &&RaftGroupId| of_schemas.replicas(**group).next().is_some();
        ends.extend(
            of_schemas.leaders(&Vec::from_iter(groups.iter().filter(has_schemas).copied()))?,
        );
        for (group, led) in &ends {
            let loyal =
                after.replicas(*group).filter(|point| point.counts && point.term == led.term);
            if progress[group].term != led.term || 2 * loyal.count() <= led.voters.into() {
                return Err(format!("Raft group {group} is changing its leader"));
            }
        }
        Ok(BackupPoint {
            progress: progress.values().map(|point| (point.group, point.committed)).collect(),
            ends,
        })
    }
}

impl Round {
    /// Repeats a backup's question about the state of the groups. Only the shards that answered
    /// last time are asked, in the same order.
    fn again(&self, shards: &mut dyn Shards, hold_ms: u32) -> Round {
        self.again_by(|shard| shards.ask(shard, hold_ms))
    }

    fn again_by(&self, mut ask: impl FnMut(usize) -> Option<Vec<GroupPoint>>) -> Round {
        let told = self.answers.iter().filter_map(|(shard, _)| Some((*shard, ask(*shard)?)));
        Round { answers: told.collect() }
    }

    /// Polls the shards until each leader has committed all entries that it has appended by now.
    fn until_committed(
        mut self,
        shards: &mut dyn Shards,
        groups: &[RaftGroupId],
    ) -> Result<Round, String> {
        let appended = shards.appended()?;
        let began = shards.time_after(Duration::ZERO);
        if let Some(group) = groups.iter().find(|group| !appended.contains_key(group)) {
            return Err(leaderless(*group));
        }
        let is_behind = |led: &GroupPoint| led.committed < appended[&led.group];
        while let Some(led) = self.leaders(groups)?.into_values().find(is_behind) {
            if shards.time_after(COMMIT_PAUSE) - began > COMMIT_TIMEOUT {
                return Err(format!("Raft group {} doesn't commit its entries", led.group));
            }
            self = self.again(shards, 0);
        }
        Ok(self)
    }

    fn replicas(&self, group: RaftGroupId) -> impl Iterator<Item = &GroupPoint> {
        self.answers.iter().flat_map(|(_, told)| told).filter(move |point| point.group == group)
    }

    fn leaders(&self, groups: &[RaftGroupId]) -> Result<BTreeMap<RaftGroupId, GroupPoint>, String> {
        let leader =
            |group| self.replicas(group).filter(|point| point.leads).max_by_key(|point| point.term);
        groups
            .iter()
            .map(|group| Ok((*group, *leader(*group).ok_or_else(|| leaderless(*group))?)))
            .collect()
    }
}

/// The error message for a group that can't be backed up because no leader answers.
pub fn leaderless(group: RaftGroupId) -> String {
    format!("Raft group {group} has no leader that answers")
}

//! Copies all groups of a running cluster over the network, each from one of its replicas.
//!
//! The checkpoints and the dense files of all groups are copied first. Then the leaders make a
//! *cut* (`shard/peers/backup_point`): they choose a last entry for each journal, so that the
//! groups are consistent with each other. Each journal is copied up to exactly that entry.
//!
//! A backup's *place* is the directory or the bucket that has the backups of a cluster.
//!
//! - `shards`, `own`: ask the shards of the cluster, and those of this process
//! - `group`: copies one Raft group
//! - `shared`: verifies the files that a new backup reuses from the last one
//!
//! For a backup in a directory:
//!
//! - `place`: the directory with the backups
//! - `earlier`: the last backup in that directory
//!
//! For a backup in a bucket:
//!
//! - `order`: the parameters of a manual or an automatic backup
//! - `objects`: writes the backup's claims, copies packs, and deletes older backups
//! - `last`: the last backup in the bucket
//! - `upload`: uploads the checkpoints, journals and dense files
//! - `pins`: keeps the shards from deleting files during the upload

mod earlier;
mod group;
mod last;
pub mod objects;
pub(crate) mod order;
pub(crate) mod own;
mod pins;
pub(super) mod place;
pub(crate) mod shards;
mod shared;
mod upload;

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};

use super::checksums::Checksums;
use super::live_source::{Limits, Pace};
use super::target::{Final, Target};
use super::{now_ms, whole};
use crate::data_dir::random;
use crate::disk::segment_source::DirSource;
use crate::net::node_connection::Dialer;
use earlier::Earlier;
use group::{BACKUP_NODE, GroupCopy};
use hutong_core::journal::source::{GroupFiles, SegmentSource};
use hutong_core::shard::peers::backup_point::Indexes;
use hutong_core::shard::peers::hello::Hello;
use hutong_core::shard::peers::wire::backup::GroupPoint;
use hutong_core::shard::restore::last_node::LastNode;
use hutong_core::shard::restore::moves::Unusable;
use hutong_core::shard::restore::progress::KeptProgress;
use hutong_protocol::model::ids::{CATALOG_GROUP, DenseId, RaftGroupId, SegmentId};
pub use place::Contents;
use place::{BackupsDir, CONTENTS, GroupContents};
use shards::{AskedShard, ReportedReplica, Survey};
use shared::SharedFiles;

/// How many times a backup tries to bring its copies to a consistent end. An attempt fails if a
/// leader changes, a partition moves, or a node deletes its journal faster than it is copied.
const ROUNDS_MAX: u32 = 10;
/// The pause before a backup's next attempt. It is longer than a leader election takes.
const PAUSE: Duration = Duration::from_secs(1);

const HAS_PACKS: &str = "old records of this cluster are in its bucket, and a plain directory \
    can't hold these: name a bucket or file:///PATH as the place, and the cluster's with --bucket";

/// The parameters of `hutong cluster backup`.
pub struct BackupOrder<'a> {
    pub place: &'a Path,
    /// How many backups are kept, including the new one. Older backups are deleted.
    pub keep: usize,
    pub limits: Limits,
    pub dialer: Dialer,
    pub timeout: Duration,
    /// Asks the cluster for the host and port of each running shard.
    pub brokers: &'a dyn Fn() -> Result<Vec<(String, u16)>>,
    /// Asks the leader of each Raft group for the index of its last journal entry.
    pub appended: &'a dyn Fn() -> Result<Indexes>,
    /// Tells the operator what the backup waits for.
    pub warn: fn(&str),
}

impl BackupOrder<'_> {
    fn survey(&self) -> Result<Survey> {
        Survey::of((self.brokers)()?.into_iter().map(|(host, port)| {
            let shard = AskedShard::open(&self.dialer, &host, port, self.timeout)?;
            shard.check_level().map(|()| shard)
        }))
    }
}

/// A backup that is complete.
#[derive(Debug)]
pub struct Made {
    /// The backup's directory, or words that name the backup in its bucket.
    pub name: String,
    pub contents: Contents,
    /// How many bytes were read from the cluster.
    pub read: u64,
    /// Warnings about the damage that was found in earlier backups.
    pub damage: Vec<String>,
}

/// A backup whose copied files have passed all checks.
struct Finished {
    contents: Contents,
    /// Whether some of the cluster's records are in tiered storage.
    has_packs: bool,
}

/// A backup that is being made.
struct Backup<'a> {
    target: Target,
    earlier: Option<Earlier>,
    copies: BTreeMap<RaftGroupId, GroupCopy>,
    pace: Pace<'a>,
}

/// Makes a backup of a cluster in a directory. `progress` is called with the number of bytes that
/// were read so far. If the backup fails, the earlier backups stay as they are.
///
/// # Errors
/// If the cluster can't be read, or the directory can't take the backup.
pub fn back_up(order: &BackupOrder<'_>, progress: &mut dyn FnMut(u64)) -> Result<Made> {
    let survey = || order.survey();
    let mut found = survey()?;
    let hello = found.leader(CATALOG_GROUP)?.shard.hello().clone();
    let has_packs = found.claim().is_ok_and(|(_, claim)| claim.has_packs());
    ensure!(!has_packs, HAS_PACKS);
    let place = BackupsDir::open(order.place)?;
    let mut shared = SharedFiles::default();
    let earlier = Earlier::find(order.place, &hello.cluster_id, &mut shared)?;
    let mut pace = Pace::new(order.limits.per_second, progress);
    pace.warn = order.warn;
    let target = Target::at(&place.partial())?;
    let mut backup = Backup { target, earlier, copies: BTreeMap::new(), pace };
    let mut rounds = 1;
    let Finished { contents, has_packs } = loop {
        let (may_pass, error) = match backup.round(&found, order) {
            Ok((progress, made_at_ms)) => match backup.finish(&hello, &progress, made_at_ms) {
                Ok(finished) => break finished,
                Err(error) => {
                    (matches!(error.downcast_ref(), Some(Unusable::MovedAtPoint { .. })), error)
                }
            },
            Err(error) => (!error.is::<Final>(), error),
        };
        if rounds == ROUNDS_MAX || !may_pass {
            return Err(error);
        }
        rounds += 1;
        backup.pace.check_time()?;
        std::thread::sleep(PAUSE);
        found = survey()?;
    };
    ensure!(!has_packs, HAS_PACKS);
    backup.keep(&contents)?;
    let name = place.finish(order.keep)?.display().to_string();
    Ok(Made { name, contents, read: backup.pace.read(), damage: shared.warnings() })
}

/// Describes the imaginary single node that owns all files of a cluster's backup.
fn last_node(hello: &Hello) -> LastNode<'_> {
    let Hello { groups, segment_bytes, ref formed, levels, .. } = *hello;
    LastNode { node: BACKUP_NODE, formed, groups, formed_level: levels.formed, segment_bytes }
}

impl Backup<'_> {
    /// Copies all groups up to a consistent set of last entries. Returns the entries up to which a
    /// restore keeps the consumers' progress, and the time of the backup. If this fails, most of
    /// the copied data is kept for the next attempt.
    fn round(&mut self, found: &Survey, order: &BackupOrder<'_>) -> Result<(KeptProgress, i64)> {
        let all = found.groups()?;
        let groups = self.choose_groups(found, &all)?;
        let leaders = found.leaders(&groups)?;
        for (group, _) in self.copies.extract_if(.., |group, _| !leaders.contains_key(group)) {
            self.target.remove(group)?;
        }
        leaders.values().try_for_each(|led| self.choose_source(found, *led))?;
        // Dense files are copied first: they take longest, and a copied journal is soon out of
        // date.
        for copy in self.copies.values_mut().filter(|copy| !copy.has_most) {
            copy.dense.catch_up(&mut self.pace)?;
            copy.has_most = true;
        }
        let mut leaders = found.again()?.leaders(&groups)?;
        self.each(&leaders, |copy, led, _, pace| copy.follow(led, pace))?;
        self.pace.begin_catching_up(order.limits.catch_up);
        let settled = self.copies.values_mut().map(|copy| copy.dense.catch_up(&mut self.pace));
        // Copying the journals' newest entries once more delays the end of the backup. That only
        // pays if there are new dense files, which shows that the nodes are trimming their
        // journals.
        if settled.sum::<Result<u64>>()? > 0 {
            leaders = found.again()?.leaders(&groups)?;
        }
        self.each(&leaders, GroupCopy::prepare)?;
        let point = found.backup_point(&groups, order.appended)?;
        let made_at_ms = now_ms();
        ensure!(found.groups()? == all, "Raft groups keep being added: try again later");
        // The journals' ends are chosen, so the data that is left to copy no longer grows. The
        // backup's default time limit is therefore lifted. A limit from the operator still applies.
        self.pace.may_finish = order.limits.catch_up.is_none();
        let ended = self.each(&point.ends, |copy, point, _, pace| copy.end(point, pace));
        self.pace.may_finish = false;
        ended?;
        for (group, led) in point.ends {
            let copy = self.copies.get_mut(&group).expect("it was chosen");
            if !copy.ends_at(led) {
                copy.forget_journal(&self.target)?;
                anyhow::bail!("Raft group {group} keeps changing its leader: try again later");
            }
        }
        Ok((KeptProgress { until: point.progress, has_whole_transactions: true }, made_at_ms))
    }

    /// Checks that the earlier backups are of this cluster, and returns the Raft groups to copy. A
    /// group without a leader is left out if it has nothing to copy. If either question needs the
    /// catalog of topics, that is copied first.
    fn choose_groups(&mut self, found: &Survey, all: &[RaftGroupId]) -> Result<Vec<RaftGroupId>> {
        let is_led = |group: &RaftGroupId| found.leader(*group).is_ok();
        let knows_a_node =
            |earlier: &Earlier| found.shards().any(|shard| earlier.knows(shard.hello()));
        let is_known = self.earlier.as_ref().is_none_or(knows_a_node);
        if is_known && all.iter().all(is_led) {
            return Ok(all.to_vec());
        }
        let ReportedReplica { shard: leader, state: led } = found.leader(CATALOG_GROUP)?;
        self.choose_source(found, led)?;
        self.each(&BTreeMap::from([(CATALOG_GROUP, led)]), GroupCopy::take_checkpoint)?;
        let first = whole::catalog_so_far(&self.target, last_node(leader.hello()))?;
        if !is_known && let Some(earlier) = &self.earlier {
            earlier.check_descendant(&first)?;
        }
        let unled = Vec::from_iter(all.iter().copied().filter(|group| !is_led(group)));
        whole::check_trash_in(&unled, &first)?;
        Ok(all
            .iter()
            .copied()
            .filter(|group| is_led(group) || whole::is_needed(*group, &first))
            .collect())
    }

    /// Runs `step` on the copy of each group in `points`. If it fails for a group, the next attempt
    /// copies that group's journal from the start.
    fn each(
        &mut self,
        points: &BTreeMap<RaftGroupId, GroupPoint>,
        step: impl Fn(&mut GroupCopy, GroupPoint, &Target, &mut Pace) -> Result<()>,
    ) -> Result<()> {
        for (group, copy) in self.copies.iter_mut().filter(|(group, _)| points.contains_key(group))
        {
            if let Err(error) = step(copy, points[group], &self.target, &mut self.pace) {
                return copy.forget_journal(&self.target).and(Err(error));
            }
        }
        Ok(())
    }

    /// Chooses the replica from which a group is copied. An in-sync replica whose dense files are
    /// already copied, by this backup or the last one, is preferred to the leader.
    fn choose_source(&mut self, found: &Survey, led: GroupPoint) -> Result<()> {
        let earlier = self.earlier.as_ref();
        let directory =
            earlier.and_then(|earlier| earlier.group(led.group)).map(|copied| copied.directory);
        let current = self.copies.get(&led.group).map(|copy| copy.from.hello().incarnation);
        if !found.in_sync(led.group).any(|shard| Some(shard.hello().incarnation) == current) {
            let known =
                found.in_sync(led.group).find(|shard| Some(shard.hello().directory) == directory);
            let from = known.unwrap_or(found.leader(led.group)?.shard);
            self.copies.insert(led.group, GroupCopy::new(from, led, &self.target, earlier)?);
            self.pace.stop_catching_up();
        }
        Ok(())
    }

    /// Checks that the copied files are complete, and adds the checkpoints and votes with which a
    /// restored cluster starts.
    fn finish(
        &mut self,
        hello: &Hello,
        kept_progress: &KeptProgress,
        made_at_ms: i64,
    ) -> Result<Finished> {
        let path = self.target.path();
        let segment_bytes = hello.segment_bytes;
        let groups =
            BTreeMap::from_iter(self.copies.iter().map(|(id, copy)| (id.0, copy.contents())));
        let files = self.copies.keys().map(|group| self.target.files(*group));
        let files = files.collect::<Result<Vec<GroupFiles>>>()?;
        let mut source = UpToPoint { dir: DirSource::new(path), groups: &groups, segment_bytes };
        let alone = last_node(hello).of_cluster(&files, &mut source, kept_progress).map_err(
            |why| match why {
                Unusable::MovedAtPoint { .. } => why.into(),
                Unusable::Other(why) => anyhow!("the backup can't be used: {why}"),
            },
        )?;
        ensure!(
            alone.emptied.is_empty(),
            "Raft groups without a leader have just got partitions of {}: try again",
            alone.emptied_in_words()
        );
        let copies = self.copies.values().map(|copy| &copy.dense).zip(&files);
        whole::check_all(path, copies, &alone, segment_bytes)
            .map_err(|why| anyhow!("the cluster can't be backed up: {why}"))?;
        for group in &alone.groups {
            let dir = self.target.group(group.group)?;
            self.target.write(&dir, "vote", &group.vote)?;
            self.target.write(&dir, "checkpoint", &group.checkpoint)?;
        }
        let bytes = files.iter().map(|files| {
            let start = files.segments.first().map_or(u64::MAX, |first| first.0 * segment_bytes);
            let journal = groups[&files.group.0].last.end.saturating_sub(start);
            journal + files.dense.iter().map(|(_, bytes)| bytes).sum::<u64>()
        });
        let contents = Contents {
            level: hello.levels.marked.0,
            cluster_id: hello.cluster_id.clone(),
            id: u64::from_ne_bytes(random()?) >> 11 | 1,
            made_at_ms,
            segment_bytes,
            topics: alone.topics,
            partitions: alone.partitions,
            consumer_groups: alone.consumer_groups,
            users: alone.users,
            bytes: bytes.sum(),
            groups,
        };
        Ok(Finished { contents, has_packs: alone.has_packs })
    }

    /// Writes the description and the checksums of a backup in a directory, and marks the backup as
    /// complete.
    fn keep(&mut self, contents: &Contents) -> Result<()> {
        let json =
            serde_json::to_vec_pretty(contents).context("can't write the contents as JSON")?;
        self.target.write(self.target.path(), CONTENTS, &json)?;
        let earlier = self.earlier.as_ref().map(|earlier| &earlier.stored);
        let sums = earlier.and_then(|stored| Some((&*stored.dir, stored.sums.as_ref()?)));
        Checksums::write(&self.target, sums)?;
        self.target.keep()
    }
}

/// Reads the copied files of a backup, with zeros behind the last entry of each journal. An
/// interrupted backup may have left further entries there.
struct UpToPoint<'a> {
    dir: DirSource,
    groups: &'a BTreeMap<u32, GroupContents>,
    segment_bytes: u64,
}

impl SegmentSource for UpToPoint<'_> {
    fn read(
        &mut self,
        group: RaftGroupId,
        segment: SegmentId,
        at: u64,
        into: &mut [u8],
    ) -> Result<(), String> {
        let left =
            self.groups[&group.0].last.end.saturating_sub(segment.0 * self.segment_bytes + at);
        let (entries, rest) = into.split_at_mut(left.min(into.len() as u64) as usize);
        rest.fill(0);
        if entries.is_empty() { Ok(()) } else { self.dir.read(group, segment, at, entries) }
    }

    fn read_dense(
        &mut self,
        group: RaftGroupId,
        file: DenseId,
        at: u64,
        into: &mut [u8],
    ) -> Result<(), String> {
        self.dir.read_dense(group, file, at, into)
    }
}

//! Copies all groups of a running cluster over the network, each from one of its replicas.
//!
//! The checkpoints and the dense files of all groups come first. Then the leaders make a *cut*:
//! they tell their last committed entries while no transaction can end. Each journal is copied up
//! to exactly that entry. So a transaction that any journal knows as committed is there whole.
//!
//! - `shards`: asks the cluster
//! - `group`: copies one group
//! - `place`: the directory with the backups
//! - `restore`: makes the data directory of a node of a new cluster from a backup

mod group;
mod place;
pub mod restore;
mod shards;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use anyhow::{Context, Result, anyhow, ensure};

use super::live_source::Pace;
use super::target::Target;
use super::whole;
use crate::data_dir::{group_files, random};
use crate::disk::segment_source::DirSource;
use crate::net::node_connection::Dialer;
use group::{BACKUP_NODE, GroupCopy};
use hutong_core::journal::source::{GroupFiles, SegmentSource};
use hutong_core::shard::peers::backup_wire::GroupCut;
use hutong_core::shard::peers::hello::Hello;
use hutong_core::shard::start::last_node::LastNode;
use hutong_protocol::model::ids::{CATALOG_GROUP, DenseId, RaftGroupId, SegmentId};
pub use place::Contents;
use place::{CONTENTS, GroupContents, Place};
use shards::{Shard, Survey};

/// How often a backup goes on after a leader has changed, or a node was faster than the copy.
const ROUNDS_MAX: u32 = 10;
/// The pause before that, which is longer than an election.
const PAUSE: Duration = Duration::from_secs(1);

/// How to make a backup.
pub struct Order<'a> {
    pub place: &'a Path,
    /// How many backups stay in the place.
    pub keep: usize,
    pub per_second: Option<u64>,
    pub dialer: Dialer,
    pub timeout: Duration,
}

/// A backup that is complete.
#[derive(Debug)]
pub struct Made {
    pub dir: PathBuf,
    pub contents: Contents,
    /// How many bytes were read from the cluster.
    pub read: u64,
}

/// A backup that is being made.
struct Backup<'a> {
    target: Target,
    earlier: Option<(PathBuf, Contents)>,
    copies: BTreeMap<RaftGroupId, GroupCopy>,
    pace: Pace<'a>,
}

/// Makes a backup. `brokers` returns the addresses of the shards that run. `progress` is called
/// with the number of bytes that were read so far. If it fails, the earlier backups stay as they
/// are.
///
/// # Errors
/// A sentence.
pub fn back_up(
    order: &Order<'_>,
    brokers: &dyn Fn() -> Result<Vec<(String, u16)>>,
    progress: &mut dyn FnMut(u64),
) -> Result<Made> {
    let survey = || {
        let shards = brokers()?.into_iter().map(|(host, port)| {
            let shard = Shard::open(&order.dialer, &host, port, order.timeout)?;
            shard.check_level().map(|()| shard)
        });
        Survey::of(shards, 0)
    };
    let mut found = survey()?;
    let hello = found.leader(CATALOG_GROUP)?.0.hello().clone();
    let place = Place::open(order.place)?;
    let earlier = place.newest()?;
    if let Some((dir, other)) = earlier.as_ref().filter(|it| it.1.cluster_id != hello.cluster_id) {
        let (dir, other, own) = (dir.display(), &other.cluster_id, &hello.cluster_id);
        anyhow::bail!(
            "{dir} is a backup of the cluster {other}, and this is {own}: name another directory"
        );
    }
    let (target, pace) = (Target::at(&place.partial())?, Pace::new(order.per_second, progress));
    let mut backup = Backup { target, earlier, copies: BTreeMap::new(), pace };
    let mut rounds = 1;
    let made_at = loop {
        match backup.round(&found) {
            Ok(made_at) => break made_at,
            Err(error) if rounds == ROUNDS_MAX => return Err(error),
            Err(_) => rounds += 1,
        }
        std::thread::sleep(PAUSE);
        found = survey()?;
    };
    let contents = backup.finish(&hello, made_at)?;
    Ok(Made { dir: place.finish(order.keep)?, contents, read: backup.pace.read() })
}

impl Backup<'_> {
    /// Brings all copies up to one cut, and returns its time. Most of the work is kept if it fails.
    fn round(&mut self, found: &Survey) -> Result<SystemTime> {
        let leaders = found.leaders()?;
        for (group, _) in self.copies.extract_if(.., |group, _| !leaders.contains_key(group)) {
            self.target.remove(group)?;
        }
        for led in leaders.values() {
            self.choose_source(found, *led)?;
            // These take longest, and journals are soon out of date.
            self.copies
                .get_mut(&led.group)
                .expect("it was chosen")
                .dense
                .catch_up(&mut self.pace)?;
        }
        self.each(&leaders, |copy, led, target, pace| copy.prepare(led, target, pace))?;
        let (cut, made_at) = (found.cut()?, SystemTime::now());
        ensure!(cut.keys().eq(self.copies.keys()), "groups keep being added: try again later");
        self.each(&cut, |copy, cut, _, pace| copy.end(cut, pace))?;
        for (group, led) in cut {
            if !self.copies[&group].ends_at(led) {
                self.copies.remove(&group);
                anyhow::bail!("group {group} keeps changing its leader: try again later");
            }
        }
        Ok(made_at)
    }

    /// Takes a step for each group. After a failure, the journal of that group is copied anew.
    fn each(
        &mut self,
        cuts: &BTreeMap<RaftGroupId, GroupCut>,
        step: impl Fn(&mut GroupCopy, GroupCut, &Target, &mut Pace<'_>) -> Result<()>,
    ) -> Result<()> {
        for (group, copy) in &mut self.copies {
            if let Err(error) = step(copy, cuts[group], &self.target, &mut self.pace) {
                return copy.forget_journal(&self.target).and(Err(error));
            }
        }
        Ok(())
    }

    /// Stays with the replica whose dense files are there already. Otherwise takes the leader.
    fn choose_source(&mut self, found: &Survey, led: GroupCut) -> Result<()> {
        let earlier = self
            .earlier
            .as_ref()
            .and_then(|(dir, it)| Some((&**dir, it.groups.get(&led.group.0)?)));
        let fit = |is_it: &dyn Fn(&Hello) -> bool| {
            found
                .replicas(led.group)
                .find(|(shard, cut)| cut.counts && is_it(shard.hello()))
                .map(|it| it.0)
        };
        let present = self.copies.get(&led.group).map(|copy| copy.from.hello().incarnation);
        if fit(&|hello| Some(hello.incarnation) == present).is_none() {
            let known = fit(&|hello| earlier.is_some_and(|it| it.1.directory == hello.directory));
            let from = known.unwrap_or(found.leader(led.group)?.0);
            self.copies.insert(led.group, GroupCopy::new(from, led, &self.target, earlier)?);
        }
        Ok(())
    }

    /// Checks the copies, and gives them the checkpoints and votes with which a cluster starts.
    fn finish(&mut self, hello: &Hello, made_at: SystemTime) -> Result<Contents> {
        let (path, segment_bytes) = (self.target.path(), hello.segment_bytes);
        let groups = BTreeMap::from_iter(self.copies.iter().map(|(id, it)| (id.0, it.contents())));
        let files = self.copies.keys().map(|group| {
            self.target.write(&self.target.group(*group)?, "vote", &[])?;
            group_files(path, *group)
        });
        let files = files.collect::<Result<Vec<GroupFiles>>>()?;
        let (formed, formed_level) = (&hello.formed, hello.levels.formed);
        let node = LastNode {
            node: BACKUP_NODE,
            formed,
            groups: hello.groups,
            formed_level,
            segment_bytes,
        };
        let mut source = UpToCut { dir: DirSource::new(path), groups: &groups, segment_bytes };
        let alone = node
            .of_cluster(&files, &mut source)
            .map_err(|why| anyhow!("the backup can't be used: {why}"))?;
        whole::check_all(path, self.copies.values().map(|it| &it.dense).zip(&files), &alone)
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
            made_at_ms: made_at
                .duration_since(SystemTime::UNIX_EPOCH)
                .unwrap_or_default()
                .as_millis() as i64,
            segment_bytes,
            topics: alone.topics,
            partitions: alone.partitions,
            consumer_groups: alone.consumer_groups,
            users: alone.users,
            bytes: bytes.sum(),
            groups,
        };
        let json =
            serde_json::to_vec_pretty(&contents).context("can't write the contents as JSON")?;
        self.target.write(path, CONTENTS, &json)?;
        self.target.keep()?;
        Ok(contents)
    }
}

/// The files of a backup, without the entries that a backup which was cut off has left behind them.
struct UpToCut<'a> {
    dir: DirSource,
    groups: &'a BTreeMap<u32, GroupContents>,
    segment_bytes: u64,
}

impl SegmentSource for UpToCut<'_> {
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

//! Copies all groups of a running cluster over the network, each from one of its replicas.
//!
//! The checkpoints and the dense files of all groups come first. Then the leaders make a *cut*
//! (`shard/peers/cut`), and each journal is copied up to exactly that entry.
//!
//! - `shards`, `own`: ask the cluster, and the shards of this process
//! - `objects`: a backup into a bucket
//! - `shared`: checks the files that a backup shares with the last one, in any place
//! - `group`: copies one group
//! - `place`: the directory with the backups
//! - `earlier`: the last of them

mod earlier;
mod group;
pub mod objects;
pub(crate) mod own;
pub(super) mod place;
pub(crate) mod shards;
mod shared;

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
use hutong_core::shard::peers::backup_wire::GroupCut;
use hutong_core::shard::peers::cut::Indexes;
use hutong_core::shard::peers::hello::Hello;
use hutong_core::shard::start::last_node::LastNode;
use hutong_core::shard::start::progress::Progress;
use hutong_protocol::model::ids::{CATALOG_GROUP, DenseId, RaftGroupId, SegmentId};
use hutong_protocol::model::release::FeatureLevel;
pub use place::Contents;
use place::{CONTENTS, GroupContents, Place};
use shards::{Shard, Survey};
use shared::SharedFiles;

/// How often a backup goes on after a leader has changed, or a node was faster than the copy.
const ROUNDS_MAX: u32 = 10;
/// The pause before that, which is longer than an election.
const PAUSE: Duration = Duration::from_secs(1);

const HAS_PACKS: &str = "old records of this cluster are in its bucket, and a plain directory \
    can't hold these: name a bucket or file:///PATH as the place, and the cluster's with --bucket";

/// How to make a backup.
pub struct Order<'a> {
    pub place: &'a Path,
    /// How many backups stay in the place.
    pub keep: usize,
    pub limits: Limits,
    pub dialer: Dialer,
    pub timeout: Duration,
    /// Asks for the addresses of the shards that run.
    pub brokers: &'a dyn Fn() -> Result<Vec<(String, u16)>>,
    /// Asks for the last entry of each leader.
    pub appended: &'a dyn Fn() -> Result<Indexes>,
}

impl Order<'_> {
    fn survey(&self) -> Result<Survey> {
        Survey::of((self.brokers)()?.into_iter().map(|(host, port)| {
            let shard = Shard::open(&self.dialer, &host, port, self.timeout)?;
            shard.check_level().map(|()| shard)
        }))
    }
}

/// A backup that is complete.
#[derive(Debug)]
pub struct Made {
    /// Its directory, or its name in a bucket.
    pub name: String,
    pub contents: Contents,
    /// How many bytes were read from the cluster.
    pub read: u64,
    /// Warnings about the damage that was found in earlier backups.
    pub damage: Vec<String>,
}

/// A backup that is being made.
struct Backup<'a> {
    target: Target,
    earlier: Option<Earlier>,
    copies: BTreeMap<RaftGroupId, GroupCopy>,
    pace: Pace<'a>,
}

/// Makes a backup. `progress` is called with the number of bytes that were read so far. If it
/// fails, the earlier backups stay as they are.
///
/// # Errors
/// A sentence.
pub fn back_up(order: &Order<'_>, progress: &mut dyn FnMut(u64)) -> Result<Made> {
    let survey = || order.survey();
    let mut found = survey()?;
    let hello = found.leader(CATALOG_GROUP)?.0.hello().clone();
    let may_pack = hello.levels.marked >= FeatureLevel::BUCKETS;
    ensure!(!may_pack || !found.claim().is_ok_and(|(_, claim)| claim.has_packs()), HAS_PACKS);
    let (place, mut shared) = (Place::open(order.place)?, SharedFiles::default());
    let earlier = Earlier::find(order.place, &hello.cluster_id, &mut shared)?;
    let pace = Pace::new(order.limits.per_second, progress);
    let target = Target::at(&place.partial())?;
    let mut backup = Backup { target, earlier, copies: BTreeMap::new(), pace };
    let mut rounds = 1;
    let (counted, made_at_ms) = loop {
        match backup.round(&found, order) {
            Ok(cut) => break cut,
            Err(error) if rounds == ROUNDS_MAX || error.is::<Final>() => return Err(error),
            Err(_) => rounds += 1,
        }
        backup.pace.check_time()?;
        std::thread::sleep(PAUSE);
        found = survey()?;
    };
    let (contents, has_packs) = backup.finish(&hello, &counted, made_at_ms)?;
    ensure!(!has_packs, HAS_PACKS);
    backup.keep(&contents)?;
    let name = place.finish(order.keep)?.display().to_string();
    Ok(Made { name, contents, read: backup.pace.read(), damage: shared.warnings() })
}

/// The node that a backup of this node's cluster stands for.
fn last_node(hello: &Hello) -> LastNode<'_> {
    let Hello { groups, segment_bytes, ref formed, levels, .. } = *hello;
    LastNode { node: BACKUP_NODE, formed, groups, formed_level: levels.formed, segment_bytes }
}

impl Backup<'_> {
    /// Brings all copies up to one cut. Returns the progress that counts, and the time. Most of the
    /// work is kept if it fails.
    fn round(&mut self, found: &Survey, order: &Order<'_>) -> Result<(Progress, i64)> {
        let all = found.groups()?;
        let groups = self.choose_groups(found, &all)?;
        let leaders = found.leaders(&groups)?;
        for (group, _) in self.copies.extract_if(.., |group, _| !leaders.contains_key(group)) {
            self.target.remove(group)?;
        }
        leaders.values().try_for_each(|led| self.choose_source(found, *led))?;
        // These take longest, and journals are soon out of date.
        for copy in self.copies.values_mut().filter(|copy| !copy.has_most) {
            copy.dense.catch_up(&mut self.pace)?;
            copy.has_most = true;
        }
        let mut leaders = found.again()?.leaders(&groups)?;
        self.each(&leaders, |copy, led, _, pace| copy.follow(led, pace))?;
        self.pace.begin_catching_up(order.limits.catch_up);
        let settled = self.copies.values_mut().map(|copy| copy.dense.catch_up(&mut self.pace));
        // Another pass over the journals puts the cut off. It only pays if they are being trimmed.
        if settled.sum::<Result<u64>>()? > 0 {
            leaders = found.again()?.leaders(&groups)?;
        }
        self.each(&leaders, GroupCopy::prepare)?;
        let (cut, made_at_ms) = (found.cut(&groups, order.appended)?, now_ms());
        ensure!(found.groups()? == all, "groups keep being added: try again later");
        // What is left doesn't grow any more, so only the operator's own limit ends it.
        self.pace.may_finish = order.limits.catch_up.is_none();
        let ended = self.each(&cut.ends, |copy, cut, _, pace| copy.end(cut, pace));
        self.pace.may_finish = false;
        ended?;
        for (group, led) in cut.ends {
            let copy = self.copies.get_mut(&group).expect("it was chosen");
            if !copy.ends_at(led) {
                copy.forget_journal(&self.target)?;
                anyhow::bail!("group {group} keeps changing its leader: try again later");
            }
        }
        Ok((Progress { until: cut.progress, has_whole_transactions: true }, made_at_ms))
    }

    /// Checks that the place is this cluster's, and leaves out the groups that have neither a
    /// leader nor anything to copy. If either is in doubt, the catalog is copied first.
    fn choose_groups(&mut self, found: &Survey, all: &[RaftGroupId]) -> Result<Vec<RaftGroupId>> {
        let is_led = |group: &RaftGroupId| found.leader(*group).is_ok();
        let is_strange = |it: &&Earlier| !found.shards().any(|shard| it.knows(shard.hello()));
        if all.iter().all(is_led) && self.earlier.as_ref().filter(is_strange).is_none() {
            return Ok(all.to_vec());
        }
        let (leader, led) = found.leader(CATALOG_GROUP)?;
        self.choose_source(found, led)?;
        self.each(&BTreeMap::from([(CATALOG_GROUP, led)]), GroupCopy::take_checkpoint)?;
        let first = whole::catalog_so_far(&self.target, last_node(leader.hello()))?;
        self.earlier.iter().filter(is_strange).try_for_each(|it| it.check_descendant(&first))?;
        Ok(all.iter().copied().filter(|it| is_led(it) || whole::is_needed(*it, &first)).collect())
    }

    /// Takes a step for each of these groups. After a failure, that group's journal is copied anew.
    fn each(
        &mut self,
        cuts: &BTreeMap<RaftGroupId, GroupCut>,
        step: impl Fn(&mut GroupCopy, GroupCut, &Target, &mut Pace<'_>) -> Result<()>,
    ) -> Result<()> {
        for (group, copy) in self.copies.iter_mut().filter(|(group, _)| cuts.contains_key(group)) {
            if let Err(error) = step(copy, cuts[group], &self.target, &mut self.pace) {
                return copy.forget_journal(&self.target).and(Err(error));
            }
        }
        Ok(())
    }

    /// Stays with the replica whose dense files are there already. Otherwise takes the leader.
    fn choose_source(&mut self, found: &Survey, led: GroupCut) -> Result<()> {
        let earlier = self.earlier.as_ref();
        let directory = earlier.and_then(|it| it.group(led.group)).map(|it| it.directory);
        let fit = |is_it: &dyn Fn(&Hello) -> bool| {
            found
                .replicas(led.group)
                .find(|(shard, cut)| cut.counts && is_it(shard.hello()))
                .map(|it| it.0)
        };
        let present = self.copies.get(&led.group).map(|copy| copy.from.hello().incarnation);
        if fit(&|hello| Some(hello.incarnation) == present).is_none() {
            let known = fit(&|hello| directory == Some(hello.directory));
            let from = known.unwrap_or(found.leader(led.group)?.0);
            self.copies.insert(led.group, GroupCopy::new(from, led, &self.target, earlier)?);
            self.pace.stop_catching_up();
        }
        Ok(())
    }

    /// Checks the copies, and gives them the checkpoints and votes with which a cluster starts.
    /// Also returns whether records are in packs.
    fn finish(
        &mut self,
        hello: &Hello,
        counted: &Progress,
        made_at_ms: i64,
    ) -> Result<(Contents, bool)> {
        let (path, segment_bytes) = (self.target.path(), hello.segment_bytes);
        let groups = BTreeMap::from_iter(self.copies.iter().map(|(id, it)| (id.0, it.contents())));
        let files = self.copies.keys().map(|group| self.target.files(*group));
        let files = files.collect::<Result<Vec<GroupFiles>>>()?;
        let mut source = UpToCut { dir: DirSource::new(path), groups: &groups, segment_bytes };
        let alone = last_node(hello)
            .of_cluster(&files, &mut source, counted)
            .map_err(|why| anyhow!("the backup can't be used: {why}"))?;
        ensure!(
            alone.emptied.is_empty(),
            "groups without a leader have just got partitions of {}: try again",
            alone.emptied_in_words()
        );
        whole::check_all(
            path,
            self.copies.values().map(|it| &it.dense).zip(&files),
            &alone,
            segment_bytes,
        )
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
        Ok((contents, alone.has_packs))
    }

    /// Describes a backup in a directory, and keeps it.
    fn keep(&mut self, contents: &Contents) -> Result<()> {
        let json =
            serde_json::to_vec_pretty(contents).context("can't write the contents as JSON")?;
        self.target.write(self.target.path(), CONTENTS, &json)?;
        if FeatureLevel(contents.level) >= FeatureLevel::SAFE_RESTORES {
            let earlier = self.earlier.as_ref().map(|it| &it.stored);
            let sums = earlier.and_then(|it| Some((&*it.dir, it.sums.as_ref()?)));
            Checksums::write(&self.target, sums)?;
        }
        self.target.keep()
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

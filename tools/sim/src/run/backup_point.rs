//! Makes a *cut* of a running cluster, which is the set of journal positions that a backup ends at,
//! with the code of `hutong cluster backup`. It then checks the state that a restore would begin
//! with: each committed offset and each queue's start must come with all records that the leaders
//! had when it was committed, since any of those may have been acknowledged before it.
//!
//! The simulated backup only reads the shards' state. So no transaction is held back, and the
//! offsets of transactions are treated as in the copy of a single node. With a bucket, each backup
//! also acts as a restored cluster that shares the bucket.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use crate::base::{Lie, MS, Random};
use crate::kafka::Role;
use crate::machine::{Host, Replica, node_ids, replicas};
use crate::run::Run;
use hutong_core::journal::source::{GroupFiles, SegmentSource};
use hutong_core::queues::QueueId;
use hutong_core::shard::log::checkpoint::{self, Checkpoint};
use hutong_core::shard::log::states::Stores;
use hutong_core::shard::peers::backup_point::{BackupPoint, Indexes, Shards};
use hutong_core::shard::peers::wire::backup::GroupPoint;
use hutong_core::shard::restore::last_node::LastNode;
use hutong_core::shard::restore::progress::KeptProgress;
use hutong_protocol::model::ids::{FirstKey, NodeId, PartitionKey, RaftGroupId, SegmentId};
use hutong_protocol::model::position::{LogIndex, Offset, Position, Term};

/// A consumer's progress that a backup can contain: a committed offset, or the start of a queue.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Step {
    /// An offset commit. It is identified by its time, because a restore may change the offset
    /// itself.
    Commit {
        group: String,
        partition: FirstKey,
        at: i64,
    },
    Queue {
        id: QueueId,
        number: u64,
        start: i64,
    },
}

/// The end offset of each partition, as the leader of a Raft term has it.
type Ends = BTreeMap<(PartitionKey, Term), Offset>;

/// A backup that is choosing its journal positions. The simulation goes on between its requests to
/// the shards.
struct Cutting<'a> {
    run: &'a mut Run,
    random: &'a mut Random,
    /// The node and the number of each shard.
    shards: Vec<(usize, usize)>,
    /// For each commit or queue start, the end offsets that the leaders had when it was first seen.
    steps: BTreeMap<Step, Rc<Ends>>,
    /// The journal entries that leaders have applied, each with the leader's node and the position
    /// at which the entry ends.
    applied: BTreeMap<(RaftGroupId, LogIndex), (usize, Position)>,
    result: Result<(), String>,
}

impl Run {
    /// Simulates one backup of the cluster, and checks it unless a fault makes it fail.
    pub(super) fn backup_point(&mut self, random: &mut Random) -> Result<(), String> {
        let hosts = &self.world.hosts;
        let catalogs = hosts.iter().flat_map(Host::running).map(|running| running.shard.catalog());
        let Some(layout) =
            catalogs.map(|catalog| catalog.layout()).max_by_key(|layout| layout.epoch)
        else {
            return Ok(());
        };
        let groups = Vec::from_iter(layout.group_ids().filter(|group| !layout.is_given_up(*group)));
        let saved =
            leaders(hosts).map(|(node, replica)| hosts[node].disk.group_files(replica.log.id));
        let saved = BTreeMap::from_iter(saved.map(|files| (files.group, files.checkpoint)));
        let of_node =
            |node: usize| (0..hosts[node].running().count()).map(move |shard| (node, shard));
        let mut shards = Vec::from_iter((0..hosts.len()).flat_map(of_node));
        shards.sort_by_cached_key(|_| random.next());
        let (steps, applied) = Default::default();
        let mut cutting = Cutting { run: self, random, shards, steps, applied, result: Ok(()) };
        cutting.sample_leaders();
        let before = cutting.committed_ends();
        let point = BackupPoint::make(&mut cutting, &groups);
        cutting.result.clone()?;
        let Ok(mut point) = point else { return Ok(()) };
        if cutting.run.world.lie == Lie::CutsOnce {
            point.progress = point.ends.values().map(|end| (end.group, end.committed)).collect();
        }
        if cutting.run.world.lie == Lie::CutsThroughMoves {
            point.progress.values_mut().for_each(|until| *until = LogIndex(u64::MAX));
        }
        let Some(restored) = cutting.restored(&point, saved) else { return Ok(()) };
        cutting.run.world.report.counts.backups += 1;
        cutting.run.world.start_twin(&restored)?;
        check_moved(&before, &restored)?;
        cutting.check(&point, &restored)
    }
}

/// Checks that each moved partition of a backup has the records that were committed `before` it.
fn check_moved(
    before: &BTreeMap<FirstKey, Offset>,
    restored: &BTreeMap<RaftGroupId, Checkpoint>,
) -> Result<(), String> {
    let catalogs = restored.values().filter_map(|state| state.catalog.as_ref());
    let placements =
        catalogs.flat_map(|catalog| catalog.stored_topics()).flat_map(|topic| &topic.partitions);
    for placement in placements.filter(|placement| placement.has_moved()) {
        let kept =
            restored.get(&placement.group).and_then(|state| state.partitions.by_key(placement.key));
        let end = kept.map_or(Offset(0), |partition| partition.log_end());
        if before.get(&placement.first_key).is_some_and(|before| end < *before) {
            return Err(format!("a backup lacks offset {end} of the moved key {}", placement.key));
        }
    }
    Ok(())
}

fn leaders(hosts: &[Host]) -> impl Iterator<Item = (usize, &Replica)> {
    replicas(hosts).filter(|(_, replica)| replica.log.is_serving() && !replica.is_installing())
}

fn steps_of(stores: &Stores) -> impl Iterator<Item = Step> {
    let commits = stores.consumer_groups.groups().flat_map(|(id, group)| {
        let step = move |partition, at| Step::Commit { group: id.to_owned(), partition, at };
        // Offsets that a transaction has staged are included, because its coordinator may have
        // committed them before this Raft group hears of it.
        let staged = group
            .staged
            .iter()
            .flat_map(|(key, all)| all.iter().map(move |(_, commit)| (key, commit)));
        group.offsets.iter().chain(staged).map(move |(key, commit)| step(*key, commit.committed_at))
    });
    let queues = stores.queues.iter();
    commits.chain(queues.map(|(id, queue)| Step::Queue {
        id,
        number: queue.number,
        start: queue.start(),
    }))
}

impl Cutting<'_> {
    /// Records the entries that the leaders have applied since the last call, and the partitions'
    /// end offsets for each new commit.
    fn sample_leaders(&mut self) {
        let hosts = &self.run.world.hosts;
        for (node, Replica { log, .. }) in leaders(hosts) {
            let last = log.applied();
            if self.applied.insert((log.id, last.index), (node, last.end)).is_some() {
                continue;
            }
            let ends = leaders(hosts).flat_map(|(_, Replica { log, .. })| {
                log.partitions
                    .iter()
                    .map(|partition| ((partition.key, log.replica.term()), partition.log_end()))
            });
            let ends = Rc::new(Ends::from_iter(ends));
            for step in steps_of(&log.stores) {
                // A queue's initial start offset isn't a consumer's progress, so the backup needs
                // no records for it.
                let begins = matches!(step, Step::Queue { id, number, .. } if {
                    let at = |start| Step::Queue { id, number, start };
                    self.steps.range(at(i64::MIN)..at(i64::MAX)).next().is_none()
                });
                self.steps.entry(step).or_insert(if begins { Rc::default() } else { ends.clone() });
            }
        }
    }

    /// The offset behind the last record of each partition. A fenced partition may have markers
    /// that its copy never gets, so markers don't count.
    fn committed_ends(&self) -> BTreeMap<FirstKey, Offset> {
        let consensus = &self.run.world.checks.consensus;
        let topics =
            consensus.placement.catalog().into_iter().flat_map(|catalog| catalog.stored_topics());
        let ends = topics.flat_map(|topic| &topic.partitions).filter_map(|placement| {
            let records = &consensus.ledger.history(placement.key)?.records;
            let last =
                records.iter().rposition(|record| !matches!(record.role, Role::Marker { .. }))?;
            Some((placement.first_key, Offset(last as i64 + 1)))
        });
        ends.collect()
    }

    /// Restores each Raft group's state from the backup. Returns `None` if a leader's disk lacks
    /// entries, because they are trimmed, damaged or not yet written.
    fn restored(
        &mut self,
        point: &BackupPoint,
        mut saved: BTreeMap<RaftGroupId, Option<Vec<u8>>>,
    ) -> Option<BTreeMap<RaftGroupId, Checkpoint>> {
        let world = &mut self.run.world;
        let segment_bytes = world.plan.segment_bytes;
        let mut files = vec![];
        let mut ends = BTreeMap::new();
        for (&group, led) in &point.ends {
            let (node, end) = *self.applied.get(&(group, led.committed))?;
            world.hosts[node].held(group)?;
            let mut segments = world.hosts[node].disk.group_files(group).segments;
            segments.retain(|segment| segment.0 * segment_bytes < end.0);
            let checkpoint = saved.remove(&group)?;
            files.push(GroupFiles { segments, checkpoint, ..GroupFiles::new(group) });
            ends.insert(group, (node, end));
        }
        let formed = &node_ids(&world.plan);
        let groups = world.plan.groups;
        let formed_level = world.releases.formed;
        let node = LastNode { node: NodeId(0), formed, groups, formed_level, segment_bytes };
        let progress =
            KeptProgress { until: point.progress.clone(), has_whole_transactions: false };
        let mut source = UpToPoint { hosts: &mut world.hosts, ends };
        let alone = node.of_cluster(&files, &mut source, &progress).ok()?;
        let states = alone.groups.iter().map(|restored| {
            let state = checkpoint::decode(&restored.checkpoint).expect("it was just encoded");
            (state.applied.index == point.ends.get(&restored.group)?.committed)
                .then_some((restored.group, state))
        });
        states.collect()
    }

    fn check(
        &self,
        point: &BackupPoint,
        restored: &BTreeMap<RaftGroupId, Checkpoint>,
    ) -> Result<(), String> {
        let kept = restored.iter().flat_map(|(group, state)| {
            state
                .partitions
                .iter()
                .map(|partition| ((partition.key, point.ends[group].term), partition.log_end()))
        });
        let kept = Ends::from_iter(kept);
        for step in restored.values().flat_map(|state| steps_of(&state.stores)) {
            for (key, end) in self.steps.get(&step).into_iter().flat_map(|ends| ends.iter()) {
                if let Some(kept) = kept.get(key).filter(|kept| *kept < end) {
                    return Err(format!(
                        "a backup lacks offset {kept} of partition key {}, and has the later \
                         {step:?}",
                        key.0
                    ));
                }
            }
        }
        Ok(())
    }
}

impl Shards for Cutting<'_> {
    fn count(&self) -> usize {
        self.shards.len()
    }

    fn ask(&mut self, shard: usize, _: u32) -> Option<Vec<GroupPoint>> {
        let (node, shard) = self.shards[shard];
        let delay = self.random.below(200 * MS);
        self.time_after(Duration::from_nanos(delay));
        let world = &self.run.world;
        let running = world.hosts[node].running().nth(shard)?;
        (self.result.is_ok() && world.is_loaded()).then(|| running.shard.group_points().collect())
    }

    fn ask_for_schemas(&mut self, shard: usize) -> Option<Vec<GroupPoint>> {
        let (node, shard) = self.shards[shard];
        let running = self.run.world.hosts[node].running().nth(shard)?;
        Some(Vec::from_iter(running.shard.schemas_point()))
    }

    fn appended(&mut self) -> Result<Indexes, String> {
        let mut logs =
            Vec::from_iter(leaders(&self.run.world.hosts).map(|(_, replica)| &replica.log));
        logs.sort_by_key(|log| log.replica.term());
        Ok(logs.iter().map(|log| (log.id, log.last_entry().index)).collect())
    }

    fn time_after(&mut self, pause: Duration) -> Duration {
        let until = self.run.world.now + pause.as_nanos() as u64;
        while self.run.world.now < until && self.result.is_ok() && self.run.world.is_loaded() {
            self.result = self.run.step();
            self.sample_leaders();
        }
        Duration::from_nanos(self.run.world.now)
    }
}

/// Each group's journal on the disk of one node, up to a position.
struct UpToPoint<'a> {
    hosts: &'a mut [Host],
    ends: BTreeMap<RaftGroupId, (usize, Position)>,
}

impl SegmentSource for UpToPoint<'_> {
    fn read(
        &mut self,
        group: RaftGroupId,
        segment: SegmentId,
        at: u64,
        into: &mut [u8],
    ) -> Result<(), String> {
        let (node, end) = self.ends[&group];
        let disk = &mut self.hosts[node].disk;
        let left = end.0.saturating_sub(segment.0 * disk.segment_bytes() + at);
        let (entries, rest) = into.split_at_mut(into.len().min(left as usize));
        rest.fill(0);
        disk.read(group, segment, at, entries)
    }
}

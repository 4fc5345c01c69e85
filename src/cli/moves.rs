//! Waits for the moves of partitions that a command has begun, and describes their states.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, bail, ensure};

use super::output::{human_bytes, plural, print};
use hutong_client::cluster::{Cluster, topic};
use hutong_client::records::leaders::TopicIds;
use hutong_client::topic::moves::{self, MovedPartition, Moves, PartitionPlace};
use hutong_protocol::kafka::move_fields::{ListedMove, Listing, MoveProgress};
use hutong_protocol::model::ids::RaftGroupId;
use hutong_protocol::model::moves::Obstacle;
use hutong_protocol::model::text::printable;

/// The pause between two questions about the moves.
const PAUSE: Duration = Duration::from_millis(200);
/// How often a line says how far the moves are.
const REPORT_PAUSE: Duration = Duration::from_secs(5);

const DELETED: &str = "its topic was deleted";
const REPLACED: &str = "another move has taken its place";

/// The moves that a command has begun.
pub struct MoveWatch<Goal> {
    /// The target group of each move that isn't over. A move lasts until its target group has its
    /// planned voters, too.
    targets: BTreeMap<MovedPartition, RaftGroupId>,
    /// The ids that the topics had before the moves began.
    ids: TopicIds,
    /// Whether a partition is where the command wants it. Its target group may get other nodes
    /// during the move.
    is_in_place: Goal,
}

impl<Goal: Fn(&MovedPartition, &PartitionPlace) -> bool> MoveWatch<Goal> {
    /// Begins to watch partitions whose moves the controller has just confirmed. A move may be over
    /// by now, or another one may have taken its place.
    pub fn begin(
        cluster: &mut Cluster,
        partitions: &BTreeSet<MovedPartition>,
        ids: TopicIds,
        is_in_place: Goal,
    ) -> Result<Self> {
        let listed = moves::list(cluster, Listing::WithCancelled)?;
        let mut targets = BTreeMap::new();
        let mut over = Vec::new();
        for partition in partitions {
            match listed.get(partition) {
                Some(ListedMove::Moving { to, .. }) => _ = targets.insert(partition.clone(), *to),
                Some(ListedMove::Cancelled(why)) => bail!(cancelled(partition, why)),
                _ => over.push(partition),
            }
        }
        let places = places_of(cluster, &ids, over.iter().copied())?;
        for partition in over {
            let place =
                places.get(partition).ok_or_else(|| anyhow!(cancelled(partition, DELETED)))?;
            if place.is_reassigned {
                targets.insert(partition.clone(), place.group);
            } else {
                ensure!(is_in_place(partition, place), cancelled(partition, REPLACED));
            }
        }
        Ok(MoveWatch { targets, ids, is_in_place })
    }

    /// How many of the moves aren't over.
    pub fn count(&self) -> usize {
        self.targets.len()
    }

    /// Waits until each partition is in its target group, for `seconds` at most.
    pub fn wait(mut self, cluster: &mut Cluster, seconds: u64) -> Result<()> {
        let began = Instant::now();
        let mut report_at = began + REPORT_PAUSE;
        let mut failures = Vec::new();
        while !self.targets.is_empty() {
            let is_late = began.elapsed().as_secs() >= seconds;
            let reports = report_at <= Instant::now();
            let left = self.check(cluster, &mut failures, is_late || reports);
            match left {
                Ok(_) if self.targets.is_empty() => break,
                Ok(left) if is_late => bail!(
                    "timed out after {seconds} s: {}. The moves continue, and 'hutong topic moves' \
                     shows them",
                    self.summary(&left)
                ),
                Ok(left) if reports => {
                    report_at = Instant::now() + REPORT_PAUSE;
                    print(&format!("{}\n", self.summary(&left)))?;
                }
                Ok(_) => {}
                Err(error) if is_late => {
                    return Err(error.context("can't tell whether the partitions have moved"));
                }
                // The controller may be restarting.
                Err(_) => {
                    if let Ok(another) = cluster.another() {
                        *cluster = another;
                    }
                }
            }
            std::thread::sleep(PAUSE);
        }
        match failures.as_slice() {
            [] => Ok(()),
            [only] => Err(anyhow!("{only}")),
            [first, ..] => bail!("{first}; {} have failed in all", plural(failures.len(), "move")),
        }
    }

    /// Stops watching the moves that are over, and returns the others. Those that haven't arrived
    /// are added to `failures`.
    fn check(
        &mut self,
        cluster: &mut Cluster,
        failures: &mut Vec<String>,
        with_progress: bool,
    ) -> Result<Moves> {
        cluster.turn_to_up_to_date()?;
        let mut listed = moves::list(cluster, Listing::WithCancelled)?;
        let is_moving =
            |partition: &MovedPartition, target: &RaftGroupId| match listed.get(partition) {
                Some(ListedMove::Moving { to, .. }) => to == target,
                _ => false,
            };
        let over = self.targets.iter().filter(|(partition, target)| !is_moving(partition, target));
        let places = places_of(cluster, &self.ids, over.map(|(partition, _)| partition))?;
        let is_over = |partition: &MovedPartition, target: &mut RaftGroupId| {
            let awaits_voters =
                |place: &PartitionPlace| place.group == *target && place.is_reassigned;
            !is_moving(partition, target) && !places.get(partition).is_some_and(awaits_voters)
        };
        for (partition, target) in self.targets.extract_if(.., is_over) {
            failures.push(match (places.get(&partition), listed.get(&partition)) {
                (Some(place), _) if place.group == target => {
                    if (self.is_in_place)(&partition, place) {
                        continue;
                    }
                    misplaced(&partition, place)
                }
                (None, _) => cancelled(&partition, DELETED),
                (_, Some(ListedMove::Cancelled(why))) => cancelled(&partition, why),
                _ => cancelled(&partition, REPLACED),
            });
        }
        listed.retain(|partition, listed| {
            self.targets.contains_key(partition) && matches!(listed, ListedMove::Moving { .. })
        });
        if with_progress {
            moves::add_progress(cluster, &mut listed)?;
        }
        Ok(listed)
    }

    /// Says what the command waits for. `moving` has the partitions that are still being copied.
    fn summary(&self, moving: &Moves) -> String {
        let arrived = self.targets.iter().find(|(partition, _)| !moving.contains_key(partition));
        let voters = arrived.map(|(partition, group)| {
            format!(
                "{} is in Raft group {group}, which is still changing its nodes, as 'hutong \
                 cluster status' shows",
                name(partition)
            )
        });
        let copies = (!moving.is_empty()).then(|| summary_of_copies(moving));
        Vec::from_iter(copies.into_iter().chain(voters)).join("; ")
    }
}

/// The places of these partitions. A deleted topic is left out, even if another one has its name.
fn places_of<'a>(
    cluster: &mut Cluster,
    ids: &TopicIds,
    partitions: impl Iterator<Item = &'a MovedPartition>,
) -> Result<BTreeMap<MovedPartition, PartitionPlace>> {
    let mut places = moves::places(cluster, partitions)?;
    places.retain(|(name, _), place| ids.get(&topic(name)) == Some(&place.topic_id));
    Ok(places)
}

/// Fails with the first refusal among the outcomes of a request about a topic's partitions.
pub fn all_accepted(topic: &str, outcomes: Vec<(i32, Result<()>)>) -> Result<()> {
    let all = outcomes.len();
    let accepted = outcomes.iter().filter(|(_, outcome)| outcome.is_ok()).count();
    let outcome = outcomes.into_iter().try_for_each(|(number, outcome)| {
        outcome.with_context(|| name(&(topic.to_owned(), number)))
    });
    match accepted {
        0 => outcome,
        _ => outcome.with_context(|| format!("only {accepted} of {all} partitions were accepted")),
    }
}

fn misplaced(
    partition: &MovedPartition,
    PartitionPlace { group, replicas, .. }: &PartitionPlace,
) -> String {
    format!(
        "{} has moved to Raft group {group}, whose nodes have changed meanwhile: it has {} on the \
         brokers {replicas:?}, so move it again",
        name(partition),
        plural(replicas.len(), "replica")
    )
}

fn cancelled(partition: &MovedPartition, why: impl Display) -> String {
    format!("the move of {} was cancelled, because {why}", name(partition))
}

/// A partition as Kafka writes it: `topic-0`.
fn name((topic, number): &MovedPartition) -> String {
    format!("{}-{number}", printable(topic))
}

/// How many partitions are still moving, how much is left to copy, and what keeps one waiting.
fn summary_of_copies(left: &Moves) -> String {
    let known = || {
        left.iter().filter_map(|(partition, listed)| match listed {
            ListedMove::Moving { progress, .. } => Some((partition, (*progress)?)),
            _ => None,
        })
    };
    let bytes = human_bytes(known().map(|(_, progress)| progress.bytes_left).sum());
    let waits = known().find_map(|(partition, MoveProgress { obstacle, .. })| {
        let obstacle = obstacle.filter(|obstacle| *obstacle != Obstacle::Turn)?;
        Some(format!("; {} waits, because {obstacle}", name(partition)))
    });
    let count = plural(left.len(), "partition");
    let silent =
        left.iter().find(|(_, listed)| matches!(listed, ListedMove::Moving { progress: None, .. }));
    let progress = match silent {
        Some((partition, _)) => {
            format!("and the leader of {} hasn't reported on it", name(partition))
        }
        None => format!("with about {bytes} to copy"),
    };
    format!("{count} still moving, {progress}{}", waits.unwrap_or_default())
}

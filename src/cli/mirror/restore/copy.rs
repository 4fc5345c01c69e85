//! Copies the topics from the temporary node to the cluster: first their records, then their
//! groups. The topics only take producers once they have all of that.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};

use super::super::positions::{AllEnds, bounds};
use super::super::promote::open;
use super::super::wait::{Hopeless, checked_ends};
use super::RestoreArgs;
use super::checks::{self, LEAVE_OUT};
use crate::complain;
use crate::output::{human_bytes, human_count};
use crate::progress::ProgressLine;
use hutong_client::cluster::Cluster;
use hutong_client::connection::{code_of, is_denial};
use hutong_client::mirror::groups::{self, Groups, Sides, Wins};
use hutong_client::mirror::prefix_check::{Obstacle, SampledRecord, check_open_prefixes};
use hutong_client::mirror::relation::Relation;
use hutong_client::mirror::run::{Mirror, Options};
use hutong_client::mirror::settings::{follow, inherit_again};
use hutong_client::mirror::survey::{Ends, Pair, State, Topic, mirrored};
use hutong_client::mirror::writer::trim;
use hutong_client::topic::offsets::{held_back, offsets};
use hutong_node::backup::extract::Chosen;
use hutong_node::backup::restore::Expired;
use hutong_protocol::model::text::printable;

/// The pause between two steps of the mirror.
const TICK: Duration = Duration::from_millis(100);
/// A round of the mirror is only hurried after this multiple of the time that the last one took,
/// since each lists all topics of the cluster.
const ROUND_SHARE: u32 = 10;

/// The error of a restore whose mirror has copied nothing for the time of `--wait`.
#[derive(Debug, thiserror::Error)]
#[error("no record was copied for {0} s (--wait)")]
struct Stalled(u64);

/// The error of a restore that has created its topics.
#[derive(Debug, thiserror::Error)]
#[error("{0:#}. The topics take no producers yet: run the command again, or delete them")]
pub struct Unfinished(anyhow::Error);

impl Unfinished {
    /// Whether the records have stopped coming.
    pub fn has_stalled(&self) -> bool {
        self.0.is::<Stalled>()
    }
}

/// Notices when a mirror's records stop coming.
struct StallWatch {
    /// The bytes that the mirror had written and the records that it lacked at its last step.
    progress: (u64, i64),
    changed_at: Instant,
    /// Whether the mirror was told to measure its lag since then.
    is_measured: bool,
    /// The time before which the mirror isn't hurried.
    not_before: Instant,
}

/// A [`StallWatch`]'s verdict on one step of the mirror.
enum WatchVerdict {
    GoesOn,
    /// The records have stopped coming, so they may be complete.
    MayBeComplete,
    Stalled,
}

impl StallWatch {
    fn new() -> StallWatch {
        let now = Instant::now();
        StallWatch { progress: (0, i64::MAX), changed_at: now, is_measured: true, not_before: now }
    }

    /// Notes that the mirror has made a round since `began`.
    fn note_round(&mut self, began: Instant) {
        self.not_before = Instant::now() + ROUND_SHARE * began.elapsed();
    }

    fn judge(&mut self, progress: (u64, i64), patience: Duration) -> WatchVerdict {
        if progress != self.progress {
            (self.progress, self.changed_at, self.is_measured) = (progress, Instant::now(), false);
        } else if !self.is_measured && Instant::now() >= self.not_before {
            self.is_measured = true;
            return WatchVerdict::MayBeComplete;
        } else if self.is_measured && self.changed_at.elapsed() > patience {
            return WatchVerdict::Stalled;
        }
        WatchVerdict::GoesOn
    }
}

/// Restores the topics, and returns the names of those that an earlier run hadn't finished.
/// `check_node` fails if the temporary node has ended.
pub fn run(
    mut pair: Pair,
    chosen: &[Chosen],
    expired: &Expired,
    args: &RestoreArgs,
    check_node: &mut dyn FnMut() -> Result<()>,
) -> Result<Vec<String>> {
    pair.target.turn_to_up_to_date()?;
    let all = Vec::from_iter(chosen.iter().map(|topic| topic.name.clone()));
    let (ends, groups) = args.wait.until(|| {
        check_node().map_err(|why| Hopeless(why.to_string()))?;
        settled(&mut pair.source, &all, args)
    })?;
    let mut topics = args.wait.until(|| unfinished(&mut pair, &all))?;
    let names = Vec::from_iter(topics.iter().map(|topic| topic.name.to_string()));
    let chosen = Vec::from_iter(chosen.iter().filter(|topic| has(&names, &topic.name)));
    if names.is_empty() {
        return Ok(names);
    }
    if !args.drop_expired {
        checks::retention(&mut pair, &chosen, expired, (&ends, &groups))?;
    }
    checks::groups(&mut pair.target, chosen.iter().copied(), args)?;
    for (topic, chosen) in topics.iter_mut().zip(&chosen) {
        topic.replicas = chosen.stored.replicas;
    }
    create(&mut pair, &mut topics)?;
    fill(pair, &names, args, check_node).map_err(Unfinished)?;
    Ok(names)
}

/// Whether a sorted list has this name.
fn has(names: &[String], name: &str) -> bool {
    names.binary_search_by(|other| other.as_str().cmp(name)).is_ok()
}

/// Reads the ends of the backup's partitions, and its groups. Fails until the temporary node has
/// ended the transactions that were open in the backup, which changes both.
fn settled(
    source: &mut Cluster,
    names: &[String],
    args: &RestoreArgs,
) -> Result<(AllEnds, Groups)> {
    let topics = source.metadata(Some(names))?.topics;
    let before = offsets(source, &topics);
    let is_held = !held_back(source, &topics, &before).is_empty();
    let mut ends = AllEnds::new();
    for (key, found) in offsets(source, &topics) {
        let found = found.map_err(anyhow::Error::msg).context("can't read the backup")?;
        let source_start = found.earliest;
        ends.insert(key, Ends { source_start, start: 0, end: 0, source_end: found.latest });
    }
    let partitions: usize = topics.iter().map(|topic| topic.partitions.len().max(1)).sum();
    ensure!(ends.len() == partitions, "the backup's partitions aren't ready yet");
    let groups = groups::read(source, &|id| args.has_group(id))?;
    let is_staged = groups.values().any(|group| !group.unsettled.is_empty());
    ensure!(!is_held && !is_staged, "the backup's transactions and queues aren't ready yet");
    Ok((ends, groups))
}

/// Returns the topics that are left to restore. Fails if another topic has one of their names.
fn unfinished(pair: &mut Pair, names: &[String]) -> Result<Vec<Topic>> {
    let mut topics = pair.survey(&|topic| has(names, topic.name))?;
    let taken = |name: &str| Hopeless(checks::taken(name).to_string());
    for topic in &topics {
        ensure!(!matches!(topic.state, State::Open | State::Stopped(_)), taken(&topic.name));
    }
    // A topic that an earlier run has restored may have been deleted, and created again.
    let promoted = topics.iter().filter(|topic| topic.state == State::Promoted);
    let parts = Vec::from_iter(promoted.flat_map(|topic| &topic.parts));
    if let Some(part) = parts.iter().find(|part| part.copy.is_none()) {
        bail!(taken(part.topic()));
    }
    for (part, checked) in
        parts.iter().zip(check_open_prefixes(pair, &parts, SampledRecord::FirstShared))
    {
        match checked {
            Ok(()) => {}
            Err(Obstacle::Waits(why)) => bail!("{part}: {why}"),
            Err(Obstacle::Stopped(_)) => bail!(taken(part.topic())),
        }
    }
    ensure!(topics.len() == names.len(), Hopeless("no topic can have such a name".into()));
    topics.retain(|topic| topic.state != State::Promoted);
    Ok(topics)
}

/// Creates the copies, or gives those of an earlier run their settings. None is created if the
/// cluster would refuse one.
fn create(pair: &mut Pair, topics: &mut [Topic]) -> Result<()> {
    for topic in topics.iter_mut().filter(|topic| !topic.state.is_copy()) {
        let Some(replicas) = topic.replicas else { continue };
        if !follow(pair, &[&*topic], "", true)?.failed.is_empty() {
            topic.replicas = None;
            if follow(pair, &[&*topic], "", true)?.failed.is_empty() {
                let name = topic.name.as_str();
                complain(&format!("topic {name} had {replicas} replicas, and gets the default"));
            }
        }
    }
    let (copies, new): (Vec<&Topic>, Vec<&Topic>) =
        topics.iter().partition(|topic| topic.state.is_copy());
    for (topics, is_dry) in [(&new, true), (&new, false), (&copies, false)] {
        if let Some((name, why)) = follow(pair, topics, "", is_dry)?.failed.pop_first() {
            bail!("can't restore topic {name}: {why}");
        }
    }
    Ok(())
}

/// Copies the records and the groups into the copies, and opens them to producers.
fn fill(
    mut pair: Pair,
    names: &[String],
    args: &RestoreArgs,
    check_node: &mut dyn FnMut() -> Result<()>,
) -> Result<()> {
    args.wait.until(|| copies(&mut pair, names))?;
    checks::rights(&mut pair.target, names)?;
    let wanted = BTreeSet::from_iter(names.iter().cloned());
    let options = Options {
        is_wanted: Box::new(move |topic| wanted.contains(topic.name)),
        is_prefix_wanted: Box::new(|_| false),
        bytes_per_second: args.per_second,
        // The temporary node deletes and compacts nothing, so no record or tombstone can be missed.
        skips_lost: true,
        groups: false,
        has_group: Box::new(|_| false),
        acls: false,
        quotas: false,
        noted: String::new(),
    };
    let mut mirror = Mirror::new(pair, options, complain);
    let ends = copy_records(&mut mirror, names, args, check_node)?;
    let pair = mirror.pair();
    if !args.no_groups {
        args.wait.until(|| copy_groups(pair, &ends, args))?;
    }
    args.wait.until(|| inherit_again(pair, names))?;
    open(&mut pair.target, names, &args.wait)
}

/// Reads the topics of both clusters. Fails unless the cluster has a copy of each.
fn copies(pair: &mut Pair, names: &[String]) -> Result<Vec<Topic>> {
    let topics = pair.survey(&|topic| has(names, topic.name))?;
    for Topic { name, state, parts, partitions, .. } in &topics {
        match state {
            State::Mirrored if parts.len() == *partitions => {}
            State::Open | State::Promoted | State::Stopped(_) => {
                bail!(Hopeless(checks::taken(name).to_string()))
            }
            _ => bail!("the cluster lacks the new topic {}", name.as_str()),
        }
    }
    Ok(topics)
}

/// Runs the mirror until the copies have all records, and returns their ends.
fn copy_records(
    mirror: &mut Mirror,
    names: &[String],
    args: &RestoreArgs,
    check_node: &mut dyn FnMut() -> Result<()>,
) -> Result<AllEnds> {
    let mut line = ProgressLine::new();
    let mut watch = StallWatch::new();
    let mut last_failure = None;
    loop {
        check_node()?;
        let began = Instant::now();
        let has_worked = mirror.step()?;
        if has_worked {
            watch.note_round(began);
        }
        ensure!(mirror.stopped() == 0, "a partition has stopped");
        let lag = mirror.progress.iter().fold(0, |sum, topic| topic.lag.saturating_add(sum));
        if has_worked && lag == 0 {
            match whole_ends(mirror.pair(), names) {
                Err(why) if !why.is::<Hopeless>() => last_failure = Some(why),
                ended => return ended,
            }
        }
        let bytes = mirror.written_bytes();
        match watch.judge((bytes, lag), args.wait.limit()) {
            WatchVerdict::GoesOn => {}
            WatchVerdict::MayBeComplete => mirror.hurry(),
            WatchVerdict::Stalled => {
                let stalled = Stalled(args.wait.limit().as_secs());
                return Err(match last_failure.filter(|_| lag == 0) {
                    Some(why) => why.context(stalled),
                    None => stalled.into(),
                });
            }
        }
        line.show(|| {
            format!("{} copied, {} records to go", human_bytes(bytes), human_count(lag as u64))
        });
        std::thread::sleep(TICK);
    }
}

/// Fails unless each copy begins and ends where its partition in the backup does.
fn whole_ends(pair: &mut Pair, names: &[String]) -> Result<AllEnds> {
    let topics = copies(pair, names)?;
    let parts = mirrored(&topics);
    let ends = checked_ends(pair, &parts)?;
    let known = || parts.iter().copied().zip(ends.iter().copied());
    if let Some((part, Ends { end, source_end, .. })) = known().find(|(_, ends)| ends.lag() > 0) {
        bail!("{part} is copied up to offset {end} of {source_end}");
    }
    trim(&mut pair.target, known())?;
    Ok(known().map(|(part, ends)| (part.key.clone(), ends)).collect())
}

/// Gives the backup's groups their offsets and queues in these partitions. Their offsets in other
/// topics stay as they are.
fn copy_groups(pair: &mut Pair, ends: &AllEnds, args: &RestoreArgs) -> Result<()> {
    let sides = Sides::read(pair, &|id| args.has_group(id))?;
    let bounds = bounds(ends);
    let notes = groups::copy_settings(pair, &sides, &bounds, Wins::Target)?;
    for (id, is_whole) in sides.copy(&mut pair.target, &bounds, true)? {
        let shown = printable(id);
        let is_whole = match is_whole {
            Err(why) if code_of(&why).is_some_and(is_denial) => {
                bail!(Hopeless(format!("{why:#}: mend that, {LEAVE_OUT}")))
            }
            other => other?,
        };
        // A group that has begun without its offsets may have skipped records, even if it is ahead.
        let has_run = sides.compare(id, &bounds).iter().any(|compared| {
            compared.source.is_some()
                && !matches!(
                    compared.relation,
                    Relation::Same | Relation::Moved | Relation::Outdated
                )
        });
        ensure!(
            !has_run,
            Hopeless(format!(
                "consumer group {shown} has begun to read before it had its offsets: stop it and \
                 delete its offsets in these topics, {LEAVE_OUT}"
            ))
        );
        ensure!(
            is_whole,
            "consumer group {shown} still changes in the cluster: stop it, {LEAVE_OUT}"
        );
    }
    notes.iter().for_each(|note| complain(note));
    Ok(())
}

//! The `hutong mirror promote` command.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Result, bail, ensure};
use clap::Args;
use kafka_protocol::messages::metadata_response::MetadataResponseTopic;

use super::wait::{Hopeless, WaitArgs, audited_ends, behind, check_topic};
use crate::cli::output::{human_count, or_dash, plural, print, table};
use crate::cli::{complain, nearest};
use hutong_client::cluster::{Cluster, Key, metadata_request};
use hutong_client::group::coordinator::patiently;
use hutong_client::mirror::groups::{self, Copied, Groups};
use hutong_client::mirror::survey::{Pair, State, Topic, mirrored};
use hutong_client::mirror::writer::trim;
use hutong_client::settings::{Of, alter};
use hutong_client::topic::metadata::name;
use hutong_client::topic::offsets::{by_leader, offsets};
use hutong_protocol::kafka::mirror::source_of;
use hutong_protocol::model::MIRROR_SOURCE;

const MAY_BE_LOST: &str = "\
The source's records from these ends on are lost, and new records will get their offsets.
A transaction may be here in some of its partitions only.
Groups go on at the offsets that were copied last, so they may read records again.
";

#[derive(Debug, Args)]
#[command(
    about = "End the copy of topics, and open them to producers",
    long_about = "End the copy of topics, and open them to producers. It first waits until the \
                  source's ends stand still and the copies have reached them, and copies the \
                  offsets of groups once more. Stop the source's producers before, and start them \
                  anew at the target afterwards. A promoted topic can't become a copy again.\n\n\
                  Examples:\n\n  \
                  hutong mirror promote --from kafka:9092 orders payments\n  \
                  hutong mirror promote --from kafka:9092 --all\n  \
                  hutong mirror promote --all --force"
)]
pub struct PromoteArgs {
    /// The names of the topics
    #[arg(value_name = "TOPIC", required_unless_present = "all", conflicts_with = "all")]
    names: Vec<String>,
    /// All copies of the source's topics; with --force and without a source, all copies
    #[arg(long)]
    all: bool,
    /// Promote at once, for a source that is gone: what isn't copied yet is lost
    #[arg(long)]
    pub force: bool,
    /// Don't copy the offsets of groups
    #[arg(long)]
    no_groups: bool,
    #[command(flatten)]
    wait: WaitArgs,
}

impl PromoteArgs {
    fn has(&self, name: &str) -> bool {
        self.all || self.names.iter().any(|it| it == name)
    }

    /// The chosen topics of the target that aren't promoted yet.
    fn copies(&self, target: &mut Cluster) -> Result<Vec<MetadataResponseTopic>> {
        let mut topics = target.metadata(None)?.topics;
        let known = BTreeSet::from_iter(topics.iter().map(name));
        if let Some(name) = self.names.iter().find(|it| !known.contains(*it)) {
            bail!("the target has no topic {name}{}", nearest::topic(target, &self.names));
        }
        topics.retain(|it| source_of(it).is_some() && self.has(&name(it)));
        Ok(topics)
    }
}

/// Promotes once nothing is left to copy.
pub fn run(pair: &mut Pair, args: &PromoteArgs) -> Result<()> {
    let copies = args.copies(&mut pair.target)?;
    if copies.is_empty() {
        return print("no copy is left to promote\n");
    }
    let mut ends = BTreeMap::new();
    let topics = args.wait.until(|| finish(pair, args, &copies, &mut ends));
    let topics = topics.context("nothing was promoted")?;
    let named = |state| topics.iter().filter(move |it| it.state == state).map(|it| &*it.name.0);
    let left = Vec::from_iter(named(State::New).filter(|name| !name.starts_with("__")));
    if let Some(first) = left.first() {
        let topics = plural(left.len(), "topic");
        complain(&format!("the source has {topics} without a copy, such as {first}"));
    }
    open(&mut pair.target, &Vec::from_iter(named(State::Mirrored).map(str::to_owned)), args)?;
    let parts = mirrored(&topics);
    for (part, now) in parts.iter().zip(pair.ends(&parts)) {
        let end = ends[&part.key];
        ensure!(
            now.map_or(end, |it| it.source_end) == end,
            "a producer has written to {part} at the source meanwhile: stop it, and look for the \
             records from offset {end} on, which may be missing here"
        );
    }
    Ok(())
}

/// Copies the last offsets of groups, if all records are copied and the source still has the `ends`
/// of the last look.
fn finish(
    pair: &mut Pair,
    args: &PromoteArgs,
    copies: &[MetadataResponseTopic],
    ends: &mut BTreeMap<Key, i64>,
) -> Result<Vec<Topic>> {
    let groups = (!args.no_groups).then(|| groups::read(&mut pair.source, &|_| true));
    let groups = groups.transpose().context("can't read the groups of the source")?;
    let topics = pair.survey(&|name| args.has(name))?;
    topics.iter().try_for_each(check_topic)?;
    let parts = mirrored(&topics);
    let is_known = |name: &str| topics.binary_search_by(|it| it.name.as_str().cmp(name)).is_ok();
    if let Some(name) = copies.iter().map(name).find(|name| !is_known(name))
        && (!args.all || parts.is_empty())
    {
        bail!(Hopeless(format!("topic {name} is the copy of another source: name that by --from")));
    }
    let all = Vec::from_iter(parts.iter().copied().zip(audited_ends(pair, &parts)?));
    let newest = all.iter().map(|(part, it)| (part.key.clone(), it.source_end)).collect();
    let before = std::mem::replace(ends, newest);
    trim(&mut pair.target, all.iter().copied())?;
    for (part, now) in &all {
        let end = *before.get(&part.key).context("the source's ends must stand still")?;
        ensure!(end == now.source_end, "{part} still gets records: stop its producers");
        ensure!(now.end == end, behind(part, now.end, end));
        ensure!(now.start >= now.source_start, "{part} has records that its source has deleted");
    }
    groups.map_or(Ok(()), |groups| copy_groups(pair, groups, ends)).map(|()| topics)
}

fn copy_groups(pair: &mut Pair, mut all: Groups, ends: &BTreeMap<Key, i64>) -> Result<()> {
    for (id, group) in &all {
        let is_open = group.commits.unstable.iter().any(|key| ends.contains_key(key));
        ensure!(!is_open, "group {id} is in an open transaction");
    }
    let mut notes = groups::hidden(&all);
    all.retain(|_, it| it.commits.offsets.keys().any(|key| ends.contains_key(key)));
    notes.extend(groups::copy_settings(pair, &all)?);
    for (id, copied) in groups::copy(&mut pair.target, &all, ends)? {
        let note = match copied {
            Copied::Failed(error) => return Err(error),
            Copied::InUse => "has members at the target, and keeps its earlier offsets there",
            Copied::Done if all[id].has_members => {
                "still has members at the source: their later commits aren't copied"
            }
            Copied::Done => continue,
        };
        notes.push(format!("group {id} {note}"));
    }
    notes.iter().for_each(|note| complain(note));
    Ok(())
}

/// Promotes at once, and says what may be lost.
pub fn force(mut target: Cluster, source: Result<Cluster>, args: &PromoteArgs) -> Result<()> {
    let (mut copies, mut lost) = (args.copies(&mut target)?, BTreeMap::new());
    if let Ok(source) = source {
        let mut pair = Pair { source, target };
        // The source may answer, and still be too broken to tell anything.
        if let Ok(topics) = pair.survey(&|name| args.has(name)) {
            let own = topics.iter().filter(|it| !matches!(it.state, State::New | State::Open));
            let own = BTreeSet::from_iter(own.map(|it| it.name.to_string()));
            copies.retain(|it| !args.all || own.is_empty() || own.contains(&name(it)));
            let parts = mirrored(&topics);
            let known = parts.iter().zip(pair.ends(&parts));
            lost.extend(known.filter_map(|(part, it)| Some((part.key.clone(), it.ok()?.lag()))));
        }
        target = pair.target;
    }
    if copies.is_empty() {
        return print("no copy is left to promote\n");
    }
    let rows = offsets(&mut target, &copies).into_iter().map(|(key, ends)| {
        let lost = lost.get(&key).map_or("unknown".into(), |lost| human_count(*lost as u64));
        [key.0.to_string(), key.1.to_string(), or_dash(ends.ok().map(|it| it.latest)), lost]
    });
    let rows = table(0, &["TOPIC", "PARTITION", "END", "LOST"], rows);
    open(&mut target, &Vec::from_iter(copies.iter().map(name)), args)?;
    print(&(rows + MAY_BE_LOST))
}

/// Removes the setting, and waits until the leaders know. Clients don't retry their refusal.
fn open(target: &mut Cluster, names: &[String], args: &PromoteArgs) -> Result<()> {
    for name in names {
        let promoted = args.wait.until(|| {
            // The controller may have failed.
            alter(target, Of::Topic(name), [(MIRROR_SOURCE, None)])
                .inspect_err(|_| drop(target.metadata(Some(&[]))))
        });
        promoted.with_context(|| format!("can't promote topic {name}: run the command again"))?;
    }
    // The catalog's changes reach each broker in their order.
    let request = metadata_request(Some(&names[names.len().saturating_sub(1)..]), false);
    args.wait.until(|| {
        for leader in by_leader(&target.metadata(None)?.topics).into_keys() {
            let ask = || Ok(target.broker(leader)?.send(&request)?.topics);
            let is_early = |told: &Vec<_>| told.iter().any(|it| source_of(it).is_some());
            let told = patiently(ask, is_early)?;
            ensure!(!is_early(&told), "broker {leader} doesn't know of the promotion yet");
        }
        Ok(())
    })?;
    print(&format!("promoted {}: producers can start here\n", plural(names.len(), "topic")))
}

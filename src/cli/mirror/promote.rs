//! The `hutong mirror promote` command.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Result, bail, ensure};
use clap::Args;
use kafka_protocol::messages::metadata_response::MetadataResponseTopic;

use super::choice::Scope;
use super::compare::{Comparison, LOW_LEVEL, Question};
use super::differences::Effect;
use super::places::AllEnds;
use super::wait::{Hopeless, WaitArgs};
use crate::cli::output::{human_count, or_dash, plural, print, table};
use crate::cli::{complain, nearest};
use hutong_client::cluster::{Cluster, metadata_request};
use hutong_client::group::coordinator::patiently;
use hutong_client::group::reset::topic_names;
use hutong_client::mirror::audit::audit;
use hutong_client::mirror::survey::{Pair, State, Topic, mirrored, remembers};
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
                  source's ends stand still and the copies have reached them. It compares the \
                  topics, their groups and the ACLs of both sides, and copies what is missing or \
                  fails with its name. Stop the source's producers before, and start them \
                  anew at the target afterwards. A promoted topic can't become a copy again.\n\n\
                  Examples:\n\n  \
                  hutong mirror promote --from kafka:9092 orders payments\n  \
                  hutong mirror promote --from kafka:9092 --all --exclude 'test-.*'\n  \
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
    #[command(flatten)]
    scope: Scope,
    #[command(flatten)]
    wait: WaitArgs,
}

impl PromoteArgs {
    fn has(&self, name: &str) -> bool {
        (self.all || self.names.iter().any(|it| it == name)) && self.scope.choice.allows(name)
    }

    /// The chosen topics of the target that aren't promoted yet. It fails on a name or pattern that
    /// chooses nothing. New `surveyed` topics count, since a mirror takes seconds to find them.
    fn copies(
        &self,
        target: &mut Cluster,
        surveyed: &[Topic],
    ) -> Result<Vec<MetadataResponseTopic>> {
        let (mut topics, choice) = (target.metadata(None)?.topics, &self.scope.choice);
        if let Some(name) = self.names.iter().find(|it| !choice.includes(it)) {
            bail!(Hopeless(format!("--topics leaves out topic {name}: drop that option")));
        }
        let new = surveyed.iter().filter(|it| it.state == State::New).map(|it| it.name.to_string());
        let known = BTreeSet::from_iter(topics.iter().map(name).chain(new));
        let missing = if self.all {
            let surveyed = surveyed.iter().map(|it| it.name.as_str());
            choice.unmatched(known.iter().map(String::as_str).chain(surveyed))
        } else {
            self.names.iter().filter(|it| self.has(it) && !known.contains(*it)).cloned().collect()
        };
        if !missing.is_empty() {
            let (names, question) = (missing.join(", "), nearest::topic(target, &missing));
            bail!(Hopeless(format!("the target has no topic {names}{question}")));
        }
        topics.retain(|it| source_of(it).is_some() && self.has(&name(it)));
        Ok(topics)
    }
}

/// Promotes once both sides agree.
pub fn run(pair: &mut Pair, args: &PromoteArgs) -> Result<()> {
    let mut ends = BTreeMap::new();
    let found = args.wait.until(|| finish(pair, args, &mut ends));
    let Comparison { topics, differences, .. } = found.context("nothing was promoted")?;
    differences.tell_notes();
    let parts = mirrored(&topics);
    if parts.is_empty() {
        return print("no copy is left to promote\n");
    }
    open(&mut pair.target, &topic_names(ends.keys()), args)?;
    for (part, now) in parts.iter().zip(pair.ends(&parts)) {
        let end = ends[&part.key].source_end;
        ensure!(
            now.map_or(end, |it| it.source_end) == end,
            "a producer has written to {part} at the source meanwhile: stop it, and look for the \
             records from offset {end} on, which may be missing here"
        );
    }
    Ok(())
}

/// Mends the last differences, if all records are copied and the source still has the `ends` of the
/// last look.
fn finish(pair: &mut Pair, args: &PromoteArgs, ends: &mut AllEnds) -> Result<Comparison> {
    let (scope, has_names) = (&args.scope, !args.all || args.scope.choice.has_names());
    // A running mirror may have been told to skip what is lost. If not, its copy stays behind.
    let asked = Question { scope, has: &|name| args.has(name), has_names, skips_lost: true };
    let mut found = Comparison::of(pair, &asked)?;
    let copies = args.copies(&mut pair.target, &found.topics)?;
    found.differences.refuse(Effect::Blocks)?;
    let (topics, parts) = (&found.topics, mirrored(&found.topics));
    let is_known = |name: &str| topics.binary_search_by(|it| it.name.as_str().cmp(name)).is_ok();
    if let Some(name) = copies.iter().map(name).find(|name| !is_known(name))
        && (!args.all || parts.is_empty())
    {
        bail!(Hopeless(format!("topic {name} is the copy of another source: name that by --from")));
    }
    let before = std::mem::replace(ends, found.ends.clone());
    let known = || parts.iter().filter_map(|part| Some((*part, *ends.get(&part.key)?)));
    trim(&mut pair.target, known())?;
    for (part, now) in known() {
        let end = before.get(&part.key).context("the source's ends must stand still")?.source_end;
        ensure!(end == now.source_end, "{part} still gets records: stop its producers");
    }
    found.differences.refuse(Effect::Waits)?;
    found.mend(pair).map(|()| found)
}

/// Promotes at once, and says what may be lost.
pub fn force(mut target: Cluster, source: Result<Cluster>, args: &PromoteArgs) -> Result<()> {
    let (mut copies, mut lost) = (args.copies(&mut target, &[])?, BTreeMap::new());
    if let Ok(source) = source {
        let mut pair = Pair { source, target };
        // The source may answer, and still be too broken to tell anything.
        if let Ok(topics) = pair.survey(&|name| args.has(name)) {
            let own = topics.iter().filter(|it| it.state.is_copy());
            let own = BTreeSet::from_iter(own.map(|it| it.name.to_string()));
            copies.retain(|it| !args.all || own.is_empty() || own.contains(&name(it)));
            let parts = mirrored(&topics);
            // The ends say nothing if the source has gone back.
            let known = parts.iter().zip(audit(&mut pair, &parts, true));
            lost.extend(
                known.filter_map(|(part, it)| Some((part.key.clone(), it.ok()?.ends.lag()))),
            );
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
    if matches!(remembers(&mut target), Ok(false)) {
        complain(LOW_LEVEL);
    }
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

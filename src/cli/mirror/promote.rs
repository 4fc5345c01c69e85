//! The `hutong mirror promote` command.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Result, bail, ensure};
use clap::Args;
use kafka_protocol::messages::metadata_response::MetadataResponseTopic;

use super::choice::MirrorScope;
use super::compare::{ClusterComparison, CompareOptions};
use super::differences::Effect;
use super::positions::AllEnds;
use super::restore::BACKUP;
use super::wait::{Hopeless, WaitArgs};
use crate::output::{human_count, or_dash, plural, print, table};
use crate::schema::adopt::is_adopted;
use crate::{complain, nearest};
use hutong_client::cluster::{Cluster, metadata_request};
use hutong_client::group::coordinator::retry_while;
use hutong_client::group::reset::topic_names;
use hutong_client::mirror::prefix_check::check_prefixes;
use hutong_client::mirror::survey::{LetterTopics, Pair, State, Topic, TopicTraits, mirrored};
use hutong_client::mirror::writer::trim;
use hutong_client::records::leaders::Leaders;
use hutong_client::settings::{Of, alter, own};
use hutong_client::topic::metadata::name;
use hutong_client::topic::offsets::{by_leader, offsets};
use hutong_protocol::kafka::mirror::source_of;
use hutong_protocol::model::MIRROR_SOURCE;
use hutong_protocol::model::schemas::{KEY_CHECK, SCHEMAS_TOPIC, VALUE_CHECK};

const MAY_BE_LOST: &str = "\
The source's records from these ends on are lost, and new records will get their offsets.
A transaction may be here in some of its partitions only.
Consumer groups go on at the offsets that were copied last, so they may read records again.
";

#[derive(Debug, Args)]
#[command(
    about = "End the copy of topics, and open them to producers",
    long_about = "End the copy of topics, and open them to producers. It first waits until the \
                  source's ends stand still and the copies have reached them. It compares the \
                  topics, their consumer groups and the ACLs of both sides, and copies what is \
                  missing or fails with its name. Stop the source's producers before, and start \
                  them anew at the target afterwards. A promoted topic can't become a copy \
                  again.\n\n\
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
    scope: MirrorScope,
    #[command(flatten)]
    wait: WaitArgs,
}

impl PromoteArgs {
    fn has(&self, name: &str) -> bool {
        (self.all || self.names.iter().any(|named| named == name)) && self.scope.choice.allows(name)
    }

    fn takes(&self, topic: TopicTraits<'_>) -> bool {
        self.scope.choice.with_letters(topic, |name| self.has(name))
    }

    /// Returns the chosen topics of the target that are still mirrored. Fails on a name or pattern
    /// that matches no topic. A `surveyed` topic that only the source has is a match too, since a
    /// mirror takes some seconds to create it.
    fn copies(
        &self,
        target: &mut Cluster,
        surveyed: &[Topic],
    ) -> Result<Vec<MetadataResponseTopic>> {
        let mut topics = target.metadata(None)?.topics;
        let choice = &self.scope.choice;
        if let Some(name) = self.names.iter().find(|name| !choice.includes(name)) {
            bail!(Hopeless(format!("--topics leaves out topic {name}: drop that option")));
        }
        let new = surveyed
            .iter()
            .filter(|topic| topic.state == State::New)
            .map(|topic| topic.name.to_string());
        let known = BTreeSet::from_iter(topics.iter().map(name).chain(new));
        let missing = if self.all {
            let surveyed = surveyed.iter().map(|topic| topic.name.as_str());
            choice.unmatched(known.iter().map(String::as_str).chain(surveyed))
        } else {
            self.names
                .iter()
                .filter(|name| self.has(name) && !known.contains(*name))
                .cloned()
                .collect()
        };
        if !missing.is_empty() {
            let names = missing.join(", ");
            let question = nearest::topic(target, &missing);
            bail!(Hopeless(format!("the target has no topic {names}{question}")));
        }
        // An unfinished restore is only opened by its name, since it lacks records.
        let is_meant = |origin: &str| !self.all || !origin.starts_with(BACKUP);
        topics.retain(|topic| source_of(topic).is_some_and(is_meant));
        let jobs = LetterTopics::default().among(target, &topics)?;
        topics.retain(|topic| {
            let name = &name(topic);
            self.takes(TopicTraits { name, jobs: jobs.get(name).map(String::as_str) })
        });
        Ok(topics)
    }
}

/// Runs `hutong mirror promote`: waits until the target has caught up with the source, and then
/// opens the topics to producers.
pub fn run(pair: &mut Pair, args: &PromoteArgs) -> Result<()> {
    let mut ends = BTreeMap::new();
    let found = args.wait.until(|| finish(pair, args, &mut ends));
    let ClusterComparison { topics, differences, .. } = found.context("nothing was promoted")?;
    differences.tell_notes();
    let parts = mirrored(&topics);
    if parts.is_empty() {
        return print("no copy is left to promote\n");
    }
    promote(&mut pair.target, &topic_names(ends.keys()), args)?;
    for (part, now) in parts.iter().zip(pair.ends(&parts)) {
        let end = ends[&part.key].source_end;
        ensure!(
            now.map_or(end, |now| now.source_end) == end,
            "a producer has written to {part} at the source meanwhile: stop it, and look for the \
             records from offset {end} on, which may be missing here"
        );
    }
    Ok(())
}

/// Makes one attempt to get the target ready for the promotion, by copying the last group
/// positions, ACLs and quotas. Fails unless all records are copied and the source's end offsets are
/// still those of the previous attempt, which `ends` remembers.
fn finish(pair: &mut Pair, args: &PromoteArgs, ends: &mut AllEnds) -> Result<ClusterComparison> {
    let scope = &args.scope;
    let has_names = !args.all || args.scope.choice.has_names();
    // The running mirror may have `--skip-lost`, so records that the source has lost are no error
    // in this comparison. A mirror without that option stops copying such a partition, which also
    // holds up the promotion.
    let asked =
        CompareOptions { scope, has: &|topic| args.takes(topic), has_names, skips_lost: true };
    let mut found = ClusterComparison::of(pair, &asked)?;
    let copies = args.copies(&mut pair.target, &found.topics)?;
    found.differences.refuse(Effect::Blocks)?;
    let topics = &found.topics;
    let parts = mirrored(&found.topics);
    let is_known =
        |name: &str| topics.binary_search_by(|topic| topic.name.as_str().cmp(name)).is_ok();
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
    found.copy_pending(pair)?;
    Ok(found)
}

/// Runs `hutong mirror promote --force`: promotes without waiting, and prints how many records of
/// each partition may be lost.
pub fn force(mut target: Cluster, source: Result<Cluster>, args: &PromoteArgs) -> Result<()> {
    let mut copies = args.copies(&mut target, &[])?;
    let mut lost = BTreeMap::new();
    if let Ok(source) = source {
        let mut pair = Pair::new(source, target);
        // A source that accepts connections may still fail this request, which must not prevent a
        // forced promotion.
        if let Ok(topics) = pair.survey(&|topic| args.takes(topic)) {
            let own = topics.iter().filter(|topic| topic.state.is_copy());
            let own = BTreeSet::from_iter(own.map(|topic| topic.name.to_string()));
            copies.retain(|topic| !args.all || own.is_empty() || own.contains(&name(topic)));
            let parts = mirrored(&topics);
            // A forced promotion loses the records between the end offsets of target and source.
            // That only holds if the source hasn't lost records itself, so each partition's copy is
            // checked against the source.
            let known = parts.iter().zip(check_prefixes(&mut pair, &parts, true));
            lost.extend(
                known.filter_map(|(part, finding)| {
                    Some((part.key.clone(), finding.ok()?.ends.lag()))
                }),
            );
        }
        target = pair.target;
    }
    if copies.is_empty() {
        return print("no copy is left to promote\n");
    }
    let rows = offsets(&mut target, &copies).into_iter().map(|(key, ends)| {
        let lost = lost.get(&key).map_or("unknown".into(), |lost| human_count(*lost as u64));
        let (topic, partition) = key;
        let end = or_dash(ends.ok().map(|ends| ends.latest));
        [topic.to_string(), partition.to_string(), end, lost]
    });
    let rows = table(0, &["TOPIC", "PARTITION", "END", "LOST"], rows);
    promote(&mut target, &Vec::from_iter(copies.iter().map(name)), args)?;
    print(&(rows + MAY_BE_LOST))
}

fn promote(target: &mut Cluster, names: &[String], args: &PromoteArgs) -> Result<()> {
    open(target, names, &args.wait)?;
    // The promotion is done, and a login may lack the right to read the settings.
    if let Ok(Some(note)) = note_on_schemas(target, names) {
        complain(&note);
    }
    print(&format!("promoted {}: producers can start here\n", plural(names.len(), "topic")))
}

/// What the target's schema registry lacks for the topics that were just promoted.
fn note_on_schemas(target: &mut Cluster, names: &[String]) -> Result<Option<String>> {
    let settings = own(target, &Vec::from_iter(names.iter().map(|name| Of::Topic(name))))?;
    if let Some(of_schemas) = settings.get(SCHEMAS_TOPIC) {
        let is_foreign = !is_adopted(of_schemas);
        let note = "Hutong's registry takes no new schemas until 'hutong schema adopt'";
        return Ok(is_foreign.then(|| format!("topic {SCHEMAS_TOPIC} is promoted, but {note}")));
    }
    let checked = settings.iter().find(|(_, own)| {
        [KEY_CHECK, VALUE_CHECK].iter().any(|check| own.get(*check).is_some_and(|how| how != "off"))
    });
    let Some((name, _)) = checked else { return Ok(None) };
    Ok(Leaders::find(target, SCHEMAS_TOPIC, false)?.is_none().then(|| {
        format!(
            "topic {name} checks its records, but this cluster has no schemas, so it refuses all: \
             mirror topic {SCHEMAS_TOPIC}, too"
        )
    }))
}

/// Opens topics to producers by removing their `hutong.mirror.source` setting. It then waits until
/// all leaders know of that, because a producer doesn't retry when a leader refuses it.
pub fn open(target: &mut Cluster, names: &[String], wait: &WaitArgs) -> Result<()> {
    for name in names {
        let promoted = wait.until(|| {
            // After an error the metadata is refreshed, because another broker may have become the
            // controller.
            alter(target, Of::Topic(name), [(MIRROR_SOURCE, None)])
                .inspect_err(|_| drop(target.metadata(Some(&[]))))
        });
        promoted.with_context(|| format!("can't promote topic {name}: run the command again"))?;
    }
    // Metadata changes reach each broker in order. So a broker that knows of the last topic's
    // promotion knows of all, and only that topic is asked about.
    let request = metadata_request(Some(&names[names.len().saturating_sub(1)..]), false);
    wait.until(|| {
        for leader in by_leader(&target.metadata(None)?.topics).into_keys() {
            let ask = || Ok(target.broker(leader)?.send(&request)?.topics);
            let is_early = |told: &Vec<_>| told.iter().any(|topic| source_of(topic).is_some());
            let told = retry_while(ask, is_early)?;
            ensure!(!is_early(&told), "broker {leader} doesn't know of the promotion yet");
        }
        Ok(())
    })
}

//! The `hutong journal inspect` command: what lies where in the journals, and why it can't be
//! deleted yet.

use std::collections::BTreeMap;
use std::path::PathBuf;

use anyhow::bail;
use clap::Args;
use serde_json::{Value, json};

use super::super::FoundBad;
use super::blocks::Blocks;
use super::contents::{Contents, PartitionContents, kept_from};
use super::settled::Settled;
use super::stopped::{CheckpointFacts, GroupState, Stopped};
use super::walk::{BadPlace, walk};
use super::{entries, inspect_report};
use crate::output::print_as;
use hutong_client::command_line::UsageError;
use hutong_core::metadata::Catalog;
use hutong_protocol::model::ids::{DenseId, PartitionKey, RaftGroupId};
use hutong_protocol::model::text::printable;

#[derive(Debug, Args)]
#[command(
    about = "Show what lies in the journals of a stopped node",
    long_about = "Show what lies in the journals of a stopped node: of each Raft group its \
                  segments, dense files, positions, checkpoint, vote and partitions, and why its \
                  segments are still there. Changes nothing. Exits with 1 if a journal can't be \
                  read to its end, a dense file's directory is damaged, or settled offsets are \
                  missing.\n\n\
                  A segment is freed when nobody needs anything in it or before it. NEEDED tells \
                  how much of a segment may still be consumed, and of which topics; PINS tells how \
                  many bytes that nobody needs stay on disk because of one partition, until it is \
                  settled. BYTES of a partition are in the journal, from the offset JOURNAL FROM \
                  on; SETTLED ones are in dense files.\n\n\
                  Examples:\n\n  \
                  hutong journal inspect /var/lib/hutong\n  \
                  hutong journal inspect /var/lib/hutong --entries --group 0 --limit 20\n  \
                  hutong journal inspect /var/lib/hutong --group 0 --blocks 17\n  \
                  hutong journal inspect /var/lib/hutong --json | jq '.groups[].kept_from'"
)]
pub struct InspectArgs {
    /// The data directory
    #[arg(value_name = "DIR")]
    directory: PathBuf,
    /// Only this Raft group
    #[arg(long, value_name = "N")]
    group: Option<u32>,
    /// Show single entries, too
    #[arg(long)]
    entries: bool,
    /// The position to show entries from
    #[arg(long, value_name = "POSITION", default_value_t = 0, requires = "entries")]
    from: u64,
    /// How many entries to show of each Raft group
    #[arg(long, value_name = "N", default_value_t = 100, requires = "entries")]
    limit: usize,
    /// Read the dense file with this number, and show its blocks
    #[arg(long, value_name = "FILE", requires = "group")]
    blocks: Option<u32>,
    /// Print JSON: one object, with an array of Raft groups
    #[arg(long)]
    json: bool,
}

/// Prints the contents of each Raft group's journal on a stopped node.
pub fn run(args: &InspectArgs) -> anyhow::Result<()> {
    let stopped = Stopped::open(&args.directory)?;
    let facts = stopped.dir.facts();
    if let Some(group) = args.group.filter(|group| *group >= facts.groups) {
        let last = facts.groups - 1;
        bail!(UsageError(format!("there is no Raft group {group}: the groups are 0 to {last}")));
    }
    let groups = stopped.dir.groups_here()?;
    if let Some(group) = args.group.filter(|group| !groups.contains(&RaftGroupId(*group))) {
        let here: Vec<String> = groups.iter().map(|group| group.to_string()).collect();
        bail!(UsageError(format!(
            "Raft group {group} has its replicas on other nodes: the groups of this one are {}",
            here.join(", ")
        )));
    }
    let (states, catalog) = stopped.state(&[])?;
    let asked = |state: &&GroupState| args.group.is_none_or(|group| state.files.group.0 == group);
    let mut dense = states.iter().filter(asked).flat_map(|state| &state.files.dense);
    if let Some(file) = args.blocks.filter(|file| !dense.any(|(id, _)| id.0 == *file)) {
        let message =
            format!("the Raft group has no dense file {file}: omit --blocks to list them");
        return Err(UsageError(message).into());
    }
    let groups: Vec<Value> = states
        .iter()
        .filter(asked)
        .map(|state| inspect_group(&stopped, state, &catalog, args))
        .collect();
    let bad = groups.iter().any(|group| !group["bad"].is_null());
    let report = json!({
        "directory": stopped.dir.path().display().to_string(),
        "cluster_id": facts.cluster_id,
        "node_id": facts.node_id,
        "nodes": facts.nodes,
        "segment_bytes": facts.segment_bytes,
        "group_count": facts.groups,
        "groups": groups,
    });
    print_as(args.json, || report.clone(), || inspect_report::to_text(&report))?;
    if bad { Err(FoundBad.into()) } else { Ok(()) }
}

fn inspect_group(
    stopped: &Stopped,
    state: &GroupState,
    catalog: &Catalog,
    args: &InspectArgs,
) -> Value {
    let segment_bytes = stopped.dir.facts().segment_bytes;
    let mut contents = Contents { segment_bytes, segments: BTreeMap::new() };
    let mut shown = Vec::new();
    let walked =
        walk(stopped.node(), segment_bytes, &state.files, &mut stopped.source(), |entry| {
            contents.add(entry, state);
            if args.entries && entry.header.position.0 >= args.from && shown.len() < args.limit {
                shown.push(entries::to_json(entry, segment_bytes, catalog));
            }
        });
    let group = state.files.group;
    let bad = walked.as_ref().err().cloned().or_else(|| problem(group, state));
    let mut settled = Settled::open(state, catalog, &mut stopped.source());
    let read = |file| Blocks::read(&mut settled, Some(DenseId(file)), &mut stopped.source());
    let blocks = args.blocks.map(read).unwrap_or_default();
    let bad = bad.or(blocks.bad).or_else(|| settled.problem());
    let end = walked.ok();
    let checkpoint_facts = state.checkpoint.as_ref().and_then(|facts| facts.as_ref().ok());
    json!({
        "group": group.0,
        "bad": bad.as_ref().map(BadPlace::to_json),
        "append_position": end.as_ref().map(|end| end.tail.append.0),
        "last_index": end.as_ref().map(|end| end.last.index.0),
        "last_term": end.as_ref().map(|end| end.last.term.0),
        "torn_tail_bytes": end.as_ref().and_then(|end| end.cut).map(|cut| cut.bytes),
        "checkpoint": checkpoint_facts.map(checkpoint),
        "vote": state.vote.as_ref().ok().map(|vote| json!({
            "term": vote.term.0,
            "voted_for": vote.voted_for.map(|node| node.0),
        })),
        "kept_from": kept_from(state).map(|kept| json!({
            "position": kept.position.0,
            "segment": kept.position.0 / segment_bytes,
            "by": kept.partition.map(|key| full_name(catalog, key)),
        })),
        "segments": segments(state, &contents, catalog),
        "dense_files": settled.files_to_json(),
        "missing": settled.missing_to_json(),
        "partitions": partitions(&settled, &contents),
        "blocks": blocks.shown,
        "entries": args.entries.then_some(shown),
    })
}

/// A problem outside the journal that would keep the group from starting.
fn problem(group: RaftGroupId, state: &GroupState) -> Option<BadPlace> {
    let checkpoint = state.checkpoint.iter().find_map(|facts| facts.as_ref().err());
    let why = match (&state.recovered, &state.vote, checkpoint) {
        (Err(why), ..) => why.clone(),
        (_, Err(why), _) => format!("Raft group {group}: {why}"),
        (.., Some(why)) => format!("Raft group {group}: the checkpoint is damaged: {why}"),
        _ => format!("Raft group {group}: {}", state.loss?),
    };
    Some(BadPlace::of_group(group, why))
}

fn checkpoint(facts: &CheckpointFacts) -> Value {
    json!({
        "position": facts.applied.end.0,
        "index": facts.applied.index.0,
        "term": facts.applied.term.0,
        "age_seconds": facts.age.map(|age| age.as_secs()),
    })
}

fn segments(state: &GroupState, contents: &Contents, catalog: &Catalog) -> Vec<Value> {
    let empty = Default::default();
    let described = state.files.segments.iter().map(|segment| {
        let held = contents.segments.get(&segment.0).unwrap_or(&empty);
        let mut topics = BTreeMap::<String, PartitionContents>::new();
        for (key, share) in &held.shares {
            let (name, _) = topic_partition(catalog, *key);
            let topic = topics.entry(name).or_default();
            topic.bytes += share.bytes;
            topic.needed += share.needed;
        }
        let records: u64 = topics.values().map(|share| share.bytes).sum();
        let needed: u64 = topics.values().map(|share| share.needed).sum();
        let mut topics: Vec<_> = topics.into_iter().collect();
        topics.sort_by_key(|(_, share)| std::cmp::Reverse(share.needed));
        json!({
            "segment": segment.0,
            "start": segment.0 * contents.segment_bytes,
            "entries": held.entries,
            "bytes": held.bytes,
            "first_index": held.first_index.map(|index| index.0),
            "last_index": held.last_index.map(|index| index.0),
            "record_bytes": records,
            "needed_bytes": needed,
            "topics": topics.iter().map(|(topic, share)| json!({
                "topic": topic, "bytes": share.bytes, "needed_bytes": share.needed,
            })).collect::<Vec<_>>(),
        })
    });
    described.collect()
}

fn partitions(settled: &Settled<'_>, contents: &Contents) -> Vec<Value> {
    let Settled { state, catalog, manifest, .. } = settled;
    let mut partitions = state.sorted_partitions();
    partitions.sort_by_key(|partition| topic_partition(catalog, partition.key));
    let described = partitions.into_iter().map(|partition| {
        let (topic, number) = topic_partition(catalog, partition.key);
        let share = contents.share(partition.key);
        let oldest = partition.oldest_position();
        json!({
            "topic": topic,
            "partition": number,
            "key": partition.key.0,
            "log_start": partition.log_start().0,
            "log_end": partition.log_end().0,
            "bytes": share.needed,
            "journal_from": partition.journal_from().0,
            "settled_bytes": manifest.bytes(partition.key),
            "compacted_until": manifest.cleaned(partition.key).map(|cleaned| cleaned.until().0),
            "needed_from": oldest.map(|position| position.0),
            "needed_from_segment": oldest.map(|position| position.0 / contents.segment_bytes),
            "pins_bytes": contents.pinned_by(partition),
        })
    });
    described.collect()
}

/// A partition's topic and its number in that topic, for people and for scripts.
pub fn topic_partition(catalog: &Catalog, key: PartitionKey) -> (String, Option<i32>) {
    match catalog.stored_partition(key) {
        Some((topic, number)) => (printable(&topic.name), Some(number)),
        None if catalog.move_to(key).is_some() => ("(moving here)".to_owned(), None),
        None => ("(deleted)".to_owned(), None),
    }
}

/// A partition as Kafka writes it: `topic-0`.
pub fn full_name(catalog: &Catalog, key: PartitionKey) -> String {
    match topic_partition(catalog, key) {
        (topic, Some(number)) => format!("{topic}-{number}"),
        (topic, None) => topic,
    }
}

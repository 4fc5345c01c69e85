//! Asks which records a change of settings would delete at once. Only Hutong's brokers count them.

use std::collections::BTreeSet;

use anyhow::{Context, Result};
use bytes::Bytes;
use kafka_protocol::messages::IncrementalAlterConfigsRequest;

use crate::cluster::Cluster;
use crate::settings::{Of, send_changes, to_alter};
use hutong_protocol::kafka::admin_fields::{Cause, Certainty, LOSSES_TAG, Loss};

/// So many topics with their changes fit into one request.
const TOPICS_PER_REQUEST: usize = 500;

/// Changes of the settings of a topic or of the cluster. A setting without a value goes back to its
/// default.
pub type Changes<'a> = (Of<'a>, Vec<(&'a str, Option<&'a str>)>);

/// The records that all these changes together would delete, the largest loss first. It fails if
/// the cluster would refuse a change, and makes none.
pub fn losses(cluster: &mut Cluster, all: &[Changes<'_>]) -> Result<Vec<Loss>> {
    let all = all.iter().filter(|(_, changes)| !changes.is_empty());
    let (of_cluster, of_topics): (Vec<_>, Vec<_>) = all.partition(|(of, _)| *of == Of::Cluster);
    let mut chunks = Vec::from_iter(of_topics.chunks(TOPICS_PER_REQUEST));
    if chunks.is_empty() && !of_cluster.is_empty() {
        chunks.push(&[]);
    }
    // A topic's loss is only taken from one request. If the topic has changes, it is theirs.
    let mut found = Vec::new();
    let mut taken = names(&of_topics);
    for (number, some) in chunks.into_iter().enumerate() {
        let resources = of_cluster.iter().chain(some);
        let resources = resources.map(|(of, changes)| to_alter(*of, changes.iter().copied()));
        let request = IncrementalAlterConfigsRequest::default()
            .with_resources(resources.collect())
            .with_validate_only(true)
            .with_unknown_tagged_field(LOSSES_TAG, Bytes::new());
        let answer = send_changes(cluster, &request)?;
        let mut told = Loss::all_of(&answer).context("can't read which records would go")?;
        let own = names(some);
        let is_new = |name: &String| own.contains(name) || !taken.contains(name);
        told.retain(|loss| loss.topic.as_ref().map_or(number == 0, is_new));
        taken.extend(told.iter().filter_map(|loss| loss.topic.clone()));
        found.extend(told);
    }
    found.sort_by_key(|loss| std::cmp::Reverse(loss.records));
    Ok(found)
}

fn names(all: &[&Changes<'_>]) -> BTreeSet<String> {
    let topics = all.iter().filter_map(|(of, _)| match of {
        Of::Topic(name) => Some((*name).to_owned()),
        _ => None,
    });
    topics.collect()
}

/// A topic's loss as a sentence.
pub fn in_words(loss: &Loss) -> String {
    let records = amount(std::slice::from_ref(loss));
    let topic = match &loss.topic {
        Some(name) => format!("topic {name}"),
        None => "a topic that you may not describe".to_owned(),
    };
    match loss.cause {
        _ if loss.certainty == Certainty::Unknown => format!(
            "the change may delete {records} of {topic}, since the leaders of some partitions \
             don't answer"
        ),
        Cause::Retention => format!("the change deletes {records} of {topic} at once"),
        Cause::InTrash => {
            format!("the change deletes {records} of {topic} in the trash at once")
        }
        Cause::Compaction => format!(
            "the change lets compaction delete {records} of {topic}, which keeps only the last \
             value of each key"
        ),
    }
}

/// The number of records in all these losses, in words that say how well it is known.
pub fn amount(losses: &[Loss]) -> String {
    let count: u64 = losses.iter().map(|loss| loss.records).sum();
    let certainty = losses.iter().map(|loss| loss.certainty).max().unwrap_or(Certainty::Exact);
    let records = format!("{count} record{}", if count == 1 { "" } else { "s" });
    match certainty {
        Certainty::Exact => records,
        Certainty::AtMost => format!("up to {records}"),
        Certainty::Unknown if count == 0 => "an unknown number of records".to_owned(),
        Certainty::Unknown => format!("{records} or more"),
    }
}

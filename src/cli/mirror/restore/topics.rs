//! Lists the topics of a backup, and finds those that the user has named.

use anyhow::{Result, bail};
use serde_json::json;

use super::{BACKUP, RestoreArgs};
use crate::output::{human_count, human_plural, print_as, table};
use crate::stored::{ago, described, named};
use hutong_node::backup::extract::Chosen;
use hutong_node::backup::stored::Backup;
use hutong_node::backup::topics::StoredTopic;
use hutong_protocol::model::text::printable;
use hutong_protocol::model::words::nearest;

/// Prints the topics of a backup.
pub fn list(stored: &Backup, is_json: bool) -> Result<()> {
    let all = stored.topics()?;
    let json = |topic: &StoredTopic| {
        json!({
            "name": topic.name,
            "id": topic.id.to_string(),
            "partitions": topic.partitions,
            "records": topic.records,
            "consumer_groups": topic.consumer_groups,
            "share_groups": topic.share_groups,
            "deleted_at_ms": topic.deleted_at_ms,
            "unfinished": is_unfinished(topic),
        })
    };
    let row = |topic: &StoredTopic| {
        [
            topic.name.clone(),
            topic.partitions.to_string(),
            human_count(topic.records),
            (topic.consumer_groups.len() + topic.share_groups.len()).to_string(),
            topic.id.to_string(),
            remarks(topic).collect::<Vec<_>>().join(", "),
        ]
    };
    print_as(
        is_json,
        || all.iter().map(json).collect(),
        || {
            let headings = ["TOPIC", "PARTITIONS", "RECORDS", "CONSUMER GROUPS", "ID", ""];
            format!("{}\n\n{}", described(stored), table(0, &headings, all.iter().map(row)))
        },
    )
}

/// Finds the topics that the options name among `all` of the backup, and gives them these names.
pub fn choose(
    stored: &Backup,
    all: &[StoredTopic],
    args: &RestoreArgs,
    new_names: Vec<String>,
) -> Result<Vec<Chosen>> {
    let backup = named(stored);
    let mut chosen = Vec::new();
    for (old_name, name) in args.names.iter().zip(new_names) {
        let mut found = Vec::from_iter(all.iter().filter(|topic| topic.name == *old_name));
        let is_meant = |topic: &&StoredTopic| args.ids.iter().any(|id| has_id(topic, id));
        if found.iter().any(is_meant) {
            found.retain(is_meant);
        }
        match found[..] {
            [topic] if is_unfinished(topic) && !is_meant(&topic) => bail!(
                "{backup} was made while topic {old_name} was being restored, and has only a part \
                 of it: take an earlier backup with --before TIME, or that part with {}",
                as_option(topic)
            ),
            [topic] => chosen.push(Chosen { stored: topic.clone(), name }),
            [] => {
                let meant = nearest(old_name, all.iter().map(|topic| topic.name.as_str()));
                let question = meant.map(|name| format!("; did you mean {name}?"));
                bail!(
                    "{backup} has no topic {}: --list shows its topics, and --before TIME takes \
                     an earlier backup{}",
                    printable(old_name),
                    question.unwrap_or_default()
                );
            }
            // The newest may be an empty topic that a producer has created after the deletion.
            _ => bail!(
                "{backup} has several topics {old_name}, so choose one: {}",
                Vec::from_iter(found.into_iter().map(as_option)).join(", or ")
            ),
        }
    }
    let is_used = |id: &&String| chosen.iter().any(|topic| has_id(&topic.stored, id));
    if let Some(id) = args.ids.iter().find(|id| !is_used(id)) {
        bail!("none of these topics has the id {} in {backup}: see --list", printable(id));
    }
    chosen.sort_by(|left, right| left.name.cmp(&right.name));
    chosen.dedup_by(|later, earlier| later.name == earlier.name);
    Ok(chosen)
}

fn has_id(topic: &StoredTopic, typed: &str) -> bool {
    typed.parse().ok() == Some(topic.id)
}

/// Whether the backup has caught the topic in the middle of a restore.
fn is_unfinished(topic: &StoredTopic) -> bool {
    topic.mirror_source.as_ref().is_some_and(|origin| origin.starts_with(BACKUP))
}

fn remarks(topic: &StoredTopic) -> impl Iterator<Item = String> {
    let deleted = topic.deleted_at_ms.map(|ms| format!("deleted {}", ago(ms)));
    deleted.into_iter().chain(is_unfinished(topic).then(|| "unfinished restore".into()))
}

fn as_option(topic: &StoredTopic) -> String {
    let records = human_plural(topic.records, "record");
    let facts = Vec::from_iter([records].into_iter().chain(remarks(topic)));
    format!("--id {} ({})", topic.id, facts.join(", "))
}

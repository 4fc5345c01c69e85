//! The topics in the trash: how `topic list --deleted` shows them, and how `topic undelete` and
//! `topic purge` choose among them.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Result, ensure};
use clap::Args;
use serde_json::json;

use crate::output::{human_age, human_bytes, human_count, or_dash, print, print_json, table};
use hutong_client::cluster::Cluster;
use hutong_client::moment::Moment;
use hutong_client::records::now_ms;
use hutong_client::topic::trash::{brokers, deleted, measure, parse_id, shown_id};
use hutong_protocol::kafka::trash_fields::DeletedTopic;
use hutong_protocol::model::ids::TopicId;
use hutong_protocol::model::text::printable;
use hutong_protocol::model::words::nearest;

#[derive(Debug, Args)]
pub struct TrashChoice {
    /// The names that the topics had
    #[arg(value_name = "NAME", required_unless_present_any = ["id", "all"])]
    names: Vec<String>,
    /// The topic with this id, if the trash has several of one name; may be given again
    #[arg(long, value_name = "ID", value_parser = parse_id)]
    id: Vec<TopicId>,
    /// All topics in the trash
    #[arg(long, conflicts_with_all = ["names", "id"])]
    pub all: bool,
    /// Only topics that were deleted since a time (2026-11-22T08:30Z), or within an age (1h)
    #[arg(long, value_name = "TIME", allow_hyphen_values = true, conflicts_with = "id")]
    since: Option<Moment>,
}

impl TrashChoice {
    /// The chosen topics. The choice of a name that the trash lacks adds to the `failures`.
    pub fn topics(
        &self,
        cluster: &mut Cluster,
        failures: &mut Vec<String>,
    ) -> Result<Vec<DeletedTopic>> {
        let mut topics = deleted(cluster)?;
        topics.retain(|topic| self.since.is_none_or(|Moment(ms)| topic.deleted_at >= ms));
        let of_time = if self.since.is_some() { " of that time" } else { "" };
        ensure!(!self.all || !topics.is_empty(), "the trash has no topic{of_time}");
        for id in &self.id {
            let found = topics.iter().find(|topic| topic.id == *id);
            let name = found.map(|topic| &topic.name);
            ensure!(
                name.is_some_and(|name| self.names.is_empty() || self.names.contains(name)),
                "the trash has no such topic with the id {}: 'hutong topic list --deleted' shows \
                 its topics",
                shown_id(*id)
            );
        }
        for name in self.names.iter().filter(|name| topics.iter().all(|it| it.name != **name)) {
            let near = nearest(name, topics.iter().map(|topic| topic.name.as_str()));
            let question = near.map(|near| format!("; did you mean {near}?")).unwrap_or_default();
            failures.push(format!("the trash has no topic {name}{of_time}{question}"));
        }
        // An id chooses among the topics of its name.
        let by_id = topics.iter().filter(|topic| self.id.contains(&topic.id));
        let decided = Vec::from_iter(by_id.map(|topic| topic.name.clone()));
        topics.retain(|topic| {
            let is_named = self.names.contains(&topic.name) && !decided.contains(&topic.name);
            self.all || is_named || self.id.contains(&topic.id)
        });
        Ok(topics)
    }

    /// Whether the user has given this topic's id.
    pub fn has_id(&self, topic: &DeletedTopic) -> bool {
        self.id.contains(&topic.id)
    }
}

/// Removes the topics that share their name with another one, shows them, and adds a failure. The
/// newest isn't taken, since it may be the empty topic that a producer has created.
pub fn drop_namesakes(
    cluster: &mut Cluster,
    topics: &mut Vec<DeletedTopic>,
    is_decided: impl Fn(&DeletedTopic) -> bool,
    failures: &mut Vec<String>,
) -> Result<()> {
    let mut counts = BTreeMap::<String, usize>::new();
    topics.iter().for_each(|topic| *counts.entry(topic.name.clone()).or_default() += 1);
    let is_open = |topic: &mut DeletedTopic| counts[&topic.name] > 1 && !is_decided(topic);
    let mut open = Vec::from_iter(topics.extract_if(.., is_open));
    if open.is_empty() {
        return Ok(());
    }
    measure_all(cluster, &mut open)?;
    open.sort_by(|left, right| left.name.cmp(&right.name));
    print(&to_text(&open))?;
    let mut names = Vec::from_iter(open.into_iter().map(|topic| topic.name));
    names.dedup();
    let names = names.join(", ");
    failures.push(format!("the trash has several topics named {names}: choose one with --id"));
    Ok(())
}

/// Fails if there are failures, and names the first ones.
pub fn report(failures: &[String]) -> Result<()> {
    const NAMED: usize = 10;
    let more = failures.len().checked_sub(NAMED).filter(|more| *more > 0);
    let more = more.map(|more| format!("; and {more} more")).unwrap_or_default();
    ensure!(failures.is_empty(), "{}{more}", failures[..failures.len().min(NAMED)].join("; "));
    Ok(())
}

/// Runs `hutong topic list --deleted`.
pub fn list(cluster: &mut Cluster, json: bool) -> Result<()> {
    let mut topics = deleted(cluster)?;
    measure_all(cluster, &mut topics)?;
    if !json {
        return print(&if topics.is_empty() {
            "the trash has no topic that you may see\n".into()
        } else {
            to_text(&topics)
        });
    }
    let items = topics.iter().map(|topic| {
        json!({
            "name": topic.name,
            "id": shown_id(topic.id),
            "partitions": topic.partitions,
            "records": if_whole(topic, topic.records),
            "bytes": if_whole(topic, topic.bytes),
            "deleted_at_ms": topic.deleted_at,
            "expires_at_ms": topic.expires_at,
        })
    });
    print_json(&items.collect())
}

fn measure_all(cluster: &mut Cluster, topics: &mut [DeletedTopic]) -> Result<()> {
    brokers(cluster).map(|all| measure(cluster, all, topics))
}

/// A sum over a topic's partitions, if the leaders of all have answered.
fn if_whole(topic: &DeletedTopic, sum: u64) -> Option<u64> {
    (topic.led == topic.partitions).then_some(sum)
}

fn to_text(topics: &[DeletedTopic]) -> String {
    let now = now_ms();
    let age = |ms: i64| human_age(Duration::from_millis(ms.max(0) as u64));
    let rows = topics.iter().map(|topic| {
        [
            printable(&topic.name),
            shown_id(topic.id),
            topic.partitions.to_string(),
            or_dash(if_whole(topic, topic.records).map(human_count)),
            or_dash(if_whole(topic, topic.bytes).map(human_bytes)),
            format!("{} ago", age(now.saturating_sub(topic.deleted_at))),
            match topic.expires_at {
                Some(at) => format!("in {}", age(at.saturating_sub(now))),
                None => "after the hold".to_owned(),
            },
        ]
    });
    table(0, &["TOPIC", "ID", "PARTITIONS", "RECORDS", "SIZE", "DELETED", "PURGE"], rows)
}

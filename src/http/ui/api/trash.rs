//! The topics in the trash, and the change that brings one back.

use anyhow::Context;
use serde_json::{Value, json};

use super::{Form, Problem, Result, Visitor, cut};
use crate::ui::limits::WEB_UI_ROWS_MAX;
use hutong_client::topic::trash::{
    self, Replace, TopicToUndelete, UndeleteOutcome, measure, parse_id, records_of, shown_id, trash,
};

/// The deleted topics that fit the filter, the newest deletion first. A sum is null if the leader
/// of one of the partitions doesn't answer.
pub fn list(visitor: &mut Visitor<'_>, form: &Form) -> Result<Value> {
    let mut topics = trash(&mut visitor.cluster)?.topics;
    let fits = form.filter();
    topics.retain(|topic| fits(&topic.name));
    topics.reverse();
    let omitted = cut(&mut topics, WEB_UI_ROWS_MAX);
    let brokers = visitor.brokers_up();
    measure(&mut visitor.cluster, brokers, &mut topics);
    let rows = topics.iter().map(|topic| {
        let if_whole = |sum: u64| (topic.led == topic.partitions).then_some(sum);
        json!({
            "name": topic.name,
            "id": shown_id(topic.id),
            "records": if_whole(topic.records),
            "bytes": if_whole(topic.bytes),
            "deletedAt": topic.deleted_at,
            "expiresAt": topic.expires_at,
        })
    });
    let mut answer = json!({ "omitted": omitted });
    answer["rows"] = rows.collect();
    Ok(answer)
}

/// Brings the topic with the form's `id` back, under the name in `topic`. It only replaces another
/// topic once the visitor has been told of that one, and then of its readers.
pub fn undelete(visitor: &mut Visitor<'_>, form: &Form) -> Result<Value> {
    let cluster = &mut visitor.cluster;
    let name = form.text("topic");
    let wanted = TopicToUndelete { id: parse_id(form.text("id")).map_err(Problem::Bad)?, name };
    let replace = match [form.text("accepted"), form.text("insisted")] {
        ["", _] => Replace::Never,
        [_, ""] => Replace::IfUnread,
        _ => Replace::Always,
    };
    let mut outcomes = trash::undelete(cluster, &[wanted], replace)?;
    match outcomes.pop().context("the answer names no topic")?? {
        UndeleteOutcome::Back { replaced } => Ok(json!({ "replaced": replaced })),
        UndeleteOutcome::NameInUse(readers) => Err(Problem::Unconfirmed(format!(
            "the new topic {name} {readers}: stop its consumers, since they could skip records of \
             the old one, and begin again"
        ))),
        UndeleteOutcome::NameTaken => {
            let records = records_of(cluster, name).map(|count| format!(", with {count} records"));
            Err(Problem::Unconfirmed(format!(
                "a new topic has the name {name}{}: choose another name, or replace that topic, \
                 which keeps its records and gets a name that ends in .replaced",
                records.unwrap_or_default()
            )))
        }
    }
}

//! The changes that a visitor can make in the web UI. Each is sent as a Kafka request with the
//! visitor's own login, so the brokers check the rights.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use serde_json::{Value, json};

use super::{Form, Handler, Problem, Result, Visitor, table, trash, unknown};
use hutong_client::group::coordinator::Committed;
use hutong_client::group::reset::{Reset, Target};
use hutong_client::losses::{self, losses};
use hutong_client::produce::{Entry, Receipts, SendOptions, Sender};
use hutong_client::records::retry::RetryTimeout;
use hutong_client::settings::Of;
use hutong_client::topic::change::{self, NewTopic};
use hutong_client::transaction::abort;
use hutong_protocol::kafka::trash_fields::Deletion;
use hutong_protocol::model::units;

/// The start of the paths of all changes.
pub const CHANGES: &str = "/api/change/";

/// How long a record is sent again while its leader changes.
const SEND_TIMEOUT: Duration = Duration::from_secs(3);

/// Returns the handler for a change's path, and the form fields that the change's audit log line
/// shows besides the names.
pub fn find(path: &str) -> Result<(Handler, &'static [&'static str])> {
    Ok(match &path[CHANGES.len()..] {
        "create-topic" => (create_topic, &["partitions", "settings"]),
        "alter-topic" => (alter_topic, &["partitions", "settings"]),
        "resend-letters" => (super::jobs::resend, &["letters"]),
        "delete-topic" => (delete_topic, &[]),
        "undelete-topic" => (trash::undelete, &[]),
        "send-record" => (send_record, &["partition"]),
        "reset-offsets" => (reset_offsets, &["to", "at"]),
        "abort-transaction" => (abort_transaction, &[]),
        _ => return Err(unknown()),
    })
}

/// Describes a change for the audit log. The description never contains a record's key, value or
/// headers.
pub fn in_words(path: &str, form: &Form) -> String {
    let Ok((_, details)) = find(path) else { return "an unknown change".into() };
    let given =
        ["topic", "group", "id"].iter().chain(details).filter(|field| !form.text(field).is_empty());
    let words = given.map(|field| format!(", {field} {:.1024}", form.text(field)));
    path[CHANGES.len()..].replace('-', " ") + &words.collect::<String>()
}

/// Returns the name in `field`, if the form repeats it in `confirm`. Every destructive change
/// requires that the visitor types the name again.
fn confirmed<'a>(form: &'a Form, field: &str) -> Result<&'a str> {
    match form.text("confirm") == form.text(field) {
        true => Ok(form.text(field)),
        false => Err(Problem::Bad("type the name to confirm".into())),
    }
}

/// Parses the lines `NAME=VALUE` in a field of the form.
fn pairs<'a>(form: &'a Form, field: &str) -> Result<Vec<(&'a str, &'a str)>> {
    let lines = form.text(field).lines().filter(|line| !line.trim().is_empty());
    let wrong = || Problem::Bad(format!("write the {field} as lines of NAME=VALUE"));
    lines.map(|line| line.split_once('=').ok_or_else(wrong)).collect()
}

/// Parses the form's settings, and converts units such as `7d` into plain numbers. A setting
/// without a value goes back to its default.
fn settings(form: &Form) -> Result<Vec<(&str, Option<String>)>> {
    let all = pairs(form, "settings")?.into_iter().map(|(name, value)| (name.trim(), value.trim()));
    let all = all.map(|(name, value)| {
        let value = (!value.is_empty()).then(|| units::setting(name, value));
        Ok((name, value.transpose().map_err(Problem::Bad)?))
    });
    all.collect()
}

fn create_topic(visitor: &mut Visitor<'_>, form: &Form) -> Result<Value> {
    let settings = settings(form)?;
    let new = NewTopic {
        name: form.text("topic"),
        partitions: form.optional("partitions")?,
        replication_factor: form.optional("replicas")?,
        settings: settings
            .iter()
            .filter_map(|(name, value)| Some((*name, value.as_deref()?)))
            .collect(),
        validate_only: false,
    };
    Ok(change::create(&mut visitor.cluster, &new).map(|_| Value::Null)?)
}

/// Changes a topic's settings or partitions. If that deletes records at once, the visitor is first
/// told how many, and must accept that.
fn alter_topic(visitor: &mut Visitor<'_>, form: &Form) -> Result<Value> {
    let name = confirmed(form, "topic")?;
    let settings = settings(form)?;
    let count = form.optional("partitions")?;
    let changes = Vec::from_iter(settings.iter().map(|(name, value)| (*name, value.as_deref())));
    if form.text("accepted").is_empty() {
        let lost = losses(&mut visitor.cluster, &[(Of::Topic(name), changes.clone())])
            .with_context(|| format!("can't change the settings of topic {name}"))?;
        if !lost.is_empty() {
            let sentences = Vec::from_iter(lost.iter().map(losses::in_words));
            return Err(Problem::Unconfirmed(sentences.join("; ")));
        }
    }
    change::alter(&mut visitor.cluster, name, &changes, count)?;
    Ok(Value::Null)
}

fn delete_topic(visitor: &mut Visitor<'_>, form: &Form) -> Result<Value> {
    let names = [confirmed(form, "topic")?.into()];
    let mut outcomes = change::delete(&mut visitor.cluster, &names, Deletion::Usual)?;
    let (_, outcome) = outcomes.pop().context("the answer names no topic")?;
    outcome?;
    Ok(Value::Null)
}

/// Receives the acknowledgement of a sent record, and writes its partition and offset as JSON.
struct SentRecord<'a> {
    answer: &'a mut Value,
}

impl Receipts for SentRecord<'_> {
    type Origin = ();

    fn describe(&self, _: &()) -> String {
        "the record".into()
    }

    fn acknowledged(&mut self, _: &[()], partition: i32, offset: i64) {
        *self.answer = json!({ "partition": partition, "offset": offset });
    }
}

fn send_record(visitor: &mut Visitor<'_>, form: &Form) -> Result<Value> {
    // The topic must exist, because the producer would otherwise create it.
    visitor.topic(form)?;
    let headers = pairs(form, "headers")?.into_iter();
    let entry = Entry {
        key: Some(form.text("key")).filter(|key| !key.is_empty()).map(Vec::from),
        value: form.text("tombstone").is_empty().then(|| form.text("value").into()),
        headers: headers.map(|(name, value)| (name.into(), Some(value.into()))).collect(),
        partition: form.optional("partition")?,
        ..Entry::default()
    };
    let options = SendOptions { topic: form.text("topic"), needed_partition: None, codec: 0 };
    let retry_timeout = RetryTimeout::new(SEND_TIMEOUT, Arc::default(), |_| ());
    let mut answer = Value::Null;
    let receipts = SentRecord { answer: &mut answer };
    Sender::new(&mut visitor.cluster, options, retry_timeout, receipts)?.send(vec![entry])?;
    Ok(answer)
}

/// The offsets that a `group` would get in one `topic`, or in all that it has read.
pub fn preview_reset(visitor: &mut Visitor<'_>, form: &Form) -> Result<Value> {
    plan_reset(visitor, form).map(|(reset, new)| shown(form, &reset, &new))
}

fn reset_offsets(visitor: &mut Visitor<'_>, form: &Form) -> Result<Value> {
    confirmed(form, "group")?;
    let (reset, new) = plan_reset(visitor, form)?;
    reset.execute(&mut visitor.cluster, &new)?;
    Ok(shown(form, &reset, &new))
}

fn plan_reset<'a>(visitor: &mut Visitor<'_>, form: &'a Form) -> Result<(Reset<'a>, Committed)> {
    let target = match form.text("to") {
        "earliest" => Target::Offset(0),
        "latest" => Target::Offset(i64::MAX),
        "offset" => Target::Offset(form.number("at")?),
        "time" => Target::Time(form.number::<i64>("at")?.max(0)),
        "shift" => Target::Shift(form.number("at")?),
        _ => return Err(Problem::Bad("say where the offsets go".into())),
    };
    let reset = Reset::new(&mut visitor.cluster, form.text("group"), false)?;
    let chosen: BTreeSet<_> = match form.text("topic") {
        "" => reset.old.keys().cloned().collect(),
        _ => {
            let topic = visitor.topic(form)?;
            let name = topic.name.unwrap_or_default();
            topic
                .partitions
                .iter()
                .map(|partition| (name.clone(), partition.partition_index))
                .collect()
        }
    };
    if chosen.is_empty() {
        return Err(Problem::Bad("the group has no offsets: name a topic".into()));
    }
    let new = reset.plan(&mut visitor.cluster, &chosen, &target)?;
    Ok((reset, new))
}

fn shown(form: &Form, reset: &Reset<'_>, new: &Committed) -> Value {
    let rows = new.iter().map(|(key @ (topic, partition), new)| {
        let old = reset.old.get(key);
        json!({ "topic": topic.as_str(), "partition": partition, "old": old, "new": new })
    });
    table(form, rows)
}

fn abort_transaction(visitor: &mut Visitor<'_>, form: &Form) -> Result<Value> {
    Ok(abort::by_id(&mut visitor.cluster, confirmed(form, "id")?).map(|()| Value::Null)?)
}

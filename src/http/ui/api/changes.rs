//! The changes that a visitor can make in the web UI. Each is sent as a Kafka request with the
//! visitor's own login, so the brokers check the rights.
//!
//! A request names exactly what the visitor has confirmed: the offsets of a preview, a topic's id,
//! a transaction's start, or a producer id. So a browser may repeat it after a lost answer.

use std::collections::{BTreeSet, VecDeque};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use anyhow::Context;
use serde_json::{Value, json};

use super::schemas::encode;
use super::{Form, Handler, Problem, Result, Visitor, table, trash, unknown};
use hutong_client::cluster::{Cluster, Key, topic};
use hutong_client::group::consumer_group;
use hutong_client::group::coordinator::Committed;
use hutong_client::group::reset::{Reset, ResetTarget, topic_names};
use hutong_client::losses::{self, losses};
use hutong_client::produce::{OutgoingRecord, Receipts, SendOptions, Sender, new_producer};
use hutong_client::records::retry::RetryTimeout;
use hutong_client::settings::{Of, describe, without_effect};
use hutong_client::topic::change::{self, NewTopic};
use hutong_client::topic::trash::{parse_id, shown_id};
use hutong_client::transaction::abort::{self, Ended};
use hutong_protocol::kafka::record_batch::BatchProducer;
use hutong_protocol::limits::RECORD_BATCH_BYTES_MAX;
use hutong_protocol::model::ids::TopicId;
use hutong_protocol::model::units;
use hutong_protocol::model::words::nearest;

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
        "undelete-topic" => (trash::undelete, &["insisted"]),
        "send-record" => (send_record, &["partition", "keySchema", "valueSchema"]),
        "reset-offsets" => (reset_offsets, &["offsets"]),
        "abort-transaction" => (abort_transaction, &["began"]),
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

/// The answer to a change of settings. It names those that the brokers accept but ignore.
fn with_idle(cluster: &mut Cluster, name: &str, settings: &[(&str, Option<String>)]) -> Value {
    let set = settings.iter().filter(|(_, value)| value.is_some()).map(|(name, _)| *name);
    // The change is made, so a failure of this check must not look like a refusal.
    let idle = without_effect(cluster, Of::Topic(name), set).unwrap_or_default();
    json!({ "withoutEffect": Vec::from_iter(idle.into_iter().map(|(name, _)| name)) })
}

fn create_topic(visitor: &mut Visitor<'_>, form: &Form) -> Result<Value> {
    let settings = settings(form)?;
    let with_values = settings.iter().map(|(name, value)| match value {
        Some(value) => Ok((*name, value.as_str())),
        None => Err(Problem::Bad(format!("the setting {name} has no value: give one, or omit it"))),
    });
    let new = NewTopic {
        name: form.text("topic"),
        partitions: form.optional("partitions")?,
        replication_factor: form.optional("replicas")?,
        settings: with_values.collect::<Result<_>>()?,
        validate_only: false,
    };
    change::create(&mut visitor.cluster, &new)?;
    Ok(with_idle(&mut visitor.cluster, new.name, &settings))
}

/// The id of a `topic`. A form keeps it, and so can't hit a later topic of the same name.
pub fn topic_id(visitor: &mut Visitor<'_>, form: &Form) -> Result<Value> {
    Ok(json!({ "topicId": shown_id(same_topic(visitor, form)?) }))
}

/// The id of the form's topic. Fails if the form has another one in `topicId`.
fn same_topic(visitor: &mut Visitor<'_>, form: &Form) -> Result<TopicId> {
    let id = TopicId(*visitor.topic(form)?.topic_id.as_bytes());
    let meant = form.text("topicId");
    match meant.is_empty() || parse_id(meant) == Ok(id) {
        true => Ok(id),
        false => Err(Problem::Missing(
            "the topic was deleted, and a new one has its name: close this form, and look at it"
                .into(),
        )),
    }
}

/// Changes a topic's settings or partitions. If that deletes records at once, the visitor is first
/// told how many, and must accept that.
fn alter_topic(visitor: &mut Visitor<'_>, form: &Form) -> Result<Value> {
    let name = confirmed(form, "topic")?;
    let settings = settings(form)?;
    let count = form.optional("partitions")?;
    if settings.is_empty() && count.is_none() {
        return Err(Problem::Bad("nothing would change: give a setting or partitions".into()));
    }
    same_topic(visitor, form)?;
    let changes = Vec::from_iter(settings.iter().map(|(name, value)| (*name, value.as_deref())));
    check_removed(&mut visitor.cluster, name, &changes)?;
    if form.text("accepted").is_empty() {
        let lost = losses(&mut visitor.cluster, &[(Of::Topic(name), changes.clone())])
            .with_context(|| format!("can't change the settings of topic {name}"))?;
        if !lost.is_empty() {
            let sentences = Vec::from_iter(lost.iter().map(losses::in_words));
            return Err(Problem::Unconfirmed(sentences.join("; ")));
        }
    }
    change::alter(&mut visitor.cluster, name, &changes, count)?;
    Ok(with_idle(&mut visitor.cluster, name, &settings))
}

/// Fails if a setting that goes back to its default is unknown. Like Kafka, the brokers accept any
/// name there.
fn check_removed(
    cluster: &mut Cluster,
    topic: &str,
    changes: &[(&str, Option<&str>)],
) -> Result<()> {
    if changes.iter().all(|(_, value)| value.is_some()) {
        return Ok(());
    }
    let (_, all) = describe(cluster, &[Of::Topic(topic)])?.pop().context("the answer is empty")?;
    let all = all?;
    let known = || all.iter().map(|setting| setting.name.as_str());
    let mut removed = changes.iter().filter(|(_, value)| value.is_none()).map(|(name, _)| *name);
    let Some(name) = removed.find(|name| known().all(|known| known != *name)) else {
        return Ok(());
    };
    let cure = nearest(name, known()).map(|near| format!("did you mean {near}?"));
    let cure = cure.as_deref().unwrap_or("the tab Settings lists those that it has");
    Err(Problem::Bad(format!("the topic has no setting {name}; {cure}")))
}

fn delete_topic(visitor: &mut Visitor<'_>, form: &Form) -> Result<Value> {
    confirmed(form, "topic")?;
    let id = same_topic(visitor, form)?;
    change::delete_by_id(&mut visitor.cluster, id)?;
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

fn send_timeout() -> RetryTimeout {
    RetryTimeout::new(SEND_TIMEOUT, Arc::default(), |_| ())
}

/// A new idempotent producer. A form keeps it, so the brokers recognize a record that comes twice.
pub fn producer(visitor: &mut Visitor<'_>, _: &Form) -> Result<Value> {
    let timeout = send_timeout();
    let BatchProducer { id, epoch, .. } =
        timeout.retry(|| new_producer(&mut visitor.cluster, &timeout))?;
    // A number in JavaScript has only 53 bits.
    Ok(json!({ "producerId": id.to_string(), "producerEpoch": epoch }))
}

/// The producer that a form has got from [`producer`], unless the visitor may have none.
fn kept_producer(form: &Form) -> Result<Option<BatchProducer>> {
    match form.optional::<i64>("producerId")?.filter(|id| *id >= 0) {
        Some(id) => {
            Ok(Some(BatchProducer { id, epoch: form.number("producerEpoch")?, base_sequence: 0 }))
        }
        None => Ok(None),
    }
}

/// The record that a form describes.
fn entry(form: &Form) -> Result<OutgoingRecord<()>> {
    let headers = pairs(form, "headers")?.into_iter();
    let entry = OutgoingRecord {
        key: Some(form.text("key")).filter(|key| !key.is_empty()).map(Vec::from),
        value: form.text("tombstone").is_empty().then(|| form.text("value").into()),
        headers: headers.map(|(name, value)| (name.into(), Some(value.into()))).collect(),
        partition: form.optional("partition")?,
        ..OutgoingRecord::default()
    };
    let has_empty_value = entry.value.as_ref().is_some_and(Vec::is_empty);
    if has_empty_value && entry.key.is_none() && entry.headers.is_empty() {
        return Err(Problem::Bad("the record is empty: give a key, a value or a header".into()));
    }
    if entry.bytes() > RECORD_BATCH_BYTES_MAX {
        let most = RECORD_BATCH_BYTES_MAX >> 20;
        return Err(Problem::Bad(format!(
            "no topic takes more than {most} MiB: shorten the record"
        )));
    }
    Ok(entry)
}

fn send_record(visitor: &mut Visitor<'_>, form: &Form) -> Result<Value> {
    let mut entry = entry(form)?;
    let producer = kept_producer(form)?;
    // The topic must exist, because the producer would otherwise create it.
    let count = visitor.topic(form)?.partitions.len().max(1) as i32;
    if let Some(partition) = entry.partition.filter(|chosen| !(0..count).contains(chosen)) {
        let last = count - 1;
        return Err(Problem::Bad(format!("there is no partition {partition}: the last is {last}")));
    }
    encode::entry(visitor, form, &mut entry)?;
    // Only the partition that has got a record recognizes its repetition.
    if let (None, None, Some(producer)) = (entry.partition, &entry.key, producer) {
        entry.partition = Some((producer.id % i64::from(count)) as i32);
    }
    let options = SendOptions { topic: form.text("topic"), needed_partition: None, codec: 0 };
    let mut answer = Value::Null;
    let receipts = SentRecord { answer: &mut answer };
    let mut sender = Sender::new(&mut visitor.cluster, options, send_timeout(), receipts)?;
    if let Some(producer) = producer {
        sender = sender.writing_as(producer);
    }
    sender.send(vec![entry])?;
    drop(sender);
    Ok(answer)
}

/// Plans a reset of a `group`, which a `topic` and a `partition` may limit. The answer has a table
/// of old and new offsets, and the number of the group's `members`. The change takes the rest: all
/// new `offsets`, the `topicIds`, and a random name of this `preview`.
pub fn preview_reset(visitor: &mut Visitor<'_>, form: &Form) -> Result<Value> {
    let target = match form.text("to") {
        "earliest" => ResetTarget::Offset(0),
        "latest" => ResetTarget::Offset(i64::MAX),
        "offset" => ResetTarget::Offset(form.number("at")?),
        "time" => ResetTarget::Time(form.number::<i64>("at")?.max(0)),
        "shift" => ResetTarget::Shift(form.number("at")?),
        _ => return Err(Problem::Bad("say where the offsets go".into())),
    };
    let reset = Reset::new(&mut visitor.cluster, form.text("group"), false)?;
    let chosen = chosen_partitions(visitor, form, &reset)?;
    let ids = topic_ids(visitor, &chosen)?;
    let new = reset.plan(&mut visitor.cluster, &chosen, &target)?;
    let rows = new.iter().map(|(key @ (topic, partition), new)| {
        let old = reset.old.get(key);
        json!({ "topic": topic.as_str(), "partition": partition, "old": old, "new": new })
    });
    let group = consumer_group::find(&mut visitor.cluster, form.text("group"))?;
    let mut answer = table(form, rows);
    answer["members"] = group.map_or(0, |group| group.members.len()).into();
    answer["offsets"] = write_offsets(&new).into();
    answer["topicIds"] = ids.into();
    answer["preview"] = fastrand::u128(..).to_string().into();
    Ok(answer)
}

/// The ids that the topics of these partitions have now, as one text.
fn topic_ids(visitor: &mut Visitor<'_>, partitions: &BTreeSet<Key>) -> Result<String> {
    let topics = visitor.topics(Some(&topic_names(partitions.iter())))?;
    let ids = BTreeSet::from_iter(topics.iter().map(|topic| topic.topic_id.to_string()));
    Ok(Vec::from_iter(ids).join(","))
}

fn chosen_partitions(
    visitor: &mut Visitor<'_>,
    form: &Form,
    reset: &Reset<'_>,
) -> Result<BTreeSet<Key>> {
    let mut chosen: BTreeSet<Key> = match form.text("topic") {
        "" => reset.old.keys().cloned().collect(),
        name => {
            let partitions = visitor.topic(form)?.partitions.into_iter();
            partitions.map(|partition| (topic(name), partition.partition_index)).collect()
        }
    };
    if chosen.is_empty() {
        return Err(Problem::Bad("the consumer group has no offsets: name a topic".into()));
    }
    if let Some(wanted) = form.optional::<i32>("partition")? {
        chosen.retain(|(_, partition)| *partition == wanted);
        if chosen.is_empty() {
            return Err(Problem::Bad(format!("there is no partition {wanted}: choose another")));
        }
    }
    Ok(chosen)
}

/// Writes offsets as `orders:0=60,1=25 clicks:0=7`, so that each topic is named once.
fn write_offsets(offsets: &Committed) -> String {
    let all = Vec::from_iter(offsets);
    let topics = all.chunk_by(|((one, _), _), ((other, _), _)| one == other).map(|of_topic| {
        let each = of_topic.iter().map(|((_, partition), offset)| format!("{partition}={offset}"));
        let ((name, _), _) = of_topic[0];
        format!("{}:{}", name.as_str(), Vec::from_iter(each).join(","))
    });
    Vec::from_iter(topics).join(" ")
}

/// Reads what [`write_offsets`] has written.
fn read_offsets(text: &str) -> Option<Committed> {
    let mut offsets = Committed::new();
    for of_topic in text.split(' ') {
        let (name, each) = of_topic.split_once(':')?;
        let name = topic(name);
        for one in each.split(',') {
            let (partition, offset) = one.split_once('=')?;
            offsets.insert((name.clone(), partition.parse().ok()?), offset.parse().ok()?);
        }
    }
    Some(offsets)
}

/// The last previews whose offsets this node has set. A repeated request must not set them again,
/// since consumers may have gone on meanwhile.
static APPLIED: Mutex<VecDeque<u128>> = Mutex::new(VecDeque::new());
const APPLIED_MAX: usize = 1000;

/// Sets the `offsets` of a `preview` once, and no others.
fn reset_offsets(visitor: &mut Visitor<'_>, form: &Form) -> Result<Value> {
    let group = confirmed(form, "group")?;
    let preview = form.optional::<u128>("preview")?;
    let applied = || APPLIED.lock().unwrap_or_else(PoisonError::into_inner);
    if preview.is_some_and(|preview| applied().contains(&preview)) {
        return Ok(Value::Null);
    }
    let new = read_offsets(form.text("offsets"))
        .ok_or_else(|| Problem::Bad("the new offsets are missing: ask for a preview".into()))?;
    let chosen = new.keys().cloned().collect();
    if preview.is_some() && topic_ids(visitor, &chosen)? != form.text("topicIds") {
        let why = "a topic was deleted meanwhile, so nothing is changed: ask for a new preview";
        return Err(Problem::Bad(why.into()));
    }
    let cluster = &mut visitor.cluster;
    let reset = Reset::new(cluster, group, false)?;
    // At an offset that retention has passed since the preview, a consumer may skip to the end.
    let readable = reset.plan(cluster, &chosen, &ResetTarget::Each(new.clone()))?;
    if let Some(((name, partition), offset)) = new.iter().find(|(key, at)| readable[*key] != **at) {
        return Err(Problem::Bad(format!(
            "partition {partition} of topic {} no longer has the offset {offset}, so nothing is \
             changed: ask for a new preview",
            name.as_str()
        )));
    }
    reset.execute(cluster, &new)?;
    let mut applied = applied();
    applied.extend(preview);
    if applied.len() > APPLIED_MAX {
        applied.pop_front();
    }
    Ok(Value::Null)
}

/// Aborts the transaction of an `id` that has begun at the time `began`.
fn abort_transaction(visitor: &mut Visitor<'_>, form: &Form) -> Result<Value> {
    match abort::by_id(&mut visitor.cluster, confirmed(form, "id")?, Some(form.number("began")?)) {
        Ok(()) => Ok(Value::Null),
        Err(error) if error.is::<Ended>() => Err(Problem::Missing(
            "this transaction has ended meanwhile, so no other one is aborted: close this form, \
             and see what is open now"
                .into(),
        )),
        Err(error) => Err(error.into()),
    }
}

//! What happens to the jobs of a share group, its settings, and its dead letters.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use anyhow::Context;
use serde_json::{Value, json};

use super::schemas::of_topic::subjects;
use super::seen::LazyRecord;
use super::{Form, Problem, Result, Visitor};
use crate::ui::limits::{WEB_UI_PREVIEW_BYTES, WEB_UI_WORK_TIME};
use hutong_client::cluster::topic;
use hutong_client::group::reset::topic_names;
use hutong_client::queue::describe::{Queues, queues_and_letters};
use hutong_client::queue::job_words::{next_try, state_name};
use hutong_client::queue::jobs::{JobChoice, jobs};
use hutong_client::queue::letters::{Page, unsent};
use hutong_client::queue::resend::{LetterPosition, Resender, Which};
use hutong_client::records::leaders::Leaders;
use hutong_client::records::retry::RetryTimeout;
use hutong_client::settings::{self, Of, describe};
use hutong_protocol::kafka::job_fields::LetterTopics;
use hutong_protocol::model::letters::TOPICS;

/// How many jobs or letters one answer lists.
const ROWS_MAX: usize = 50;
/// How long one request sends letters back, and how long it waits for a leader.
const RESEND_TIME: Duration = Duration::from_secs(8);
/// How many of the letters that can't be sent back an answer tells of.
const PROBLEMS_MAX: usize = 10;

/// The share groups whose letters this node is sending back.
static SENDING: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());

/// The queues of the form's `group`, and where its dead letters are.
fn described(visitor: &mut Visitor<'_>, form: &Form) -> Result<(Queues, LetterTopics)> {
    let (queues, letters) = queues_and_letters(&mut visitor.cluster, form.text("group"))?;
    Ok((queues, letters.context("the share group's coordinator lists no jobs: upgrade its node")?))
}

/// The first unfinished jobs of a `group`. With a `topic` and a `partition`, they are that
/// partition's in their order, from the offset `from` on.
pub fn list(visitor: &mut Visitor<'_>, form: &Form) -> Result<Value> {
    let (mut queues, _) = described(visitor, form)?;
    if let Some(partition) = form.optional("partition")? {
        let only = (topic(form.text("topic")), partition);
        queues.retain(|key, _| *key == only);
    }
    let topics = visitor.topics(Some(&topic_names(queues.keys())))?;
    let group = form.text("group");
    let until = Instant::now() + WEB_UI_WORK_TIME;
    let choice = JobChoice { group, from: form.optional("from")?, count: ROWS_MAX, until };
    let subjects = subjects(visitor, &topic_names(queues.keys()))?;
    let decoder = visitor.schemas.decoder(subjects);
    let jobs = jobs(&mut visitor.cluster, choice, &queues, &topics, |record| {
        LazyRecord::new(record, &decoder).shown(WEB_UI_PREVIEW_BYTES)
    })?;
    let rows = jobs.first.iter().map(|job| {
        json!({
            "topic": job.key.0.as_str(),
            "partition": job.key.1,
            "offset": job.job_range.offsets.start,
            "state": state_name(&job.job_range),
            "deliveries": job.job_range.deliveries,
            "deliveriesMax": job.deliveries_max,
            "nextTry": next_try(&job.job_range),
            "words": job.words,
            "record": job.record,
        })
    });
    Ok(json!({
        "rows": rows.collect::<Value>(),
        "hasMore": jobs.has_more,
        "isPaused": jobs.is_paused,
        "obstacles": jobs.obstacles,
        "silent": jobs.silent,
    }))
}

/// The settings that apply to the queues of a `group`.
pub fn settings(visitor: &mut Visitor<'_>, form: &Form) -> Result<Value> {
    let (_, letters) = described(visitor, form)?;
    if !letters.has_settings {
        let empty = "to see the settings, you need the right DESCRIBE_CONFIGS on the share group";
        return Ok(json!({ "rows": [], "empty": empty }));
    }
    let mut told = describe(&mut visitor.cluster, &[Of::Group(form.text("group"))])?;
    let all = told.pop().context("the answer names no group")?.1?;
    // The list of letters names their topics, as far as the visitor may know of them.
    let own = all.iter().filter(|setting| {
        let name = setting.name.as_str();
        name != TOPICS
            && ["share.", "hutong.", "errors."].iter().any(|prefix| name.starts_with(prefix))
    });
    let rows = own.map(|setting| {
        let value = settings::with_unit(setting).unwrap_or_else(|| settings::value(setting));
        json!({ "name": setting.name.as_str(), "value": value, "isSet": settings::is_set(setting) })
    });
    Ok(json!({ "rows": rows.collect::<Value>() }))
}

/// The dead letters of a `group` that weren't sent back, from the offset `from` of a `topic` and
/// `partition` on. Each of the `topics` says where its letters end now.
pub fn letters(visitor: &mut Visitor<'_>, form: &Form) -> Result<Value> {
    let (queues, told) = described(visitor, form)?;
    let names = Vec::from_iter(told.topics.iter().map(|topic| topic.name.clone()));
    let topics = visitor.topics(Some(&names))?;
    // A letter has the key and the value of its job.
    let sources = topic_names(queues.keys());
    let subjects = subjects(visitor, if sources.is_empty() { &names } else { &sources })?;
    let from = match form.optional("partition")? {
        Some(partition) => Some(((topic(form.text("topic")), partition), form.number("from")?)),
        None => None,
    };
    let group = form.text("group");
    let page = Page { group, from, count: ROWS_MAX, until: Instant::now() + WEB_UI_WORK_TIME };
    let decoder = visitor.schemas.decoder(subjects);
    let unsent = unsent(&mut visitor.cluster, &page, &told, &topics, |record| {
        LazyRecord::new(record, &decoder).shown(WEB_UI_PREVIEW_BYTES)
    })?;
    let rows = unsent.first.iter().map(|letter| {
        json!({
            "topic": letter.key.0.as_str(),
            "partition": letter.key.1,
            "offset": letter.offset,
            "died": letter.died,
            "words": letter.words,
            "record": letter.record,
        })
    });
    let topics = unsent
        .topics
        .iter()
        .map(|topic| json!({ "name": topic.name, "id": topic.id.to_string(), "ends": topic.ends }));
    let next = unsent.next.as_ref().map(|((topic, partition), offset)| {
        json!({ "topic": topic.as_str(), "partition": partition, "from": offset })
    });
    Ok(json!({
        "count": unsent.count.letters,
        "isBound": unsent.count.is_bound,
        "hidesSome": unsent.hides_some,
        "topics": topics.collect::<Value>(),
        "rows": rows.collect::<Value>(),
        "next": next,
    }))
}

/// A topic with dead letters, as the visitor has seen it.
#[derive(serde::Deserialize)]
struct Confirmed {
    name: String,
    id: String,
    /// The letters before these offsets are meant, by partition.
    #[serde(default)]
    ends: BTreeMap<i32, i64>,
    /// The partition and the offset of the only letter that is meant.
    only: Option<(i32, i64)>,
}

/// Keeps a repeated request from sending the letters that the first one is still sending.
struct Turn<'a>(&'a str);

impl<'a> Turn<'a> {
    fn take(group: &'a str) -> Result<Turn<'a>> {
        match SENDING.lock().unwrap_or_else(PoisonError::into_inner).insert(group.to_owned()) {
            true => Ok(Turn(group)),
            false => Err(Problem::Unavailable(
                "letters of this share group are being sent back: try again in a moment".into(),
            )),
        }
    }
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        SENDING.lock().unwrap_or_else(PoisonError::into_inner).remove(self.0);
    }
}

/// Sends the `letters` of a `group` back that the visitor has confirmed. Those that were sent
/// before are left out, so the request can be repeated.
pub fn resend(visitor: &mut Visitor<'_>, form: &Form) -> Result<Value> {
    let confirmed: Vec<Confirmed> = serde_json::from_str(form.text("letters"))
        .map_err(|_| Problem::Bad("the request names no letters: reload the page".into()))?;
    for Confirmed { name, id, .. } in &confirmed {
        let now = Leaders::find(&mut visitor.cluster, name, false)?.and_then(|found| found.id);
        if now.is_none_or(|now| now.to_string() != *id) {
            let why = format!("topic {name} was deleted meanwhile: look at the letters again");
            return Err(Problem::Bad(why));
        }
    }
    let group = form.text("group");
    let _turn = Turn::take(group)?;
    let mut problems = Vec::new();
    let complain = &mut |line: &str| {
        if problems.len() < PROBLEMS_MAX {
            problems.push(line.to_owned());
        }
    };
    let retry_timeout = RetryTimeout::new(RESEND_TIME, Arc::default(), |_| ());
    let mut resender = Resender::new(&mut visitor.cluster, group, retry_timeout, complain);
    resender.until = Some(Instant::now() + RESEND_TIME);
    let ended = confirmed.iter().try_for_each(|Confirmed { name, ends, only, .. }| {
        resender.advice = format!("hutong group resend-dead with --letters {name} ");
        let one = only.map(|(partition, offset)| LetterPosition { partition, offset });
        resender.resend_from(name, one.map_or(Which::Before(ends), Which::One))
    });
    let outcome = resender.outcome;
    match outcome.sent {
        0 => ended?,
        sent => ended.with_context(|| format!("stopped with {sent} of the letters sent back"))?,
    }
    Ok(json!({
        "sent": outcome.sent,
        "failed": outcome.passed_over + outcome.gone,
        "isCutShort": outcome.is_cut_short,
        "problems": problems,
    }))
}

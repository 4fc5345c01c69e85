//! The queues of a share group, as `hutong group describe` shows them.

use std::time::Duration;

use kafka_protocol::messages::TopicName;
use serde_json::{Value, json};

use crate::cli::output::{Column, columns, human_age, or_dash};
use hutong_client::queue::describe::{Queue, Queues};
use hutong_protocol::kafka::share_offsets::QueueState;
use hutong_protocol::model::text::printable;

/// A table, or nothing if there are no queues.
pub fn to_text(queues: &Queues) -> String {
    let all: &[Column<(&(TopicName, i32), &Queue)>] = &[
        ("TOPIC", |(key, _)| printable(&key.0)),
        ("PARTITION", |(key, _)| key.1.to_string()),
        ("START", |(_, it)| or_dash(it.start)),
        ("LAG", |(_, it)| or_dash(it.state.map(|state| state.lag))),
        ("READY", |(_, it)| or_dash(it.state.map(|state| state.ready))),
        ("LOCKED", |(_, it)| or_dash(it.state.map(|state| state.locked))),
        ("WAITING", |(_, it)| or_dash(it.state.map(|state| state.waiting))),
        ("DYING", |(_, it)| or_dash(it.state.map(|state| state.dying))),
        ("DEAD", |(_, it)| or_dash(it.state.map(|state| state.dead))),
        ("OLDEST", |(_, it)| {
            let age_ms = it.state.map(|state| state.age_ms).filter(|ms| *ms > 0);
            or_dash(age_ms.map(|ms| human_age(Duration::from_millis(ms as u64))))
        }),
    ];
    if queues.is_empty() {
        return String::new();
    }
    let mut text = columns(2, &Vec::from_iter(queues), all);
    for ((topic, partition), queue) in queues {
        for trouble in queue.state.into_iter().flat_map(troubles) {
            text += &format!("  Partition {partition} of {} {trouble}.\n", printable(topic));
        }
    }
    text
}

fn troubles(state: QueueState) -> impl Iterator<Item = String> {
    let QueueState { lost, stalled, key_backlog, key_offset, .. } = state;
    let all = [
        (lost, format!("has lost {lost} unfinished records: see hutong.retention.queues")),
        (stalled, "is stalled and takes no new records: the broker's log names the bound".into()),
        (key_backlog, format!("has {key_backlog} records with the key of offset {key_offset}")),
    ];
    all.into_iter().filter(|(count, _)| *count > 0).map(|(_, words)| words)
}

/// An object for each queue.
pub fn to_json(queues: &Queues) -> impl Iterator<Item = Value> {
    queues.iter().map(|((topic, partition), Queue { start, state })| {
        json!({
            "topic": topic.as_str(),
            "partition": partition,
            "start": start,
            "lag": state.map(|it| it.lag),
            "ready": state.map(|it| it.ready),
            "locked": state.map(|it| it.locked),
            "waiting": state.map(|it| it.waiting),
            "dying": state.map(|it| it.dying),
            "dead": state.map(|it| it.dead),
            "oldest_age_ms": state.map(|it| it.age_ms),
            "due_wait_ms": state.map(|it| it.wait_ms),
            "lost": state.map(|it| it.lost),
            "stalled": state.map(|it| it.stalled > 0),
            "key_backlog": state.map(|it| it.key_backlog),
            "key_offset": state.filter(|it| it.key_backlog > 0).map(|it| it.key_offset),
        })
    })
}

//! The queues of a share group, as `hutong group describe` shows them.

use std::time::Duration;

use kafka_protocol::messages::TopicName;
use serde_json::{Value, json};

use crate::output::{Column, columns, human_age, or_dash};
use hutong_client::queue::describe::{DescribedQueue, Queues};
use hutong_protocol::kafka::share_offsets::QueueState;
use hutong_protocol::model::text::printable;

/// A table with a row for each partition of a share group, followed by its problems. It is empty if
/// the group has no queues.
pub fn to_text(queues: &Queues) -> String {
    let all: &[Column<(&(TopicName, i32), &DescribedQueue)>] = &[
        ("TOPIC", |((topic, _), _)| printable(topic)),
        ("PARTITION", |((_, partition), _)| partition.to_string()),
        ("START", |(_, queue)| or_dash(queue.start)),
        ("LAG", |(_, queue)| or_dash(queue.state.map(|state| state.lag))),
        ("READY", |(_, queue)| or_dash(queue.state.map(|state| state.ready))),
        ("LOCKED", |(_, queue)| or_dash(queue.state.map(|state| state.locked))),
        ("WAITING", |(_, queue)| or_dash(queue.state.map(|state| state.waiting))),
        ("DYING", |(_, queue)| or_dash(queue.state.map(|state| state.dying))),
        ("DEAD", |(_, queue)| or_dash(queue.state.map(|state| state.dead))),
        ("OLDEST", |(_, queue)| {
            let age_ms = queue.state.map(|state| state.age_ms).filter(|ms| *ms > 0);
            or_dash(age_ms.map(|ms| human_age(Duration::from_millis(ms as u64))))
        }),
    ];
    if queues.is_empty() {
        return String::new();
    }
    let mut text = columns(2, &Vec::from_iter(queues), all);
    for ((topic, partition), queue) in queues {
        for problem in queue.state.into_iter().flat_map(problems) {
            text += &format!("  Partition {partition} of {} {problem}.\n", printable(topic));
        }
    }
    text
}

fn problems(state: QueueState) -> impl Iterator<Item = String> {
    let QueueState { lost, stalled, key_backlog, key_offset, held, .. } = state;
    let all = [
        (lost, format!("has lost {lost} unfinished records: see hutong.retention.queues")),
        (held, format!("keeps {held} records beyond their retention until they are finished")),
        (stalled, "is stalled and takes no new records: the broker's log names the bound".into()),
        (key_backlog, format!("has {key_backlog} records with the key of offset {key_offset}")),
    ];
    all.into_iter().filter(|(count, _)| *count > 0).map(|(_, words)| words)
}

/// A JSON object for each partition of a share group.
pub fn to_json(queues: &Queues) -> impl Iterator<Item = Value> {
    queues.iter().map(|((topic, partition), DescribedQueue { start, state, .. })| {
        json!({
            "topic": topic.as_str(),
            "partition": partition,
            "start": start,
            "lag": state.map(|state| state.lag),
            "ready": state.map(|state| state.ready),
            "locked": state.map(|state| state.locked),
            "waiting": state.map(|state| state.waiting),
            "dying": state.map(|state| state.dying),
            "dead": state.map(|state| state.dead),
            "oldest_age_ms": state.map(|state| state.age_ms),
            "due_wait_ms": state.map(|state| state.wait_ms),
            "lost": state.map(|state| state.lost),
            "held": state.map(|state| state.held),
            "stalled": state.map(|state| state.stalled > 0),
            "key_backlog": state.map(|state| state.key_backlog),
            "key_offset": state.filter(|state| state.key_backlog > 0).map(|state| state.key_offset),
        })
    })
}

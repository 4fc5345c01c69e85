//! Reads many whole records at once, for the web UI's *Download*.

use std::time::Instant;

use serde_json::{Value, json};

use super::records::{ALL, read, topic_of};
use super::seen::opened;
use super::{Form, Problem, Result, Visitor};
use crate::ui::limits::{WEB_UI_FETCH_BYTES_MAX, WEB_UI_RECORDS_MAX, WEB_UI_WORK_TIME};

/// Records that are at most this many offsets apart are read in one go.
const GAP_MAX: i64 = 100;

/// Returns the records at the ascending `offsets` of a `partition`, in their order. A record that
/// is gone is null, and one that can't be handed out has a `problem`. The list ends early if the
/// time is up, if it has become large, or if the partition's leader fails.
pub fn records(visitor: &mut Visitor<'_>, form: &Form) -> Result<Value> {
    let offsets = serde_json::from_str::<Vec<i64>>(form.text("offsets")).ok();
    let offsets = offsets
        .filter(|all| {
            all.len() <= WEB_UI_RECORDS_MAX && all.is_sorted_by(|left, right| left < right)
        })
        .ok_or_else(|| {
            Problem::Bad(format!("a step takes up to {WEB_UI_RECORDS_MAX} ascending offsets"))
        })?;
    let partition = form.number("partition")?;
    let topic = topic_of(visitor, form)?;
    let until = Instant::now() + WEB_UI_WORK_TIME;
    let mut told = Vec::new();
    let mut room = WEB_UI_FETCH_BYTES_MAX as usize;
    let skip_to = |told: &mut Vec<Value>, offset: i64| {
        told.resize(offsets.partition_point(|wanted| *wanted < offset), Value::Null);
    };
    for near in offsets.chunk_by(|left, right| right.saturating_sub(*left) <= GAP_MAX) {
        let range = near[0]..near[near.len() - 1].saturating_add(1);
        let end = range.end;
        let next = read(&mut visitor.cluster, &topic, partition, range, ALL, until, |record| {
            skip_to(&mut told, record.offset);
            if offsets.get(told.len()) == Some(&record.offset) {
                let whole = opened(record, None, true)
                    .unwrap_or_else(|problem| json!({ "problem": problem.told().1 }));
                room = room.saturating_sub(whole.to_string().len());
                told.push(whole);
            }
            room > 0
        });
        let next = match next {
            Ok(next) => next,
            Err(problem) if told.is_empty() => return Err(problem),
            Err(_) => break,
        };
        skip_to(&mut told, next);
        if next < end || room == 0 || Instant::now() >= until {
            break;
        }
    }
    Ok(told.into())
}

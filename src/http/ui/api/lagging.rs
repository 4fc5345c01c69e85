//! The data from which the web UI detects a stalled consumer. The browser itself measures how long
//! the offsets stay unchanged.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Instant;

use serde_json::{Value, json};

use super::groups::GroupsAndTopics;
use super::records::{AS_CONSUMER, read};
use super::{Form, Result, Visitor};
use crate::ui::limits::{WEB_UI_LAGGING_MAX, WEB_UI_WORK_TIME};
use hutong_client::cluster::Key;
use hutong_client::group::standing::lag;
use hutong_client::rights;
use hutong_client::topic::metadata::name;
use hutong_client::topic::offsets::{Ends, held_back};
use hutong_client::transaction::partitions::holders;
use hutong_protocol::security::acl::Operation;

/// A partition in which a consumer group has lag, or no committed offset.
struct Lagging<'a> {
    group: &'a str,
    key: &'a Key,
    committed: Option<i64>,
    /// `None` if the group has no committed offset.
    lag: Option<i64>,
    ends: Ends,
}

/// Lists the running consumer groups, with the partitions in which they have lag or no commit. In
/// each row, `open` is the offset at which the oldest open transaction begins.
pub fn list(visitor: &mut Visitor<'_>, _: &Form) -> Result<Value> {
    let GroupsAndTopics { groups, topics, ends, .. } =
        GroupsAndTopics::ask(visitor, |group| group.group_state.as_str() != "Empty")?;
    let mut lagging = Vec::new();
    for group in &groups {
        // A consumer group keeps its offsets in topics that it has stopped reading, so only
        // assigned partitions count. During a rebalance none is assigned, and then all count.
        let is_read = |key| group.assigned.is_empty() || group.assigned.contains(key);
        for (key, committed) in group.places.iter().filter(|(key, _)| is_read(*key)) {
            let Some(Ok(ends)) = ends.get(key) else { continue };
            let lag = committed.map(|committed| lag(*ends, Some(committed)));
            if lag != Some(0) {
                lagging.push(Lagging {
                    group: &group.id,
                    key,
                    committed: *committed,
                    lag,
                    ends: *ends,
                });
            }
        }
    }
    lagging.sort_by_key(|partition| Reverse(partition.lag));
    lagging.truncate(WEB_UI_LAGGING_MAX);
    let open = if lagging.is_empty() {
        [].into()
    } else {
        held_back(&mut visitor.cluster, &topics, &ends)
    };
    let mut rows = BTreeMap::<_, Vec<_>>::new();
    for Lagging { group, key, committed, lag, ends } in lagging {
        let (topic, partition) = key;
        rows.entry(group).or_default().push(json!({
            "topic": topic.as_str(),
            "partition": partition,
            "committed": committed,
            "lag": lag,
            "end": ends.records_end,
            "open": open.get(key),
        }));
    }
    Ok(rows.into_iter().map(|(name, all)| json!({ "name": name, "partitions": all })).collect())
}

/// Checks whether a consumer would get any record of a `partition` between the offsets `from` and
/// `to`. Lag alone doesn't show that, because it also counts aborted and delayed records. `isDue`
/// is null if the visitor may not read the topic. If the consumer waits for the transaction at the
/// offset `open`, `holder` is its transactional id, if known.
pub fn due(visitor: &mut Visitor<'_>, form: &Form) -> Result<Value> {
    let topic = visitor.topic(form)?;
    let partition = form.number("partition")?;
    let cluster = &mut visitor.cluster;
    let range = form.number("from")?..form.number("to")?;
    // The right is checked first, because each denied fetch would write a line to the audit log.
    let allowed = rights::on_topics(cluster, &[name(&topic)], Operation::Read)?;
    if allowed.iter().any(|(_, right)| right.is_err()) {
        return Ok(json!({ "isDue": null, "next": range.start }));
    }
    let until = Instant::now() + WEB_UI_WORK_TIME;
    let mut first = None;
    let next = read(cluster, &topic, partition, range, AS_CONSUMER, until, |record| {
        first = Some(record.offset);
        false
    })?;
    let is_held = first.is_none() && form.optional("open")?.is_some_and(|open: i64| next >= open);
    let key = is_held.then(|| (topic.name.unwrap_or_default(), partition));
    let holder = holders(cluster, key.iter()).into_values().next();
    Ok(json!({ "isDue": first.is_some(), "next": first.unwrap_or(next), "holder": holder }))
}

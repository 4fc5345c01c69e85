//! The facts from which a browser sees that a consumer stands still. The browser counts the time.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Instant;

use serde_json::{Value, json};

use super::groups::Survey;
use super::records::{AS_CONSUMER, read};
use super::{Form, Result, Visitor};
use crate::page::limits::{PAGE_LAGGING_MAX, PAGE_WORK_TIME};
use hutong_client::group::standing::lag;
use hutong_client::rights;
use hutong_client::topic::metadata::name;
use hutong_client::topic::offsets::held_back;
use hutong_client::transaction::partitions::holders;
use hutong_protocol::security::acl::Operation;

/// The consumer groups that run, with the partitions in which they have lag or no commit. `open` is
/// where the oldest open transaction begins.
pub fn list(visitor: &mut Visitor<'_>, _: &Form) -> Result<Value> {
    let Survey { groups, topics, ends, .. } =
        Survey::ask(visitor, |it| it.group_state.as_str() != "Empty")?;
    let mut places = Vec::new();
    for group in &groups {
        // A group keeps the offsets of topics that it has left. In a rebalance, none is assigned.
        let is_read = |key| group.assigned.is_empty() || group.assigned.contains(key);
        for (key, committed) in group.places.iter().filter(|(key, _)| is_read(*key)) {
            let Some(Ok(ends)) = ends.get(key) else { continue };
            let lag = committed.map(|committed| lag(*ends, committed));
            places.extend((lag != Some(0)).then_some((lag, &group.id, key, committed, ends)));
        }
    }
    places.sort_by_key(|(lag, ..)| Reverse(*lag));
    places.truncate(PAGE_LAGGING_MAX);
    let open =
        if places.is_empty() { [].into() } else { held_back(&mut visitor.cluster, &topics, &ends) };
    let mut rows = BTreeMap::<_, Vec<_>>::new();
    for (lag, group, key, committed, ends) in places {
        rows.entry(group).or_default().push(json!({
            "topic": key.0.as_str(),
            "partition": key.1,
            "committed": committed,
            "lag": lag,
            "end": ends.records_end,
            "open": open.get(key),
        }));
    }
    Ok(rows.into_iter().map(|(name, all)| json!({ "name": name, "partitions": all })).collect())
}

/// Whether a consumer would get a record of a `partition` between `from` and `to`. Lag doesn't
/// tell: it also counts aborted and delayed records. `isDue` is null if the visitor may not look.
/// If the consumer waits for the transaction at `open`, `holder` has its id, if that is known.
pub fn due(visitor: &mut Visitor<'_>, form: &Form) -> Result<Value> {
    let (topic, partition) = (visitor.topic(form)?, form.number("partition")?);
    let (cluster, range) = (&mut visitor.cluster, form.number("from")?..form.number("to")?);
    // A denied fetch would be a line in the audit log.
    let allowed = rights::on_topics(cluster, &[name(&topic)], Operation::Read)?;
    if allowed.iter().any(|(_, it)| it.is_err()) {
        return Ok(json!({ "isDue": null, "next": range.start }));
    }
    let (until, mut first) = (Instant::now() + PAGE_WORK_TIME, None);
    let next = read(cluster, &topic, partition, range, AS_CONSUMER, until, |record| {
        first = Some(record.offset);
        false
    })?;
    let is_held = first.is_none() && form.optional("open")?.is_some_and(|open: i64| next >= open);
    let key = is_held.then(|| (topic.name.unwrap_or_default(), partition));
    let holder = holders(cluster, key.iter()).into_values().next();
    Ok(json!({ "isDue": first.is_some(), "next": first.unwrap_or(next), "holder": holder }))
}

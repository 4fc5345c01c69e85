//! The moves of partitions, by the nodes that they leave and go to.

use std::time::Duration;

use serde_json::{Value, json};

use super::{Form, Result, Visitor};
use crate::ui::limits::WEB_UI_BROKER_TIMEOUT;
use hutong_client::topic::moves;
use hutong_protocol::kafka::move_fields::Listing;

/// The moves of one `topic`. A visitor without the right DESCRIBE on the cluster is told of none.
pub fn of_topic(visitor: &mut Visitor<'_>, form: &Form) -> Result<Value> {
    let rows = match visitor.may_describe_cluster() {
        true => rows(visitor, |topic| topic == form.text("topic"), WEB_UI_BROKER_TIMEOUT)?,
        false => Vec::new(),
    };
    Ok(json!({ "rows": rows }))
}

/// Lists the partitions of the wanted topics that are moving, or whose move was cancelled. In each
/// list of nodes, the planned leader comes first. A leader has `timeout` to tell how far it is.
pub fn rows(
    visitor: &mut Visitor<'_>,
    is_wanted: impl Fn(&str) -> bool,
    timeout: Duration,
) -> Result<Vec<Value>> {
    let mut all = moves::list_at_seed(&mut visitor.cluster, Listing::WithCancelled)?;
    all.retain(|(topic, _), _| is_wanted(topic));
    visitor.cluster.hurried(timeout, |cluster| moves::add_progress(cluster, &mut all))?;
    let holders = visitor.facts.surroundings()?.holders;
    let nodes = |group: Option<u64>| {
        Some(Vec::from_iter(holders.get(group? as usize)?.iter().map(|node| node.0)))
    };
    let rows = all.iter().map(|(partition, listed)| {
        let [from, to, ..] = moves::numbers(listed);
        let mut row = moves::to_json((partition, listed));
        row["from_nodes"] = json!(nodes(from));
        row["to_nodes"] = json!(nodes(to));
        row
    });
    Ok(rows.collect())
}

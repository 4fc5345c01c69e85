//! The clients of the cluster, with the topics that they write and read.

use std::cmp::Reverse;

use serde_json::{Value, json};

use super::{Form, Problem, Result, Visitor, cut};
use crate::ui::limits::WEB_UI_ROWS_MAX;
use hutong_client::clients::{Unlisted, clients, library};
use hutong_protocol::kafka::client_fields::{ClientIdentity, DescribedClient, TopicUse};

/// How many topics the list shows that a client writes, and how many that it reads.
const TOPICS_NAMED: usize = 3;

/// Lists the clients that fit the filter, the busiest first. The form may name a `topic` and a
/// `user`. With `producers`, only those count that have written to a topic that isn't deleted.
pub fn list(visitor: &mut Visitor<'_>, form: &Form) -> Result<Value> {
    let named = |field| Some(form.text(field)).filter(|name| !name.is_empty());
    if named("topic").is_some() && named("producers").is_some() {
        visitor.topic(form)?;
    }
    let found = clients(&mut visitor.cluster, named("topic"), named("user"));
    let found = found.map_err(|error| match error.downcast_ref() {
        Some(Unlisted::Denied) => Problem::Forbidden(error.to_string()),
        _ => error.into(),
    })?;
    let problem = found.problem();
    let mut all = found.all;
    let fits = form.filter();
    if named("producers").is_some() {
        all.iter_mut().for_each(|client| client.writes.retain(|used| !used.is_deleted));
        all.retain(|client| !client.writes.is_empty() || client.has_more_topics);
    }
    all.retain(|client| {
        let ClientIdentity { client_id, user, address, .. } = &client.identity;
        let topics = client.writes.iter().chain(&client.reads).map(|used| &used.topic);
        let library = library(&client.identity);
        [client_id, user, address, &library].into_iter().chain(topics).any(|text| fits(text))
    });
    // Only the magnitude of a rate counts, or the rows would change their places at each refresh.
    let magnitude =
        |client: &DescribedClient| rate(&client.writes).max(rate(&client.reads)).checked_ilog10();
    all.sort_by_cached_key(|client| Reverse(magnitude(client)));
    let mut answer = json!({ "omitted": cut(&mut all, WEB_UI_ROWS_MAX), "problem": problem });
    answer["rows"] = all.into_iter().map(|client| row(client, &fits)).collect();
    Ok(answer)
}

fn rate(uses: &[TopicUse]) -> u64 {
    uses.iter().fold(0, |sum, used| sum.saturating_add(used.bytes_per_second))
}

fn row(client: DescribedClient, fits: &impl Fn(&str) -> bool) -> Value {
    let DescribedClient { identity, connections, writes, reads, has_more_topics } = client;
    let mut row = json!({
        "client": identity.client_id,
        "user": identity.user,
        "address": identity.address,
        "library": library(&identity),
        "connections": connections,
        "hasMoreTopics": has_more_topics,
        "writeRate": rate(&writes),
        "readRate": rate(&reads),
    });
    for (field, more, mut uses) in [("writes", "moreWrites", writes), ("reads", "moreReads", reads)]
    {
        // The browser applies the filter again, so it must get the topics that fit.
        uses.sort_by_cached_key(|used| (!fits(&used.topic), Reverse(used.bytes_per_second)));
        row[more] = cut(&mut uses, TOPICS_NAMED).into();
        let of_topic = |used: &TopicUse| {
            json!({
                "topic": used.topic,
                "deleted": used.is_deleted,
                "rate": used.bytes_per_second,
                "bytes": used.bytes,
                "idleMs": used.idle_ms,
            })
        };
        row[field] = uses.iter().map(of_topic).collect();
    }
    row
}

//! The answer to `/ready`.

use crate::http::Response;
use hutong_core::shard::report::readiness::Readiness;

/// How many replicas that aren't ready are named in the answer to `/ready`. The others are only
/// counted.
const NAMED_MAX: usize = 8;

/// Says whether all shards serve and accept records, and whether all of the node's replicas count
/// toward their majorities. A shard that hasn't answered is `None`.
pub(super) fn answer(shards: &[Option<Readiness>]) -> Response {
    let there = || shards.iter().flatten();
    let serving = there().filter(|shard| shard.serving).count();
    let full: usize = there().map(|shard| shard.groups_full).sum();
    let mut uncounted: Vec<_> = there().flat_map(|shard| &shard.uncounted).collect();
    uncounted.sort_by_key(|(group, _)| *group);
    let mut text = format!("{serving} of {} shards serve\n", shards.len());
    if full > 0 {
        text.push_str(&format!(
            "the disk is full: records for {full} Raft groups are refused until there is room. \
             Delete a topic, lower retention.bytes or retention.ms, or give the disk more space\n"
        ));
    }
    for (group, why) in uncounted.iter().take(NAMED_MAX) {
        text.push_str(&format!("the replica of Raft group {group} {why}\n"));
    }
    if uncounted.len() > NAMED_MAX {
        text.push_str(&format!("{} replicas don't count in all\n", uncounted.len()));
    }
    match serving == shards.len() && full == 0 && uncounted.is_empty() {
        true => Response::ok("text/plain", text),
        false => Response::error(503, text),
    }
}

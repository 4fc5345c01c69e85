//! Remembers which limits are nearly reached, and decides when the log says so.

use std::time::Duration;

use crate::shard::boundary::limit_use::{FilledLimit, LimitUse, NEAR_PERCENT};
use crate::shard::boundary::log_limiter::LogLimiter;
use crate::shard::boundary::output::{LogLevel, Output};
use hutong_protocol::model::ids::{NodeId, RaftGroupId};
use hutong_protocol::model::time::Time;

/// A warning ends below this share of its limit, so that it doesn't come and go at every check.
const CLEAR_PERCENT: u64 = NEAR_PERCENT - 5;
/// How often the log repeats the warnings that last.
const REMINDER_PAUSE: Duration = Duration::from_secs(3600);
/// The most warnings that a shard tells a client or another node.
const TOLD_MAX: usize = 16;

/// A shard's warnings about limits.
#[derive(Clone, Debug, Default)]
pub(crate) struct LimitWarnings {
    /// The use of the limits that the node keeps outside of its shards, as it has last told it.
    pub of_node: Vec<LimitUse>,
    /// The limits that were near at the last check, the fullest first.
    near: Vec<LimitUse>,
    reminders: LogLimiter,
}

impl LimitWarnings {
    /// Takes the present use of all limits. Returns a line for each that has become near or full.
    pub fn check(&mut self, mut uses: Vec<LimitUse>, now: Time) -> Vec<Output> {
        let before = std::mem::take(&mut self.near);
        let earlier = |used: &LimitUse| {
            before.iter().find(|known| (known.limit, known.group) == (used.limit, used.group))
        };
        uses.retain(|used| match used.percent() {
            NEAR_PERCENT.. => true,
            CLEAR_PERCENT.. => earlier(used).is_some(),
            _ => false,
        });
        uses.sort_by_key(|used| std::cmp::Reverse(used.percent()));
        let reminds = !uses.is_empty() && self.reminders.allows(now, REMINDER_PAUSE);
        let is_news = |used: &&LimitUse| {
            reminds || earlier(used).is_none_or(|was| was.percent() < 100 && used.percent() >= 100)
        };
        let line = |used: &LimitUse| Output::Log { level: LogLevel::Warn, line: used.to_string() };
        let lines = uses.iter().filter(is_news).map(line).collect();
        self.near = uses;
        lines
    }

    /// The warnings of this `node` for `hutong cluster status` and the web UI. Those of a Raft
    /// group only come from its leader. The others may be the same on all nodes.
    pub fn told(&self, node: NodeId, leads: impl Fn(RaftGroupId) -> bool) -> Vec<String> {
        let sentence = |used: &LimitUse| match used.limit {
            FilledLimit::Connections | FilledLimit::ShareSessions => {
                format!("at a shard of node {node}, {used}")
            }
            _ => used.to_string(),
        };
        let own = self.near.iter().filter(|used| used.group.is_none_or(&leads));
        own.map(sentence).take(TOLD_MAX).collect()
    }
}

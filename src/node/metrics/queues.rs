//! Adds up the queues that the shards of this node lead, for each share group and topic.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::{Instant, SystemTime};

use super::collect::Page;
use super::lag::{AnsweringShard, PERIOD, TIMEOUT};
use super::{ask, families};
use crate::mail::ShardQuestion;
use hutong_core::shard::report::queues::{QueueSum, QueuesFrom};
use hutong_protocol::limits::METRICS_TOPICS_MAX;
use hutong_protocol::model::time::Wallclock;

/// The last result of asking the shards about their queues, and when it was made.
#[derive(Debug, Default)]
pub(super) struct Queues {
    /// The queues that hold records back, and then those with the most lag, by share group and
    /// topic.
    longest: Vec<((String, String), QueueSum)>,
    omitted: usize,
    at: Option<Instant>,
}

impl Queues {
    /// Asks the shards again, unless they were asked a moment ago.
    pub(super) fn refresh(&mut self, shards: &[AnsweringShard<'_>]) {
        if self.at.is_none_or(|at| at.elapsed() >= PERIOD) {
            // If one shard doesn't answer, no queue is reported, since the queues would seem
            // shorter than they are.
            let mut longest = Vec::from_iter(sums(shards).unwrap_or_default());
            let omitted = longest.len().saturating_sub(METRICS_TOPICS_MAX);
            longest.sort_by_key(|(_, sum)| Reverse((sum.state.held, sum.state.lag)));
            longest.truncate(METRICS_TOPICS_MAX);
            *self = Queues { longest, omitted, at: Some(Instant::now()) };
        }
    }

    /// Adds the samples to a page.
    pub(super) fn report(&self, page: &mut Page) {
        for ((group, topic), QueueSum { state, fates }) in &self.longest {
            let counts = [state.ready, state.locked, state.waiting, state.dying];
            for (name, count) in ["ready", "locked", "waiting", "dying"].into_iter().zip(counts) {
                page.number(families::QUEUE_RECORDS, [group, topic, name], count as u64);
            }
            page.number(families::QUEUE_AGE, [group, topic], state.age_ms as f64 / 1e3);
            page.number(families::QUEUE_WAIT, [group, topic], state.wait_ms as f64 / 1e3);
            page.number(families::QUEUE_STALLED, [group, topic], state.stalled as u64);
            page.number(families::QUEUE_HELD, [group, topic], state.held as u64);
            page.number(families::QUEUE_KEY_BACKLOG, [group, topic], state.key_backlog as u64);
            for (fate, count) in fates {
                page.number(families::QUEUE_FATES, [group, topic, fate], *count);
            }
        }
        page.number(families::QUEUES_OMITTED, [], self.omitted);
    }
}

/// Adds up the queues of all shards by share group and topic. `None` if a shard doesn't answer.
fn sums(shards: &[AnsweringShard<'_>]) -> Option<BTreeMap<(String, String), QueueSum>> {
    let by = Instant::now() + TIMEOUT;
    let wallclock = Wallclock(SystemTime::UNIX_EPOCH.elapsed().ok()?.as_millis() as i64);
    let mut all = BTreeMap::<_, QueueSum>::new();
    for &shard in shards {
        let mut from = Some(QueuesFrom::START);
        while let Some(place) = from {
            let answer = ask(shard?, |reply| ShardQuestion::Queues(place, wallclock, reply))?;
            let part = answer.recv_deadline(by).ok()?;
            for (names, sum) in part.sums {
                all.entry(names).or_default().add(&sum.state, sum.fates);
            }
            from = part.next;
        }
    }
    Some(all)
}

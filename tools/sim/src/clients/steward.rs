//! Changes the retention and the `cleanup.policy` of topics, back and forth.

use crate::base::{Lie, MS, Random, SECOND};
use crate::clients::behaviour::{Behaviour, Link, Next};
use crate::clients::requests::change_policy;
use crate::kafka::{Policy, Reply};
use crate::world::World;

/// How long the client waits for a response, in nanoseconds.
const RESPONSE_TIMEOUT: u64 = 2 * SECOND;
/// The mean time between two changes of one topic. It is long, because a node that wrongly keeps
/// old settings needs a while to delete anything.
const CHANGE_EVERY: u64 = 15 * SECOND;

/// The client that changes the retention and compaction settings of topics.
#[derive(Debug, Default)]
pub struct Steward {
    task: Option<Task>,
    /// Whether a node has confirmed the client's last request.
    is_confirmed: bool,
    sent_at: u64,
    rests_until: u64,
}

/// The change of one topic's policy that the client is making.
#[derive(Debug)]
struct Task {
    name: String,
    /// Whether the topic's new policy shall delete records.
    deletes: bool,
}

/// Chooses a random policy that deletes records.
fn deleting(has_keys: bool, random: &mut Random) -> Policy {
    let by_age = random.chance(if has_keys { 20 } else { 70 });
    Policy {
        retention_ms: by_age.then(|| random.pick(&[1000, 5000, 20_000, 3_600_000])),
        retention_bytes: (!by_age && !has_keys).then(|| random.between(1000, 100_000)),
        compacts: has_keys,
    }
}

impl Steward {
    fn choose(&mut self, world: &mut World) {
        let topics = world.topics.by_name.values();
        let topics = Vec::from_iter(topics.filter(|topic| topic.is_usable()));
        if topics.is_empty() || world.now < self.rests_until {
            return;
        }
        let topic = world.random.pick(&topics);
        let deletes = topic.policies.last() == Policy::default();
        self.task = Some(Task { name: topic.name.clone(), deletes });
        self.is_confirmed = false;
        self.rests_until = world.now + world.random.below(2 * CHANGE_EVERY / topics.len() as u64);
    }
}

impl Behaviour for Steward {
    /// An unanswered request for a policy that deletes records might be applied at any later time,
    /// so the checkers must then allow deletions for good. So each change first asks to keep all
    /// records, until a node confirms that.
    fn step(&mut self, world: &mut World, link: &mut Link) -> Next {
        if !world.is_loaded() {
            return Ok(None);
        }
        let again = Ok(Some(100 * MS));
        if link.waits_until(world, self.sent_at + RESPONSE_TIMEOUT) {
            return again;
        }
        let Some(Task { name, deletes }) = self.task.take() else {
            self.choose(world);
            return again;
        };
        let topic = world.topics.named(&name);
        if topic.doomed || self.is_confirmed && !deletes {
            return again;
        }
        let has_keys = topic.keyed.is_some();
        let mut policy = Policy::default();
        if self.is_confirmed {
            policy = deleting(has_keys, &mut world.random);
        } else {
            link.hang_up(world);
            self.task = Some(Task { name: name.clone(), deletes });
        }
        if let Some(id) = link.roam(world, 0) {
            let bug = if has_keys { Lie::KeepsCompacting } else { Lie::KeepsOldRetention };
            let is_ignored = world.lie == bug && !self.is_confirmed;
            change_policy(world, id, &name, policy, is_ignored);
            self.sent_at = world.now;
        }
        again
    }

    fn told(&mut self, _: &mut World, reply: Reply) {
        self.is_confirmed = matches!(reply, Reply::Told { code } if code.is_none());
    }
}

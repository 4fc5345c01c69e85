//! Finds the topics of a group's subscriptions, and notices when they change.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::member::Subscription;
use super::pattern::{Pattern, WORK_MAX};
use super::state::ModernState;
use hutong_protocol::limits::CONSUMER_GROUP_REGEXES_MAX;
use hutong_protocol::model::ids::TopicId;
use hutong_protocol::model::time::Time;

/// The existing topics, as far as groups need them. The owner of the catalog implements this.
pub trait Topics {
    /// A number that changes with every change of topics, partitions or settings.
    fn version(&self) -> u64;
    /// How many partitions all topics have together.
    fn partitions(&self) -> usize;
    /// The id of a topic and how many partitions it has.
    fn topic(&self, name: &str) -> Option<(TopicId, i32)>;
    /// The name of a topic.
    fn name(&self, id: &TopicId) -> Option<String>;
    /// Calls `see` with every topic's name, in any order.
    fn each_name(&self, see: &mut dyn FnMut(&str));
    /// Whether `each_name` can be used now. With ACLs, expressions only match the topics that a
    /// member may see, as in Kafka. So they can only be matched while a member's request is
    /// handled.
    fn can_list(&self) -> bool {
        true
    }
}

/// How often a group's regular expressions are matched again after the catalog has changed, as in
/// Kafka. Each time, all topics are compared. A new expression is matched at once.
const REGEX_REFRESH: Duration = Duration::from_secs(10);

/// The topics that all subscriptions resolved to when they were last looked up. This isn't part of
/// the group's replicated state. It follows from that state and the catalog, so a new leader can
/// compute it again.
#[derive(Clone, Debug, Default)]
pub(super) struct Resolution {
    /// The version of the catalog in which plain names were last looked up.
    seen: Option<u64>,
    /// The version of the catalog against which the expressions were last matched.
    regexes_seen: Option<u64>,
    regexes_at: Time,
    regexes: BTreeMap<String, Matches>,
}

/// The topics of one regular expression.
#[derive(Clone, Debug, Default)]
struct Matches {
    names: BTreeSet<String>,
    /// The names that are yet to be compared. A costly expression takes several heartbeats for
    /// them, so that it doesn't hold up its shard.
    unchecked: Vec<String>,
}

impl Matches {
    /// Compares all topics with the expression until that has cost `work_max`. Returns the work.
    fn begin(&mut self, regex: &str, topics: &dyn Topics, work_max: usize) -> usize {
        // An expression that doesn't compile was accepted by another version of Hutong. It matches
        // nothing.
        let Ok(mut pattern) = Pattern::compile(regex) else { return 0 };
        let earlier = std::mem::take(&mut self.names);
        topics.each_name(&mut |name| {
            let is_known = earlier.contains(name);
            if !is_known && pattern.work() >= work_max {
                self.unchecked.push(name.to_owned());
            } else if is_known || pattern.matches(name) {
                self.names.insert(name.to_owned());
            }
        });
        pattern.work()
    }

    /// Compares more of the unchecked names, until that has cost `work_max`. Returns the work.
    fn go_on(&mut self, regex: &str, work_max: usize) -> usize {
        let mut pattern = Pattern::compile(regex).expect("it has compiled before");
        while pattern.work() < work_max
            && let Some(name) = self.unchecked.pop()
        {
            self.names.extend(pattern.matches(&name).then_some(name));
        }
        pattern.work()
    }
}

impl Resolution {
    /// Whether the catalog has changed since the last call of [`Resolution::refresh`], so that a
    /// new call is worthwhile.
    pub(super) fn is_stale(&self, now: Time, topics: &dyn Topics) -> bool {
        let version = Some(topics.version());
        self.seen != version
            || self.has_unchecked()
            || (self.regexes_seen != version && self.may_match_again(now))
    }

    fn may_match_again(&self, now: Time) -> bool {
        !self.regexes.is_empty() && !self.has_unchecked() && now >= self.regexes_at + REGEX_REFRESH
    }

    fn has_unchecked(&self) -> bool {
        self.regexes.values().any(|matches| !matches.unchecked.is_empty())
    }

    /// Looks up the topics in the catalog again. Forgets expressions that no member uses, matches
    /// new ones, and matches all of them again if it is time. Returns the hash of all topics that
    /// the group subscribes to.
    pub(super) fn refresh(&mut self, state: &ModernState, now: Time, topics: &dyn Topics) -> u64 {
        let version = Some(topics.version());
        if !topics.can_list() {
            self.seen = None;
            return self.hash(state, topics);
        }
        let all_again = self.regexes_seen != version && self.may_match_again(now);
        let mut regexes = BTreeMap::new();
        let mut work = 0;
        for regex in state.subscriptions().filter_map(|subscription| subscription.regex.as_ref()) {
            if regexes.contains_key(regex) {
                continue;
            }
            // Each expression gets a minimum budget, so that a costly one doesn't starve the
            // others.
            let work_max = WORK_MAX.saturating_sub(work).max(WORK_MAX / CONSUMER_GROUP_REGEXES_MAX);
            let known = self.regexes.remove(regex);
            let begins = all_again || known.is_none();
            let mut matches = known.unwrap_or_default();
            if begins {
                work += matches.begin(regex, topics, work_max);
            } else if !matches.unchecked.is_empty() {
                work += matches.go_on(regex, work_max);
            }
            regexes.insert(regex.clone(), matches);
        }
        if all_again || self.regexes_seen.is_none() || regexes.is_empty() {
            (self.regexes_seen, self.regexes_at) = (version, now);
        }
        self.regexes = regexes;
        self.seen = version;
        self.hash(state, topics)
    }

    /// The existing topics of a subscription, with the number of partitions of each.
    pub(super) fn topics_of(
        &self,
        subscription: &Subscription,
        topics: &dyn Topics,
    ) -> BTreeMap<TopicId, i32> {
        let found = self.names_of(subscription).filter_map(|name| topics.topic(name));
        found.map(|(id, partitions)| (id, partitions.max(0))).collect()
    }

    fn names_of<'a>(&'a self, subscription: &'a Subscription) -> impl Iterator<Item = &'a String> {
        let regex = subscription.regex.as_ref().and_then(|regex| self.regexes.get(regex));
        subscription.names.iter().chain(regex.into_iter().flat_map(|matches| &matches.names))
    }

    /// An FNV-1a hash of the topics' names, ids and partitions, in the order of names. 0 if there
    /// is no topic.
    fn hash(&self, state: &ModernState, topics: &dyn Topics) -> u64 {
        let names: BTreeSet<&String> =
            state.subscriptions().flat_map(|subscription| self.names_of(subscription)).collect();
        let mut hash = 0xcbf2_9ce4_8422_2325u64;
        let mut any = false;
        for name in names {
            let Some((id, partitions)) = topics.topic(name) else { continue };
            any = true;
            let length = (name.len() as u32).to_le_bytes();
            let count = partitions.to_le_bytes();
            for byte in length.iter().chain(name.as_bytes()).chain(&id.0).chain(&count) {
                hash = (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3);
            }
        }
        if any { hash } else { 0 }
    }
}

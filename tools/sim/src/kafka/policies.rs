//! The *policies* of a topic: the retention and compaction settings that clients have sent for it,
//! and when each may have been in force.
//!
//! A policy may be in force from the moment at which it is sent. It has ended for sure once it was
//! confirmed, and a change that was sent after that is confirmed, too. A change without an answer
//! may still arrive at any time, so it never ends.

/// The settings by which a topic deletes records. The default keeps all.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Policy {
    pub retention_ms: Option<i64>,
    pub retention_bytes: Option<u64>,
    pub compacts: bool,
}

impl Policy {
    /// Whether the policy deletes records by age or by size, which moves a partition's log start.
    pub fn has_retention(self) -> bool {
        self.retention_ms.is_some() || self.retention_bytes.is_some()
    }

    /// The value of `cleanup.policy` for this policy.
    pub fn cleanup(self) -> &'static str {
        match (self.compacts, self.has_retention()) {
            (false, _) => "delete",
            (true, false) => "compact",
            (true, true) => "compact,delete",
        }
    }

    /// The settings that replace any other policy by this one.
    pub fn settings(self) -> [(&'static str, String); 3] {
        [
            ("cleanup.policy", self.cleanup().into()),
            ("retention.ms", self.retention_ms.unwrap_or(-1).to_string()),
            ("retention.bytes", self.retention_bytes.map_or(-1, |bytes| bytes as i64).to_string()),
        ]
    }
}

/// All policies that were sent for a topic, oldest first.
#[derive(Clone, Debug, Default)]
pub struct Policies(Vec<Sent>);

#[derive(Clone, Copy, Debug)]
struct Sent {
    policy: Policy,
    confirmed_at: Option<u64>,
    ended_at: Option<u64>,
}

impl Policies {
    /// The policy of a new topic. No change can come before it.
    pub fn new(policy: Policy) -> Policies {
        Policies(vec![Sent { policy, confirmed_at: Some(0), ended_at: None }])
    }

    /// Records that a client sends a new policy. Returns the number by which it is confirmed later.
    pub fn send(&mut self, policy: Policy) -> usize {
        self.0.push(Sent { policy, confirmed_at: None, ended_at: None });
        self.0.len() - 1
    }

    /// Records that the policy with this number was confirmed. That ends each policy that had been
    /// confirmed before this one was sent.
    pub fn confirm(&mut self, number: usize, sent_at: u64, now: u64) {
        for earlier in &mut self.0[..number] {
            if earlier.confirmed_at.is_some_and(|at| at <= sent_at) {
                earlier.ended_at.get_or_insert(now);
            }
        }
        self.0[number].confirmed_at = Some(now);
    }

    /// The policies that may have been in force at some time from `since` to `now`, each with the
    /// last such time.
    pub fn between(&self, since: u64, now: u64) -> impl Iterator<Item = (Policy, u64)> {
        let all = self.0.iter().map(move |sent| (sent.policy, sent.ended_at.unwrap_or(now)));
        all.filter(move |(_, until)| *until >= since)
    }

    /// The policy that was sent last.
    pub fn last(&self) -> Policy {
        self.0.last().map(|sent| sent.policy).unwrap_or_default()
    }

    /// Whether a client has ever asked to compact the topic.
    pub fn may_compact(&self) -> bool {
        self.0.iter().any(|sent| sent.policy.compacts)
    }

    /// The age from which records must go, whichever policy is in force.
    pub fn longest_ms(&self) -> Option<i64> {
        let mut open = self.0.iter().filter(|sent| sent.ended_at.is_none());
        open.try_fold(0, |longest, sent| Some(sent.policy.retention_ms?.max(longest)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_confirmed_policy_ends() {
        let [first, unanswered, last] =
            [1, 2, 3].map(|ms| Policy { retention_ms: Some(ms), ..Policy::default() });
        let mut policies = Policies::new(first);
        policies.send(unanswered);
        let number = policies.send(last);
        policies.confirm(number, 20, 30);
        assert_eq!(policies.between(30, 50).next(), Some((first, 30)));
        assert_eq!(Vec::from_iter(policies.between(31, 50)), [(unanswered, 50), (last, 50)]);
    }
}

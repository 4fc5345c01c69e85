//! Decides which of the source's ACLs a mirror may add to the target.
//!
//! A mirror of some topics allows nothing on others. So it *narrows* an ACL that allows something
//! on a prefix or on all topics: each topic that the mirror copies gets a literal ACL in its place.

use std::collections::{BTreeMap, BTreeSet};

use super::survey::{Topic, TopicTraits};
use hutong_protocol::security::acl::{Acl, Operation, Pattern, Permission, ResourceKind, WILDCARD};

/// The rights on the cluster that give no access to a topic. The others let a user create topics,
/// change their defaults, change ACLs, or read all records.
const WITHOUT_TOPICS: [Operation; 3] =
    [Operation::Describe, Operation::DescribeConfigs, Operation::IdempotentWrite];

/// The topics on which a mirror may allow something.
#[derive(Clone, Copy)]
pub struct Reach<'a> {
    /// Whether the mirror's options choose a topic.
    pub has: &'a dyn Fn(TopicTraits<'_>) -> bool,
    /// Whether they choose every name that begins with this prefix, also those of later topics.
    pub has_prefix: &'a dyn Fn(&str) -> bool,
}

impl Reach<'_> {
    /// Whether the mirror may add this ACL as it is. It may add every denial. `topics` must be
    /// sorted by name.
    pub(super) fn admits(&self, acl: &Acl, topics: &[Topic]) -> bool {
        if acl.permission == Permission::Deny || (self.has_prefix)("") {
            return true;
        }
        match (acl.kind, acl.pattern) {
            (ResourceKind::Topic, Pattern::Prefixed) => (self.has_prefix)(&acl.name),
            (ResourceKind::Topic, _) => {
                let future = TopicTraits { name: &acl.name, jobs: None };
                acl.name != WILDCARD
                    && (self.has)(topics_of(acl, topics).next().map_or(future, Topic::named))
            }
            (ResourceKind::Cluster, _) => WITHOUT_TOPICS.contains(&acl.operation),
            _ => true,
        }
    }
}

/// Returns the topics that an ACL applies to. `topics` must be sorted by name.
pub fn topics_of<'a>(acl: &'a Acl, topics: &'a [Topic]) -> impl Iterator<Item = &'a Topic> {
    // The wildcard sorts before all names, and the names with a prefix follow it at once.
    let from = topics.partition_point(|topic| *topic.name.as_str() < *acl.name);
    topics[from..].iter().take_while(|topic| acl.is_on(ResourceKind::Topic, &topic.name))
}

/// Returns an ACL that does on one topic what `acl` does on many.
pub(super) fn narrowed(acl: &Acl, topic: &Topic) -> Acl {
    Acl { pattern: Pattern::Literal, name: topic.name.to_string(), ..acl.clone() }
}

/// The ACLs that allow something on a prefix or on all topics, by their principals.
pub(super) struct Wide<'a>(BTreeMap<&'a str, Vec<&'a Acl>>);

impl<'a> Wide<'a> {
    pub(super) fn among(all: &'a BTreeSet<Acl>) -> Wide<'a> {
        let mut found = BTreeMap::<_, Vec<_>>::new();
        for acl in all.iter().filter(|acl| allows_on_topics(acl) && !names_one(acl)) {
            found.entry(acl.principal.as_str()).or_default().push(acl);
        }
        Wide(found)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &'a Acl> {
        self.0.values().flatten().copied()
    }

    /// Whether an ACL is one of these, narrowed to a topic.
    pub(super) fn covers(&self, acl: &Acl) -> bool {
        let mut own = self.0.get(acl.principal.as_str()).into_iter().flatten();
        allows_on_topics(acl)
            && names_one(acl)
            && own.any(|wide| {
                (&wide.host, wide.operation) == (&acl.host, acl.operation)
                    && wide.is_on(acl.kind, &acl.name)
            })
    }
}

fn allows_on_topics(acl: &Acl) -> bool {
    acl.kind == ResourceKind::Topic && acl.permission == Permission::Allow
}

fn names_one(acl: &Acl) -> bool {
    acl.pattern == Pattern::Literal && acl.name != WILDCARD
}

//! A member: its subscription, its partitions, and how close it is to its target.

use std::rc::Rc;

use super::partitions::PartitionSet;

/// The epoch that a member sends to join.
pub(crate) const JOIN_EPOCH: i32 = 0;
/// The epoch that a member sends to leave for good.
pub(crate) const LEAVE_EPOCH: i32 = -1;
/// The epoch that a static member sends to leave for a while.
pub(crate) const LEAVE_STATIC_EPOCH: i32 = -2;

/// The topics that a member subscribes to, by names and by a regular expression. Equal
/// subscriptions in a group are stored once.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Subscription {
    /// Topic names, sorted and without duplicates. The topics need not exist.
    pub names: Vec<String>,
    /// A regular expression in RE2's syntax, which must match a whole name. Never empty.
    pub regex: Option<String>,
}

impl Subscription {
    /// Names may be in any order. An empty expression counts as none.
    pub fn new<'a>(names: impl IntoIterator<Item = &'a str>, regex: Option<&str>) -> Self {
        let mut names: Vec<_> = names.into_iter().map(str::to_owned).collect();
        names.sort_unstable();
        names.dedup();
        let regex = regex.filter(|regex| !regex.is_empty()).map(str::to_owned);
        Subscription { names, regex }
    }

    /// Roughly how much memory it takes.
    pub fn bytes(&self) -> usize {
        let names = self.names.iter().map(|name| name.len() + size_of::<String>());
        names.sum::<usize>() + self.regex.as_ref().map_or(0, String::len)
    }
}

/// The additional data of a member that uses the classic protocol in a group of the new one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClassicMember {
    /// The member's session timeout, which classic members choose themselves.
    pub session_timeout_ms: i32,
    /// The assignors that a classic consumer supports, with their metadata, in case its consumer
    /// group becomes a classic one again. The first one is the preferred one.
    pub protocols: Vec<(String, Vec<u8>)>,
}

/// The facts that a consumer has stated about itself, such as its rack and its subscription.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Profile {
    /// `group.instance.id` of a static member.
    pub instance_id: Option<Rc<str>>,
    /// `client.rack`.
    pub rack_id: Option<Rc<str>>,
    /// The client's name for itself.
    pub client_id: Rc<str>,
    /// The address it connects from.
    pub client_host: Rc<str>,
    /// The topics that it wants to read.
    pub subscription: Rc<Subscription>,
    /// The assignor that it asks for.
    pub server_assignor: Option<Rc<str>>,
    /// How long the consumer may take to release partitions in a rebalance.
    pub rebalance_timeout_ms: i32,
    /// Set if the member uses the classic protocol.
    pub classic: Option<ClassicMember>,
}

impl Profile {
    /// Roughly how much memory a member with this id takes, without its subscription and
    /// partitions.
    pub(crate) fn own_bytes(&self, id: &str) -> usize {
        let texts = [&self.instance_id, &self.rack_id, &self.server_assignor].into_iter().flatten();
        let texts: usize = texts.chain([&self.client_id, &self.client_host]).map(|t| t.len()).sum();
        let protocols = self.classic.iter().flat_map(|classic| &classic.protocols);
        let protocols = protocols
            .map(|protocol| size_of::<(String, Vec<u8>)>() + protocol.0.len() + protocol.1.len());
        size_of::<ModernMember>() + id.len() + texts + protocols.sum::<usize>()
    }
}

/// How close a member is to its target.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum MemberState {
    /// The consumer has all the partitions of its target assignment, as of its member epoch.
    #[default]
    Stable,
    /// The consumer must release partitions before it gets its target assignment.
    UnrevokedPartitions,
    /// The consumer waits for partitions that other consumers haven't released yet.
    UnreleasedPartitions,
}

/// A member's partitions and epoch.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Current {
    /// The last epoch that the member was told, or `LEAVE_STATIC_EPOCH` while a static member is
    /// away.
    pub epoch: i32,
    /// The epoch before it, in case the answer with the new one was lost.
    pub previous_epoch: i32,
    /// How close the consumer is to its target assignment.
    pub state: MemberState,
    /// The partitions that it may read.
    pub assigned: PartitionSet,
    /// The partitions that it was told to release but hasn't released yet. Nobody else gets them.
    pub pending: PartitionSet,
}

impl Current {
    /// Whether the member has reached that epoch.
    pub(crate) fn is_reconciled_to(&self, epoch: i32) -> bool {
        self.state == MemberState::Stable && self.epoch == epoch
    }

    /// All partitions that the member holds, including those it must release.
    pub fn held(&self) -> impl Iterator<Item = &super::partitions::TopicPartition> {
        self.assigned.iter().chain(self.pending.iter())
    }

    /// The epoch and the previous epoch after a change to `epoch`.
    pub(crate) fn at_epoch(&self, epoch: i32) -> (i32, i32) {
        if epoch == self.epoch { (epoch, self.previous_epoch) } else { (epoch, self.epoch) }
    }
}

/// A member of a group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ModernMember {
    /// The facts that the consumer has stated about itself, such as its rack and its subscription.
    pub profile: Profile,
    /// The consumer's partitions and its member epoch.
    pub current: Current,
}

impl ModernMember {
    /// Whether the consumer speaks the classic protocol.
    pub(crate) fn is_classic(&self) -> bool {
        self.profile.classic.is_some()
    }
}

//! The members of share groups. They are only in their coordinator's memory, and join again when
//! there is a new coordinator. Their locks don't depend on the coordinator.
//!
//! Assignments are computed at each heartbeat, because it costs nothing to give a partition to
//! another member. Normally each member gets all partitions, so that no record waits while a member
//! is idle. But a fetch costs time for each of its partitions. So if a large topic has many
//! members, they form t teams: the i-th member to join gets each partition p with p mod t = i mod
//! t.

use std::collections::BTreeMap;

use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::limits::{
    SHARE_ASSIGNED_MAX, SHARE_GROUP_MEMBERS_MAX, SHARE_MEMBER_TOPICS_MAX,
};
use hutong_protocol::model::ids::TopicId;
use hutong_protocol::model::time::Time;

/// The members are checked for expired sessions at most this often.
const EXPIRY_INTERVAL_MS: u32 = 500;

/// A member's partitions of one topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Portion {
    pub topic: TopicId,
    first: usize,
    step: usize,
    /// How many partitions the topic has.
    count: usize,
}

impl Portion {
    /// The numbers of the member's partitions, in ascending order.
    pub fn partitions(&self) -> Vec<i32> {
        (self.first..self.count).step_by(self.step).map(|partition| partition as i32).collect()
    }
}

/// A member of a share group.
#[derive(Debug, Default)]
pub struct ShareMember {
    pub epoch: i32,
    pub rack: Option<String>,
    pub client_id: String,
    pub host: String,
    /// The topics that the member subscribes to, sorted and without repetitions.
    pub topics: Vec<String>,
    /// The assignment that the member was last sent.
    pub assignment: Vec<Portion>,
    /// The member's previous epoch, which it still uses if it has missed a response.
    previous_epoch: i32,
    /// The member's place in the order of joining.
    number: u64,
    until: Time,
}

/// A share group that has members.
#[derive(Debug, Default)]
pub struct Group {
    /// The share group's epoch, which rises whenever a member's assignment changes.
    pub epoch: i32,
    pub members: BTreeMap<String, ShareMember>,
    /// For each topic, the numbers of the members that read it, in ascending order.
    readers: BTreeMap<String, Vec<u64>>,
}

/// A member's heartbeat, other than one that leaves.
#[derive(Debug)]
pub struct Heartbeat<'a> {
    pub group: &'a str,
    pub member: &'a str,
    /// The member's epoch, or 0 if it joins.
    pub epoch: i32,
    /// The member's topics, unless they are unchanged.
    pub topics: Option<Vec<String>>,
    /// When the member's session ends without another heartbeat.
    pub until: Time,
}

/// The moment at which a coordinator began.
#[derive(Clone, Copy, Debug, Default)]
pub struct CoordinatorStart {
    pub time: Time,
    pub catalog_version: u64,
}

/// The members of all share groups of one coordinator.
#[derive(Debug)]
pub struct Members {
    /// When the coordinator began. A share group that is older may have members that the
    /// coordinator hasn't heard of yet.
    pub since: CoordinatorStart,
    groups: BTreeMap<String, Group>,
    joined: u64,
    /// The number of members, and of the topics that they name.
    size: usize,
    next_expiry: Time,
}

impl Members {
    pub(crate) fn new(since: CoordinatorStart) -> Members {
        Members { since, groups: BTreeMap::new(), joined: 0, size: 0, next_expiry: Time::NEVER }
    }

    /// A share group, if it has members.
    pub fn group(&self, id: &str) -> Option<&Group> {
        self.groups.get(id)
    }

    /// The ids of the share groups that have members.
    pub(crate) fn ids(&self) -> impl Iterator<Item = &str> {
        self.groups.keys().map(String::as_str)
    }

    /// The number of members, and of the topics that they name.
    pub(crate) fn size(&self) -> usize {
        self.size
    }

    /// Takes a heartbeat. `find` returns the id and size of a topic that the share group has
    /// subscribed to. Returns the member, and whether it must be told its assignment.
    ///
    /// # Errors
    /// Kafka's error code and a message, if the member is unknown or fenced, or there are too many
    /// members.
    pub(crate) fn heartbeat(
        &mut self,
        beat: Heartbeat<'_>,
        mut find: impl FnMut(&str) -> Option<(TopicId, usize)>,
    ) -> Result<(&mut ShareMember, bool), (ErrorCode, &'static str)> {
        self.check(&beat)?;
        let group = self.groups.entry(beat.group.to_owned()).or_default();
        let member = group.members.entry(beat.member.to_owned()).or_insert_with(|| {
            self.joined += 1;
            self.size += 1;
            ShareMember { number: self.joined, ..ShareMember::default() }
        });
        let mut is_told = beat.topics.is_some() || beat.epoch != member.epoch;
        if let Some(topics) = beat.topics.filter(|topics| *topics != member.topics) {
            self.size = self.size + topics.len() - member.topics.len();
            stop_reading(&mut group.readers, member);
            for topic in &topics {
                let readers = group.readers.entry(topic.clone()).or_default();
                readers.insert(
                    readers.partition_point(|reader| *reader < member.number),
                    member.number,
                );
            }
            member.topics = topics;
        }
        let portions = member.topics.iter().filter_map(|name| {
            let (topic, count) = find(name)?;
            let readers = &group.readers[name];
            let teams = (readers.len() * count).div_ceil(SHARE_ASSIGNED_MAX);
            let step = teams.min(readers.len()).min(count);
            let first = readers.partition_point(|reader| *reader < member.number) % step;
            Some(Portion { topic, first, step, count })
        });
        let assignment: Vec<Portion> = portions.collect();
        if assignment != member.assignment || member.epoch == 0 {
            group.epoch = group.epoch.checked_add(1).unwrap_or(1);
            member.epoch = group.epoch;
            member.previous_epoch = beat.epoch;
            member.assignment = assignment;
            is_told = true;
        }
        member.until = beat.until;
        self.next_expiry = self.next_expiry.min(beat.until);
        Ok((member, is_told))
    }

    fn check(&self, beat: &Heartbeat<'_>) -> Result<(), (ErrorCode, &'static str)> {
        let group = self.groups.get(beat.group);
        let member = group.and_then(|group| group.members.get(beat.member));
        let had = member.map_or(0, |member| 1 + member.topics.len());
        let has = beat.topics.as_ref().map_or(had, |topics| 1 + topics.len());
        match member {
            None if beat.epoch != 0 => Err((
                ErrorCode::UNKNOWN_MEMBER_ID,
                "The share group has no such member: join again.",
            )),
            None if group.is_some_and(|group| group.members.len() >= SHARE_GROUP_MEMBERS_MAX) => {
                Err((ErrorCode::GROUP_MAX_SIZE_REACHED, "The share group has too many members."))
            }
            Some(member) if ![0, member.epoch, member.previous_epoch].contains(&beat.epoch) => {
                Err((ErrorCode::FENCED_MEMBER_EPOCH, "The member has another epoch: join again."))
            }
            _ if self.size - had + has > SHARE_MEMBER_TOPICS_MAX => Err((
                ErrorCode::GROUP_MAX_SIZE_REACHED,
                "The share groups of this coordinator have too many members and topics.",
            )),
            _ => Ok(()),
        }
    }

    /// Removes a member. Returns whether the share group had it.
    pub(crate) fn leave(&mut self, id: &str, member: &str) -> bool {
        let Some(group) = self.groups.get_mut(id) else { return false };
        let Some(member) = group.members.remove(member) else { return false };
        stop_reading(&mut group.readers, &member);
        self.size -= 1 + member.topics.len();
        if group.members.is_empty() {
            self.groups.remove(id);
        }
        true
    }

    /// When to call `expire`.
    pub(crate) fn next_expiry(&self) -> Time {
        self.next_expiry
    }

    /// Removes the members that were silent for too long.
    pub(crate) fn expire(&mut self, now: Time) {
        if self.next_expiry > now {
            return;
        }
        let mut silent = Vec::new();
        let mut next = Time::NEVER;
        for (group_id, group) in &self.groups {
            for (id, member) in &group.members {
                match member.until <= now {
                    true => silent.push((group_id.clone(), id.clone())),
                    false => next = next.min(member.until),
                }
            }
        }
        for (group, member) in silent {
            self.leave(&group, &member);
        }
        self.next_expiry = next.max(now.after_ms(EXPIRY_INTERVAL_MS));
    }
}

fn stop_reading(readers: &mut BTreeMap<String, Vec<u64>>, member: &ShareMember) {
    for topic in &member.topics {
        let of_topic = readers.get_mut(topic).expect("the member reads it");
        of_topic.remove(of_topic.partition_point(|reader| *reader < member.number));
        if of_topic.is_empty() {
            readers.remove(topic);
        }
    }
}

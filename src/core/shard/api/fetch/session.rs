//! One fetch session (KIP-227): the partitions that a consumer reads, and the offsets that it was
//! last told about each.
//!
//! A partition *sleeps* while its consumer has read it to the end and knows its offsets. A fetch
//! only reads the partitions that are awake, so its cost doesn't grow with the idle ones.

use std::collections::BTreeMap;
use std::iter::repeat_n;

use kafka_protocol::messages::FetchRequest;

use crate::shard::api::fetch::context::FetchContext;
use crate::shard::api::fetch::job::{NamedTopic, RequestedPartition, is_follower, push_partition};
use crate::shard::api::fetch::response::partition_header;
use crate::shard::read::ids::JobId;
use crate::shard::read::progress::FetchPartition;
use hutong_protocol::kafka::fetch::{FIRST_SESSION_EPOCH, READ_COMMITTED};
use hutong_protocol::model::ids::{ConnectionId, PartitionKey, RaftGroupId};
use hutong_protocol::model::position::Term;
use hutong_protocol::model::time::Time;

/// A partition as a fetch names it.
pub type FetchedPartition = (NamedTopic, i32);

/// The sleeping partitions of all fetch sessions, which their consumers have read to the end. The
/// key is the partition and the session id. The value is its name in requests and its Raft group.
pub(crate) type Sleepers = BTreeMap<(PartitionKey, i32), (FetchedPartition, RaftGroupId)>;

/// A fetch session. Its maps are B-trees, because a client chooses their keys and could cause
/// collisions in a hash map.
#[derive(Debug)]
pub struct FetchSession {
    pub id: i32,
    /// The principal that opened the session. No other one can use or close it.
    pub owner: String,
    /// Whether the session's requests name topics by id.
    pub by_id: bool,
    /// The epoch that the session's next request must have.
    pub epoch: i32,
    pub created: Time,
    pub used: Time,
    /// The id of the fetch session's latest request, until that is answered.
    pub job: Option<JobId>,
    partitions: BTreeMap<FetchedPartition, Cached>,
    /// The partitions that aren't idle, in the order in which they are read.
    awake: BTreeMap<u64, FetchedPartition>,
    last_turn: u64,
    checked: Option<CheckInputs>,
}

/// The offsets of a partition that its client was last told.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct ToldOffsets {
    high_watermark: i64,
    last_stable: i64,
    log_start: i64,
}

#[derive(Debug)]
struct Cached {
    wanted: RequestedPartition,
    /// The partition's rank in the session's round-robin order. Lower values are read first.
    turn: u64,
    told: Option<ToldOffsets>,
    /// The partition's key in [`Sleepers`], if its consumer has read it to the end.
    asleep: Option<PartitionKey>,
}

/// Everything on which the checks of a partition depend: whether it exists, is led here in the
/// client's epoch, and may be read. While this stays the same, idle partitions need no new check.
#[derive(Debug, PartialEq, Eq)]
struct CheckInputs {
    catalog_version: u64,
    led: Vec<(RaftGroupId, Term)>,
    /// The client's connection, since a different one may come from a host with other rights.
    connection: ConnectionId,
    is_follower: bool,
    committed_only: bool,
}

impl FetchSession {
    /// A session without partitions.
    pub fn new(id: i32, owner: &str, by_id: bool, now: Time) -> FetchSession {
        FetchSession {
            id,
            owner: owner.to_owned(),
            by_id,
            epoch: FIRST_SESSION_EPOCH,
            created: now,
            used: now,
            job: None,
            partitions: BTreeMap::new(),
            awake: BTreeMap::new(),
            last_turn: 0,
            checked: None,
        }
    }

    /// How many partitions the session has.
    pub fn size(&self) -> usize {
        self.partitions.len()
    }

    /// Adds or changes the partitions that a request names, and removes those that it forgets.
    pub fn update(&mut self, request: &FetchRequest, sleepers: &mut Sleepers) {
        let wanted_of = RequestedPartition::of(request);
        for topic in &request.topics {
            let named = NamedTopic::new(self.by_id, &topic.topic, topic.topic_id.as_bytes());
            for partition in &topic.partitions {
                let name = (named.clone(), partition.partition);
                let wanted = wanted_of(partition);
                if let Some(cached) = self.wake(&name, sleepers) {
                    cached.wanted = wanted;
                    continue;
                }
                self.last_turn += 1;
                let turn = self.last_turn;
                self.awake.insert(turn, name.clone());
                self.partitions.insert(name, Cached { wanted, turn, told: None, asleep: None });
            }
        }
        for topic in &request.forgotten_topics_data {
            let named = NamedTopic::new(self.by_id, &topic.topic, topic.topic_id.as_bytes());
            for &partition in &topic.partitions {
                let Some(cached) = self.partitions.remove(&(named.clone(), partition)) else {
                    continue;
                };
                match cached.asleep {
                    Some(key) => drop(sleepers.remove(&(key, self.id))),
                    None => drop(self.awake.remove(&cached.turn)),
                }
            }
        }
    }

    /// Wakes all idle partitions, so that they are checked again, if anything in `CheckInputs` has
    /// changed since the session's last request.
    pub fn check_again(
        &mut self,
        connection: ConnectionId,
        request: &FetchRequest,
        context: &FetchContext<'_>,
        sleepers: &mut Sleepers,
    ) {
        let names_rack = !request.rack_id.is_empty();
        let led = context.groups.iter();
        let led =
            led.filter(|group| group.log.is_serving() || names_rack && group.serves_own_rack());
        let checked = Some(CheckInputs {
            catalog_version: context.catalog.version,
            led: led.map(|group| (group.log.id, group.log.replica.term())).collect(),
            connection,
            is_follower: is_follower(request),
            committed_only: request.isolation_level == READ_COMMITTED,
        });
        if self.checked != checked {
            self.checked = checked;
            self.wake_all(sleepers);
        }
    }

    /// The partitions that a fetch must read, in their order.
    pub(crate) fn awake(&self) -> impl Iterator<Item = (&FetchedPartition, RequestedPartition)> {
        self.awake.values().map(|name| (name, self.partitions[name].wanted))
    }

    /// Wakes an idle partition that has changed. Returns it in the form in which it is added to a
    /// fetch that is already waiting.
    pub(crate) fn rouse(
        &mut self,
        name: &FetchedPartition,
        place: (PartitionKey, RaftGroupId),
        sleepers: &mut Sleepers,
    ) -> FetchPartition {
        let wanted = self.wake(name, sleepers).expect("a sleeper is in its session").wanted;
        let committed_only = self.checked.as_ref().is_some_and(|checked| checked.committed_only);
        let (_, partition) = *name;
        FetchPartition::of_checked(partition, place, wanted, committed_only)
    }

    /// Wakes all idle partitions, which removes this session's entries from `sleepers`.
    pub(crate) fn wake_all(&mut self, sleepers: &mut Sleepers) {
        for (name, cached) in &mut self.partitions {
            if let Some(key) = cached.asleep.take() {
                sleepers.remove(&(key, self.id));
                self.awake.insert(cached.turn, name.clone());
            }
        }
    }

    fn wake(&mut self, name: &FetchedPartition, sleepers: &mut Sleepers) -> Option<&mut Cached> {
        let cached = self.partitions.get_mut(name)?;
        if let Some(key) = cached.asleep.take() {
            let (name, _) = sleepers.remove(&(key, self.id)).expect("it sleeps");
            self.awake.insert(cached.turn, name);
        }
        Some(cached)
    }

    /// Removes the partitions that have no records, no error and no changed offsets from a finished
    /// fetch, and remembers the offsets that the client is told.
    pub(crate) fn keep_changed(
        &mut self,
        topics: &mut Vec<(NamedTopic, usize)>,
        parts: &mut Vec<FetchPartition>,
        context: &FetchContext<'_>,
        sleepers: &mut Sleepers,
    ) {
        let all = std::mem::take(topics);
        let mut names = all.iter().flat_map(|(named, count)| repeat_n(named, *count));
        parts.retain(|part| {
            let named = names.next().expect("each part has a topic");
            let has_changed = self.tell((named.clone(), part.partition), part, context, sleepers);
            if has_changed {
                push_partition(topics, named);
            }
            has_changed
        });
    }

    /// Remembers the offsets that the client is told about a partition, and lets the partition
    /// sleep if it was read to its end. Returns whether the response must have this partition.
    fn tell(
        &mut self,
        name: FetchedPartition,
        part: &FetchPartition,
        context: &FetchContext<'_>,
        sleepers: &mut Sleepers,
    ) -> bool {
        let header = partition_header(part, context);
        let cached = self.partitions.get_mut(&name).expect("a new request detaches the job");
        let offsets = ToldOffsets {
            high_watermark: header.high_watermark,
            last_stable: header.last_stable_offset,
            log_start: header.log_start_offset,
        };
        // A partition with an error is in every response, and also in the first one after the error
        // has ended.
        let told = part.error.is_none().then_some(offsets);
        let is_changed = std::mem::replace(&mut cached.told, told) != told || told.is_none();
        if header.records_bytes > 0 {
            // A partition that has returned records is read last next time. Otherwise a busy one
            // could fill each response.
            self.awake.remove(&cached.turn);
            self.last_turn += 1;
            cached.turn = self.last_turn;
            self.awake.insert(cached.turn, name);
            return true;
        }
        if let Some(group_id) = part.group_id
            && part.error.is_none()
            && header.high_watermark == part.from().0
        {
            self.awake.remove(&cached.turn);
            cached.asleep = Some(part.asked.key);
            sleepers.insert((part.asked.key, self.id), (name, group_id));
        }
        is_changed
    }
}

//! A request that reads partitions: the records that it asks for, and how it is answered.

use std::rc::Rc;
use std::time::Duration;

use kafka_protocol::messages::{FetchRequest, fetch_request};

use crate::metadata::Topic;
use crate::replica::read_index::ReadIndexCheck;
use crate::shard::api::fetch::context::{FetchContext, check_leader, place};
use crate::shard::api::fetch::for_broker::ReadFor;
use crate::shard::api::fetch::lookups::Lookups;
use crate::shard::api::fetch::racks::{LEAVES_FOLLOWER_FROM, check_rack};
use crate::shard::boundary::request_ids::RequestContext;
use crate::shard::read::progress::{ByteBudget, FetchPartition, ReadProgress, RecordsWanted};
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::kafka::fetch::{
    FETCH_TOPIC_IDS_FROM, NO_SESSION, READ_COMMITTED, UNDELAYED_TAG,
};
use hutong_protocol::limits::FETCH_WAIT_MS_MAX;
use hutong_protocol::model::ids::{PartitionKey, RaftGroupId, TopicId};
use hutong_protocol::model::position::Offset;
use hutong_protocol::model::time::Time;

/// A request that reads partitions.
#[derive(Debug)]
pub struct Job {
    pub purpose: Purpose,
    pub progress: ReadProgress,
    /// Whether the request waits until more records are committed.
    pub parked: bool,
    /// Until when the request waits for blocks from the bucket.
    pub cold_until: Option<Time>,
    /// The read index checks that must pass before the response may report an offset beyond the
    /// log's end as out of range.
    pub(super) read_index_checks: Vec<(RaftGroupId, ReadIndexCheck)>,
}

/// The kind of response that the records are read for.
#[derive(Debug)]
pub(crate) enum Purpose {
    Fetch(Fetch),
    ListOffsets(Box<Lookups>),
    Broker(ReadFor),
}

/// The topics, the session and the wait of a Fetch request.
#[derive(Debug)]
pub struct Fetch {
    pub request_context: RequestContext,
    /// Each topic with its number of partitions, in the order of the job's parts.
    pub topics: Vec<(NamedTopic, usize)>,
    /// The request's fetch session, or `NO_SESSION`.
    pub session_id: i32,
    /// Whether this is the first request of its fetch session.
    pub opens_session: bool,
    /// Whether the consumer may be reading from a follower, and its version of Fetch is too old to
    /// make it go back to the leader after an error.
    pub stays_at_follower: bool,
    pub deadline: Time,
    /// When the request came.
    pub began: Time,
    /// How many more bytes must be committed before it is worth checking the request again.
    pub missing: i64,
    /// The catalog's version when the client's rights were checked.
    pub catalog_version: u64,
}

/// A topic as a fetch names it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum NamedTopic {
    Name(Rc<str>),
    Id(TopicId),
}

impl NamedTopic {
    /// The topic's id or its name, whichever the request's version uses.
    pub fn new(by_id: bool, name: &str, id: &[u8; 16]) -> NamedTopic {
        if by_id { NamedTopic::Id(TopicId(*id)) } else { NamedTopic::Name(name.into()) }
    }

    /// The topic, if it exists and the client of the request may read it.
    fn find<'a>(
        &self,
        request: &FetchRequest,
        context: &FetchContext<'a>,
    ) -> Result<&'a Topic, ErrorCode> {
        let rights = context.sessions.rights(context.catalog);
        let (topic, name, missing) = match self {
            NamedTopic::Name(name) => {
                let topic = context.catalog.topic(name.as_bytes());
                (topic, Some(name), ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)
            }
            NamedTopic::Id(id) => {
                let topic = context.catalog.topic_by_id(id);
                (topic, topic.map(|topic| &topic.name), ErrorCode::UNKNOWN_TOPIC_ID)
            }
        };
        if is_follower(request) {
            rights.cluster().or(Err(ErrorCode::TOPIC_AUTHORIZATION_FAILED))?;
        } else if let Some(name) = name {
            rights.topic(name)?;
        }
        topic.ok_or(missing)
    }
}

/// Whether a fetch claims to come from a follower broker. Hutong's nodes never fetch that way, so
/// it is a client, which then needs the right that Kafka's followers have.
pub(crate) fn is_follower(request: &FetchRequest) -> bool {
    request.replica_id.0 >= 0 || request.replica_state.replica_id.0 >= 0
}

/// Counts one more partition of a topic, at the end of a list like [`Fetch::topics`].
pub(crate) fn push_partition(topics: &mut Vec<(NamedTopic, usize)>, named: &NamedTopic) {
    match topics.last_mut() {
        Some((last, count)) if last == named => *count += 1,
        _ => topics.push((named.clone(), 1)),
    }
}

/// The fields of a partition in a request.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RequestedPartition {
    offset: Offset,
    bytes_max: i32,
    leader_epoch: i32,
    is_delayed: bool,
}

impl RequestedPartition {
    /// Returns a function that copies the wanted offset and limits from a partition of this
    /// request.
    pub fn of(
        request: &FetchRequest,
    ) -> impl Fn(&fetch_request::FetchPartition) -> RequestedPartition {
        let is_delayed = !request.unknown_tagged_fields.contains_key(&UNDELAYED_TAG);
        move |partition| RequestedPartition {
            offset: Offset(partition.fetch_offset),
            bytes_max: partition.partition_max_bytes,
            leader_epoch: partition.current_leader_epoch,
            is_delayed,
        }
    }

    fn asked(self, key: PartitionKey, committed_only: bool) -> RecordsWanted {
        let bytes_max = usize::try_from(self.bytes_max).unwrap_or(0);
        let RequestedPartition { offset, is_delayed, .. } = self;
        RecordsWanted { key, offset, bytes_max, committed_only, is_delayed, until: None }
    }
}

impl FetchPartition {
    /// A partition of a fetch session that needs no new check of its leader or the client's rights.
    pub(super) fn of_checked(
        partition: i32,
        (key, group_id): (PartitionKey, RaftGroupId),
        wanted: RequestedPartition,
        committed_only: bool,
    ) -> FetchPartition {
        let asked = wanted.asked(key, committed_only);
        FetchPartition::new(partition, Some(group_id), ErrorCode::NONE, asked)
    }
}

impl Job {
    /// A job that doesn't wait for records yet.
    pub fn new(purpose: Purpose, progress: ReadProgress) -> Job {
        Job { purpose, progress, parked: false, cold_until: None, read_index_checks: Vec::new() }
    }

    /// The job of a Fetch request, still without partitions.
    pub(crate) fn of_fetch(
        now: Time,
        request_context: RequestContext,
        request: &FetchRequest,
        context: &FetchContext<'_>,
    ) -> Job {
        let bytes_max = context.response_bytes(request_context.connection(), request.max_bytes);
        let wait_ms = request.max_wait_ms.clamp(0, FETCH_WAIT_MS_MAX) as u64;
        let stays_at_follower =
            !request.rack_id.is_empty() && request_context.version() < LEAVES_FOLLOWER_FROM;
        let purpose = Purpose::Fetch(Fetch {
            request_context,
            topics: Vec::new(),
            session_id: NO_SESSION,
            opens_session: false,
            stays_at_follower,
            began: now,
            deadline: now + Duration::from_millis(wait_ms),
            missing: 0,
            catalog_version: context.catalog.version,
        });
        let budget = ByteBudget {
            bytes_max,
            // The minimum is limited to what fits into a response, because more could never come
            // together. One batch always fits.
            bytes_min: usize::try_from(request.min_bytes).unwrap_or(0).min(bytes_max.max(1)),
        };
        Job::new(purpose, ReadProgress::new(Vec::new(), Some(budget)))
    }

    /// Adds the partitions that the Fetch request names.
    pub fn add_request(&mut self, request: &FetchRequest, context: &FetchContext<'_>) {
        let Purpose::Fetch(fetch) = &self.purpose else { return };
        let by_id = fetch.request_context.version() >= FETCH_TOPIC_IDS_FROM;
        let wanted = RequestedPartition::of(request);
        for topic in &request.topics {
            let named = NamedTopic::new(by_id, &topic.topic, topic.topic_id.as_bytes());
            let partitions = topic.partitions.iter().map(|asked| (asked.partition, wanted(asked)));
            self.add_topic(named, partitions, request, context);
        }
    }

    /// Adds partitions of one topic to a fetch. Checks that each exists, may be read by the client,
    /// and is served by this shard.
    pub(crate) fn add_topic(
        &mut self,
        named: NamedTopic,
        partitions: impl ExactSizeIterator<Item = (i32, RequestedPartition)>,
        request: &FetchRequest,
        context: &FetchContext<'_>,
    ) {
        let Purpose::Fetch(fetch) = &mut self.purpose else { return };
        let topic = named.find(request, context);
        let missing = topic.err().unwrap_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION);
        let committed_only = request.isolation_level == READ_COMMITTED;
        fetch.topics.push((named, partitions.len()));
        let rack = request.rack_id.as_str();
        let connection = fetch.request_context.connection();
        self.progress.parts.extend(partitions.map(|(partition, wanted)| {
            let placement = topic.ok().and_then(|topic| place(topic, partition));
            let error = match placement {
                Some(placement) => check_leader(placement, wanted.leader_epoch, context),
                None => missing,
            };
            let key = placement.map_or(PartitionKey(0), |placement| placement.key);
            let asked = wanted.asked(key, committed_only);
            let group_id = placement.map(|placement| placement.group);
            let mut part = FetchPartition::new(partition, group_id, error, asked);
            if !rack.is_empty()
                && let Some(placement) = placement
            {
                check_rack(&mut part, placement, wanted.leader_epoch, rack, connection, context);
            }
            part
        }));
    }
}

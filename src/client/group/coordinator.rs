//! Finds the coordinator of a group or a transactional id, and sends it requests.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::Context;
use kafka_protocol::messages::find_coordinator_response::Coordinator;
use kafka_protocol::messages::offset_fetch_request::OffsetFetchRequestGroup;
use kafka_protocol::messages::{
    FindCoordinatorRequest, GroupId, OffsetFetchRequest, OffsetFetchResponse, TopicName,
};
use kafka_protocol::protocol::{Request, StrBytes};

use super::super::cluster::{Cluster, Key, text, topic};
use crate::connection::check;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::kafka::mirror_fields::MIRROR_TAG;
use hutong_protocol::model::text::printable;

/// The first version of FindCoordinator that names many groups. For OffsetFetch that is version 8.
const MANY_KEYS_FROM: i16 = 4;
const MANY_GROUPS_FROM: i16 = 8;
/// The first version of OffsetFetch that can wait for transactions.
const STABLE_FROM: i16 = 7;

/// The key types by which FindCoordinator asks about a group and about a transactional id.
pub const GROUP_KEY: i8 = 0;
pub const TRANSACTION_KEY: i8 = 1;

/// How many times a request is sent while the coordinator is loading or moving.
const TRIES: u32 = 6;
/// The pause before the second attempt. It grows with each attempt.
const PAUSE: Duration = Duration::from_millis(150);

/// The committed offsets of a group, by partition.
pub type Committed = BTreeMap<(TopicName, i32), i64>;

/// A group's id in the type that the protocol uses.
pub fn group_id(id: &str) -> GroupId {
    GroupId(text(id))
}

/// Calls `ask` again, after longer and longer pauses, as long as `is_early` holds for the answer.
/// Returns the last answer.
pub fn retry_while<T>(
    mut ask: impl FnMut() -> anyhow::Result<T>,
    is_early: impl Fn(&T) -> bool,
) -> anyhow::Result<T> {
    for tried in 1..TRIES {
        let answer = ask()?;
        if !is_early(&answer) {
            return Ok(answer);
        }
        std::thread::sleep(PAUSE * tried);
    }
    ask()
}

/// The consumer group or transactional id that a coordinator is in charge of.
#[derive(Clone, Copy)]
pub enum Subject<'a> {
    Group(&'a str),
    Transaction(&'a str),
}

impl Subject<'_> {
    /// Finds the coordinator's broker id.
    pub fn coordinator(self, cluster: &mut Cluster) -> anyhow::Result<i32> {
        let (key_type, noun, id) = match self {
            Subject::Group(id) => (GROUP_KEY, "group", id),
            Subject::Transaction(id) => (TRANSACTION_KEY, "transaction", id),
        };
        // The metadata is requested so that the client knows the address of each broker.
        cluster.metadata(Some(&[]))?;
        let is_early = |found: &Coordinator| {
            matches!(
                ErrorCode(found.error_code),
                ErrorCode::COORDINATOR_LOAD_IN_PROGRESS | ErrorCode::COORDINATOR_NOT_AVAILABLE
            )
        };
        let ask =
            || find(cluster, key_type, &[id])?.pop().context("the answer names no coordinator");
        let found = retry_while(ask, is_early)?;
        check(found.error_code, found.error_message.as_ref())
            .with_context(|| format!("can't find the coordinator of {noun} {}", printable(id)))?;
        Ok(*found.node_id)
    }

    /// Sends a request to the coordinator, and sends it again while the coordinator moves. `codes`
    /// takes the error codes out of the response.
    pub fn ask<R: Request>(
        self,
        cluster: &mut Cluster,
        request: &R,
        codes: impl Fn(&R::Response) -> Vec<i16>,
    ) -> anyhow::Result<R::Response> {
        // A new coordinator waits some seconds for the members of a share group.
        let until = Instant::now() + Duration::from_millis(cluster.timeout_ms() as u64);
        let mut tried = 0;
        loop {
            tried += 1;
            let broker = self.coordinator(cluster)?;
            let answer = cluster.broker(broker)?.send(request)?;
            let is_early = codes(&answer).into_iter().any(|code| match ErrorCode(code) {
                ErrorCode::COORDINATOR_LOAD_IN_PROGRESS => tried < TRIES || Instant::now() < until,
                ErrorCode::COORDINATOR_NOT_AVAILABLE | ErrorCode::NOT_COORDINATOR => tried < TRIES,
                _ => false,
            });
            if !is_early {
                return Ok(answer);
            }
            std::thread::sleep(PAUSE * tried.min(TRIES));
        }
    }
}

/// Asks once for the coordinators of these groups or transactional ids.
pub fn find(cluster: &mut Cluster, key_type: i8, ids: &[&str]) -> anyhow::Result<Vec<Coordinator>> {
    let request = FindCoordinatorRequest::default().with_key_type(key_type);
    let connection = cluster.any();
    let keys = ids.iter().map(|id| text(id));
    if connection.version::<FindCoordinatorRequest>()? >= MANY_KEYS_FROM {
        return Ok(connection.send(&request.with_coordinator_keys(keys.collect()))?.coordinators);
    }
    let one_by_one = keys.map(|key| {
        let answer = connection.send(&request.clone().with_key(key.clone()))?;
        Ok(Coordinator::default()
            .with_key(key)
            .with_node_id(answer.node_id)
            .with_error_code(answer.error_code)
            .with_error_message(answer.error_message))
    });
    one_by_one.collect()
}

/// All committed offsets of a group.
pub fn committed(cluster: &mut Cluster, id: &str) -> anyhow::Result<Committed> {
    let (committed, _unstable) = fetch_offsets(cluster, id, false)?;
    Ok(committed)
}

/// A group's committed offsets. With `stable`, a partition whose offset an open transaction may
/// still change has none, and is named in the list instead.
pub fn fetch_offsets(
    cluster: &mut Cluster,
    id: &str,
    stable: bool,
) -> anyhow::Result<(Committed, Vec<(TopicName, i32)>)> {
    let broker = Subject::Group(id).coordinator(cluster)?;
    let version = cluster.broker(broker)?.version::<OffsetFetchRequest>()?;
    let request = offsets_request(version, &[id.to_owned()], stable);
    let answer = Subject::Group(id).ask(cluster, &request, |answer| vec![code_of(answer)])?;
    let (_, told) = commits_in(answer, id).swap_remove(0);
    let told = told
        .with_context(|| format!("can't read the offsets of consumer group {}", printable(id)))?;
    Ok((
        told.offsets.into_iter().map(|(key, commit)| (key, commit.offset)).collect(),
        told.unstable,
    ))
}

/// A group's commit in a partition.
#[derive(Debug)]
pub struct Commit {
    pub offset: i64,
    /// The text that the consumer has committed with the offset. Kafka Streams keeps its stream
    /// time here.
    pub metadata: StrBytes,
    /// The group's offset that a mirror has last copied into this cluster from its source, if any.
    pub copied: Option<i64>,
}

impl Commit {
    /// A commit without metadata.
    pub fn at(offset: i64) -> Commit {
        Commit { offset, metadata: StrBytes::new(), copied: None }
    }
}

/// All commits of a group.
#[derive(Debug, Default)]
pub struct Commits {
    pub offsets: BTreeMap<Key, Commit>,
    /// The partitions whose offsets an open transaction may still change.
    pub unstable: Vec<Key>,
    /// The partitions among `offsets` that were added while the group read their topic, and in
    /// which nothing is committed yet. Their offset is that of their first record.
    pub new: Vec<Key>,
}

/// Requests the commits of groups from the broker that coordinates them, without retries. Returns
/// them with each group's id.
pub(crate) fn commits_of(
    cluster: &mut Cluster,
    broker: i32,
    ids: &[String],
    stable: bool,
) -> anyhow::Result<Vec<(String, anyhow::Result<Commits>)>> {
    let connection = cluster.broker(broker)?;
    let mut all = Vec::new();
    let version = connection.version::<OffsetFetchRequest>()?;
    for some in ids.chunks(if version >= MANY_GROUPS_FROM { usize::MAX } else { 1 }) {
        all.extend(commits_in(connection.send(&offsets_request(version, some, stable))?, &some[0]));
    }
    Ok(all)
}

fn offsets_request(version: i16, ids: &[String], stable: bool) -> OffsetFetchRequest {
    let request =
        OffsetFetchRequest::default().with_require_stable(stable && version >= STABLE_FROM);
    if version < MANY_GROUPS_FROM {
        return request.with_group_id(group_id(&ids[0])).with_topics(None);
    }
    let all = OffsetFetchRequestGroup::default().with_topics(None);
    let groups = ids.iter().map(|id| all.clone().with_group_id(group_id(id))).collect();
    let request = request.with_unknown_tagged_field(MIRROR_TAG, bytes::Bytes::new());
    request.with_groups(groups).with_topics(Some(Vec::new()))
}

/// Extracts the commits of each group from an OffsetFetch response, and returns at least one entry.
/// Old versions of the response don't name their group, so `asked` is used as its id.
fn commits_in(answer: OffsetFetchResponse, asked: &str) -> Vec<(String, anyhow::Result<Commits>)> {
    // Both forms of the response have the same fields, in types of their own.
    macro_rules! commits {
        ($group:expr) => {{
            let mut all = Commits::default();
            for told in $group.topics {
                let name = topic(&told.name);
                for partition in told.partitions {
                    let key = (name.clone(), partition.partition_index);
                    let metadata = text(partition.metadata.as_deref().unwrap_or_default());
                    if ErrorCode(partition.error_code) == ErrorCode::UNSTABLE_OFFSET_COMMIT {
                        all.unstable.push(key);
                    } else if partition.committed_offset >= 0 {
                        let field = partition.unknown_tagged_fields.get(&MIRROR_TAG);
                        if field.is_some_and(|field| field.is_empty()) {
                            all.new.push(key.clone());
                        }
                        let copied = field.and_then(|field| field.first_chunk().copied());
                        let copied = copied.map(i64::from_le_bytes);
                        let offset = partition.committed_offset;
                        all.offsets.insert(key, Commit { offset, metadata, copied });
                    }
                }
            }
            check($group.error_code, None).map(|()| all)
        }};
    }
    if answer.groups.is_empty() {
        return vec![(asked.to_owned(), commits!(answer))];
    }
    answer.groups.into_iter().map(|group| (group.group_id.to_string(), commits!(group))).collect()
}

fn code_of(answer: &OffsetFetchResponse) -> i16 {
    answer.groups.first().map_or(answer.error_code, |group| group.error_code)
}

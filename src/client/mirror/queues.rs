//! Reads and writes the queues of a share group for a mirror. Hutong reports and accepts their
//! whole state. Kafka only reports their start offsets.

use std::collections::BTreeMap;

use anyhow::{Context, Result, ensure};
use kafka_protocol::messages::{
    AlterShareGroupOffsetsRequest, DescribeShareGroupOffsetsRequest, ShareAcknowledgeRequest,
    ShareAcknowledgeResponse,
};

use super::groups::Group;
use super::survey::{by_leader, with_memory};
use crate::cluster::{Cluster, Key, topic};
use crate::connection::{ClientError, check};
use crate::group::coordinator::{Subject, group_id, retry_while};
use crate::group::reset::topic_names;
use crate::queue::describe::{queues_request, send_starts};
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::kafka::mirror_fields::{
    Import, MIRROR_TAG, QUEUES_PER_REQUEST, Snapshots, StateSnapshot, WantedQueues,
};
use hutong_protocol::kafka::share_offsets::{QUEUE_STATE_TAG, without_lags};
use hutong_protocol::limits::QUEUE_STATE_SNAPSHOT_BYTES_MAX;
use hutong_protocol::model::ids::TopicId;

/// The broker to ask about a queue, and the queue's partition as the requests name it.
#[derive(Clone, Copy)]
struct QueueAddress {
    leader: i32,
    partition: (TopicId, i32),
}

/// Reads a share group's position in each of its partitions into `group`: the whole state of the
/// queues if the cluster reports it, and otherwise their start offsets.
pub(super) fn read(cluster: &mut Cluster, id: &str, group: &mut Group) -> Result<()> {
    read_starts(cluster, id, group)?;
    let names = Vec::from_iter(group.topics.iter().map(|topic| topic.to_string()));
    let Some(leaders) = leaders(cluster, &names)? else { return Ok(()) };
    let mut positions = BTreeMap::new();
    let mut unsettled = group.unsettled.clone();
    let open = leaders.iter().filter(|(key, _)| !group.unsettled.contains(*key));
    let open = open.map(|(key, address)| (address.leader, (key, address.partition)));
    for (leader, own) in by_leader(open) {
        let mut left = &own[..];
        while !left.is_empty() {
            let partitions =
                left.iter().take(QUEUES_PER_REQUEST).map(|(_, partition)| *partition).collect();
            let field = WantedQueues { group: id.to_owned(), partitions }.encode();
            let request = DescribeShareGroupOffsetsRequest::default();
            let request = request.with_unknown_tagged_field(MIRROR_TAG, field.into());
            let answer = cluster.broker(leader)?.send(&request)?;
            // A response without the queues' state may come from a node that isn't upgraded yet.
            let Some(field) = answer.unknown_tagged_fields.get(&MIRROR_TAG) else { return Ok(()) };
            let Snapshots(state_snapshots) = Snapshots::decode(field)?;
            let told = left.split_off(..state_snapshots.len()).filter(|told| !told.is_empty());
            for (&(key, _), found) in
                told.context("its leader tells other queues")?.iter().zip(state_snapshots)
            {
                match found {
                    Ok(state_snapshot) => positions
                        .extend(state_snapshot.map(|state_snapshot| (key.clone(), state_snapshot))),
                    Err(_) => _ = unsettled.insert(key.clone()),
                }
            }
        }
    }
    group.positions = positions;
    group.unsettled = unsettled;
    group.lags = None;
    Ok(())
}

fn read_starts(cluster: &mut Cluster, id: &str, group: &mut Group) -> Result<()> {
    let request = queues_request(&[id]);
    let mut lags = Vec::new();
    let coordinator = Subject::Group(id).coordinator(cluster)?;
    let connection = cluster.broker(coordinator)?;
    let lower = |body: &[u8]| {
        let (body, found) = without_lags(body)?;
        lags = found;
        Ok(body.into())
    };
    let answer = match connection.send_in_next(&request, |_| Ok(()), lower) {
        Err(ClientError::Unsupported { .. }) => connection.send(&request),
        answer => answer,
    }?;
    let told = answer.groups.first().context("the answer names no group")?;
    check(told.error_code, told.error_message.as_ref())?;
    let mut lags = lags.into_iter();
    let known = group.lags.insert(BTreeMap::new());
    for told in &told.topics {
        let name = topic(&told.topic_name);
        for partition in &told.partitions {
            let key = (name.clone(), partition.partition_index);
            let lag = lags.next();
            if partition.error_code != 0 {
                group.unsettled.insert(key);
            } else if partition.start_offset >= 0 {
                // A lag that Hutong reports isn't used, since it may be too high. The mirror would
                // then take records that the share group has finished for unfinished ones.
                let is_exact = !partition.unknown_tagged_fields.contains_key(&QUEUE_STATE_TAG);
                known.extend(lag.filter(|lag| is_exact && *lag >= 0).map(|lag| (key.clone(), lag)));
                let position = StateSnapshot {
                    has_run: group.has_members,
                    ..StateSnapshot::at(partition.start_offset)
                };
                group.positions.insert(key, position);
            }
        }
        group.topics.insert(name);
    }
    Ok(())
}

/// Finds the leader of each partition of these topics. Returns `None` if the cluster can't report
/// the whole state of a queue.
fn leaders(cluster: &mut Cluster, names: &[String]) -> Result<Option<BTreeMap<Key, QueueAddress>>> {
    let (told, memory) = with_memory(cluster, Some(names))?;
    let all = told.topics.iter().filter_map(|found| Some((topic(found.name.as_ref()?), found)));
    let all = all.flat_map(|(name, topic)| {
        topic.partitions.iter().map(move |partition| {
            let address = QueueAddress {
                leader: *partition.leader_id,
                partition: (TopicId(*topic.topic_id.as_bytes()), partition.partition_index),
            };
            ((name.clone(), partition.partition_index), address)
        })
    });
    Ok(memory.map(|_| all.collect()))
}

/// Writes the state of a share group's queues to the target cluster. `here` is the group as it was
/// read at the target, which refuses a queue that has changed since then.
pub(super) fn write(
    target: &mut Cluster,
    id: &str,
    here: &Group,
    new: Vec<(Key, StateSnapshot)>,
) -> Result<()> {
    let unread = new.iter().filter(|((topic, _), _)| !here.topics.contains(topic));
    let unread = BTreeMap::from_iter(
        unread.map(|(key, state_snapshot)| (key.clone(), state_snapshot.start)),
    );
    if !unread.is_empty() {
        let request = AlterShareGroupOffsetsRequest::default();
        send_starts(target, id, &unread, request.with_unknown_tagged_field(MIRROR_TAG, "".into()))?;
    }
    let leaders =
        leaders(target, &topic_names(new.iter().map(|(key, _)| key)))?.unwrap_or_default();
    let imports = new.into_iter().map(|(key, state_snapshot)| {
        let QueueAddress { leader, partition } =
            *leaders.get(&key).context("one of its topics is gone")?;
        let replaces = here.positions.get(&key).map(|position| position.print);
        Ok((leader, Import { partition, replaces, state_snapshot }))
    });
    for (leader, all) in by_leader(imports.collect::<Result<Vec<_>>>()?.into_iter()) {
        let largest =
            all.iter().map(|import| import.state_snapshot.levels.len()).fold(1, usize::max);
        for some in
            all.chunks((QUEUE_STATE_SNAPSHOT_BYTES_MAX / largest).clamp(1, QUEUES_PER_REQUEST))
        {
            import(target, leader, id, some)?;
        }
    }
    Ok(())
}

fn import(target: &mut Cluster, leader: i32, id: &str, all: &[Import]) -> Result<()> {
    let request = ShareAcknowledgeRequest::default().with_group_id(Some(group_id(id)));
    let request = request.with_unknown_tagged_field(MIRROR_TAG, Import::encode_all(all).into());
    // The partition's leader may not know yet that the share group reads this topic.
    let is_early = |answer: &ShareAcknowledgeResponse| {
        let mut told = answer.responses.iter().flat_map(|topic| &topic.partitions);
        answer.error_code == 0
            && told
                .all(|partition| ErrorCode(partition.error_code) == ErrorCode::LEADER_NOT_AVAILABLE)
    };
    let answer = retry_while(|| Ok(target.broker(leader)?.send(&request)?), is_early)?;
    check(answer.error_code, answer.error_message.as_ref())?;
    let mut told = answer.responses.iter().flat_map(|topic| &topic.partitions);
    ensure!(told.clone().count() == all.len(), "the answer doesn't name each queue");
    told.try_for_each(|partition| check(partition.error_code, partition.error_message.as_ref()))
}

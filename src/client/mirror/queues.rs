//! Reads and writes the queues of a share group. Hutong tells and takes their whole state. Kafka
//! and earlier releases only tell where they start.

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
use crate::group::coordinator::{Subject, group_id, patiently};
use crate::group::reset::topic_names;
use crate::queue::describe::{queues_request, send_starts};
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::kafka::mirror_fields::{
    Image, Images, Import, MIRROR_TAG, QUEUES_PER_REQUEST, Wanted,
};
use hutong_protocol::kafka::share_offsets::{QUEUE_STATE_TAG, without_lags};
use hutong_protocol::limits::QUEUE_IMAGE_BYTES_MAX;
use hutong_protocol::model::ids::TopicId;

/// The leader of each partition, and the partition as requests name it.
type Leaders = BTreeMap<Key, (i32, (TopicId, i32))>;

/// Fills in the places of a share group.
pub(super) fn read(cluster: &mut Cluster, id: &str, group: &mut Group) -> Result<()> {
    read_starts(cluster, id, group)?;
    let names = Vec::from_iter(group.topics.iter().map(|it| it.to_string()));
    let Some(leaders) = leaders(cluster, &names)? else { return Ok(()) };
    let (mut places, mut unsettled) = (BTreeMap::new(), group.unsettled.clone());
    let open = leaders.iter().filter(|(key, _)| !group.unsettled.contains(*key));
    for (leader, own) in by_leader(open.map(|(key, (leader, named))| (*leader, (key, *named)))) {
        let mut left = &own[..];
        while !left.is_empty() {
            let partitions = left.iter().take(QUEUES_PER_REQUEST).map(|it| it.1).collect();
            let field = Wanted { group: id.to_owned(), partitions }.encode();
            let request = DescribeShareGroupOffsetsRequest::default();
            let request = request.with_unknown_tagged_field(MIRROR_TAG, field.into());
            let answer = cluster.broker(leader)?.send(&request)?;
            // The leader's node may not be upgraded yet.
            let Some(field) = answer.unknown_tagged_fields.get(&MIRROR_TAG) else { return Ok(()) };
            let Images(images) = Images::decode(field)?;
            let told = left.split_off(..images.len()).filter(|it| !it.is_empty());
            for (&(key, _), found) in
                told.context("its leader tells other queues")?.iter().zip(images)
            {
                match found {
                    Ok(image) => places.extend(image.map(|it| (key.clone(), it))),
                    Err(_) => _ = unsettled.insert(key.clone()),
                }
            }
        }
    }
    (group.places, group.unsettled, group.lags) = (places, unsettled, None);
    Ok(())
}

fn read_starts(cluster: &mut Cluster, id: &str, group: &mut Group) -> Result<()> {
    let (request, mut lags) = (queues_request(&[id]), Vec::new());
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
    let (mut lags, known) = (lags.into_iter(), group.lags.insert(BTreeMap::new()));
    for told in &told.topics {
        let name = topic(&told.topic_name);
        for it in &told.partitions {
            let (key, lag) = ((name.clone(), it.partition_index), lags.next());
            if it.error_code != 0 {
                group.unsettled.insert(key);
            } else if it.start_offset >= 0 {
                // Hutong's lag may be too high, which would hide finished records.
                let is_exact = !it.unknown_tagged_fields.contains_key(&QUEUE_STATE_TAG);
                known.extend(lag.filter(|lag| is_exact && *lag >= 0).map(|lag| (key.clone(), lag)));
                let place = Image { has_run: group.has_members, ..Image::at(it.start_offset) };
                group.places.insert(key, place);
            }
        }
        group.topics.insert(name);
    }
    Ok(())
}

/// `None` if the cluster knows no images.
fn leaders(cluster: &mut Cluster, names: &[String]) -> Result<Option<Leaders>> {
    let (told, memory) = with_memory(cluster, Some(names))?;
    let all = told.topics.iter().filter_map(|it| Some((topic(it.name.as_ref()?), it)));
    let all = all.flat_map(|(name, topic)| {
        topic.partitions.iter().map(move |it| {
            let named = (TopicId(*topic.topic_id.as_bytes()), it.partition_index);
            ((name.clone(), it.partition_index), (*it.leader_id, named))
        })
    });
    Ok(memory.map(|_| all.collect()))
}

/// Gives the target these queues, unless they have changed since they were `here`.
pub(super) fn write(
    target: &mut Cluster,
    id: &str,
    here: &Group,
    new: Vec<(Key, Image)>,
) -> Result<()> {
    let unread = new.iter().filter(|(key, _)| !here.topics.contains(&key.0));
    let unread = BTreeMap::from_iter(unread.map(|(key, it)| (key.clone(), it.start)));
    if !unread.is_empty() {
        let request = AlterShareGroupOffsetsRequest::default();
        send_starts(target, id, &unread, request.with_unknown_tagged_field(MIRROR_TAG, "".into()))?;
    }
    let leaders = leaders(target, &topic_names(new.iter().map(|it| &it.0)))?.unwrap_or_default();
    let imports = new.into_iter().map(|(key, image)| {
        let (leader, partition) = *leaders.get(&key).context("one of its topics is gone")?;
        let replaces = here.places.get(&key).map(|it| it.print);
        Ok((leader, Import { partition, replaces, image }))
    });
    for (leader, all) in by_leader(imports.collect::<Result<Vec<_>>>()?.into_iter()) {
        let largest = all.iter().map(|it| it.image.lanes.len()).fold(1, usize::max);
        for some in all.chunks((QUEUE_IMAGE_BYTES_MAX / largest).clamp(1, QUEUES_PER_REQUEST)) {
            import(target, leader, id, some)?;
        }
    }
    Ok(())
}

fn import(target: &mut Cluster, leader: i32, id: &str, all: &[Import]) -> Result<()> {
    let request = ShareAcknowledgeRequest::default().with_group_id(Some(group_id(id)));
    let request = request.with_unknown_tagged_field(MIRROR_TAG, Import::encode_all(all).into());
    // The leader may not have heard of the subscription yet.
    let is_early = |answer: &ShareAcknowledgeResponse| {
        let mut told = answer.responses.iter().flat_map(|topic| &topic.partitions);
        answer.error_code == 0
            && told.all(|it| ErrorCode(it.error_code) == ErrorCode::LEADER_NOT_AVAILABLE)
    };
    let answer = patiently(|| Ok(target.broker(leader)?.send(&request)?), is_early)?;
    check(answer.error_code, answer.error_message.as_ref())?;
    let mut told = answer.responses.iter().flat_map(|topic| &topic.partitions);
    ensure!(told.clone().count() == all.len(), "the answer doesn't name each queue");
    told.try_for_each(|it| check(it.error_code, it.error_message.as_ref()))
}

//! The members of consumer groups, and the data that they send each other through the broker.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use kafka_protocol::messages::GroupId;
use kafka_protocol::protocol::StrBytes;

use crate::base::PartitionId;
use crate::kafka::topics::Topics;
use crate::kafka::wire::text;

/// The prefix of the names of groups that use both protocols.
pub const BOTH: &str = "both-";

/// The identity of a member.
#[derive(Clone, Debug, Default)]
pub struct Identity {
    pub group: String,
    /// Assigned by the coordinator. It is empty before that.
    pub id: String,
    /// The instance id of a static member.
    pub instance: Option<String>,
    /// -1 before it has joined.
    pub generation: i32,
}

impl Identity {
    /// The identity of a client that uses a group's offsets, and isn't a member.
    pub fn outside(group: String) -> Identity {
        Identity { group, id: String::new(), instance: None, generation: -1 }
    }

    /// The name by which it owns partitions.
    pub fn owner(&self) -> &str {
        self.instance.as_deref().unwrap_or(&self.id)
    }

    /// Its group, for a request.
    pub fn group_id(&self) -> GroupId {
        GroupId(text(&self.group))
    }

    /// Its instance id, for a request.
    pub fn instance_id(&self) -> Option<StrBytes> {
        self.instance.as_deref().map(text)
    }

    /// This member in one of its lives.
    pub fn speaker(&self, life: String) -> Speaker {
        let group = self.group.clone();
        let owner = self.owner().to_owned();
        Speaker { group, owner, life }
    }
}

/// The member of a consumer group that sent a request.
#[derive(Clone, Debug)]
pub struct Speaker {
    pub group: String,
    /// Its id, or the instance id that it keeps when it comes back. It is empty before it has
    /// either.
    pub owner: String,
    /// Identifies this life of the member.
    pub life: String,
}

/// A member's id, and the partitions that it reports.
pub type OwnedPartitions = (String, Vec<PartitionId>);

fn put_text(into: &mut BytesMut, text: &str) {
    into.put_i16(text.len() as i16);
    into.put_slice(text.as_bytes());
}

fn take_text(rest: &mut Bytes) -> Option<String> {
    let length = usize::from(rest.try_get_u16().ok()?);
    String::from_utf8((length <= rest.len()).then(|| rest.split_to(length))?.to_vec()).ok()
}

/// A member's subscription, as Kafka's clients encode it. It has version 0, or version 1 if it
/// includes the member's partitions.
pub fn subscription(topics: &Topics, keeps: Option<&[PartitionId]>) -> Bytes {
    let mut out = BytesMut::new();
    out.put_i16(i16::from(keeps.is_some()));
    let names: Vec<&str> = topics.live().map(|topic| topic.name.as_str()).collect();
    out.put_i32(names.len() as i32);
    names.iter().for_each(|name| put_text(&mut out, name));
    out.put_i32(-1);
    if let Some(owned) = keeps {
        put_partitions(&mut out, topics, owned);
    }
    out.freeze()
}

/// Reads the partitions that a joining member reports.
///
/// # Errors
/// If `subscription` hasn't created these bytes.
pub fn claim(topics: &Topics, member: &str, said: &Bytes) -> Result<OwnedPartitions, String> {
    let broken = || format!("groups: what {member} has said can't be read: {said:?}");
    let mut rest = said.clone();
    let version = rest.try_get_i16().map_err(|_| broken())?;
    for _ in 0..rest.try_get_i32().map_err(|_| broken())? {
        take_text(&mut rest).ok_or_else(broken)?;
    }
    rest.try_get_i32().map_err(|_| broken())?;
    let named = if version > 0 { partitions(&mut rest).ok_or_else(broken)? } else { Vec::new() };
    Ok((member.to_owned(), known(topics, named)))
}

/// A member's assignment, as Kafka's clients encode it.
pub fn assignment(topics: &Topics, partitions: &[PartitionId]) -> Bytes {
    let mut out = BytesMut::new();
    out.put_i16(0);
    put_partitions(&mut out, topics, partitions);
    out.put_i32(-1);
    out.freeze()
}

fn put_partitions(out: &mut BytesMut, topics: &Topics, partitions: &[PartitionId]) {
    out.put_i32(partitions.len() as i32);
    for partition in partitions {
        put_text(out, topics.name(partition));
        out.put_i32(1);
        out.put_i32(partition.1);
    }
}

/// Reads a member's assignment. It is empty if there are no bytes.
///
/// # Errors
/// If `assignment` hasn't created these bytes.
pub fn assigned(topics: &Topics, bytes: &Bytes) -> Result<Vec<PartitionId>, String> {
    if bytes.is_empty() {
        return Ok(Vec::new());
    }
    let mut rest = bytes.clone();
    let named = rest.try_get_i16().ok().and_then(|_| partitions(&mut rest));
    let broken = || format!("groups: an assignment of {} bytes can't be read", bytes.len());
    Ok(known(topics, named.ok_or_else(broken)?))
}

/// Reads partitions with the names of their topics.
fn partitions(rest: &mut Bytes) -> Option<Vec<(String, i32)>> {
    let mut found = Vec::new();
    for _ in 0..rest.try_get_i32().ok()? {
        let name = take_text(rest)?;
        for _ in 0..rest.try_get_i32().ok()? {
            found.push((name.clone(), rest.try_get_i32().ok()?));
        }
    }
    Some(found)
}

/// Only keeps the partitions of topics that exist.
fn known(topics: &Topics, named: Vec<(String, i32)>) -> Vec<PartitionId> {
    let ids = named.iter().filter_map(|(topic, number)| {
        let topic = topics.by_name.get(topic)?;
        Some((topic.id?, *number))
    });
    ids.collect()
}

//! The messages that consumers of the classic protocol exchange through the broker. The broker only
//! reads them to switch a group between the protocols, to serve members of both in one group, to
//! decide whether a static member's restart needs a rebalance, and to hide topics from a client
//! that describes a group.
//!
//! ```text
//! subscription  version i16 | topics | user data, from 1: | partitions it has, from 2: |
//!               generation i32, from 3: | rack
//! assignment    version i16 | partitions | user data
//! partitions    a list of: topic string | list of partition i32
//! ```
//!
//! Numbers are big-endian. A string begins with its length as an i16. A list and user data begin
//! with theirs as an i32, where -1 stands for null.

use bytes::{Buf, Bytes};

use super::partitions::{PartitionSet, TopicPartition};
use super::topics::Topics;

/// The protocol type of consumers.
pub(crate) const CONSUMER: &str = "consumer";

/// The newest version. Later ones are read as this one.
const VERSION_MAX: i16 = 3;

const NO_USER_DATA: [u8; 4] = (-1i32).to_be_bytes();

/// A consumer's subscription, as parsed from its classic protocol metadata.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Said<'a> {
    /// The version of the metadata.
    pub version: i16,
    /// The topics that it reads.
    pub topics: Vec<&'a str>,
    /// The partitions that it still owns. Empty if it releases all before each rebalance.
    pub owned: Vec<(&'a str, Vec<i32>)>,
    /// The generation in which it got those partitions.
    pub generation: Option<i32>,
    /// The rack in which it runs.
    pub rack_id: Option<&'a str>,
}

/// Reads a consumer's subscription. `None` if the bytes aren't one. The fields behind the topics
/// are read as far as they exist, since some clients omit fields that their version should have.
pub fn subscription(metadata: &[u8]) -> Option<Said<'_>> {
    let mut reader = EmbeddedReader(metadata);
    let version = reader.i16().filter(|version| *version >= 0)?;
    let mut said =
        Said { version, topics: reader.list(2, EmbeddedReader::text)?, ..Said::default() };
    reader.rest_of(&mut said);
    Some(said)
}

/// The parsed assignment that a classic group's leader has made for a member.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Given<'a> {
    /// The partitions, by the names of their topics.
    pub partitions: Vec<(&'a str, Vec<i32>)>,
    /// Whether the assignor has added data of its own.
    pub has_user_data: bool,
}

/// Reads an assignment. Empty bytes mean no partitions. `None` if the bytes aren't an assignment.
pub fn assignment(bytes: &[u8]) -> Option<Given<'_>> {
    let mut reader = EmbeddedReader(bytes);
    if bytes.is_empty() {
        return Some(Given::default());
    }
    reader.i16().filter(|version| *version >= 0)?;
    let partitions = reader.list(6, EmbeddedReader::partitions)?;
    Some(Given { partitions, has_user_data: reader.i32().is_some_and(|bytes| bytes > 0) })
}

/// The result of looking up partitions by the names of their topics.
#[derive(Clone, Debug)]
pub struct KnownPartitions {
    /// The partitions that exist, with the ids of their topics.
    pub partitions: PartitionSet,
    /// Whether any named partition doesn't exist. It was deleted, or this node's catalog is
    /// outdated.
    pub lacks_some: bool,
}

/// Looks up partitions by the names of their topics.
pub fn known(named: &[(&str, Vec<i32>)], topics: &dyn Topics) -> KnownPartitions {
    let mut there = Vec::new();
    let mut lacks_some = false;
    for (name, numbers) in named {
        let topic = topics.topic(name);
        for &partition in numbers {
            match topic.filter(|(_, count)| (0..*count).contains(&partition)) {
                Some((topic, _)) => there.push(TopicPartition { topic, partition }),
                None => lacks_some = true,
            }
        }
    }
    KnownPartitions { partitions: there.into_iter().collect(), lacks_some }
}

/// The assignment of these partitions, encoded for a member with this version.
pub(crate) fn to_assignment(version: i16, partitions: &PartitionSet, topics: &dyn Topics) -> Bytes {
    let named = partitions.by_topic().filter_map(|(id, run)| {
        Some((topics.name(&id)?, run.iter().map(|partition| partition.partition).collect()))
    });
    encode_assignment(version, &Vec::from_iter(named))
}

fn encode_assignment(version: i16, partitions: &[(impl AsRef<str>, Vec<i32>)]) -> Bytes {
    let mut out = Vec::from(version.clamp(0, VERSION_MAX).to_be_bytes());
    put_partitions(&mut out, partitions);
    out.extend(NO_USER_DATA);
    out.into()
}

/// Encodes a subscription again with only the topics that are `shown`. Drops the user data, in
/// which assignors also name topics. Returns empty bytes if `metadata` isn't a subscription.
pub(crate) fn subscription_within(metadata: &[u8], shown: &dyn Fn(&str) -> bool) -> Bytes {
    let Some(mut said) = subscription(metadata) else { return Bytes::new() };
    said.topics.retain(|topic| shown(topic));
    said.owned.retain(|(topic, _)| shown(topic));
    let mut out = Vec::from(said.version.min(VERSION_MAX).to_be_bytes());
    out.extend((said.topics.len() as i32).to_be_bytes());
    said.topics.iter().for_each(|topic| put_text(&mut out, Some(topic)));
    out.extend(NO_USER_DATA);
    if said.version >= 1 {
        put_partitions(&mut out, &said.owned);
    }
    if said.version >= 2 {
        out.extend(said.generation.unwrap_or(-1).to_be_bytes());
    }
    if said.version >= 3 {
        put_text(&mut out, said.rack_id);
    }
    out.into()
}

/// Encodes an assignment again with only the topics that are `shown`, and without user data.
pub(crate) fn assignment_within(bytes: &[u8], shown: &dyn Fn(&str) -> bool) -> Bytes {
    let Some((version, mut given)) = EmbeddedReader(bytes).i16().zip(assignment(bytes)) else {
        return Bytes::new();
    };
    given.partitions.retain(|(topic, _)| shown(topic));
    encode_assignment(version, &given.partitions)
}

fn put_text(out: &mut Vec<u8>, text: Option<&str>) {
    out.extend(text.map_or(-1, |text| text.len() as i16).to_be_bytes());
    out.extend(text.unwrap_or_default().as_bytes());
}

fn put_partitions(out: &mut Vec<u8>, partitions: &[(impl AsRef<str>, Vec<i32>)]) {
    out.extend((partitions.len() as i32).to_be_bytes());
    for (topic, numbers) in partitions {
        put_text(out, Some(topic.as_ref()));
        out.extend((numbers.len() as i32).to_be_bytes());
        numbers.iter().for_each(|number| out.extend(number.to_be_bytes()));
    }
}

struct EmbeddedReader<'a>(&'a [u8]);

impl<'a> EmbeddedReader<'a> {
    fn take(&mut self, bytes: usize) -> Option<&'a [u8]> {
        let (head, rest) = self.0.split_at_checked(bytes)?;
        self.0 = rest;
        Some(head)
    }

    fn i16(&mut self) -> Option<i16> {
        self.0.try_get_i16().ok()
    }

    fn i32(&mut self) -> Option<i32> {
        self.0.try_get_i32().ok()
    }

    fn text(&mut self) -> Option<&'a str> {
        let length = usize::try_from(self.i16()?).ok()?;
        std::str::from_utf8(self.take(length)?).ok()
    }

    /// Reads a list of items that take at least `bytes_min` bytes each.
    fn list<T>(
        &mut self,
        bytes_min: usize,
        read: impl Fn(&mut Self) -> Option<T>,
    ) -> Option<Vec<T>> {
        let count = usize::try_from(self.i32()?).ok()?;
        if count > self.0.len() / bytes_min {
            return None;
        }
        (0..count).map(|_| read(self)).collect()
    }

    fn partitions(&mut self) -> Option<(&'a str, Vec<i32>)> {
        Some((self.text()?, self.list(4, EmbeddedReader::i32)?))
    }

    /// Reads the fields that follow the topics of a subscription, as far as they exist.
    fn rest_of(&mut self, said: &mut Said<'a>) -> Option<()> {
        let user_data = self.i32()?;
        self.take(usize::try_from(user_data).unwrap_or(0))?;
        if said.version >= 1 {
            said.owned = self.list(6, EmbeddedReader::partitions)?;
        }
        if said.version >= 2 {
            said.generation = Some(self.i32()?);
        }
        if said.version >= 3 {
            said.rack_id = self.text();
        }
        Some(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SAID: &[u8] = b"\0\x03\0\0\0\x02\0\x01a\0\x02bc\0\0\0\x01u\
        \0\0\0\x01\0\x01a\0\0\0\x02\0\0\0\0\0\0\0\x07\0\0\0\x05\0\x01r";

    #[test]
    fn subscriptions_are_read_and_rubbish_is_none() {
        let said = subscription(SAID).expect("it is one");
        assert_eq!((said.version, said.topics), (3, vec!["a", "bc"]));
        assert_eq!((said.owned, said.rack_id), (vec![("a", vec![0, 7])], Some("r")));
        let eager = subscription(b"\0\0\0\0\0\x01\0\x01a\xff\xff\xff\xff").expect("it is one");
        assert_eq!((eager.topics, eager.owned), (vec!["a"], vec![]));
        for end in 0..13 {
            assert_eq!(subscription(&SAID[..end]), None);
        }
        for end in 13..SAID.len() {
            assert_eq!(subscription(&SAID[..end]).expect("the topics are there").rack_id, None);
        }
        assert_eq!(subscription(b"\0\0\x7f\xff\xff\xff"), None);
        assert_eq!(subscription(b"\0\0\0\0\0\x01\0\x01\xff"), None);
        assert_eq!(subscription(b"\xff\xff\0\0\0\0"), None);
    }

    #[test]
    fn assignments_are_read() {
        let bytes = b"\0\x01\0\0\0\x01\0\x01a\0\0\0\x02\0\0\0\0\0\0\0\x02\xff\xff\xff\xff";
        let ends: [(&[u8], bool); 4] =
            [(&bytes[21..], false), (b"", false), (b"\0\0\0\0", false), (b"\0\0\0\x01u", true)];
        for (end, has_user_data) in ends {
            let given = Given { partitions: vec![("a", vec![0, 2])], has_user_data };
            assert_eq!(assignment(&[&bytes[..21], end].concat()), Some(given));
        }
        assert_eq!(assignment(b""), Some(Given::default()));
        for end in 1..21 {
            assert_eq!(assignment(&bytes[..end]), None, "{end}");
        }
    }
}

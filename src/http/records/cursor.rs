//! A reader's position in a topic, which the caller keeps between requests.
//!
//! A cursor isn't secret, and needs no signature, since the brokers check the rights of each read.
//! Its text is URL-safe Base64 of these bytes:
//!
//! ```text
//! version (1) | topic id (16) | varints: turn, only partition + 1 or 0, offsets | CRC-32 (4)
//! ```

use std::fmt;
use std::ops::Range;
use std::str::FromStr;

use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;

use hutong_protocol::kafka::varint::{put_unsigned, take_unsigned};
use hutong_protocol::model::ids::TopicId;

const VERSION: u8 = 1;

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Cursor {
    pub topic: TopicId,
    /// The index of the partition that is read first. They take turns, so that none starves.
    pub turn: usize,
    /// The only partition that is read. `None` means all, also those that are added later.
    pub only: Option<i32>,
    /// The next offset of each partition. There is at least one.
    pub offsets: Vec<i64>,
}

impl Cursor {
    /// The partitions that have offsets here.
    pub fn partitions(&self) -> Range<i32> {
        let first = self.only.unwrap_or(0);
        first..first + self.offsets.len() as i32
    }

    /// The partitions in the order in which they are read.
    pub fn in_turn(&self) -> impl Iterator<Item = i32> + use<> {
        let all = self.partitions();
        let first = all.start + (self.turn % self.offsets.len()) as i32;
        (first..all.end).chain(all.start..first)
    }

    /// The next offset of one of the cursor's partitions.
    pub fn offset(&mut self, partition: i32) -> &mut i64 {
        let first = self.only.unwrap_or(0);
        &mut self.offsets[(partition - first) as usize]
    }

    fn decode(text: &str) -> Option<Cursor> {
        let bytes = BASE64_URL_SAFE_NO_PAD.decode(text).ok()?;
        // Without the checksum, a cursor that is cut off or mistyped could skip records.
        let (bytes, sum) = bytes.split_last_chunk()?;
        let is_whole = crc32fast::hash(bytes) == u32::from_le_bytes(*sum);
        let (id, mut rest) =
            bytes.strip_prefix(&[VERSION]).filter(|_| is_whole)?.split_first_chunk()?;
        let turn = usize::from(u16::try_from(take_unsigned(&mut rest)?).ok()?);
        let only = Some(i32::try_from(take_unsigned(&mut rest)?).ok()? - 1)
            .filter(|partition| *partition >= 0);
        let mut offsets = Vec::new();
        while !rest.is_empty() {
            offsets.push(i64::try_from(take_unsigned(&mut rest)?).ok()?);
        }
        let fits = if only.is_some() { offsets.len() == 1 } else { !offsets.is_empty() };
        fits.then_some(Cursor { topic: TopicId(*id), turn, only, offsets })
    }
}

impl FromStr for Cursor {
    type Err = String;

    fn from_str(text: &str) -> Result<Cursor, String> {
        Cursor::decode(text).ok_or_else(|| "give the field next of a response, unchanged".into())
    }
}

impl fmt::Display for Cursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut bytes = [&[VERSION][..], &self.topic.0[..]].concat();
        put_unsigned(&mut bytes, (self.turn % self.offsets.len()) as u64);
        put_unsigned(&mut bytes, self.only.map_or(0, |partition| partition as u64 + 1));
        self.offsets.iter().for_each(|offset| put_unsigned(&mut bytes, *offset as u64));
        let sum = crc32fast::hash(&bytes);
        bytes.extend(sum.to_le_bytes());
        f.write_str(&BASE64_URL_SAFE_NO_PAD.encode(bytes))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_whole_text_is_a_cursor() {
        let offsets = vec![0, 300, i64::MAX];
        let cursor = Cursor { topic: TopicId([7; 16]), turn: 2, only: None, offsets };
        let text = cursor.to_string();
        assert_eq!(Vec::from_iter(cursor.in_turn()), [2, 0, 1]);
        assert_eq!(text.parse(), Ok(cursor));
        for at in 0..text.len() {
            let other = if &text[at..=at] == "A" { "B" } else { "A" };
            assert_eq!(Cursor::decode(&[&text[..at], other, &text[at + 1..]].concat()), None);
            assert_eq!(Cursor::decode(&text[..at]), None);
        }
    }
}

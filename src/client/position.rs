//! The values of `--from`, `--until` and `--before`, and the offsets that they stand for.

use std::collections::BTreeMap;
use std::str::FromStr;

use anyhow::{Context, Result};

use super::moment::Moment;
use crate::cluster::{Cluster, Key, topic};
use crate::connection::check;
use crate::group::reset::topic_names;
use crate::records::leaders::Leaders;
use crate::topic::offsets::{EARLIEST, LATEST, list_offsets};

/// A position in a partition as the user names it: an offset, a distance from the end, or a time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Position {
    Offset(i64),
    BeforeEnd(i64),
    /// The first record with this timestamp or a later one.
    Time(i64),
}

impl FromStr for Position {
    type Err = String;

    fn from_str(text: &str) -> Result<Position, String> {
        match (text, text.parse::<i64>()) {
            ("beginning" | "start" | "earliest", _) => Ok(Position::BEGINNING),
            ("end" | "latest" | "-0", _) => Ok(Position::END),
            (_, Ok(offset @ 0..)) => Ok(Position::Offset(offset)),
            (_, Ok(back)) => Ok(Position::BeforeEnd(back.saturating_neg())),
            _ => match text.parse() {
                Ok(Moment(ms)) => Ok(Position::Time(ms)),
                Err(why) => Err(format!("{why}; beginning, end, an offset and -N work too")),
            },
        }
    }
}

impl Position {
    /// The first record that is still kept.
    pub const BEGINNING: Position = Position::Offset(0);
    /// The position after a partition's last record.
    pub const END: Position = Position::BeforeEnd(0);

    /// The offset of this position in each of the partitions. An offset outside a partition moves
    /// to the partition's nearer end. With `committed_only`, a partition ends before its first open
    /// transaction.
    pub fn find(
        self,
        cluster: &mut Cluster,
        name: &str,
        partitions: &[i32],
        committed_only: bool,
    ) -> Result<BTreeMap<i32, i64>> {
        let keys = Vec::from_iter(partitions.iter().map(|number| (topic(name), *number)));
        let found = self.find_all(cluster, &keys, committed_only)?.into_iter();
        Ok(found.map(|((_, number), offset)| (number, offset)).collect())
    }

    /// Like [`find`](Position::find), for partitions of any topics. Each leader is asked about all
    /// of its partitions at once.
    pub fn find_all(
        self,
        cluster: &mut Cluster,
        partitions: &[Key],
        committed_only: bool,
    ) -> Result<BTreeMap<Key, i64>> {
        let mut leaders = BTreeMap::new();
        for told in cluster.metadata(Some(&topic_names(partitions.iter())))?.topics {
            leaders.insert(told.name.clone().unwrap_or_default(), Leaders::new(told)?);
        }
        let mut by_leader: BTreeMap<i32, Vec<_>> = BTreeMap::new();
        for key @ (name, number) in partitions {
            let leader = leaders.get(name).context("the answer leaves out a topic")?.of(*number)?;
            by_leader.entry(leader).or_default().push(key.clone());
        }
        let mut found = BTreeMap::new();
        for (leader, keys) in by_leader {
            let mut ask = |time| -> Result<Vec<i64>> {
                let answers = list_offsets(cluster, leader, &keys, time, committed_only)?;
                let offsets = keys.iter().map(|key| {
                    let answer = answers.get(key).context("the answer leaves out a partition")?;
                    check(answer.error_code, None).map(|()| answer.offset)
                });
                offsets.collect()
            };
            let firsts = ask(EARLIEST)?;
            let ends = ask(LATEST)?;
            let timed = if let Position::Time(ms) = self { ask(ms)? } else { Vec::new() };
            for (at, key) in keys.into_iter().enumerate() {
                let timed = timed.get(at).copied();
                found.insert(key, self.between(firsts[at], ends[at], timed));
            }
        }
        Ok(found)
    }

    /// The offset of this position in a partition with this first offset and this end. `timed` is
    /// the broker's answer about the position's time.
    pub fn between(self, first: i64, end: i64, timed: Option<i64>) -> i64 {
        let wanted = match self {
            Position::Offset(offset) => offset,
            Position::BeforeEnd(back) => end.saturating_sub(back),
            // The broker answers -1 if no record has such a late timestamp.
            Position::Time(_) => timed.filter(|offset| *offset >= 0).unwrap_or(end),
        };
        wanted.min(end).max(first)
    }
}

//! The values of `--from` and `--until`, and the offsets that they stand for.

use std::collections::BTreeMap;
use std::str::FromStr;

use anyhow::{Context, Result};

use crate::cli::group::target::{Moment, age};
use hutong_client::cluster::{Cluster, topic};
use hutong_client::connection::check;
pub use hutong_client::group::member::Offsets;
use hutong_client::records::leaders::Leaders;
use hutong_client::records::now_ms;
use hutong_client::topic::offsets::{EARLIEST, LATEST, list_offsets};

/// A place in a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Position {
    Offset(i64),
    BeforeEnd(i64),
    /// The first record with this timestamp or a later one.
    Time(i64),
}

impl FromStr for Position {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Position, &'static str> {
        match (text, text.parse::<i64>()) {
            ("beginning" | "start" | "earliest", _) => Ok(Position::BEGINNING),
            ("end" | "latest" | "-0", _) => Ok(Position::END),
            (_, Ok(offset @ 0..)) => Ok(Position::Offset(offset)),
            (_, Ok(back)) => Ok(Position::BeforeEnd(back.saturating_neg())),
            _ => ago(text).or_else(|| moment(text)).map(Position::Time).ok_or(
                "give beginning, end, an offset, -N, a time like 2026-11-22T08:30Z, or an age like \
                 15m",
            ),
        }
    }
}

fn ago(text: &str) -> Option<i64> {
    let age = age(text.strip_prefix('-').unwrap_or(text)).ok()?;
    Some((now_ms() - age.as_millis() as i64).max(0))
}

fn moment(text: &str) -> Option<i64> {
    let text = text.strip_prefix('@').unwrap_or(text).replacen(' ', "T", 1);
    let Moment(ms) = text.parse().or_else(|_| format!("{text}T00:00").parse()).ok()?;
    Some(ms)
}

impl Position {
    /// The first record that is still kept.
    pub const BEGINNING: Position = Position::Offset(0);
    /// Behind the last record.
    pub const END: Position = Position::BeforeEnd(0);

    /// The offset in each of these partitions. One outside a partition moves to its nearer end.
    /// With `committed_only`, a partition ends before its first open transaction.
    pub fn find(
        self,
        cluster: &mut Cluster,
        name: &str,
        partitions: &[i32],
        committed_only: bool,
    ) -> Result<Offsets> {
        let leaders = Leaders::ask(cluster, name, false)?;
        let mut by_leader: BTreeMap<i32, Vec<_>> = BTreeMap::new();
        for &partition in partitions {
            by_leader.entry(leaders.of(partition)?).or_default().push((topic(name), partition));
        }
        let mut found = Offsets::new();
        for (leader, keys) in by_leader {
            let mut ask = |time| -> Result<Vec<i64>> {
                let answers = list_offsets(cluster, leader, &keys, time, committed_only)?;
                let offsets = keys.iter().map(|key| {
                    let answer = answers.get(key).context("the answer leaves out a partition")?;
                    check(answer.error_code, None).map(|()| answer.offset)
                });
                offsets.collect()
            };
            let (firsts, ends) = (ask(EARLIEST)?, ask(LATEST)?);
            let timed = if let Position::Time(ms) = self { ask(ms)? } else { Vec::new() };
            for (at, (_, partition)) in keys.iter().enumerate() {
                let wanted = match self {
                    Position::Offset(offset) => offset,
                    Position::BeforeEnd(back) => ends[at].saturating_sub(back),
                    // No record is that late.
                    Position::Time(_) if timed[at] < 0 => ends[at],
                    Position::Time(_) => timed[at],
                };
                found.insert(*partition, wanted.min(ends[at]).max(firsts[at]));
            }
        }
        Ok(found)
    }
}

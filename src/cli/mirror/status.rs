//! The `hutong mirror status` command.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Result, ensure};
use clap::Args;
use serde_json::{Value, json};

use super::choice::MirrorScope;
use super::compare::{ClusterComparison, CompareOptions};
use super::differences::Difference;
use crate::FoundBad;
use crate::output::{human_age, human_count, or_dash, print_as, table};
use hutong_client::mirror::prefix_check::{Finding, Obstacle};
use hutong_client::mirror::survey::{Pair, State, Topic};
use hutong_client::records::now_ms;
use hutong_protocol::model::text::printable;

/// How many errors are printed for one topic at most. The JSON output has all of them.
const TROUBLES_SHOWN: usize = 3;
/// How many differences between the clusters are printed below the table at most.
const DIFFERENCES_SHOWN: usize = 50;

#[derive(Debug, Args)]
#[command(
    about = "Show how far each copy is behind its source",
    long_about = "Show how far each copy is behind its source: LAG in records, and BEHIND as the \
                  age of the oldest one that is left to copy. Below that stands all that \
                  'promote' would fail on, wait for, note or copy. It asks both clusters, and not \
                  the running mirror. The exit code is 1 if a topic can't be copied.\n\n\
                  Examples:\n\n  \
                  hutong mirror status --from kafka:9092\n  \
                  hutong mirror status --from kafka:9092 --json | jq 'map(.lag) | add'"
)]
pub struct StatusArgs {
    #[command(flatten)]
    scope: MirrorScope,
    /// Print JSON: an array with an object for each topic
    #[arg(long)]
    json: bool,
}

/// A topic's row in the output of `hutong mirror status` or `check`, with the result of its prefix
/// check.
pub struct TopicRow<'a> {
    pub topic: &'a Topic,
    state: &'static str,
    /// How many offsets are left to copy, or `None` unless that is known for all partitions.
    pub lag: Option<i64>,
    behind_ms: Option<i64>,
    pub troubles: Vec<String>,
    differences: Vec<&'a Difference>,
}

/// Builds a row for each topic. `findings` has one prefix check's result for each partition of the
/// topics whose state is among `states`, in the same order.
pub fn rows<'a>(
    topics: &'a [Topic],
    states: &[State],
    findings: Vec<Finding>,
) -> Vec<TopicRow<'a>> {
    let count = |topic: &Topic| if states.contains(&topic.state) { topic.parts.len() } else { 0 };
    let mut all = findings.into_iter();
    topics
        .iter()
        .map(|topic| TopicRow::new(topic, all.by_ref().take(count(topic)).collect()))
        .collect()
}

impl<'a> TopicRow<'a> {
    fn new(topic: &'a Topic, findings: Vec<Finding>) -> TopicRow<'a> {
        let mut troubles = Vec::new();
        let mut state = match topic.state {
            State::New => "not copied",
            State::Mirrored => "mirrored",
            State::Open | State::Promoted => "open",
            State::Deleted => "deleted",
            State::Stopped(why) => {
                troubles.push(format!("topic {}: {why}", topic.name.as_str()));
                "stopped"
            }
        };
        let mut lag = 0;
        let mut oldest = None;
        for (part, finding) in topic.parts.iter().zip(&findings) {
            match finding {
                Ok(verified) => {
                    lag = verified.ends.lag().saturating_add(lag);
                    oldest = oldest.into_iter().chain(verified.next_timestamp).min();
                }
                Err(obstacle @ (Obstacle::Waits(why) | Obstacle::Stopped(why))) => {
                    let waits = matches!(obstacle, Obstacle::Waits(_)) && state != "stopped";
                    state = if waits { "waits" } else { "stopped" };
                    troubles.push(format!("{part}: {why}"));
                }
            }
        }
        let lag = (troubles.is_empty() && findings.len() == topic.partitions).then_some(lag);
        let behind_ms = oldest.map(|at| (now_ms() - at).max(0)).or(lag.filter(|lag| *lag == 0));
        TopicRow { topic, state, lag, behind_ms, troubles, differences: Vec::new() }
    }

    /// Formats the first errors of the row's topic, one on each line.
    pub fn trouble_lines(&self) -> String {
        let shown = self.troubles.iter().take(TROUBLES_SHOWN).cloned();
        let more = self.troubles.len().checked_sub(TROUBLES_SHOWN).filter(|more| *more > 0);
        let more = more.map(|more| format!("and {more} more of that topic, which --json shows"));
        shown.chain(more).map(|line| printable(&line) + "\n").collect()
    }

    fn to_json(&self) -> Value {
        let differences = self.differences.iter().map(
            |difference| json!({ "effect": difference.effect.name(), "text": difference.text }),
        );
        json!({
            "topic": self.topic.name.as_str(),
            "state": self.state,
            "partitions": self.topic.partitions,
            "lag": self.lag,
            "lag_seconds": self.behind_ms.map(|ms| ms as f64 / 1e3),
            "troubles": self.troubles,
            "differences": differences.collect::<Value>(),
        })
    }
}

/// Adds each difference to the rows of the topics that it concerns. Returns the lines to print for
/// the differences that don't already appear among a topic's errors.
fn hand_out<'a>(all: &'a [Difference], rows: &mut [TopicRow<'a>]) -> String {
    let mut rows = BTreeMap::from_iter(rows.iter_mut().map(|row| (row.topic.name.as_str(), row)));
    let mut lines = Vec::new();
    for difference in all {
        if let Some(row) = difference.topic.as_ref().and_then(|name| rows.get_mut(name.as_str())) {
            row.differences.push(difference);
            if row.topic.state == State::Open {
                row.troubles.push(difference.text.clone());
            }
            if row.troubles.contains(&difference.text) {
                continue;
            }
        } else {
            let copies = rows.values_mut().filter(|row| row.topic.state.is_copy());
            copies.for_each(|row| row.differences.push(difference));
        }
        lines.push(format!("{}: {}\n", difference.effect.name(), printable(&difference.text)));
    }
    if let more @ 1.. = lines.len().saturating_sub(DIFFERENCES_SHOWN) {
        lines.truncate(DIFFERENCES_SHOWN);
        lines.push(format!("and {more} more, which --json shows\n"));
    }
    lines.concat()
}

/// Runs `hutong mirror status`: compares both clusters, and prints a row for each topic.
pub fn run(pair: &mut Pair, args: &StatusArgs) -> Result<()> {
    let scope = &args.scope;
    let asked = CompareOptions {
        scope,
        has: &|topic| scope.choice.takes(topic),
        has_names: args.scope.choice.has_names(),
        skips_lost: false,
    };
    let ClusterComparison { topics, findings, mut differences, is_refused, .. } =
        ClusterComparison::of(pair, &asked)?;
    ensure!(!topics.is_empty(), "the source has no such topic, and the target no copy of one");
    differences.all.sort();
    let mut rows = rows(&topics, &[State::Mirrored], findings);
    let others = hand_out(&differences.all, &mut rows);
    let cells = rows.iter().map(|row| {
        let lag = or_dash(row.lag.map(|lag| human_count(lag as u64)));
        let behind = or_dash(row.behind_ms.map(|ms| human_age(Duration::from_millis(ms as u64))));
        [
            printable(&row.topic.name),
            row.state.into(),
            row.topic.partitions.to_string(),
            lag,
            behind,
        ]
    });
    let troubles = String::from_iter(rows.iter().map(TopicRow::trouble_lines));
    let text = || {
        table(0, &["TOPIC", "STATE", "PARTITIONS", "LAG", "BEHIND"], cells) + &troubles + &others
    };
    print_as(args.json, || rows.iter().map(TopicRow::to_json).collect(), text)?;
    ensure!(troubles.is_empty() && !is_refused, FoundBad);
    Ok(())
}

//! The `hutong mirror status` command.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use clap::Args;
use serde_json::{Value, json};

use super::choice::Choice;
use crate::cli::FoundBad;
use crate::cli::output::{human_age, human_count, or_dash, print_as, table};
use hutong_client::mirror::audit::{Finding, Trouble, audit};
use hutong_client::mirror::survey::{Pair, Part, State, Topic};
use hutong_client::records::now_ms;
use hutong_protocol::model::text::printable;

/// The number of troubles that are printed for a topic. The JSON has all.
const TROUBLES_SHOWN: usize = 3;
/// Shorter trouble, such as a log start that has just moved, isn't reported.
const PATIENCE: Duration = Duration::from_secs(3);

#[derive(Debug, Args)]
#[command(
    about = "Show how far each copy is behind its source",
    long_about = "Show how far each copy is behind its source: LAG in records, and BEHIND as the \
                  age of the oldest one that is left to copy. It asks both clusters, and not the \
                  running mirror. The exit code is 1 if a copy can't go on.\n\n\
                  Examples:\n\n  \
                  hutong mirror status --from kafka:9092\n  \
                  hutong mirror status --from kafka:9092 --json | jq 'map(.lag) | add'"
)]
pub struct StatusArgs {
    #[command(flatten)]
    choice: Choice,
    /// Print JSON: an array with an object for each topic
    #[arg(long)]
    json: bool,
}

/// The result of a topic's audit.
pub struct Row<'a> {
    pub topic: &'a Topic,
    state: &'static str,
    /// `None` unless it is known for all partitions.
    pub lag: Option<i64>,
    behind_ms: Option<i64>,
    pub troubles: Vec<String>,
}

/// Audits the topics in these states.
pub fn rows<'a>(pair: &mut Pair, topics: &'a [Topic], states: &[State]) -> Vec<Row<'a>> {
    let parts = |it: &'a Topic| it.parts.iter().filter(|_| states.contains(&it.state));
    let mut all = audit_patiently(pair, &Vec::from_iter(topics.iter().flat_map(parts))).into_iter();
    topics.iter().map(|it| Row::new(it, all.by_ref().take(parts(it).count()).collect())).collect()
}

fn audit_patiently(pair: &mut Pair, parts: &[&Part]) -> Vec<Finding> {
    let (mut all, began) = (audit(pair, parts, false), Instant::now());
    loop {
        let waiting =
            parts.iter().zip(&mut all).filter(|(_, it)| matches!(it, Err(Trouble::Waits(_))));
        let (again, places): (Vec<&Part>, Vec<_>) = waiting.unzip();
        if again.is_empty() || began.elapsed() >= PATIENCE {
            return all;
        }
        std::thread::sleep(PATIENCE / 10);
        places.into_iter().zip(audit(pair, &again, false)).for_each(|(old, new)| *old = new);
    }
}

impl<'a> Row<'a> {
    fn new(topic: &'a Topic, findings: Vec<Finding>) -> Row<'a> {
        let mut troubles = Vec::new();
        let mut state = match topic.state {
            State::New => "not copied",
            State::Mirrored => "mirrored",
            State::Open => "open",
            State::Stopped(why) => {
                troubles.push(format!("topic {}: {why}", topic.name.as_str()));
                "stopped"
            }
        };
        let (mut lag, mut oldest) = (0, None);
        for (part, finding) in topic.parts.iter().zip(&findings) {
            match finding {
                Ok(sound) => {
                    lag = sound.ends.lag().saturating_add(lag);
                    oldest = oldest.into_iter().chain(sound.next_timestamp).min();
                }
                Err(trouble @ (Trouble::Waits(why) | Trouble::Stopped(why))) => {
                    let waits = matches!(trouble, Trouble::Waits(_)) && state != "stopped";
                    state = if waits { "waits" } else { "stopped" };
                    troubles.push(format!("{part}: {why}"));
                }
            }
        }
        let lag = (troubles.is_empty() && findings.len() == topic.partitions).then_some(lag);
        let behind_ms = oldest.map(|at| (now_ms() - at).max(0)).or(lag.filter(|lag| *lag == 0));
        Row { topic, state, lag, behind_ms, troubles }
    }

    /// Its first troubles, as lines.
    pub fn trouble_lines(&self) -> String {
        let shown = self.troubles.iter().take(TROUBLES_SHOWN).cloned();
        let more = self.troubles.len().checked_sub(TROUBLES_SHOWN).filter(|more| *more > 0);
        let more = more.map(|more| format!("and {more} more of that topic, which --json shows"));
        shown.chain(more).map(|line| printable(&line) + "\n").collect()
    }

    fn to_json(&self) -> Value {
        json!({
            "topic": self.topic.name.as_str(),
            "state": self.state,
            "partitions": self.topic.partitions,
            "lag": self.lag,
            "lag_seconds": self.behind_ms.map(|ms| ms as f64 / 1e3),
            "troubles": self.troubles,
        })
    }
}

/// Prints a row for each topic.
pub fn run(pair: &mut Pair, args: &StatusArgs) -> Result<()> {
    let topics = pair.survey(&|name| args.choice.has(name))?;
    ensure!(!topics.is_empty(), "the source has no such topic, and the target no copy of one");
    let rows = rows(pair, &topics, &[State::Mirrored]);
    let cells = rows.iter().map(|it| {
        let lag = or_dash(it.lag.map(|lag| human_count(lag as u64)));
        let behind = or_dash(it.behind_ms.map(|ms| human_age(Duration::from_millis(ms as u64))));
        [printable(&it.topic.name), it.state.into(), it.topic.partitions.to_string(), lag, behind]
    });
    let troubles = String::from_iter(rows.iter().map(Row::trouble_lines));
    let text = || table(0, &["TOPIC", "STATE", "PARTITIONS", "LAG", "BEHIND"], cells) + &troubles;
    print_as(args.json, || rows.iter().map(Row::to_json).collect(), text)?;
    ensure!(troubles.is_empty(), FoundBad);
    Ok(())
}

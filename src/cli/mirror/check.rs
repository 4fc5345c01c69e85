//! The `hutong mirror check` command.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Result, ensure};
use clap::Args;
use serde_json::{Value, json};

use super::brokers::of_brokers;
use super::choice::TopicChoice;
use super::compare::check_prefixes_with_retries;
use super::status::{TopicRow, rows};
use crate::FoundBad;
use crate::output::{human_bytes, human_count, or_dash, plural, print_as, table};
use hutong_client::access::users;
use hutong_client::cluster::Cluster;
use hutong_client::mirror::access::{CopyResult, copy_acls};
use hutong_client::mirror::grants::Reach;
use hutong_client::mirror::guard::{self, WouldOpen};
use hutong_client::mirror::quotas::copy_quotas;
use hutong_client::mirror::survey::{DELETED, Pair, State, Topic};
use hutong_client::mirror::{groups, settings};
use hutong_client::queue::describe::SHARE;
use hutong_client::topic::sizes::Sizes;
use hutong_protocol::model::text::printable;

#[derive(Debug, Args)]
#[command(
    about = "Show what would be copied, and what can't come along",
    long_about = "Show what would be copied, and what can't come along. Nothing is written. SIZE \
                  is that of one replica on the source's own disks. The exit code is 1 if a topic \
                  can't be copied.\n\n\
                  Examples:\n\n  \
                  hutong mirror check --from kafka:9092\n  \
                  hutong mirror check --from-config kafka.properties --exclude 'test-.*'"
)]
pub struct CheckArgs {
    #[command(flatten)]
    choice: TopicChoice,
    /// Check for a mirror with this option, which leaves out ACLs
    #[arg(long)]
    no_acls: bool,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

/// Runs `hutong mirror check`: compares both clusters without changing them, and prints what a
/// mirror would copy and what it can't.
pub fn run(pair: &mut Pair, args: &CheckArgs) -> Result<()> {
    let topics = pair.survey(&|topic| args.choice.takes(topic))?;
    let unmatched =
        args.choice.unmatched(topics.iter().map(|topic| topic.name.as_str())).join(", ");
    ensure!(unmatched.is_empty(), "the source has no topic {unmatched} that this user may see");
    let new = Vec::from_iter(topics.iter().filter(|topic| topic.state == State::New));
    let tried = settings::follow(pair, &new, "", true)?;
    let rows = checked_rows(pair, &topics, &tried.failed);
    let sizes = sizes(&mut pair.source, &topics)?;
    let size = |row: &TopicRow<'_>| sizes.get(row.topic.name.as_str()).copied();
    let good = || rows.iter().filter(|row| row.troubles.is_empty());
    let bytes = good().try_fold(0u64, |sum, row| sum.checked_add(size(row)?));
    let mut notes = tried.notes;
    let refusal = match (!args.no_acls).then(|| guard::check(pair, &topics)).transpose() {
        Err(why) if why.is::<WouldOpen>() => Some(why.to_string()),
        checked => checked.map(|_| None)?,
    };
    let reach = Reach {
        has: &|topic| args.choice.takes(topic),
        has_prefix: &|prefix| args.choice.has_prefix(prefix),
    };
    let acls = match args.no_acls || refusal.is_some() {
        true => Ok(CopyResult::default()),
        false => copy_acls(pair, &topics, reach, true),
    };
    let others = [of_groups(pair, &topics), acls, copy_quotas(pair, true)];
    let [groups, acls, quotas] = others.map(|copied| match copied {
        Ok(CopyResult { count, left_behind }) => {
            notes.extend(left_behind);
            count
        }
        Err(why) => {
            notes.push(format!("{why:#}"));
            0
        }
    });
    for found in [of_users(pair), of_brokers(pair)] {
        notes.extend(found.unwrap_or_else(|why| vec![format!("{why:#}")]));
    }
    let json = || {
        let topics = rows.iter().map(|row| {
            json!({
                "topic": row.topic.name.as_str(), "partitions": row.topic.partitions,
                "records": row.lag, "bytes": size(row), "troubles": row.troubles,
            })
        });
        json!({
            "topics": topics.collect::<Value>(), "bytes": bytes,
            "groups": groups, "acls": acls, "quotas": quotas, "left_behind": notes,
            "refusal": refusal,
        })
    };
    let refused = refusal.iter().map(|why| format!("{why}\n"));
    let troubles = String::from_iter(refused.chain(rows.iter().map(TopicRow::trouble_lines)));
    print_as(args.json, json, || {
        let cells = good().map(|row| {
            let records = or_dash(row.lag.map(|lag| human_count(lag as u64)));
            let size = or_dash(size(row).map(human_bytes));
            [printable(&row.topic.name), row.topic.partitions.to_string(), records, size]
        });
        let bytes = bytes.map_or("unknown size".into(), human_bytes);
        let counts = [(groups, "consumer group"), (acls, "ACL"), (quotas, "quota")];
        let counts = counts.map(|(count, noun)| plural(count, noun)).join(", ");
        let notes = String::from_iter(notes.iter().map(|note| printable(note) + "\n"));
        table(0, &["TOPIC", "PARTITIONS", "RECORDS", "SIZE"], cells)
            + &format!("\nto copy: {} of {bytes}, {counts}\n", plural(good().count(), "topic"))
            + &section("doesn't come along", &notes)
            + &section("can't be copied", &troubles)
    })?;
    ensure!(troubles.is_empty(), FoundBad);
    Ok(())
}

/// Checks the partitions, and returns a table row for each topic. `refused` has the reasons why the
/// target wouldn't create some of the topics, by topic name.
fn checked_rows<'a>(
    pair: &mut Pair,
    topics: &'a [Topic],
    refused: &BTreeMap<String, String>,
) -> Vec<TopicRow<'a>> {
    let states = [State::New, State::Mirrored];
    let parts =
        topics.iter().filter(|topic| states.contains(&topic.state)).flat_map(|topic| &topic.parts);
    let mut rows =
        rows(topics, &states, check_prefixes_with_retries(pair, &Vec::from_iter(parts), false));
    let taken = "the target has it already, and not as a copy: delete it there, or --exclude it";
    for TopicRow { topic, troubles, .. } in &mut rows {
        let name = topic.name.as_str();
        let why = match topic.state {
            State::Open | State::Promoted => Some(taken),
            State::Deleted => Some(DELETED),
            _ => refused.get(name).map(String::as_str),
        };
        troubles.extend(why.map(|why| format!("topic {name}: {why}")));
    }
    rows
}

fn section(heading: &str, lines: &str) -> String {
    let indented = String::from_iter(lines.lines().map(|line| format!("  {line}\n")));
    if lines.is_empty() { indented } else { format!("\n{heading}:\n{indented}") }
}

fn sizes(source: &mut Cluster, chosen: &[Topic]) -> Result<BTreeMap<String, u64>> {
    let chosen = BTreeSet::from_iter(chosen.iter().map(|topic| &topic.name));
    let mut topics = source.metadata(None)?.topics;
    topics.retain(|topic| topic.name.as_ref().is_some_and(|name| chosen.contains(name)));
    let sizes = Sizes::of_all(source, &topics);
    if let Some(why) = &sizes.failure {
        anyhow::bail!("{why}");
    }
    let known = topics.iter().filter_map(|topic| topic.name.as_ref().zip(sizes.of_topic(topic)));
    Ok(known.map(|(name, size)| (name.to_string(), size.bytes)).collect())
}

fn of_groups(pair: &mut Pair, topics: &[Topic]) -> Result<CopyResult> {
    let mut all =
        groups::read(&mut pair.source, &|_| true).context("consumer groups are left behind")?;
    let hidden = groups::hidden(&all);
    let names = BTreeSet::from_iter(topics.iter().map(|topic| &topic.name));
    all.retain(|_, group| group.topics.iter().any(|topic| names.contains(topic)));
    let notes = all.iter().filter_map(|(id, group)| match group.kind.as_str() {
        "streams" => Some(format!(
            "group {id} is a streams group: its offsets are copied, but its program needs \
             group.protocol=classic here"
        )),
        SHARE if group.lags.is_some() => Some(format!(
            "share group {id} keeps only its start offsets: later records that it has finished \
             are delivered again"
        )),
        _ => None,
    });
    Ok(CopyResult { count: all.len(), left_behind: notes.chain(hidden).collect() })
}

fn of_users(pair: &mut Pair) -> Result<Vec<String>> {
    let failed = "passwords are left behind, and the source doesn't list its users";
    let here = users(&mut pair.target, None).unwrap_or_default();
    let lacking = users(&mut pair.source, None).context(failed)?.into_keys();
    let lacking = lacking.filter(|name| !here.contains_key(name));
    let note = |name| format!("the password of {name}: run 'hutong user create' for that user");
    Ok(lacking.map(note).collect())
}

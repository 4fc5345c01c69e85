//! The `hutong mirror move-group` command.

use std::collections::BTreeSet;

use anyhow::{Context, Result, ensure};
use clap::Args;

use super::differences::{Differences, Effect};
use super::positions::{self, AllEnds};
use super::wait::{Hopeless, WaitArgs, behind, check_topic, checked_ends};
use crate::complain;
use crate::output::{plural, print};
use hutong_client::mirror::groups::{Groups, Sides};
use hutong_client::mirror::survey::{Pair, State, mirrored};
use hutong_protocol::model::text::printable;

#[derive(Debug, Args)]
#[command(
    about = "Wait until a consumer group or share group can go on at the target",
    long_about = "Wait until a consumer group or share group has no members at the source, and its \
                  records are copied. Then copy its last offsets. Run it after its consumers have \
                  stopped, and before they start at the target.\n\n\
                  Example:\n\n  \
                  hutong mirror move-group --from kafka:9092 billing"
)]
pub struct MoveGroupArgs {
    /// The ids of the groups
    #[arg(required = true, value_name = "GROUP")]
    groups: Vec<String>,
    #[command(flatten)]
    wait: WaitArgs,
}

/// Runs `hutong mirror move-group`: waits until the groups have no members at the source and their
/// records are copied, and then copies their offsets.
pub fn run(pair: &mut Pair, args: &MoveGroupArgs) -> Result<()> {
    let is_named = |id: &str| args.groups.iter().any(|named| named == id);
    let (all, ends, found) = args.wait.until(|| {
        let sides = Sides::read(pair, &is_named)?;
        let mut found = Differences::default();
        for id in &args.groups {
            let missing = || Hopeless(format!("the source has no consumer group {id}"));
            let group = sides.source.get(id).with_context(missing)?;
            ensure!(!group.has_members, "consumer group {id} has members at the source: stop them");
        }
        let ends = reached_ends(pair, &sides.source)?;
        positions::compare(pair, &sides, &ends, &mut found)?;
        found.refuse(Effect::Blocks).and(found.refuse(Effect::Waits))?;
        positions::copy(pair, &sides, &ends, &mut found)?;
        Ok((sides.source, ends, found))
    })?;
    found.tell_notes();
    for (id, group) in &all {
        let (copied, left): (Vec<_>, Vec<_>) =
            group.positions.iter().partition(|(key, _)| ends.contains_key(key));
        for topic in BTreeSet::from_iter(left.iter().map(|((topic, _), _)| topic.as_str())) {
            complain(&format!(
                "consumer group {id} also reads topic {topic}, which isn't mirrored"
            ));
        }
        ensure!(!copied.is_empty(), "consumer group {id} has no offset in a mirrored topic");
        let partitions = plural(copied.len(), "partition");
        print(&format!(
            "consumer group {} can go on at the target, in {partitions}\n",
            printable(id)
        ))?;
    }
    Ok(())
}

/// Returns the start and end offsets of the mirrored partitions that these groups read. Fails while
/// a partition isn't copied up to the offsets that the groups have reached.
fn reached_ends(pair: &mut Pair, all: &Groups) -> Result<AllEnds> {
    let names = all.values().flat_map(|group| &group.topics);
    let names = BTreeSet::from_iter(names.map(|name| name.as_str()));
    let topics = pair.survey(&|topic| names.contains(topic.name))?;
    let is_new = !topics.is_empty() && topics.iter().all(|topic| topic.state == State::New);
    ensure!(!is_new, "their topics have no copies: 'hutong mirror run' must be running");
    topics.iter().try_for_each(check_topic)?;
    let parts = mirrored(&topics);
    let each = parts.iter().zip(checked_ends(pair, &parts)?).map(|(part, ends)| {
        let goal =
            all.values().filter_map(|group| Some(group.positions.get(&part.key)?.seen)).max();
        let goal = goal.unwrap_or(0).min(ends.source_end);
        ensure!(ends.end >= goal, behind(part, ends.end, goal));
        Ok((part.key.clone(), ends))
    });
    each.collect()
}

//! The `hutong mirror move-group` command.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Result, bail, ensure};
use clap::Args;

use super::wait::{Hopeless, WaitArgs, audited_ends, behind, check_topic};
use crate::cli::complain;
use crate::cli::output::{plural, print};
use hutong_client::cluster::Key;
use hutong_client::mirror::groups::{self, Copied, Groups};
use hutong_client::mirror::survey::{Pair, State, mirrored};
use hutong_protocol::model::text::printable;

#[derive(Debug, Args)]
#[command(
    about = "Wait until the consumers of a group can go on at the target",
    long_about = "Wait until a group has no members at the source, and its records are copied. \
                  Then copy its last offsets. Run it after its consumers have stopped, and before \
                  they start at the target.\n\n\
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

/// Copies the offsets once they stand still.
pub fn run(pair: &mut Pair, args: &MoveGroupArgs) -> Result<()> {
    let is_named = |id: &str| args.groups.iter().any(|it| it == id);
    let (all, ends) = args.wait.until(|| {
        let all = groups::read(&mut pair.source, &is_named)?;
        for id in &args.groups {
            let missing = || Hopeless(format!("the source has no group {id}"));
            let group = all.get(id).with_context(missing)?;
            ensure!(!group.has_members, "group {id} has members at the source: stop them");
            ensure!(group.commits.unstable.is_empty(), "group {id} is in an open transaction");
        }
        let ends = reached_ends(pair, &all)?;
        for (id, copied) in groups::copy(&mut pair.target, &all, &ends)? {
            match copied {
                Copied::Done => {}
                Copied::InUse => bail!("group {id} has members at the target: stop them"),
                Copied::Failed(error) => return Err(error),
            }
        }
        Ok((all, ends))
    })?;
    groups::copy_settings(pair, &all)?
        .iter()
        .chain(&groups::hidden(&all))
        .for_each(|note| complain(note));
    let here = groups::read(&mut pair.target, &is_named)?;
    for (id, group) in &all {
        let (copied, left): (Vec<_>, Vec<_>) =
            group.commits.offsets.iter().partition(|(key, _)| ends.contains_key(key));
        for topic in BTreeSet::from_iter(left.iter().map(|(key, _)| key.0.as_str())) {
            complain(&format!("group {id} also reads topic {topic}, which isn't mirrored"));
        }
        ensure!(!copied.is_empty(), "group {id} has no offset in a mirrored topic");
        let offset = |key| Some(here.get(id)?.commits.offsets.get(key)?.offset);
        if copied.iter().any(|(key, it)| offset(*key) > Some(it.offset)) {
            complain(&format!(
                "group {id} keeps later offsets at the target: 'hutong group reset-offsets' sets \
                 them back"
            ));
        }
        let partitions = plural(copied.len(), "partition");
        print(&format!("group {} can go on at the target, in {partitions}\n", printable(id)))?;
    }
    Ok(())
}

/// The ends of the copies that these groups read, once they have reached the groups' offsets.
fn reached_ends(pair: &mut Pair, all: &Groups) -> Result<BTreeMap<Key, i64>> {
    let offsets = || all.values().map(|it| &it.commits.offsets);
    let names = BTreeSet::from_iter(offsets().flatten().map(|(key, _)| key.0.as_str()));
    let topics = pair.survey(&|name| names.contains(name))?;
    let is_new = !topics.is_empty() && topics.iter().all(|it| it.state == State::New);
    ensure!(!is_new, "their topics have no copies: 'hutong mirror run' must be running");
    topics.iter().try_for_each(check_topic)?;
    let parts = mirrored(&topics);
    let each = parts.iter().zip(audited_ends(pair, &parts)?).map(|(part, ends)| {
        let goal = offsets().filter_map(|it| Some(it.get(&part.key)?.offset)).max();
        let goal = goal.unwrap_or(0).min(ends.source_end);
        ensure!(ends.end >= goal, behind(part, ends.end, goal));
        Ok((part.key.clone(), ends.end))
    });
    each.collect()
}

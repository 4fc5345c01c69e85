//! The `hutong topic undelete` command.

use anyhow::{Result, ensure};
use clap::Args;

use super::trash::{TrashChoice, drop_namesakes, report};
use crate::complain;
use crate::output::{plural, print};
use hutong_client::cluster::Cluster;
use hutong_client::command_line::UsageError;
use hutong_client::topic::trash::{
    Replace, TopicToUndelete, UndeleteOutcome, emptied, records_of, undelete,
};
use hutong_protocol::model::text::printable;

#[derive(Debug, Args)]
#[command(
    about = "Bring deleted topics back from the trash",
    long_about = "Bring deleted topics back from the trash, with their records, offsets, settings, \
                  committed offsets and queues. A running producer may have created a new topic \
                  of that name: --replace renames that one to NAME.replaced in the same step. That \
                  is refused while consumers read the new topic, since they could skip records of \
                  the old one.\n\n\
                  Examples:\n\n  \
                  hutong topic undelete orders\n  \
                  hutong topic undelete orders --replace\n  \
                  hutong topic undelete orders --as orders-old\n  \
                  hutong topic undelete --all --since 1h --replace"
)]
pub struct UndeleteArgs {
    #[command(flatten)]
    choice: TrashChoice,
    /// Take the name from a topic that has it now. That topic keeps its records, as NAME.replaced
    #[arg(long)]
    replace: bool,
    /// Replace a topic although it has readers, or although that can't be checked
    #[arg(long, requires = "replace")]
    force: bool,
    /// Bring one topic back under another name
    #[arg(long = "as", value_name = "NAME", conflicts_with = "all")]
    new_name: Option<String>,
}

/// Brings back each chosen topic that can come back. Fails if one couldn't.
pub fn run(cluster: &mut Cluster, args: &UndeleteArgs) -> Result<()> {
    let mut failures = Vec::new();
    let mut topics = args.choice.topics(cluster, &mut failures)?;
    drop_namesakes(cluster, &mut topics, |_| false, &mut failures)?;
    ensure!(
        args.new_name.is_none() || topics.len() + failures.len() == 1,
        UsageError("--as names one topic: bring the others back with further commands".into())
    );
    let wanted = topics.iter().map(|topic| TopicToUndelete {
        id: topic.id,
        name: args.new_name.as_deref().unwrap_or(&topic.name),
    });
    let wanted = Vec::from_iter(wanted);
    let mut said = String::new();
    let mut back = Vec::new();
    let mut taken = Vec::new();
    let replace = match (args.replace, args.force) {
        (false, _) => Replace::Never,
        (true, false) => Replace::IfUnread,
        (true, true) => Replace::Always,
    };
    let outcomes = undelete(cluster, &wanted, replace)?;
    for ((topic, TopicToUndelete { name, .. }), outcome) in topics.iter().zip(wanted).zip(outcomes)
    {
        let old = printable(&topic.name);
        match outcome {
            Ok(UndeleteOutcome::Back { replaced }) => {
                let renamed = (name != topic.name).then(|| format!(" as {name}"));
                let other = replaced.map(|new| format!(". The one that had its name is now {new}"));
                let renamed = renamed.unwrap_or_default();
                let other = other.unwrap_or_default();
                said += &format!("topic {old} is back{renamed}{other}\n");
                back.push(name);
            }
            Ok(UndeleteOutcome::NameTaken) => taken.push(name),
            Ok(UndeleteOutcome::NameInUse(readers)) => failures.push(format!(
                "the new topic {name} {readers}: stop its consumers, since they could skip records \
                 of the old one, or add --force"
            )),
            Err(why) => failures.push(format!("can't bring topic {old} back: {why}")),
        }
    }
    print(&said)?;
    for name in emptied(cluster, &back) {
        complain(&format!(
            "topic {name} has no records left, since retention goes on in the trash: 'hutong topic \
             restore' takes them from a backup"
        ));
    }
    failures.splice(..0, why_taken(cluster, &taken));
    report(&failures)
}

/// The failure for the names that other topics have.
fn why_taken(cluster: &mut Cluster, names: &[&str]) -> Option<String> {
    let [name] = names else {
        let first = names.first()?;
        let others = plural(names.len() - 1, "other");
        return Some(format!("new topics have the names of {first} and {others}: give --replace"));
    };
    let records = records_of(cluster, name).map(|count| plural(count as usize, "record"));
    let records = records.unwrap_or("the name".into());
    Some(format!("a new topic {name} has {records}: give --replace, or --as NAME"))
}

//! The `hutong topic restore` command: brings topics back from a backup into a running cluster.
//!
//! A temporary node serves those topics from the backup, and a mirror copies them from there. The
//! cluster's copies are all the state that there is, so a second run goes on where the first ended.
//!
//! - `topics`: lists the topics of a backup, and finds the chosen ones
//! - `checks`: refuses a restore that would fail, or would lose or expose records
//! - `node`: the temporary node, in a process of its own
//! - `copy`: runs the mirror, copies the groups, and opens the topics to producers

mod checks;
mod copy;
pub mod node;
mod topics;

use anyhow::{Result, bail};
use clap::Args;
use regex::RegexSet;

use super::choice::{is_in, names_or_patterns};
use super::wait::WaitArgs;
use crate::output::{human_bytes, human_plural, plural, print};
use crate::progress::ProgressLine;
use crate::settings::Setting;
use crate::stored::{StoredArgs, ago, identity, named};
use hutong_client::cluster::ConnectArgs;
use hutong_client::command_line::UsageError;
use hutong_client::mirror::survey::{Descent, Pair, check_target, descents};
use hutong_node::backup::extract::{Chosen, Extract};
use hutong_node::backup::stored::{Backup, Kind};
use hutong_protocol::model::letters::PREFIX;
use node::TemporaryNode;

/// The origin of a restored topic has this word and the backup's identity where that of a mirrored
/// one has a cluster's id. So neither a mirror nor another backup goes on with its copy.
pub const BACKUP: &str = "backup:";

#[derive(Debug, Args)]
#[command(
    about = "Bring topics back from a backup, with their offsets, settings and consumer groups",
    long_about = "Bring topics back from a backup into the running cluster. Each record keeps its \
                  offset. The topics' settings, the offsets of their consumer groups and their \
                  queues come back too. Nothing else of the cluster changes.\n\n\
                  Stop the topics' producers and consumers first. The command needs room in \
                  $TMPDIR for the Raft groups that have the topics, and writes nothing to the \
                  backup. If it is interrupted, run it again.\n\n\
                  Examples:\n\n  \
                  hutong topic restore /mnt/backup/shop --list\n  \
                  hutong topic restore /mnt/backup/shop orders payments\n  \
                  hutong topic restore s3://records/shop orders --before 2h --as orders.old",
    mut_arg("wait", |wait| wait.help("How long to wait while the restore makes no progress"))
)]
pub struct RestoreArgs {
    #[command(flatten)]
    stored: StoredArgs,
    /// The names that the topics have in the backup
    #[arg(value_name = "NAME", required_unless_present = "list", conflicts_with = "list")]
    names: Vec<String>,
    /// List the topics of the backup. That needs no cluster
    #[arg(long)]
    list: bool,
    /// Print that list as JSON: an array with an object for each topic
    #[arg(long, conflicts_with = "names")]
    json: bool,
    /// Restore one topic under this name
    #[arg(long = "as", value_name = "NAME", conflicts_with = "list")]
    new_name: Option<String>,
    /// The id of the topic, if the backup has several of its name; may be given again
    #[arg(long = "id", value_name = "ID")]
    ids: Vec<String>,
    /// A setting in place of the backup's, such as retention.ms=30d; may be given again
    #[arg(short = 'c', long = "config", value_name = "KEY=VALUE")]
    settings: Vec<Setting>,
    /// Go on although retention will delete the oldest records at once
    #[arg(long)]
    drop_expired: bool,
    /// Leave out the offsets of all consumer groups, and the queues of all share groups
    #[arg(long)]
    no_groups: bool,
    /// Leave out the consumer groups and share groups with these ids or patterns
    #[arg(long, value_name = "GROUP,...", value_parser = names_or_patterns)]
    exclude_groups: Vec<RegexSet>,
    /// Restore from a backup with ACLs into a cluster whose ACLs are off
    #[arg(long)]
    no_acls: bool,
    /// The bucket with the old records of tiered topics, if the backup is in a directory
    #[arg(long, value_name = "URL")]
    bucket: Option<String>,
    /// Write no more than this to the cluster in a second [default: no limit]
    #[arg(long, value_name = "SIZE", value_parser = super::run::rate)]
    per_second: Option<u64>,
    #[command(flatten)]
    wait: WaitArgs,
}

impl RestoreArgs {
    fn has_group(&self, id: &str) -> bool {
        !self.no_groups && !is_in(&self.exclude_groups, id)
    }

    /// The names that the topics get in the cluster, in the order of `names`.
    fn new_names(&self) -> Result<Vec<String>, UsageError> {
        let Some(name) = &self.new_name else { return Ok(self.names.clone()) };
        if self.names.len() > 1 {
            return Err(UsageError("--as is for one topic: run the command for each".into()));
        }
        // Only under such a name do dead letters need the rights on the topics of their jobs.
        if self.names[0].starts_with(PREFIX) && !name.starts_with(PREFIX) {
            return Err(UsageError(format!("dead letters need a name that begins with {PREFIX}")));
        }
        Ok(vec![name.clone()])
    }

    /// The bucket in which the temporary node finds the old records of these topics, in the form of
    /// its options.
    fn bucket_for(&self, topics: &[Chosen]) -> Result<Option<serde_json::Value>> {
        let Some(tiered) = topics.iter().find(|topic| topic.stored.has_packs) else {
            return Ok(None);
        };
        let Some(url) = self.bucket.as_deref().or(self.stored.url()) else {
            let name = &tiered.stored.name;
            bail!("old records of topic {name} are in its cluster's bucket: name it with --bucket");
        };
        Ok(Some(self.stored.store.for_node(url)))
    }
}

/// Runs the command.
pub fn run(connect: &ConnectArgs, args: &RestoreArgs) -> Result<()> {
    hutong_node::data_dir::private::close_new_files();
    if args.list {
        return topics::list(&args.stored.open()?, args.json);
    }
    let names = args.new_names()?;
    let connect = connect.connector()?;
    let mut target = connect()?;
    target.turn_to_up_to_date()?;
    check_target(&mut target)?;
    let present = descents(&mut target, &names)?;
    let begun = present.values().find_map(|descent| match descent {
        Descent::Copy(origin) => Some(origin.strip_prefix(BACKUP)?.rsplit_once('/')?.0),
        _ => None,
    });

    let mut node = TemporaryNode::new()?;
    let stored = args.stored.open_preferring(begun, &node.files())?;
    let source_name = format!("{BACKUP}{}", identity(&stored));
    let all = stored.topics()?;
    let extract = Extract {
        topics: topics::choose(&stored, &all, args, names)?,
        settings: args.settings.iter().map(|it| (it.key.clone(), it.value.clone())).collect(),
        password: node.password.clone(),
    };
    let topics = &extract.topics;
    checks::names(topics, &present, &source_name)?;
    checks::acls(&stored, &mut target, args)?;
    checks::registry(&all, &mut target, topics);
    let is_open = |topic: &&Chosen| matches!(present.get(&topic.name), Some(Descent::Promoted(_)));
    checks::groups(&mut target, topics.iter().filter(|topic| !is_open(topic)), args)?;
    let bucket = args.bucket_for(topics)?;
    print(&format!("reading {}\n", with_age(&stored)))?;
    // The cluster may close an idle connection while the backup is read.
    drop(target);

    let mut line = ProgressLine::new();
    let mut progress = |bytes| line.show(|| format!("{} read", human_bytes(bytes)));
    let extracted = stored.extract(&extract, &node.data_dir(), &mut progress)?;
    drop(line);
    let source = node.start(&extracted, bucket, args.wait.limit())?;
    let mut pair = Pair::new(source, connect()?);
    pair.source_name = Some(source_name);
    let restored = copy::run(pair, topics, &extracted.expired, args, &mut || node.check());
    let restored = restored.map_err(|error| with_missing_packs(error, &stored, topics))?;
    topics.iter().try_for_each(|topic| print(&outcome(topic, restored.contains(&topic.name), args)))
}

fn with_age(stored: &Backup) -> String {
    match &stored.kind {
        Kind::Cluster(contents) => {
            format!("{}, made {}", named(stored), ago(contents.made_at_ms))
        }
        Kind::Node(_) => named(stored),
    }
}

/// Names the likely cause if the copy of a tiered topic has stalled.
fn with_missing_packs(error: anyhow::Error, stored: &Backup, topics: &[Chosen]) -> anyhow::Error {
    let may_be_cause = error.downcast_ref().is_some_and(copy::Unfinished::has_stalled)
        && topics.iter().any(|topic| topic.stored.has_packs);
    let backup = stored.in_bucket.as_ref().filter(|_| may_be_cause);
    let missing = backup.and_then(|backup| backup.missing_packs().ok()).unwrap_or_default();
    let Some(first) = missing.first() else { return error };
    error.context(format!("the bucket lacks {}, first {first}", plural(missing.len(), "pack")))
}

fn outcome(Chosen { stored, name }: &Chosen, is_new: bool, args: &RestoreArgs) -> String {
    if !is_new {
        return format!("topic {name} was restored from this backup already\n");
    }
    let groups = stored.consumer_groups.iter().chain(&stored.share_groups);
    format!(
        "topic {name} is restored: {} in {}, {}\n",
        human_plural(stored.records, "record"),
        plural(stored.partitions, "partition"),
        plural(groups.filter(|id| args.has_group(id)).count(), "consumer group")
    )
}

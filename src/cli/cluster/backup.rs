//! `hutong cluster backup`, `hutong cluster verify` and `hutong cluster restore`.

use std::path::PathBuf;

use clap::Args;
use kafka_protocol::messages::DescribeClusterRequest;

use super::change::Cluster;
use super::found::ClusterState;
use crate::backup::{LimitArgs, NEEDS_BUCKET};
use crate::bucket::StoreArgs;
use crate::complain;
use crate::output::{human_bytes, plural, print};
use crate::progress::ProgressLine;
use crate::stored::{StoredArgs, described, summary};
use hutong_client::connection::Connection;
use hutong_client::quorum::Led;
use hutong_node::backup::Committed;
use hutong_node::backup::cluster::{BackupOrder, back_up, objects};
use hutong_node::backup::in_bucket::InBucket;
use hutong_node::backup::restore::{self, HELD, HOLD_LONGER, Restored};
use hutong_node::backup::stored::Backup;
use hutong_node::config::peers::{self, PeerList};
use hutong_node::data_dir::read_facts;
use hutong_protocol::model::ids::{NodeId, RaftGroupId};
use hutong_protocol::model::position::{LogIndex, Term};
use hutong_protocol::model::release::FeatureLevel;
use hutong_protocol::model::text::printable;

#[derive(Debug, Args)]
#[command(
    about = "Back up the whole cluster while it runs, from any machine",
    long_about = "Back up the whole cluster while it runs, from any machine.\n\n\
                  The backup has everything that was acknowledged before the command began: topics \
                  with their records, offsets, queues, users, ACLs and settings. No transaction is \
                  there in part. A later backup into the same place checks the files of the last \
                  one, and copies only what is new or damaged.\n\n\
                  With ACLs, the user needs CLUSTER_ACTION and DESCRIBE on the cluster.\n\n\
                  Example:\n\n  hutong cluster backup /mnt/backup/shop --per-second 100MiB"
)]
pub struct BackupArgs {
    /// The directory for the backups of this cluster, or a bucket such as s3://NAME/PREFIX
    #[arg(value_name = "PLACE")]
    place: PathBuf,
    /// How many backups stay there, this one included
    #[arg(long, value_name = "N", default_value_t = 7,
          value_parser = clap::value_parser!(u16).range(1..))]
    keep: u16,
    #[command(flatten)]
    limits: LimitArgs,
    /// The cluster's own bucket, if the place is another one. Its old records are copied, too
    #[arg(long, value_name = "URL")]
    bucket: Option<String>,
    #[command(flatten)]
    store: StoreArgs,
}

#[derive(Debug, Args)]
#[command(
    about = "Check that a backup can be restored",
    long_about = "Check that a backup can be restored.\n\n\
                  It reads all files, writes nothing, and needs no cluster. The exit code is 1 if \
                  a file is missing, short or changed, and the message names it.\n\n\
                  Examples:\n\n  \
                  hutong cluster verify /mnt/backup/shop\n  \
                  hutong cluster verify /mnt/backup/shop/000004"
)]
pub struct VerifyArgs {
    #[command(flatten)]
    stored: StoredArgs,
}

#[derive(Debug, Args)]
#[command(
    about = "Make the data directory of a node of a new cluster from a backup",
    long_about = "Make the data directory of a node of a new cluster from a backup.\n\n\
                  The new cluster may have any number of nodes. Run this on each of them, as the \
                  node's user, with the same backup and the same --peers. Each takes its share. \
                  Then start them with these options, and the cluster's id.\n\n\
                  It names the topics whose records have passed their retention. The nodes spare \
                  these for a day, or until you let them go if all were restored with \
                  --hold-retention.\n\n\
                  Examples:\n\n  \
                  hutong cluster restore /mnt/backup/shop hutong-data\n  \
                  hutong cluster restore /mnt/backup/shop/000004 /var/lib/hutong/shop --node-id 1 \
                  --peers 1@10.0.0.7:9092,2@10.0.0.8:9092,3@10.0.0.9:9092"
)]
pub struct RestoreArgs {
    #[command(flatten)]
    stored: StoredArgs,
    /// The data directory: new or empty
    #[arg(value_name = "DIR")]
    dir: PathBuf,
    /// The number of this node
    #[arg(long, value_name = "N", default_value_t = 0)]
    node_id: u32,
    /// All nodes of the new cluster, as for 'hutong serve' [default: this node is alone]
    #[arg(long, value_name = "LIST")]
    peers: Option<PeerList>,
    /// Keep old records and offsets until 'hutong cluster config unset hutong.retention.hold'
    #[arg(long)]
    hold_retention: bool,
    /// Do nothing, and end with 0, if DIR is a data directory already. If the bucket lacks a pack,
    /// DIR stays empty
    #[arg(long)]
    if_new: bool,
    /// Restore, and end with 0, even if the bucket lacks packs. Their records can't be read
    #[arg(long)]
    without_missing_packs: bool,
}

impl ClusterState {
    /// For each Raft group that has a leader: the log index that `index` picks from the leader's
    /// state, and the leader's term.
    pub fn entries(&self, index: fn(&Led) -> i64) -> Committed {
        let entries = self.leaders().filter_map(|(group, led)| {
            let entry = (LogIndex(index(led).try_into().ok()?), Term(led.epoch.try_into().ok()?));
            Some((RaftGroupId(group.try_into().ok()?), entry))
        });
        entries.collect()
    }
}

impl Cluster<'_> {
    /// Runs the command `hutong cluster backup`.
    pub fn back_up(&self, args: &BackupArgs) -> anyhow::Result<()> {
        let appended = || {
            let last = self.query_state()?.entries(|led| led.last);
            Ok(last.into_iter().map(|(group, (index, _))| (group, index)).collect())
        };
        let brokers = || {
            let mut seed = Connection::open_first_as(self.bootstrap, self.timeout, self.login)?;
            let brokers = seed.send(&DescribeClusterRequest::default())?.brokers.into_iter();
            Ok(brokers.map(|broker| (printable(&broker.host), broker.port as u16)).collect())
        };
        let order = BackupOrder {
            place: &args.place,
            keep: args.keep.into(),
            limits: args.limits.checked()?,
            brokers: &brokers,
            appended: &appended,
            dialer: self.login.dialer(),
            timeout: self.timeout,
            warn: complain,
        };
        let mut shown = ProgressLine::new();
        let mut progress = |bytes| shown.show(|| format!("{} read", human_bytes(bytes)));
        let own = args.bucket.as_ref().map(|address| args.store.open(address)).transpose()?;
        let made = match args.store.open_place(&args.place)? {
            Some(place) => objects::back_up(&order, &place, own.as_ref(), &mut progress)?,
            None => back_up(&order, &mut progress)?,
        };
        drop(shown);
        for warning in &made.damage {
            complain(warning);
        }
        let name = made.name;
        let read = human_bytes(made.read);
        print(&format!(
            "{name} has {}\n{read} were read from the cluster\n",
            summary(&made.contents)
        ))
    }
}

/// Runs the command `hutong cluster verify`.
pub fn run_verify(args: &VerifyArgs) -> anyhow::Result<()> {
    let stored = args.stored.open()?;
    let mut shown = ProgressLine::new();
    stored.verify(&mut |bytes| shown.show(|| format!("{} read", human_bytes(bytes))))?;
    drop(shown);
    let lack = if stored.in_bucket.is_none() && stored.has_packs()? { NEEDS_BUCKET } else { "" };
    print(&format!("{}\nit is whole, and can be restored\n{lack}", described(&stored)))
}

/// Runs the command `hutong cluster restore`.
pub fn run_restore(args: &RestoreArgs) -> anyhow::Result<()> {
    if args.if_new && read_facts(&args.dir)?.is_some() {
        return print(&format!("{} is a data directory already\n", args.dir.display()));
    }
    let node = NodeId(args.node_id);
    let peers = peers::checked(args.peers.clone(), node, 1)?;
    let nodes =
        if peers.is_empty() { vec![node] } else { peers.iter().map(|peer| peer.node).collect() };
    let mut shown = ProgressLine::new();
    let mut progress = |bytes| shown.show(|| format!("{} read", human_bytes(bytes)));
    let stored = args.stored.open()?;
    let holds_retention = args.hold_retention;
    let missing = stored.in_bucket.as_ref().map_or(Ok(Vec::new()), InBucket::missing_packs)?;
    let lack = missing
        .first()
        .map(|first| format!("the bucket lacks {}, first {first}", plural(missing.len(), "pack")));
    // With `--if-new`, a restore whose bucket lacks packs fails before it writes anything.
    // Otherwise a script that repeats the command would find a data directory, and never learn of
    // the missing packs.
    let needs_all_packs = args.if_new && !args.without_missing_packs;
    if needs_all_packs && let Some(lack) = &lack {
        anyhow::bail!(
            "nothing was restored, since {lack}: put it back, or do without its records with \
             --without-missing-packs"
        );
    }
    let order = restore::Order { to: &args.dir, node, nodes: &nodes, holds_retention, only: None };
    let restored = stored.restore(&order, &mut progress)?;
    drop(shown);
    let Restored { own_groups: own, all_groups: all, .. } = restored;
    print(&format!(
        "{}\n{} has {own} of its {} for node {node}, in a cluster of {}\n{}",
        described(&stored),
        args.dir.display(),
        plural(all, "journal"),
        plural(nodes.len(), "node"),
        of_retention(&stored, &restored)
    ))?;
    let has_packs = stored.has_packs()?;
    if has_packs {
        print("old records stay in the bucket, so start the nodes with --bucket\n")?;
        print("they weren't read: 'hutong cluster verify' on the bucket does that\n")?;
    }
    if (stored.in_bucket.is_some() || has_packs) && !restored.holds_retention {
        print("the age of records in the bucket wasn't checked, but they are spared, too\n")?;
    }
    if let Some(lack) = lack {
        let warning = format!("the node can start, but {lack}");
        anyhow::ensure!(args.without_missing_packs, warning);
        complain(&warning);
    }
    Ok(())
}

/// The lines that name the restored records and offsets which have passed their retention, and say
/// how long they stay. A last line tells of a level that must rise first.
fn of_retention(stored: &Backup, restored: &Restored) -> String {
    let topics = restored.expired.topics.iter().filter(|(_, records)| records.expired > 0);
    let topics = topics.map(|(name, records)| {
        format!(
            "  topic {name}: the oldest {} of {}\n",
            records.expired,
            plural(records.all as usize, "record")
        )
    });
    let groups = restored.expired.consumer_groups.iter();
    let groups = groups.map(|id| format!("  consumer group {}: offsets\n", printable(id)));
    let mut text = String::from_iter(topics.chain(groups));
    if !text.is_empty() {
        text.insert_str(0, "these have passed their retention:\n");
    }
    if restored.holds_retention {
        text += &format!("{HELD}\n");
    } else if !restored.expired.topics.is_empty() {
        text += &format!(
            "retention by age spares the restored records for a day after the start, but \
             retention.bytes doesn't: {HOLD_LONGER}, or restore all nodes with --hold-retention\n"
        );
    }
    if stored.level < FeatureLevel::FLOOR {
        text += &format!(
            "the backup has level {}: the cluster rises to level {} once all of its nodes run, and \
             serves no clients before\n",
            stored.level,
            FeatureLevel::FLOOR
        );
    }
    text
}

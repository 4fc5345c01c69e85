//! `hutong cluster backup` and `hutong cluster restore`.

use std::path::PathBuf;
use std::time::{Duration, SystemTime};

use clap::Args;
use kafka_protocol::messages::DescribeClusterRequest;

use super::change::Cluster;
use crate::cli::output::{human_age, human_bytes, plural, print};
use crate::cli::progress::Progress;
use hutong_client::command_line::UsageError;
use hutong_client::connection::Connection;
use hutong_node::backup::cluster::restore::restore;
use hutong_node::backup::cluster::{Contents, Order, back_up};
use hutong_node::config::ByteSize;
use hutong_node::config::peers::{self, PeerList};
use hutong_protocol::model::ids::NodeId;
use hutong_protocol::model::text::printable;

#[derive(Debug, Args)]
#[command(
    about = "Back up the whole cluster while it runs, from any machine",
    long_about = "Back up the whole cluster while it runs, from any machine.\n\n\
                  The backup has everything that was acknowledged before the command began: topics \
                  with their records, offsets, queues, users, ACLs and settings. No transaction is \
                  there in part. A later backup into the same place copies only what is new, and \
                  leaves the earlier ones whole.\n\n\
                  Example:\n\n  hutong cluster backup /mnt/backup/shop --per-second 100MiB"
)]
pub struct BackupArgs {
    /// The directory for the backups of this cluster
    #[arg(value_name = "PLACE")]
    place: PathBuf,
    /// How many backups stay there, this one included
    #[arg(long, value_name = "N", default_value_t = 7,
          value_parser = clap::value_parser!(u16).range(1..))]
    keep: u16,
    /// Read no more than this in a second [default: no limit]
    #[arg(long, value_name = "SIZE")]
    per_second: Option<ByteSize>,
}

#[derive(Debug, Args)]
#[command(
    about = "Make the data directory of a node of a new cluster from a backup",
    long_about = "Make the data directory of a node of a new cluster from a backup.\n\n\
                  The new cluster may have any number of nodes. Run this on each of them, as the \
                  node's user, with the same backup and the same --peers. Each takes its share. \
                  Then start them with these options, and the cluster's id.\n\n\
                  Examples:\n\n  \
                  hutong cluster restore /mnt/backup/shop hutong-data\n  \
                  hutong cluster restore /mnt/backup/shop/000004 /var/lib/hutong/shop --node-id 1 \
                  --peers 1@10.0.0.7:9092,2@10.0.0.8:9092,3@10.0.0.9:9092"
)]
pub struct RestoreArgs {
    /// The place of the backups, for the newest one; or one of the directories in it
    #[arg(value_name = "BACKUP")]
    backup: PathBuf,
    /// The data directory: new or empty
    #[arg(value_name = "DIR")]
    dir: PathBuf,
    /// The number of this node
    #[arg(long, value_name = "N", default_value_t = 0)]
    node_id: u32,
    /// All nodes of the new cluster, as for 'hutong serve' [default: this node is alone]
    #[arg(long, value_name = "LIST")]
    peers: Option<PeerList>,
}

impl Cluster<'_> {
    /// `hutong cluster backup`.
    pub fn back_up(&self, args: &BackupArgs) -> anyhow::Result<()> {
        if args.per_second == Some(ByteSize(0)) {
            return Err(UsageError("--per-second is 0: nothing would ever be copied".into()).into());
        }
        let brokers = || {
            let mut seed = Connection::open_first_as(self.bootstrap, self.timeout, self.login)?;
            let brokers = seed.send(&DescribeClusterRequest::default())?.brokers.into_iter();
            Ok(brokers.map(|it| (printable(&it.host), it.port as u16)).collect())
        };
        let order = Order {
            place: &args.place,
            keep: args.keep.into(),
            per_second: args.per_second.map(|size| size.0),
            dialer: self.login.dialer(),
            timeout: self.timeout,
        };
        let mut shown = Progress::new();
        let made = back_up(&order, &brokers, &mut |bytes| {
            shown.show(|| format!("{} read", human_bytes(bytes)))
        })?;
        drop(shown);
        let (dir, read) = (made.dir.display(), human_bytes(made.read));
        print(&format!("{dir} has {}\n{read} were read from the cluster\n", said(&made.contents)))
    }
}

/// `hutong cluster restore`.
pub fn run_restore(args: &RestoreArgs) -> anyhow::Result<()> {
    let node = NodeId(args.node_id);
    let peers = peers::checked(args.peers.clone(), node, 1)?;
    let nodes =
        if peers.is_empty() { vec![node] } else { peers.iter().map(|it| it.node).collect() };
    let mut shown = Progress::new();
    let mut progress = |bytes| shown.show(|| format!("{} read", human_bytes(bytes)));
    let restored = restore(&args.backup, &args.dir, node, &nodes, &mut progress)?;
    drop(shown);
    let (own, all) = restored.groups;
    print(&format!(
        "{} has {}\n{} has {own} of its {} for node {node}, in a cluster of {}\n",
        restored.from.display(),
        said(&restored.contents),
        args.dir.display(),
        plural(all, "journal"),
        plural(nodes.len(), "node")
    ))
}

/// What a backup holds.
fn said(contents: &Contents) -> String {
    let made_at =
        SystemTime::UNIX_EPOCH + Duration::from_millis(contents.made_at_ms.unsigned_abs());
    format!(
        "the cluster {} as of {} ago: {} with {}, {}, {}, ACLs, quotas and settings; {}",
        printable(&contents.cluster_id),
        human_age(made_at.elapsed().unwrap_or_default()),
        plural(contents.topics, "topic"),
        plural(contents.partitions, "partition"),
        plural(contents.consumer_groups, "consumer group"),
        plural(contents.users, "user"),
        human_bytes(contents.bytes)
    )
}

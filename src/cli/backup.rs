//! `hutong backup`: copies the data of a running node.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use clap::Args;
use kafka_protocol::messages::ListTransactionsRequest;

use super::cluster::query::query_state;
use super::output::{human_bytes, plural, print};
use super::progress::ProgressLine;
use hutong_client::cluster::Cluster;
use hutong_client::command_line::UsageError;
use hutong_client::connection::Endpoint;
use hutong_client::group::list::{Filter, groups_of_all};
use hutong_client::login::{Login, LoginArgs};
use hutong_client::transaction::ids;
use hutong_node::backup::{Backup, BackupResult, COMMIT_PAUSE, COMMIT_TIMEOUT, Committed, Limits};
use hutong_node::config::ByteSize;
use hutong_protocol::model::text::printable;
use hutong_protocol::model::units::seconds;

#[derive(Debug, Args)]
#[command(
    about = "Copy the data directory of a node while it runs",
    long_about = "Copy the data directory of a node while it runs.\n\n\
                  The copy has everything that was acknowledged before the command began: \
                  records with their offsets, topics with their settings, consumer groups with \
                  their committed offsets. If other nodes alone have a part of that, the command \
                  names it and fails, unless --partial is given.\n\n\
                  The copy is a data directory. 'hutong serve --data-dir COPY' starts a cluster \
                  with one node on it, even if the copied node was one of several. Don't put it in \
                  the place of a node whose cluster still runs. 'hutong cluster verify' checks a \
                  copy, and 'hutong cluster restore' brings it back.\n\n\
                  Run the command on the node's host, as the node's user or as root. It asks the \
                  other nodes of the cluster what is committed, and finds them by --bootstrap.\n\n\
                  Examples:\n\n  \
                  hutong backup /var/lib/hutong /mnt/backup/monday\n  \
                  hutong backup /var/lib/hutong /mnt/backup/monday --per-second 50MiB"
)]
pub struct BackupArgs {
    /// The data directory of the node
    #[arg(value_name = "DIR")]
    from: PathBuf,
    /// The directory for the copy: new or empty, and best on another disk
    #[arg(value_name = "COPY")]
    to: PathBuf,
    /// End with 0 even if other nodes alone have some partitions or consumer groups
    #[arg(long)]
    partial: bool,
    #[command(flatten)]
    limits: LimitArgs,
    /// Nodes of the cluster, any of them; not needed for a node that is alone
    #[arg(
        long,
        value_name = "HOST:PORT,...",
        default_value = "127.0.0.1:9092",
        value_delimiter = ','
    )]
    bootstrap: Vec<Endpoint>,
    /// How long to wait for each answer
    #[arg(long, value_name = "SECONDS", default_value_t = 5,
          value_parser = seconds::<1, 3600>)]
    timeout: u64,
    #[command(flatten)]
    login: LoginArgs,
}

// The options that `hutong backup` and `hutong cluster backup` share.
#[derive(Debug, Args)]
pub(super) struct LimitArgs {
    /// Read no more than this in a second [default: no limit]
    #[arg(long, value_name = "SIZE")]
    per_second: Option<ByteSize>,
    /// Fail if it takes longer to catch up with the producers after the first pass [default: four
    /// times as long as that pass, and at least 60]
    #[arg(long, value_name = "SECONDS", value_parser = seconds::<1, 604_800>)]
    catch_up_for: Option<u64>,
}

impl LimitArgs {
    pub fn checked(&self) -> anyhow::Result<Limits> {
        if self.per_second == Some(ByteSize(0)) {
            bail!(UsageError("--per-second is 0: nothing would ever be copied".into()));
        }
        let per_second = self.per_second.map(|size| size.0);
        Ok(Limits { per_second, catch_up: self.catch_up_for.map(Duration::from_secs) })
    }
}

/// Runs the command `hutong backup`.
///
/// # Errors
/// One sentence. If copying fails, the copy is deleted. If the copy lacks what only other nodes
/// have, the command fails too, but the copy stays.
pub fn run(args: &BackupArgs) -> anyhow::Result<()> {
    let limits = args.limits.checked()?;
    let login = args.login.login()?;
    let backup = Backup::prepare(&args.from, &args.to)?;
    let is_alone = backup.is_alone();
    let cluster_id = backup.cluster_id().to_owned();
    let mut committed = || match is_alone {
        true => Ok(Committed::new()),
        false => committed(args, &login, &cluster_id),
    };
    let mut shown = ProgressLine::new();
    let mut progress = |bytes| shown.show(|| format!("{} read", human_bytes(bytes)));
    let copied = backup.carry_out(limits, &mut committed, &mut progress)?;
    print(&summary(args, &copied))?;
    if !copied.alone.emptied_coordinators.is_empty() {
        print(&lacking_ids(args, &login, &copied))?;
    }
    let lack = match (copied.missing.is_empty(), copied.alone.has_records) {
        (false, false) => "has no record at all",
        (false, true) => "lacks partitions",
        (true, _) if copied.alone.emptied_coordinators.is_empty() => return Ok(()),
        (true, _) => "may lack consumer groups and transactional ids",
    };
    ensure!(
        args.partial,
        "{} {lack}, since this node has only a part of the cluster: use 'hutong cluster backup', \
         or ask for a partial copy with --partial",
        args.to.display()
    );
    Ok(())
}

/// Names the consumer groups and transactional ids that only other nodes have. The copy has no
/// trace of them, so the cluster is asked.
fn lacking_ids(args: &BackupArgs, login: &Login, copied: &BackupResult) -> String {
    let mut text = format!(
        "not all is in it: other nodes alone have {} of the {} journals that store consumer groups \
         and transactional ids, so copy these nodes as well\n",
        copied.alone.emptied_coordinators.len(),
        copied.alone.coordinators
    );
    let connect = || Cluster::connect_as(&args.bootstrap, Duration::from_secs(args.timeout), login);
    let groups = connect().and_then(|mut cluster| groups_of_all(&mut cluster, Filter::default()));
    let groups =
        groups.map(|all| all.iter().map(|(_, group)| group.group_id.to_string()).collect());
    let ids = connect()
        .and_then(|mut cluster| ids::list(&mut cluster, &ListTransactionsRequest::default()));
    let ids = ids.map(|all| all.into_keys().collect::<BTreeSet<String>>());
    for (what, names) in [("consumer groups", groups), ("transactional ids", ids)] {
        let lacking = names.map(|names| {
            let lacking = names.iter().filter(|name| copied.alone.lacks_coordinator_of(name));
            lacking.map(|name| printable(name)).collect::<Vec<_>>().join(", ")
        });
        match lacking {
            Ok(names) if names.is_empty() => {}
            Ok(names) => text.push_str(&format!("  it lacks these {what}: {names}\n")),
            Err(why) => text.push_str(&format!("  it may lack {what}; none is named: {why:#}\n")),
        }
    }
    text
}

/// Waits until the leaders have committed all entries that they have appended by now, and returns
/// the last committed entry of each group. Producers may already have acknowledgements for the
/// appended entries.
fn committed(args: &BackupArgs, login: &Login, cluster_id: &str) -> anyhow::Result<Committed> {
    let LastEntries { mut committed, appended } = ask(args, login, cluster_id)?;
    let began = Instant::now();
    loop {
        let behind = committed.iter().find(|(group, (index, term))| {
            appended.get(group).is_some_and(|(last, then)| then == term && index < last)
        });
        let Some((group, _)) = behind else { return Ok(committed) };
        ensure!(
            began.elapsed() < COMMIT_TIMEOUT,
            "Raft group {group} doesn't commit its entries: try again when 'hutong cluster status' \
             finds nothing wrong"
        );
        std::thread::sleep(COMMIT_PAUSE);
        committed = ask(args, login, cluster_id)?.committed;
    }
}

/// The last committed entry and the last appended entry of each Raft group.
struct LastEntries {
    committed: Committed,
    appended: Committed,
}

/// Asks the leaders of all groups for their last entries. Fails if they belong to another cluster.
fn ask(args: &BackupArgs, login: &Login, cluster_id: &str) -> anyhow::Result<LastEntries> {
    let dir = args.from.display();
    let found =
        query_state(&args.bootstrap, Duration::from_secs(args.timeout), login).context(format!(
            "the node of {dir} has others, which must be asked what is committed (--bootstrap)"
        ))?;
    if found.cluster_id != cluster_id {
        bail!(UsageError(format!(
            "{} is of the cluster {}, and {dir} of {cluster_id}: say with --bootstrap where that \
             one is",
            args.bootstrap[0], found.cluster_id
        )));
    }
    Ok(LastEntries {
        committed: found.entries(|led| led.committed),
        appended: found.entries(|led| led.last),
    })
}

/// The note for a backup that lacks the old records which tiered storage has moved to the bucket.
pub(super) const NEEDS_BUCKET: &str = "not all is in it: old records are in the cluster's bucket, \
    until hutong.bucket.grace.ms after the cluster has deleted or repacked them\n";

/// The lines that report a finished copy: its contents, and what it lacks.
fn summary(args: &BackupArgs, copied: &BackupResult) -> String {
    let to = args.to.display();
    let settled = match copied.dense_files {
        0 => String::new(),
        files => {
            format!(", {} in {}", human_bytes(copied.dense_bytes), plural(files, "dense file"))
        }
    };
    let mut text = format!(
        "node {} is copied to {to}: {}, {} in {}{settled}\n",
        copied.node,
        plural(copied.topics, "topic"),
        human_bytes(copied.bytes),
        plural(copied.groups, "journal"),
    );
    if copied.alone.has_packs {
        text.push_str(NEEDS_BUCKET);
    }
    if !copied.missing.is_empty() {
        text.push_str(&format!(
            "not all is in it: other nodes alone have partitions of these topics, so copy these \
             nodes as well: {}\n",
            copied.alone.emptied_in_words()
        ));
    }
    text
}

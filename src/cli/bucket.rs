//! `hutong bucket`, and the options with which other commands open a bucket.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Error, bail};
use clap::{Args, Subcommand};
use serde_json::json;

use crate::cli::output::{human_age, human_bytes, plural, print, print_as, table};
use crate::cli::{UsageError, complain};
use hutong_bucket::{Address, Bucket, Options};
use hutong_core::packs::Name;
use hutong_core::packs::adoption::{self, Objection};
use hutong_core::packs::backups::{self, Choice};
use hutong_core::packs::claim_names::{ClaimKind, ClaimName};
use hutong_core::packs::claims::Claims;
use hutong_core::packs::collector::Inventory;
use hutong_node::backup::descent::BackupsIn;
use hutong_node::backup::stored::Stored;
use hutong_node::bucket::claims::{self, Claim, ClaimsIn, now_ms};
use hutong_protocol::model::text::printable;

/// How many topics a message names.
const TOPICS_NAMED_MAX: usize = 5;

// How a bucket is reached.
#[derive(Debug, Args)]
pub(super) struct StoreArgs {
    /// The server of the bucket [default: that of its cloud]
    #[arg(long, value_name = "URL")]
    bucket_endpoint: Option<String>,
    /// Its region [default: $AWS_REGION, or us-east-1]
    #[arg(long, value_name = "NAME")]
    bucket_region: Option<String>,
    /// The CA of that server, as PEM [default: those of the system]
    #[arg(long, value_name = "FILE")]
    bucket_ca: Option<PathBuf>,
    /// Where its keys come from: env, file:PATH, web-identity, container or instance [default: env]
    #[arg(long, value_name = "SOURCE")]
    bucket_credentials: Option<String>,
}

impl StoreArgs {
    pub fn open(&self, address: &str) -> anyhow::Result<Bucket> {
        let options = Options {
            endpoint: self.bucket_endpoint.clone(),
            region: self.bucket_region.clone(),
            ca: self.bucket_ca.clone(),
            credentials: self.bucket_credentials.clone(),
        };
        let address = Address::parse(address, &options).map_err(UsageError)?;
        Ok(Bucket::open(&address).map_err(Error::msg)?.patient())
    }

    /// Opens a place, unless it is a plain directory.
    pub fn open_place(&self, place: &Path) -> anyhow::Result<Option<Bucket>> {
        place.to_str().filter(|it| it.contains("://")).map(|it| self.open(it)).transpose()
    }
}

/// Opens the newest backup whose name begins like this, and warns of those that can't be read.
pub(super) fn newest_backup(bucket: Bucket, beginning: &str) -> anyhow::Result<Stored> {
    let Choice { name, passed_over } = backups::choose(&mut ClaimsIn(&bucket), beginning)?;
    for unreadable in passed_over {
        complain(&format!("{}. Its date is earlier than that of {}", unreadable.why, name.text));
    }
    Stored::open_in(bucket, name)
}

#[derive(Debug, Args)]
#[command(
    about = "Look at a bucket with old records and backups",
    long_about = "Look at a bucket with old records and backups. It needs no cluster.\n\n\
                  Example:\n\n  hutong bucket status s3://records/shop"
)]
pub struct BucketArgs {
    #[command(subcommand)]
    command: BucketCommand,
}

#[derive(Debug, Subcommand)]
enum BucketCommand {
    Status(StatusArgs),
    Adopt(AdoptArgs),
}

#[derive(Debug, Args)]
#[command(
    about = "Show the owners in a bucket, their backups, and the objects that are missing",
    long_about = "Show the owners in a bucket, their backups, and the objects that are missing.\n\n\
                  Each cluster is an owner, and so is each restore of it. The exit code is 1 if \
                  an object of an owner's newest claim or backup is missing.\n\n\
                  Example:\n\n  hutong bucket status s3://records/shop"
)]
struct StatusArgs {
    /// The bucket, as for 'hutong serve --bucket'
    #[arg(value_name = "URL")]
    bucket: String,
    /// Print JSON: one object with owners, backups and missing objects
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    store: StoreArgs,
}

#[derive(Debug, Args)]
#[command(
    about = "Let a cluster take over the objects and backups of an owner that is gone",
    long_about = "Let a cluster take over the objects and backups of an owner that is gone.\n\n\
                  Until then nothing of that owner is deleted. Afterwards, all that the cluster \
                  doesn't need goes. So the cluster must be a restore of that owner.\n\n\
                  Example:\n\n  \
                  hutong bucket adopt s3://records/shop 5c1e0a9d3b7f2e48 --by 90d4be11a67c35f2"
)]
struct AdoptArgs {
    /// The bucket, as for 'hutong serve --bucket'
    #[arg(value_name = "URL")]
    bucket: String,
    /// The owner that is gone. It must have written no claim for an hour
    #[arg(value_name = "OWNER", value_parser = owner)]
    gone: u64,
    /// The owner of the cluster that runs, as its log names it
    #[arg(long, value_name = "OWNER", value_parser = owner)]
    by: u64,
    /// Only say what would be deleted
    #[arg(long)]
    dry_run: bool,
    /// Go on even if the cluster may lack that owner's records, which are then deleted for good
    #[arg(long)]
    give_up_records: bool,
    #[command(flatten)]
    store: StoreArgs,
}

fn owner(text: &str) -> Result<u64, &'static str> {
    u64::from_str_radix(text, 16)
        .ok()
        .filter(|_| text.len() == 16)
        .ok_or("an owner has 16 hex digits")
}

/// Runs one of the bucket commands.
pub fn run(args: &BucketArgs) -> anyhow::Result<()> {
    match &args.command {
        BucketCommand::Status(args) => status(&args.store.open(&args.bucket)?, args.json),
        BucketCommand::Adopt(args) => adopt(&args.store.open(&args.bucket)?, args),
    }
}

fn age(name: &ClaimName) -> String {
    format!("{} ago", human_age(Duration::from_millis((now_ms() - name.time_ms()).max(0) as u64)))
}

fn status(bucket: &Bucket, is_json: bool) -> anyhow::Result<()> {
    let inventory = Inventory::read(&mut ClaimsIn(bucket))?;
    let Inventory { names, needs, .. } = &inventory;
    let (mut wanted, mut owners, mut rows) = (Vec::new(), Vec::new(), Vec::new());
    let last_claim = |owner: u64| {
        let own = names.iter().filter(|name| name.owner == owner);
        own.filter(|name| name.kind == ClaimKind::Cluster).max_by_key(|name| name.stored_at_ms)
    };
    for &owner in needs.keys() {
        let claims = &mut ClaimsIn(bucket);

        for name in last_claim(owner).into_iter().chain(inventory.newest_backup(owner)) {
            let held = claims.read(name)?.unwrap_or_default();
            wanted.extend(held.packs().map(|pack| pack.to_string()));
            wanted.extend(held.parts.into_keys());
        }
    }
    let objects = claims::objects(bucket)?;
    let missing = std::collections::BTreeSet::from_iter(
        wanted.into_iter().filter(|it| !objects.contains_key(it)),
    );
    for (&owner, own) in needs {
        let held = objects.iter().filter(|(name, _)| own.has(name));
        let alone =
            held.clone().filter(|(name, _)| needs.values().filter(|it| it.has(name)).count() == 1);
        let (bytes, alone): (u64, u64) = (held.map(|it| it.1).sum(), alone.map(|it| it.1).sum());
        let (last, owner) = (last_claim(owner), format!("{owner:016x}"));
        owners.push(json!({
            "owner": owner, "claimed_at_ms": last.map(|it| it.made_at_ms),
            "bytes": bytes, "bytes_alone": alone,
        }));
        rows.push([owner, last.map_or("-".into(), age), human_bytes(bytes), human_bytes(alone)]);
    }
    let (backups, bytes) =
        (names.iter().filter(|it| it.is_backup()), objects.values().sum::<u64>());
    let packs = objects.iter().filter(|(object, _)| Name::parse(object).is_some());
    let pack_bytes: u64 = packs.map(|(_, bytes)| bytes).sum();
    let json = || {
        let backups =
            backups.clone().map(|it| json!({ "name": it.text, "made_at_ms": it.made_at_ms }));
        json!({
            "objects": objects.len(), "bytes": bytes, "pack_bytes": pack_bytes, "owners": owners,
            "backups": Vec::from_iter(backups), "missing": missing,
        })
    };
    print_as(is_json, json, || {
        let backups =
            table(0, &["BACKUP", "MADE"], backups.clone().map(|it| [it.text.clone(), age(it)]));
        let owners = table(0, &["OWNER", "LAST CLAIM", "HOLDS", "ALONE"], rows);
        format!(
            "{backups}\n{owners}\n{bucket} has {} in {}\n",
            human_bytes(bytes),
            plural(objects.len(), "object")
        )
    })?;
    let Some(first) = missing.first() else { return Ok(()) };
    bail!("it lacks {}, first {first}: look for a lifecycle rule", plural(missing.len(), "object"))
}

/// Says what an adoption deletes, and refuses one that may delete the last copy of records.
fn check_successor(bucket: &Bucket, args: &AdoptArgs) -> anyhow::Result<()> {
    let AdoptArgs { gone, by, .. } = *args;
    let found =
        adoption::examine(&mut BackupsIn::new(bucket), &claims::objects(bucket)?, gone, by)?;
    print(&format!(
        "with this adoption, {} of {gone:016x} and {} in {} are deleted\n",
        plural(found.backups, "automatic backup"),
        human_bytes(found.bytes),
        plural(found.objects, "object")
    ))?;
    let Some(objection) = found.objection else { return Ok(()) };
    let why = in_words(&objection, gone, by);
    if args.give_up_records {
        return print(&format!("records are given up, since {why}\n"));
    }
    let cure = match objection {
        Objection::Lacks { heir_has_backup: false, .. } => {
            format!(
                "if it is a restore of that backup, show so with 'hutong cluster backup {bucket}'"
            )
        }
        Objection::LaterPacks(_) => format!("if {gone:016x} still has its disks, start it again"),
        Objection::Doubt(_) => "mend that".into(),
        Objection::Lacks { .. } | Objection::Stranger => {
            format!("get them back with 'hutong cluster restore {bucket} DIR --backup {gone:016x}'")
        }
    };
    bail!(
        "nothing was changed, since {why}: {cure}, or delete them for good with --give-up-records"
    )
}

fn in_words(objection: &Objection, gone: u64, by: u64) -> String {
    match objection {
        Objection::Lacks { offsets, heir_has_backup } => {
            let mut topics = Vec::from_iter(
                offsets
                    .iter()
                    .take(TOPICS_NAMED_MAX)
                    .map(|(topic, count)| format!("up to {count} in topic {}", printable(topic))),
            );
            let is_cut = offsets.len() > TOPICS_NAMED_MAX;
            topics.extend(is_cut.then(|| format!("{} topics in all", offsets.len())));
            let evidence = match heir_has_backup {
                true => "as far as its own backups show",
                false => "for all that is known without a backup of its own",
            };
            format!(
                "{by:016x} lacks records of the newest backup of {gone:016x} ({}), {evidence}",
                topics.join(", ")
            )
        }
        Objection::LaterPacks(count) => format!(
            "{gone:016x} has records in {} that {by:016x} may never have had",
            plural(*count, "pack")
        ),
        Objection::Stranger => format!(
            "no pack and no backup shows that {by:016x} has had the users and settings of \
             {gone:016x}"
        ),
        Objection::Doubt(why) => {
            format!("the records of {gone:016x} can't be compared with those of {by:016x} ({why})")
        }
    }
}

/// Refuses to delete the packs of a cluster with the same owner, which may be the original.
fn check_copy(bucket: &Bucket, args: &AdoptArgs) -> anyhow::Result<()> {
    let count = adoption::packs_of_copy(&mut ClaimsIn(bucket), &claims::objects(bucket)?, args.by)?;
    let why = format!(
        "two clusters have the owner {:016x}, and the one that has written last lacks up to {} of \
         the other",
        args.by,
        plural(count, "pack")
    );
    match count {
        0 => Ok(()),
        _ if args.give_up_records => print(&format!("records are given up, since {why}\n")),
        _ => bail!(
            "nothing was changed, since {why}: let only the cluster run that is to stay, and \
             delete the other's records for good with --give-up-records"
        ),
    }
}

fn adopt(bucket: &Bucket, args: &AdoptArgs) -> anyhow::Result<()> {
    let AdoptArgs { gone, by, .. } = *args;
    // A cluster adopts itself in a new bucket, or after a copy of it has shared its owner.
    if gone == by {
        check_copy(bucket, args)?;
    } else {
        check_successor(bucket, args)?;
    }
    if args.dry_run {
        return print("nothing was changed\n");
    }
    Claim::default().write(bucket, &ClaimName::of(by, now_ms(), ClaimKind::Adoption, gone))?;
    print(&match gone == by {
        true => format!(
            "{bucket} is now marked for {by:016x}: 'hutong cluster status' shows whether that is \
             the cluster's owner\n"
        ),
        false => format!("{by:016x} has taken over {gone:016x} in {bucket}\n"),
    })
}

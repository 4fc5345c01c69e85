//! `hutong bucket`, and the options with which other commands open a bucket.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Error, bail};
use clap::{Args, Subcommand};
use serde_json::json;

use crate::complain;
use crate::output::{human_age, human_bytes, plural, print, print_as, table};
use hutong_bucket::{Address, Bucket, Options};
use hutong_client::command_line::UsageError;
use hutong_core::packs::Name;
use hutong_core::packs::adoption::{self, Objection};
use hutong_core::packs::backups::{BackupChoice, choose_among};
use hutong_core::packs::claim_names::{ClaimKind, ClaimName};
use hutong_core::packs::claims::{Claims, Objects};
use hutong_core::packs::collector::Inventory;
use hutong_node::backup::descent::BackupsIn;
use hutong_node::backup::stored::Backup;
use hutong_node::bucket::claims::{self, Claim, ClaimsIn, now_ms};
use hutong_protocol::model::text::printable;

/// How many topics the message about a refused adoption names at most.
const TOPICS_NAMED_MAX: usize = 5;

// The options that say how a bucket is reached. This is no doc comment, because clap would show it
// in `--help`.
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
        Ok(Bucket::open(&address).map_err(Error::msg)?.with_retries())
    }

    /// The same bucket in the options of a node, as its configuration file names them.
    pub fn for_node(&self, address: &str) -> serde_json::Value {
        json!({
            "bucket": address,
            "bucket-endpoint": self.bucket_endpoint,
            "bucket-region": self.bucket_region,
            "bucket-ca": self.bucket_ca.as_ref().map(|path| path.to_string_lossy()),
            "bucket-credentials": self.bucket_credentials,
        })
    }

    /// Opens the destination of a backup as a bucket if it is a URL. Returns `None` for a plain
    /// path.
    pub fn open_place(&self, place: &Path) -> anyhow::Result<Option<Bucket>> {
        url_of(place).map(|url| self.open(url)).transpose()
    }
}

/// Opens a backup that `is_allowed` accepts by its name and its date: the `preferred` one, or else
/// the newest. It warns about older backups that can't be read. Files go to a folder in `scratch`.
pub(super) fn open_backup(
    bucket: Bucket,
    is_allowed: &dyn Fn(&str, i64) -> bool,
    preferred: Option<&str>,
    scratch: &Path,
) -> anyhow::Result<Backup> {
    let is_allowed = |name: &ClaimName| is_allowed(&name.text, name.made_at_ms);
    if let Some(preferred) = preferred
        && let Some(name) = claims::list(&bucket)?.into_iter().find(|it| it.text == preferred)
        && is_allowed(&name)
    {
        return Backup::open_in(bucket, name, scratch);
    }
    let BackupChoice { name, passed_over } = choose_among(&mut ClaimsIn(&bucket), &is_allowed)?;
    for unreadable in passed_over {
        complain(&format!("{}. Its date is earlier than that of {}", unreadable.why, name.text));
    }
    Backup::open_in(bucket, name, scratch)
}

/// The address of a bucket, unless the place of a backup is a plain path.
pub(super) fn url_of(place: &Path) -> Option<&str> {
    place.to_str().filter(|url| url.contains("://"))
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
    match u64::from_str_radix(text, 16) {
        Ok(owner) if text.len() == 16 => Ok(owner),
        _ => Err("an owner has 16 hex digits"),
    }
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

/// The space in a bucket that the claims of one owner keep from being freed.
struct OwnerUsage<'a> {
    owner: u64,
    /// The last claim that the owner's running cluster has written.
    last_claim: Option<&'a ClaimName>,
    bytes: u64,
    /// The part of `bytes` that no other owner needs.
    bytes_alone: u64,
}

impl<'a> OwnerUsage<'a> {
    fn of(owner: u64, inventory: &'a Inventory, objects: &Objects) -> OwnerUsage<'a> {
        let last_claim = last_claim(inventory, owner);
        let mut usage = OwnerUsage { owner, last_claim, bytes: 0, bytes_alone: 0 };
        for (name, bytes) in objects.iter().filter(|(name, _)| inventory.needs[&owner].has(name)) {
            usage.bytes += bytes;
            if inventory.needs.values().filter(|needs| needs.has(name)).count() == 1 {
                usage.bytes_alone += bytes;
            }
        }
        usage
    }

    fn json(&self) -> serde_json::Value {
        json!({
            "owner": format!("{:016x}", self.owner),
            "claimed_at_ms": self.last_claim.map(|claim| claim.made_at_ms),
            "bytes": self.bytes,
            "bytes_alone": self.bytes_alone,
        })
    }

    fn row(&self) -> [String; 4] {
        [
            format!("{:016x}", self.owner),
            self.last_claim.map_or("-".into(), age),
            human_bytes(self.bytes),
            human_bytes(self.bytes_alone),
        ]
    }
}

/// The last claim that an owner's running cluster has written, by the bucket's clock.
fn last_claim(inventory: &Inventory, owner: u64) -> Option<&ClaimName> {
    let own = inventory.names.iter().filter(|name| name.owner == owner);
    own.filter(|name| name.kind == ClaimKind::Cluster).max_by_key(|name| name.stored_at_ms)
}

/// The objects that a bucket must have: those of each owner's last claim and newest backup.
fn expected_objects(bucket: &Bucket, inventory: &Inventory) -> anyhow::Result<BTreeSet<String>> {
    let mut expected = BTreeSet::new();
    for &owner in inventory.needs.keys() {
        let newest = [last_claim(inventory, owner), inventory.newest_backup(owner)];
        for name in newest.into_iter().flatten() {
            let Some(held) = ClaimsIn(bucket).read(name)? else { continue };
            expected.extend(held.packs().map(|pack| pack.to_string()));
            expected.extend(held.parts.into_keys());
        }
    }
    Ok(expected)
}

/// Prints the backups and the owners in a bucket. Fails if an object is missing that an owner's
/// last claim or newest backup needs.
fn status(bucket: &Bucket, is_json: bool) -> anyhow::Result<()> {
    let inventory = Inventory::read(&mut ClaimsIn(bucket))?;
    // The claims are read before the objects are listed. Otherwise, a new claim could name objects
    // that were uploaded after the listing.
    let mut missing = expected_objects(bucket, &inventory)?;
    let objects = claims::objects(bucket)?;
    missing.retain(|object| !objects.contains_key(object));
    let owners = Vec::from_iter(
        inventory.needs.keys().map(|&owner| OwnerUsage::of(owner, &inventory, &objects)),
    );
    let backups = Vec::from_iter(inventory.names.iter().filter(|name| name.is_backup()));
    let bytes: u64 = objects.values().sum();
    let packs = objects.iter().filter(|(object, _)| Name::parse(object).is_some());
    let pack_bytes: u64 = packs.map(|(_, bytes)| bytes).sum();
    let json = || {
        let backups =
            backups.iter().map(|name| json!({ "name": name.text, "made_at_ms": name.made_at_ms }));
        json!({
            "objects": objects.len(),
            "bytes": bytes,
            "pack_bytes": pack_bytes,
            "owners": Vec::from_iter(owners.iter().map(OwnerUsage::json)),
            "backups": Vec::from_iter(backups),
            "missing": missing,
        })
    };
    print_as(is_json, json, || {
        let rows = backups.iter().map(|name| [name.text.clone(), age(name)]);
        let backups = table(0, &["BACKUP", "MADE"], rows);
        let rows = owners.iter().map(OwnerUsage::row);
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

/// Prints what is deleted if one cluster takes over the objects of another. Fails if that may
/// delete the last copy of records, unless `--give-up-records` is given.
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

/// Explains to the operator why an adoption may delete the last copy of records.
fn in_words(objection: &Objection, gone: u64, by: u64) -> String {
    match objection {
        Objection::Lacks { offsets, heir_has_backup } => {
            let mut topics = Vec::from_iter(
                offsets
                    .iter()
                    .take(TOPICS_NAMED_MAX)
                    .map(|(topic, count)| format!("up to {count} in topic {}", printable(topic))),
            );
            if offsets.len() > TOPICS_NAMED_MAX {
                topics.push(format!("{} topics in all", offsets.len()));
            }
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

/// Checks an owner's adoption of itself. Fails if a second cluster with the same owner has packs
/// that would then be deleted, unless `--give-up-records` is given. That second cluster may be the
/// original of which this one is a copy.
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
    // The adopted owner may be the running cluster's own. A cluster adopts its own owner to begin
    // using a new bucket, or to resume deleting after a copy of the cluster has used the same
    // owner.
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

//! `hutong bucket`, and the options with which other commands open a bucket.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Error, bail};
use clap::{Args, Subcommand};
use serde_json::json;

use crate::cli::UsageError;
use crate::cli::output::{human_age, human_bytes, plural, print, print_as, table};
use hutong_bucket::{Address, Bucket, Options};
use hutong_core::packs::claim_names::{ClaimKind, ClaimName};
use hutong_core::packs::{adoption, collector};
use hutong_node::backup::stored::Stored;
use hutong_node::bucket::claims::{self, Claim, ClaimsIn, now_ms};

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
    /// Go on even if the cluster lacks that owner's records, which are then deleted for good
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
    let (names, needs) = collector::needs(&mut ClaimsIn(bucket))?;
    let (mut wanted, mut owners, mut rows) = (Vec::new(), Vec::new(), Vec::new());
    let newest = |owner: u64, is_it: fn(&ClaimName) -> bool| {
        names.iter().rfind(|it| it.owner == owner && is_it(it))
    };
    for &owner in needs.keys() {
        for name in newest(owner, |it| it.kind == ClaimKind::Cluster)
            .into_iter()
            .chain(newest(owner, ClaimName::is_backup))
        {
            let claim = Claim::read(bucket, name)?;
            wanted.extend(
                claim
                    .packs()
                    .map(|it| it.to_string())
                    .chain(claim.parts().map(|it| it.name.clone())),
            );
        }
    }
    let objects = claims::objects(bucket)?;
    let missing = std::collections::BTreeSet::from_iter(
        wanted.into_iter().filter(|it| !objects.contains_key(it)),
    );
    for (&owner, own) in &needs {
        let held = objects.iter().filter(|(name, _)| own.has(name));
        let alone =
            held.clone().filter(|(name, _)| needs.values().filter(|it| it.has(name)).count() == 1);
        let (bytes, alone): (u64, u64) = (held.map(|it| it.1).sum(), alone.map(|it| it.1).sum());
        let (last, owner) =
            (newest(owner, |it| it.kind == ClaimKind::Cluster), format!("{owner:016x}"));
        owners.push(json!({
            "owner": owner, "claimed_at_ms": last.map(|it| it.made_at_ms),
            "bytes": bytes, "bytes_alone": alone,
        }));
        rows.push([owner, last.map_or("-".into(), age), human_bytes(bytes), human_bytes(alone)]);
    }
    let (backups, bytes) =
        (names.iter().filter(|it| it.is_backup()), objects.values().sum::<u64>());
    let json = || {
        let backups =
            backups.clone().map(|it| json!({ "name": it.text, "made_at_ms": it.made_at_ms }));
        json!({
            "objects": objects.len(), "bytes": bytes, "owners": owners,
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
    let mut found = adoption::examine(&mut ClaimsIn(bucket), &claims::objects(bucket)?, gone, by)?;
    print(&format!(
        "with this adoption, {} of {gone:016x} and {} in {} are deleted\n",
        plural(found.backups, "automatic backup"),
        human_bytes(found.bytes),
        plural(found.objects, "object")
    ))?;
    if args.give_up_records {
        return Ok(());
    }
    let newest = |owner: u64| Stored::open_in(bucket.clone(), &format!("{owner:016x}"));
    let backups = match newest(gone).and_then(|old| Ok((old, newest(by)?))) {
        Err(why) if found.backups > 0 => bail!(
            "nothing was changed, since the newest backups of both owners can't be compared \
             ({why:#}): if {by:016x} has none, make one with 'hutong cluster backup {bucket}'"
        ),
        backups => backups.ok(),
    };
    if let Some((old, new)) = backups.as_ref().filter(|_| found.backups > 0) {
        found.is_behind |= !new.has_had_records_of(old)?;
    }
    match found.objection(|| backups.is_some_and(|(old, new)| old.is_related_to(&new))) {
        Some(why) => bail!(
            "nothing was changed, since {by:016x} {why} {gone:016x}: get its records back with \
             'hutong cluster restore {bucket} DIR --backup {gone:016x}', or delete them for good \
             with --give-up-records"
        ),
        None => Ok(()),
    }
}

fn adopt(bucket: &Bucket, args: &AdoptArgs) -> anyhow::Result<()> {
    let AdoptArgs { gone, by, .. } = *args;
    // A cluster adopts itself in a new bucket, or after a copy of it has shared its owner.
    if gone != by {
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

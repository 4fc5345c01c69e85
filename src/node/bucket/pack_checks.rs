//! Reads and verifies a whole uploaded pack before the node deletes its own copy of the records.
//! This *thorough check* is only made if the bucket is a directory.
//!
//! An object store in a cloud has checksums of its own, and may charge for each byte that is read.
//! Files in a directory may be damaged unnoticed, and the directory may be the empty mount point of
//! a network file system.

use std::collections::BTreeMap;
use std::sync::mpsc;
use std::time::{Duration, Instant};

use crate::backup::in_bucket::{is_damage, read_pack};
use crate::bucket::claims;
use crate::bucket::requests::tell;
use crate::mail::Mailbox;
use hutong_bucket::Bucket;
use hutong_core::packs::Name;
use hutong_core::packs::claim_names::ClaimName;
use hutong_core::shard::boundary::bucket::{BucketEvent, ObjectFailure};

/// How long a pack is trusted after it was read in full. A node deletes its copies of a pack's
/// blocks one by one, and within this time each further check only reads the pack's last byte.
const INTACT_FOR: Duration = Duration::from_secs(600);

/// A shard's request to verify a pack in the bucket.
pub(crate) struct Check {
    pub name: Name,
    /// The pack must have at least so many bytes.
    pub length: u64,
    pub shard: Mailbox,
}

/// Starts the thread that verifies packs, one at a time. Its queue stays short, since each Raft
/// group only asks for a few checks at a time.
pub(super) fn start(bucket: Bucket) -> std::io::Result<mpsc::Sender<Check>> {
    let (sender, checks) = mpsc::channel();
    let work = move || {
        // If this thread received a SIGTERM, the process would end without its orderly shutdown.
        let _ = nix::sys::signal::SigSet::all().thread_block();
        let mut intact = BTreeMap::<Name, Instant>::new();
        for Check { name, length, shard } in checks {
            intact.retain(|_, read_at| read_at.elapsed() < INTACT_FOR);
            let result = check(&bucket, name, length, intact.contains_key(&name));
            match result {
                Ok(()) => _ = intact.entry(name).or_insert_with(Instant::now),
                Err(_) => _ = intact.remove(&name),
            }
            tell(&shard, BucketEvent::Checked { name, result });
        }
    };
    std::thread::Builder::new().name("bucket-checks".into()).spawn(work).map(|_| sender)
}

/// Checks that the directory is mounted, and that a pack in it is intact. If the pack `was_read` in
/// full a short time ago, only its last byte is read.
fn check(bucket: &Bucket, name: Name, length: u64, was_read: bool) -> Result<(), ObjectFailure> {
    let away = |error: anyhow::Error| ObjectFailure::Away(format!("{error:#}"));
    if !claims::list(bucket).map_err(away)?.iter().any(ClaimName::is_home) {
        return Err(ObjectFailure::Away(format!("{bucket} has no claims: check its mount")));
    }
    let read = match was_read {
        true => bucket
            .get(&name.to_string(), Some(length.saturating_sub(1)..length))
            .map_err(Into::into),
        false => read_pack(bucket, name),
    };
    read.map(drop).map_err(|error| match is_damage(&error) {
        true if error.is::<hutong_bucket::Failure>() => ObjectFailure::Missing,
        true => {
            tracing::error!("{error}, so it counts as missing");
            ObjectFailure::Missing
        }
        false => away(error),
    })
}

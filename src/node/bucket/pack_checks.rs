//! The thorough check of a pack in a directory, before its records leave the disk.
//!
//! A store in a cloud has checksums of its own, and may charge for each byte that is read. A
//! directory may rot unnoticed, or be the empty mount point of a share.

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

/// The blocks of a pack leave one by one. Within this time, only the first has all of it read.
const INTACT_FOR: Duration = Duration::from_secs(600);

/// A shard's request.
pub(crate) struct Check {
    pub name: Name,
    pub length: u64,
    pub shard: Mailbox,
}

/// Starts the thread. It has one pack in memory, and each Raft group asks for a few at a time.
pub(super) fn start(bucket: Bucket) -> std::io::Result<mpsc::Sender<Check>> {
    let (sender, checks) = mpsc::channel();
    let work = move || {
        // A SIGTERM that came here would end the process without its orderly stop.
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

//! Sends a shard's requests to the bucket, and their results to its mailbox.

use std::ops::Range;

use bytes::Bytes;

use crate::bucket::link::NodeBucket;
use crate::bucket::pack_checks::Check;
use crate::mail::{Mailbox, ShardMail};
use hutong_bucket::Failure;
use hutong_core::packs::Name;
use hutong_core::shard::boundary::bucket::{BucketEvent, BucketRequest, ObjectFailure};

const NO_BUCKET: &str = "this node has none: start it with --bucket";

/// Puts an event about the bucket into a shard's mailbox. The event is dropped if the shard has
/// stopped.
pub(crate) fn tell(shard: &Mailbox, event: BucketEvent) {
    let _ = shard.unbounded_send(ShardMail::Bucket(Box::new(event)));
}

/// Starts a shard's request to the bucket without blocking. The shard gets the result as mail.
pub(crate) fn send(link: Option<&NodeBucket>, request: BucketRequest, shard: Mailbox) {
    match request {
        BucketRequest::Put { name, bytes } => {
            put(link, name, bytes, move |result| tell(&shard, BucketEvent::Put { name, result }));
        }
        BucketRequest::Get { name } => {
            get(link, name, None, move |result| tell(&shard, BucketEvent::Got { name, result }));
        }
        BucketRequest::Read { name, range, read } => {
            let done = move |result| tell(&shard, BucketEvent::Read { read, result });
            get(link, name, Some(range), done);
        }
        BucketRequest::Check { name, length, is_thorough } => {
            let thorough_checks = link.and_then(|link| link.thorough_checks.as_ref());
            if is_thorough && let Some(checks) = thorough_checks {
                let _ = checks.send(Check { name, length, shard });
                return;
            }
            // Reading the last byte shows that the object exists, and is long enough.
            let end = length.max(1);
            get(link, name, Some(end - 1..end), move |result| {
                tell(&shard, BucketEvent::Checked { name, result: result.map(drop) });
            });
        }
    }
}

fn put(
    link: Option<&NodeBucket>,
    name: Name,
    bytes: Bytes,
    done: impl FnOnce(Result<(), ObjectFailure>) + Send + 'static,
) {
    let Some(link) = link else { return done(Err(ObjectFailure::Away(NO_BUCKET.into()))) };
    link.bucket.put_then(&name.to_string(), bytes, move |result| {
        done(result.map_err(|failure| ObjectFailure::Away(failure.to_string())));
    });
}

fn get(
    link: Option<&NodeBucket>,
    name: Name,
    range: Option<Range<u64>>,
    done: impl FnOnce(Result<Bytes, ObjectFailure>) + Send + 'static,
) {
    let Some(link) = link else { return done(Err(ObjectFailure::Away(NO_BUCKET.into()))) };
    link.bucket.get_then(&name.to_string(), range, move |result| {
        done(result.map_err(|failure| match failure {
            Failure::Missing(_) => ObjectFailure::Missing,
            other => ObjectFailure::Away(other.to_string()),
        }));
    });
}

//! Sends a shard's requests to the bucket, and their results to its mailbox.

use bytes::Bytes;

use crate::bucket::link::NodeBucket;
use crate::bucket::pack_checks::Check;
use crate::mail::{Mailbox, ShardMail};
use hutong_bucket::Failure;
use hutong_core::shard::boundary::bucket::{BucketEvent, BucketRequest, ObjectFailure};

/// Tells a shard something, unless it has stopped.
pub(crate) fn tell(shard: &Mailbox, event: BucketEvent) {
    let _ = shard.unbounded_send(ShardMail::Bucket(Box::new(event)));
}

/// Begins a request, and never waits.
pub(crate) fn send(link: Option<&NodeBucket>, request: BucketRequest, shard: Mailbox) {
    if let BucketRequest::Check { name, length, is_thorough: true } = request
        && let Some(checks) = link.and_then(|link| link.thorough_checks.as_ref())
    {
        let _ = checks.send(Check { name, length, shard });
        return;
    }
    let is_check = matches!(request, BucketRequest::Check { .. });
    let (name, body, range, read) = match request {
        BucketRequest::Put { name, bytes } => (name, Some(bytes), None, None),
        BucketRequest::Get { name } => (name, None, None, None),
        BucketRequest::Read { name, range, read } => (name, None, Some(range), Some(read)),
        BucketRequest::Check { name, length, .. } => {
            (name, None, Some(length.max(1) - 1..length.max(1)), None)
        }
    };
    let is_put = body.is_some();
    let done = move |result: Result<Bytes, Failure>| {
        let result = result.map_err(|failure| match failure {
            Failure::Missing(_) if !is_put => ObjectFailure::Missing,
            other => ObjectFailure::Away(other.to_string()),
        });
        let event = match read {
            Some(read) => BucketEvent::Read { read, result },
            None if is_put => BucketEvent::Put { name, result: result.map(drop) },
            None if is_check => BucketEvent::Checked { name, result: result.map(drop) },
            None => BucketEvent::Got { name, result },
        };
        tell(&shard, event);
    };
    match (link.map(|link| &link.bucket), body) {
        (None, _) => {
            done(Err(Failure::Refused("this node has none: start it with --bucket".into())))
        }
        (Some(it), Some(body)) => {
            it.put_then(&name.to_string(), body, move |it| done(it.map(|()| Bytes::new())))
        }
        (Some(it), None) => it.get_then(&name.to_string(), range, done),
    }
}

//! Sets the offsets at which a share group begins a topic that it has never read, as `--from` asks.

use anyhow::{Result, bail};

use crate::cli::complain;
use crate::cli::consume::ConsumeArgs;
use crate::cli::position::Position;
use hutong_client::cluster::{Cluster, topic, up_to_date_request};
use hutong_client::connection::code_of;
use hutong_client::group::settings::settings;
use hutong_client::queue::describe::{alter_starts, queues};
use hutong_client::records::leaders::Leaders;
use hutong_client::records::retry::RetryTimeout;
use hutong_protocol::kafka::admin_fields::UP_TO_DATE_TAG;
use hutong_protocol::kafka::error_code::ErrorCode;

/// Makes a share group that has never read the topic begin at `--from`, unless the group's settings
/// say where to begin. Returns false if the start offsets can't be set because the group has
/// members.
pub fn begin(
    args: &ConsumeArgs,
    group: &str,
    cluster: &mut Cluster,
    leaders: &Leaders,
) -> Result<bool> {
    if queues(cluster, group)?.keys().any(|(name, _)| name.as_str() == args.topics[0]) {
        return Ok(true);
    }
    match settings(cluster, group)? {
        Some(own)
            if own.iter().any(|setting| setting.name.as_str() == "share.auto.offset.reset") =>
        {
            return Ok(true);
        }
        Some(_) => {}
        // A group without `share.auto.offset.reset` begins at the end anyway.
        None if args.from == Position::END => return Ok(true),
        None => complain(
            "without DESCRIBE_CONFIGS on the group, --from counts, and not its \
             share.auto.offset.reset; --from end leaves the start to that setting",
        ),
    }
    let partitions = Vec::from_iter(0..leaders.count());
    let starts = args.from.find(cluster, &args.topics[0], &partitions, false)?;
    let starts =
        starts.into_iter().map(|(number, start)| ((topic(&args.topics[0]), number), start));
    let Err(error) = alter_starts(cluster, group, &starts.collect()) else { return Ok(true) };
    if code_of(&error) != Some(ErrorCode::NON_EMPTY_GROUP) {
        return Err(error);
    }
    // A share group's start offsets can't be set while it has members. Either another worker of
    // this topic has just set them, or the members read other topics, or they have read a deleted
    // one.
    Ok(queues(cluster, group)?.keys().any(|(name, _)| name.as_str() == args.topics[0]))
}

/// Whether the share group has a start offset in none of the topic's partitions. That happens when
/// a topic is created again while workers subscribe to it, since start offsets can't be set while
/// the group has members.
pub fn is_unread(cluster: &mut Cluster, group: &str, topic: &str) -> Result<bool> {
    let all = queues(cluster, group)?;
    Ok(all.iter().all(|((name, _), queue)| name.as_str() != topic || queue.start.is_none()))
}

/// Whether `--from` asks for records that a group misses if it begins at the end.
pub fn would_skip(args: &ConsumeArgs, cluster: &mut Cluster, leaders: &Leaders) -> Result<bool> {
    let partitions = Vec::from_iter(0..leaders.count());
    let mut find = |position: Position| position.find(cluster, &args.topics[0], &partitions, false);
    Ok(args.from != Position::END && find(args.from)? != find(Position::END)?)
}

/// Checks a share group whose start offsets couldn't be set because it has members. Fails unless
/// the first fetch can still begin at `--from`. That is so if the group has no other topic,
/// `--from` is the beginning, and all brokers let a fetch ask for the first record.
pub fn check(
    args: &ConsumeArgs,
    group: &str,
    cluster: &mut Cluster,
    retry_timeout: &RetryTimeout,
) -> Result<()> {
    let all = retry_timeout.retry(|| queues(cluster, group))?;
    let why = if all.keys().any(|(name, _)| name.as_str() != args.topics[0]) {
        "the group's members read other topics, so it can't begin this one at --from: stop them \
         once"
    } else if args.from == Position::BEGINNING
        && retry_timeout.retry(|| knows_from_start(cluster))?
    {
        return Ok(());
    } else {
        "the group has members, so it can't begin this topic at --from: stop them once (a killed \
         one counts until its session ends)"
    };
    bail!(
        "{why}, or run 'hutong group alter {group} --config share.auto.offset.reset=earliest', or \
         leave the start to that setting with --from end"
    )
}

/// Whether all brokers know `FROM_START_TAG`, with which a fetch starts a queue at its first
/// record. No broker reports that directly, but exactly those brokers answer `UP_TO_DATE_TAG`.
fn knows_from_start(cluster: &mut Cluster) -> Result<bool> {
    let request = up_to_date_request();
    for broker in cluster.metadata(Some(&[]))?.brokers {
        let answer = cluster.broker(*broker.node_id)?.send(&request)?;
        if !answer.unknown_tagged_fields.contains_key(&UP_TO_DATE_TAG) {
            return Ok(false);
        }
    }
    Ok(true)
}

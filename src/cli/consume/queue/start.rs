//! Sets the offsets at which a share group begins a topic that it has never read, as `--from` asks.

use anyhow::{Result, ensure};

use super::policy::has_safe_defaults;
use crate::complain;
use crate::consume::ConsumeArgs;
use hutong_client::cluster::{Cluster, topic};
use hutong_client::connection::code_of;
use hutong_client::group::settings::settings;
use hutong_client::position::Position;
use hutong_client::queue::describe::{offer_starts, queues};
use hutong_client::records::leaders::Leaders;
use hutong_client::records::retry::RetryTimeout;
use hutong_protocol::kafka::error_code::ErrorCode;

const RESET: &str = "share.auto.offset.reset";

/// Makes a share group that has never read the topic begin at `--from`, unless the group's settings
/// say where to begin. Fails if the group's members prevent that, and records would be skipped.
pub fn begin(
    args: &ConsumeArgs,
    group: &str,
    cluster: &mut Cluster,
    leaders: &Leaders,
    retry_timeout: &RetryTimeout,
) -> Result<()> {
    ensure!(
        retry_timeout.retry(|| place(args, group, cluster, leaders))?,
        "the share group has members, so this broker can't let it begin the topic at --from: stop \
         them once (a killed one counts until its session ends), or give the group {RESET}=earliest"
    );
    Ok(())
}

/// Sets the group's start offsets if it needs any. Returns whether it begins where it should.
fn place(
    args: &ConsumeArgs,
    group: &str,
    cluster: &mut Cluster,
    leaders: &Leaders,
) -> Result<bool> {
    let name = &args.topics[0];
    let is_read = |cluster: &mut Cluster| {
        anyhow::Ok(queues(cluster, group)?.keys().any(|(read, _)| read.as_str() == name))
    };
    if is_read(cluster)? {
        return Ok(true);
    }
    match settings(cluster, group)? {
        Some(own) if own.iter().any(|setting| setting.name.as_str() == RESET) => return Ok(true),
        Some(_) => {}
        // The broker itself then prefers the group's setting.
        None if has_safe_defaults(cluster)? => {}
        // There, a group without that setting begins at the end anyway.
        None if args.from == Position::END => return Ok(true),
        None => complain(&format!(
            "without DESCRIBE_CONFIGS on the share group, --from counts, and not its {RESET}"
        )),
    }
    let partitions = Vec::from_iter(0..leaders.count());
    let starts = args.from.find(cluster, name, &partitions, false)?;
    let named = starts.iter().map(|(number, start)| ((topic(name), *number), *start));
    let Err(error) = offer_starts(cluster, group, &named.collect()) else { return Ok(true) };
    if code_of(&error) != Some(ErrorCode::NON_EMPTY_GROUP) {
        return Err(error);
    }
    // Either another worker of this topic has just set the offsets. Or the broker is Kafka, which
    // sets none for a group with members, and begins a queue at the end.
    Ok(args.from == Position::END
        || is_read(cluster)?
        || starts == Position::END.find(cluster, name, &partitions, false)?)
}

//! The options `--delay` and `--priority` of `hutong produce`. Each adds a header to the records.
//! The topic's settings are checked first, so that no header is without effect.

use std::slice::from_ref;

use anyhow::{Result, ensure};

use super::ProduceArgs;
use hutong_client::cluster::Cluster;
use hutong_client::queue::holding::{age_waits, retention_ms};
use hutong_client::records::now_ms;
use hutong_client::settings::{Described, value_of};
use hutong_client::topic::settings::settings;
use hutong_protocol::kafka::queue_headers::{DELIVER_AT, PRIORITY};
use hutong_protocol::kafka::record_batch::NewHeader;

/// The headers for a record that is read now.
pub fn headers(args: &ProduceArgs) -> impl Iterator<Item = NewHeader> {
    let due =
        args.delay.map(|delay| (DELIVER_AT, now_ms().saturating_add(delay.as_millis() as i64)));
    let priority = args.priority.map(|priority| (PRIORITY, priority.into()));
    let header = |(name, number): (&str, i64)| (name.into(), Some(number.to_string().into()));
    due.into_iter().chain(priority).map(header)
}

/// Fails if the topic would ignore `--priority`. The check is skipped if the user may not read the
/// topic's settings.
pub fn check_priority(args: &ProduceArgs, cluster: &mut Cluster) -> Result<()> {
    let Some(priority) = args.priority.filter(|priority| *priority > 0) else { return Ok(()) };
    let (verb, set) = match settings(cluster, from_ref(&args.topic))?.into_values().next() {
        Some(None) => return Ok(()),
        Some(Some(set)) => ("alter", set),
        None => ("create", Vec::new()),
    };
    let needed = i64::from(priority) + 1;
    ensure!(
        number(&set, "hutong.priorities") >= Some(needed),
        "--priority needs a setting: 'hutong topic {verb} {} --config hutong.priorities={needed}', \
         or more",
        args.topic
    );
    Ok(())
}

/// Fails if the topic, which must exist, would ignore or refuse `--delay`, or would delete the
/// records before they are due. The check is skipped if the user may not read the topic's settings.
pub fn check_delay(args: &ProduceArgs, cluster: &mut Cluster) -> Result<()> {
    let Some(delay) = args.delay.filter(|delay| !delay.is_zero()) else { return Ok(()) };
    let found = settings(cluster, from_ref(&args.topic))?.into_values().next();
    let Some(set) = found.flatten() else { return Ok(()) };
    let ms = delay.as_millis() as i64;
    let topic = &args.topic;
    let cure = format!("'hutong topic alter {topic} --config hutong.delay.max.ms={ms}', or more");
    let limit = number(&set, "hutong.delay.max.ms");
    if limit != Some(-1) {
        ensure!(limit >= Some(ms), "--delay needs a setting: {cure}");
        return Ok(());
    }
    ensure!(
        age_waits(&set) || retention_ms(&set).is_none_or(|kept| kept > ms),
        "the topic's retention.ms would delete the records before they are due: extend it with \
         {cure}"
    );
    Ok(())
}

fn number(settings: &[Described], name: &str) -> Option<i64> {
    value_of(settings, name)?.parse().ok()
}

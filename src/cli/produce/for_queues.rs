//! The options `--delay` and `--priority` of `hutong produce`. Each adds a header to the records,
//! which only has an effect if the topic's settings allow it.

use anyhow::{Result, ensure};

use super::ProduceArgs;
use hutong_client::cluster::Cluster;
use hutong_client::records::now_ms;
use hutong_client::settings::value_of;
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

/// Fails if the topic would ignore `--delay` or `--priority`. The check is skipped if the user may
/// not read the topic's settings.
pub fn check_topic(args: &ProduceArgs, cluster: &mut Cluster) -> Result<()> {
    let delay_ms = args.delay.map_or(0, |delay| delay.as_millis() as u64);
    let priorities = args
        .priority
        .filter(|priority| *priority > 0)
        .map_or(0, |priority| u64::from(priority) + 1);
    let needs = [
        ("--delay", "hutong.delay.max.ms", delay_ms),
        ("--priority", "hutong.priorities", priorities),
    ];
    for (option, name, needed) in needs.into_iter().filter(|(.., needed)| *needed > 0) {
        let (verb, set) =
            match settings(cluster, std::slice::from_ref(&args.topic))?.into_values().next() {
                Some(None) => return Ok(()),
                Some(Some(set)) => ("alter", set),
                None => ("create", Vec::new()),
            };
        ensure!(
            value_of(&set, name).and_then(|value| value.parse().ok()) >= Some(needed),
            "{option} needs a setting: 'hutong topic {verb} {} --config {name}={needed}', or more",
            args.topic
        );
    }
    Ok(())
}

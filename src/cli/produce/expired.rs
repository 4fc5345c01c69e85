//! Warns of records whose timestamps are so old that the topic will delete them at once.

use std::time::Duration;

use super::ProduceArgs;
use super::input::Entry;
use crate::cli::complain;
use crate::cli::moment::looks_like_seconds;
use crate::cli::output::human_age;
use hutong_client::cluster::Cluster;
use hutong_client::records::now_ms;
use hutong_client::settings::value_of;
use hutong_client::topic::settings::settings;

/// Warns, once at most, of a record that is older than its topic's retention.
#[derive(Default)]
pub struct Expired {
    /// The topic's retention in milliseconds, once it has been read. The inner `None` means that
    /// records are kept for ever, or that the setting can't be read.
    retention_ms: Option<Option<i64>>,
    has_warned: bool,
}

impl Expired {
    /// Checks the timestamps of records that are about to be sent.
    pub fn check(&mut self, args: &ProduceArgs, cluster: &mut Cluster, entries: &[Entry]) {
        if self.has_warned {
            return;
        }
        let dated = entries.iter().filter_map(|entry| Some((entry.timestamp?, entry.origin)));
        let Some((timestamp, origin)) = dated.min_by_key(|(timestamp, _)| *timestamp) else {
            return;
        };
        let kept = *self.retention_ms.get_or_insert_with(|| retention_ms(cluster, &args.topic));
        let (place, topic) = (origin.describe(args), &args.topic);
        let warning = match kept.filter(|kept| now_ms() - timestamp > *kept) {
            _ if looks_like_seconds(timestamp) => format!(
                "the timestamp of {place} lies in 1970, so retention may delete the record at \
                     once: timestamps count milliseconds, and this one looks like seconds"
            ),
            Some(kept) => format!(
                "{place} is older than the retention of topic {topic} ({}), so it may be \
                     deleted at once: leave out the timestamps, or run 'hutong topic alter {topic} \
                     --config retention.ms=-1' first",
                human_age(Duration::from_millis(kept as u64))
            ),
            None => return,
        };
        self.has_warned = true;
        complain(&warning);
    }
}

/// A topic's `retention.ms`. `None` if the topic doesn't delete records by their producers'
/// timestamps, or if the user may not read its settings.
fn retention_ms(cluster: &mut Cluster, topic: &String) -> Option<i64> {
    let settings = settings(cluster, std::slice::from_ref(topic)).ok()?.into_values().next()??;
    let deletes = value_of(&settings, "cleanup.policy")?.contains("delete")
        && value_of(&settings, "message.timestamp.type") != Some("LogAppendTime");
    value_of(&settings, "retention.ms")?.parse().ok().filter(|ms| deletes && *ms >= 0)
}

//! The settings of one share group. They are parsed only once, because every fetch reads them.

use std::collections::BTreeMap;

use super::setting::{ConfigError, Rule, Setting, boolean, int, list_items, text};
use crate::metadata::name;

const LOCK_MS: &str = "share.record.lock.duration.ms";
const DELIVERIES: &str = "share.delivery.count.limit";
const LOCKS: &str = "share.partition.max.record.locks";
const RESET: &str = "share.auto.offset.reset";
const ISOLATION: &str = "share.isolation.level";
const RENEW: &str = "share.renew.acknowledge.enable";
const SESSION_MS: &str = "share.session.timeout.ms";
const HEARTBEAT_MS: &str = "share.heartbeat.interval.ms";
const LETTER_TOPIC: &str = "errors.deadletterqueue.topic.name";
const LETTER_COPY: &str = "errors.deadletterqueue.copy.record.enable";
const BACKOFF_MS: &str = "hutong.backoff.ms";
const BACKOFF_MAX_MS: &str = "hutong.backoff.max.ms";
const DELAY_MS: &str = "hutong.delay.ms";
const PAUSED: &str = "hutong.paused";
const FILTER: &str = "hutong.filter";
pub(crate) const ORDER: &str = "hutong.order";

const READ_COMMITTED: &str = "read_committed";

/// No ACL is checked when a dead letter is written. So, as in Kafka, only topics with this prefix
/// can get dead letters.
const LETTER_TOPIC_PREFIX: &str = "dlq.";

const fn between(name: &'static str, default: i64, min: i64, max: i64) -> Setting {
    Setting { rule: Rule::Number { min, max }, ..int(name, default, min) }
}

/// The settings of a share group, in the order in which DescribeConfigs lists them.
pub(crate) const SHARE_SETTINGS: &[Setting] = &[
    between(LOCK_MS, 30_000, 1_000, 43_200_000)
        .about("How long a consumer of a share group has a record before another one gets it."),
    between(DELIVERIES, 5, 1, 10_000).about(
        "How often a record is delivered. A change of leaders during the last delivery adds one.",
    ),
    between(LOCKS, 2_000, 1, 100_000)
        .about("How many records of one partition all consumers together may have at a time."),
    text(RESET, "earliest", Rule::Any).about(
        "Where a share group begins to read a topic: earliest, latest, or by_duration:PT1H for \
         the records of the last hour.",
    ),
    text(ISOLATION, READ_COMMITTED, Rule::OneOf(&["read_uncommitted", READ_COMMITTED]))
        .about("Whether a share group gets the records of open and aborted transactions."),
    boolean(RENEW, true).about("Whether consumers may renew their locks."),
    between(SESSION_MS, 45_000, 1_000, 3_600_000)
        .about("How long a member of a share group may be silent."),
    between(HEARTBEAT_MS, 5_000, 100, 3_600_000)
        .about("How often members of a share group are to be heard of."),
    int("share.assignment.interval.ms", 1_000, 0).about(
        "Accepted for compatibility, without effect: each heartbeat gets the current assignment.",
    ),
    text(LETTER_TOPIC, "", Rule::Any).about(
        "The topic for a dead letter about each record that is rejected, or delivered too often. \
         Its name must begin with 'dlq.'. Without one, the broker makes such a topic.",
    ),
    boolean(LETTER_COPY, true)
        .about("Whether a dead letter has the key, the value and the headers of its record."),
    int(BACKOFF_MS, 2_000, 0).about(
        "How long a record waits after its first failed delivery. The time doubles with each \
         further one. Unless this is set, a record doesn't wait if its first consumer has stopped \
         or lost its connection.",
    ),
    int(BACKOFF_MAX_MS, 3_600_000, 0).about("How long a record waits at most for a retry."),
    int(DELAY_MS, 0, 0).about(
        "How old a record must be before this share group gets it. If the topic has a longer \
         delay, that one counts.",
    ),
    boolean(PAUSED, false).about("Whether deliveries are paused. Acknowledgements still count."),
    text(FILTER, "", Rule::Any).about(
        "With NAME=A,B the share group only gets records whose header NAME is A or B, and passes \
         over all others.",
    ),
    text(ORDER, "none", Rule::OneOf(&["none", "key"])).about(
        "With key, a record is only delivered once the earlier ones with its key are finished.",
    ),
];

/// Where a share group begins to read a topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reset {
    Earliest,
    Latest,
    /// At the records that were written this many milliseconds ago.
    Ago(i64),
}

/// The settings that hold for a share group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShareConfig {
    pub lock_ms: u32,
    pub deliveries_max: u32,
    pub locks_max: u32,
    /// Where the group begins to read a topic. `None` if its settings don't say.
    pub reset: Option<Reset>,
    pub committed_only: bool,
    pub may_renew: bool,
    pub session_ms: u32,
    pub heartbeat_ms: u32,
    pub letter_topic: Option<String>,
    /// Whether dead letters have copies of their records. `None` if the settings don't say.
    pub letters_copy: Option<bool>,
    pub backoff_ms: u32,
    pub backoff_max_ms: u32,
    /// The backoff of a record whose first delivery ended because its consumer's session did.
    /// Clients fetch ahead, so such a record has usually never been processed. It only waits if a
    /// backoff is set explicitly.
    pub hand_back_ms: u32,
    pub delay_ms: u32,
    pub is_paused: bool,
    pub is_ordered: bool,
    /// `hutong.filter`: the name of a header, and the values with which a record is delivered.
    pub filter: Option<(String, Vec<String>)>,
}

impl Default for ShareConfig {
    fn default() -> ShareConfig {
        ShareConfig::from_map(&BTreeMap::new()).expect("the defaults are valid")
    }
}

impl ShareConfig {
    /// Reads settings whose values are each valid by `SHARE_SETTINGS`, and makes the checks that
    /// this table can't express.
    pub(crate) fn from_map(own: &BTreeMap<String, String>) -> Result<ShareConfig, ConfigError> {
        let value = |name: &str| {
            let setting =
                SHARE_SETTINGS.iter().find(|setting| setting.name == name).expect("it is listed");
            own.get(name).cloned().unwrap_or_else(|| setting.default_text().into_owned())
        };
        let number = |name| value(name).parse().unwrap_or(0);
        let is_on = |name| value(name).eq_ignore_ascii_case("true");
        let invalid = |name: &str, allowed: &str| {
            ConfigError(format!(
                "Invalid value {:?} for configuration {name}: {allowed}",
                value(name)
            ))
        };
        let session_ms = number(SESSION_MS);
        let heartbeat_ms = number(HEARTBEAT_MS);
        if heartbeat_ms >= session_ms {
            return Err(ConfigError(format!(
                "{HEARTBEAT_MS} ({heartbeat_ms}) must be less than {SESSION_MS} ({session_ms})"
            )));
        }
        let letter_topic = Some(value(LETTER_TOPIC)).filter(|topic| !topic.is_empty());
        let may_be =
            |topic: &str| topic.starts_with(LETTER_TOPIC_PREFIX) && name::validate(topic).is_ok();
        if !letter_topic.as_deref().is_none_or(may_be) {
            return Err(invalid(LETTER_TOPIC, "It must name a topic that begins with 'dlq.'"));
        }
        let resets = "It must be earliest, latest, or by_duration: with a duration such as PT1H";
        let filters = "It must be a header's name, '=', and values that are separated by commas";
        let reset = reset_of(&value(RESET)).ok_or_else(|| invalid(RESET, resets))?;
        Ok(ShareConfig {
            lock_ms: number(LOCK_MS),
            deliveries_max: number(DELIVERIES),
            locks_max: number(LOCKS),
            reset: own.contains_key(RESET).then_some(reset),
            committed_only: value(ISOLATION) == READ_COMMITTED,
            may_renew: is_on(RENEW),
            session_ms,
            heartbeat_ms,
            letter_topic,
            letters_copy: own.contains_key(LETTER_COPY).then(|| is_on(LETTER_COPY)),
            backoff_ms: number(BACKOFF_MS),
            backoff_max_ms: number(BACKOFF_MAX_MS),
            hand_back_ms: if own.contains_key(BACKOFF_MS) { number(BACKOFF_MS) } else { 0 },
            delay_ms: number(DELAY_MS),
            is_paused: is_on(PAUSED),
            is_ordered: value(ORDER) == "key",
            filter: match value(FILTER).as_str() {
                "" => None,
                filter => Some(filter_of(filter).ok_or_else(|| invalid(FILTER, filters))?),
            },
        })
    }
}

fn filter_of(text: &str) -> Option<(String, Vec<String>)> {
    let (name, values) = text.split_once('=')?;
    let name = name.trim();
    let values = Vec::from_iter(list_items(values).map(str::to_owned));
    (!name.is_empty() && !values.is_empty()).then(|| (name.to_owned(), values))
}

fn reset_of(text: &str) -> Option<Reset> {
    match text {
        "earliest" => Some(Reset::Earliest),
        "latest" => Some(Reset::Latest),
        _ => duration_ms(&text.strip_prefix("by_duration:")?.to_ascii_uppercase()).map(Reset::Ago),
    }
}

/// Reads a duration of ISO 8601 with days, hours, minutes and seconds, as Java does.
fn duration_ms(text: &str) -> Option<i64> {
    let text = text.strip_prefix('P').filter(|rest| !rest.is_empty() && !rest.ends_with('T'))?;
    let (days, time) = text.split_once('T').unwrap_or((text, ""));
    let sum = |mut rest: &str, units: &[(char, f64)]| {
        let mut ms = 0.0;
        for (unit, unit_ms) in units {
            let Some((number, behind)) = rest.split_once(*unit) else { continue };
            let is_plain = number.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.');
            if !is_plain {
                return None;
            }
            ms += number.parse::<f64>().ok()? * unit_ms;
            rest = behind;
        }
        rest.is_empty().then_some(ms)
    };
    let time = sum(time, &[('H', 3_600_000.0), ('M', 60_000.0), ('S', 1_000.0)])?;
    Some((sum(days, &[('D', 86_400_000.0)])? + time) as i64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_read_as_java_reads_them() {
        let good = [("PT1H", 3_600_000), ("P2DT3M", 172_980_000), ("pt0.5s", 500), ("P0D", 0)];
        for (text, ms) in good {
            assert_eq!(reset_of(&format!("by_duration:{text}")), Some(Reset::Ago(ms)), "{text}");
        }
        for text in ["", "P", "PT", "P1DT", "1H", "PT-1H", "P1H", "PT1M1H", "PT1E3S", "PTH", "P1W"]
        {
            assert_eq!(reset_of(&format!("by_duration:{text}")), None, "{text}");
        }
    }
}

//! The cluster's settings for balancing by load. Below level 5, they are refused.

use std::time::Duration;

use crate::metadata::setting::{Rule, Setting, Value, int, long, text};
use hutong_protocol::model::release::FeatureLevel;

pub(super) const BALANCE: &str = "hutong.balance";
const BUSY_BYTES: &str = "hutong.balance.busy.bytes.per.second";
const DELAY_MS: &str = "hutong.balance.delay.ms";

const OFF: &str = "off";
const LEADERS: &str = "leaders";

const BUSY_BYTES_DEFAULT: i64 = 4 << 20;
const DELAY_MS_DEFAULT: i64 = 60_000;

pub(super) const BALANCE_SETTINGS: &[Setting] = &[
    text(BALANCE, LEADERS, Rule::OneOf(&[OFF, LEADERS])).about(
        "Whether the cluster moves leaders off overloaded shards: leaders or off. It is off by \
         default in a cluster that was formed below level 5.",
    ),
    long(BUSY_BYTES, BUSY_BYTES_DEFAULT, 1)
        .about("A shard that writes fewer bytes a second as a leader is never overloaded."),
    int(DELAY_MS, DELAY_MS_DEFAULT, 1000).about(
        "How long a shard must be overloaded before leaders move off it. The cluster rests as \
         long after each move.",
    ),
];

/// The values of the settings for balancing by load.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BalanceConfig {
    /// Whether `hutong.balance` moves leaders, if it is set.
    moves_leaders: Option<bool>,
    /// `hutong.balance.busy.bytes.per.second`
    pub busy_bytes_per_second: u64,
    /// `hutong.balance.delay.ms`
    pub delay: Duration,
}

impl Default for BalanceConfig {
    fn default() -> Self {
        BalanceConfig {
            moves_leaders: None,
            busy_bytes_per_second: BUSY_BYTES_DEFAULT as u64,
            delay: Duration::from_millis(DELAY_MS_DEFAULT as u64),
        }
    }
}

impl BalanceConfig {
    /// Takes the value of a setting, if it is one of these.
    pub(super) fn set(&mut self, name: &str, value: Value<'_>) {
        match (name, value) {
            (BALANCE, Value::Text(mode)) => self.moves_leaders = Some(mode == LEADERS),
            (BUSY_BYTES, Value::Number(bytes)) => self.busy_bytes_per_second = bytes as u64,
            (DELAY_MS, Value::Number(ms)) => self.delay = Duration::from_millis(ms as u64),
            _ => {}
        }
    }

    /// Whether a cluster that was formed at this level moves leaders. An upgrade doesn't turn that
    /// on, since an operator may have chosen the leaders.
    pub(crate) fn moves_leaders(&self, formed_level: FeatureLevel) -> bool {
        self.moves_leaders.unwrap_or(formed_level >= FeatureLevel::BALANCE_BY_LOAD)
    }
}

/// The value of `hutong.balance` that does or doesn't move leaders.
pub(super) fn mode(moves_leaders: bool) -> &'static str {
    if moves_leaders { LEADERS } else { OFF }
}

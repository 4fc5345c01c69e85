//! The cluster's settings for balancing by load.

use std::time::Duration;

use crate::metadata::legacy;
use crate::metadata::settings::setting::{Rule, Setting, Value, int, long, text};
use hutong_protocol::model::release::FeatureLevel;

pub(crate) const BALANCE: &str = "hutong.balance";
const BUSY_BYTES: &str = "hutong.balance.busy.bytes.per.second";
const DELAY_MS: &str = "hutong.balance.delay.ms";

const OFF: &str = "off";
const LEADERS: &str = "leaders";
const ALL: &str = "all";

const BUSY_BYTES_DEFAULT: i64 = 4 << 20;
const DELAY_MS_DEFAULT: i64 = 30_000;

pub(crate) const BALANCE_SETTINGS: &[Setting] = &[
    text(BALANCE, LEADERS, Rule::OneOf(&[OFF, LEADERS, ALL])).about(
        "What the cluster moves off overloaded shards: off, leaders, or all, which also moves \
         partitions. It is off by default in a cluster that was formed below level 5.",
    ),
    long(BUSY_BYTES, BUSY_BYTES_DEFAULT, 1)
        .about("A shard that writes fewer bytes a second as a leader is never overloaded."),
    int(DELAY_MS, DELAY_MS_DEFAULT, 1000).about(
        "How long a shard must be overloaded before anything moves off it. The cluster rests as \
         long after each move.",
    ),
];

/// A value of `hutong.balance`. Each includes the ones before it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum BalanceMode {
    #[default]
    Off,
    Leaders,
    /// Partitions move, too.
    All,
}

/// The values of the settings for balancing by load.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BalanceConfig {
    /// `hutong.balance`, if it is set.
    pub(crate) mode: Option<BalanceMode>,
    /// `hutong.balance.busy.bytes.per.second`
    pub busy_bytes_per_second: u64,
    /// `hutong.balance.delay.ms`
    pub delay: Duration,
}

impl Default for BalanceConfig {
    fn default() -> Self {
        BalanceConfig {
            mode: None,
            busy_bytes_per_second: BUSY_BYTES_DEFAULT as u64,
            delay: Duration::from_millis(DELAY_MS_DEFAULT as u64),
        }
    }
}

impl BalanceConfig {
    /// Stores a setting's value if it is a setting for balancing. Ignores any other setting.
    pub(crate) fn set(&mut self, name: &str, value: Value<'_>) {
        match (name, value) {
            (BALANCE, Value::Text(name)) => {
                let modes = [BalanceMode::Off, BalanceMode::Leaders, BalanceMode::All];
                self.mode = modes.into_iter().find(|mode| mode.name() == name);
            }
            (BUSY_BYTES, Value::Number(bytes)) => self.busy_bytes_per_second = bytes as u64,
            (DELAY_MS, Value::Number(ms)) => self.delay = Duration::from_millis(ms as u64),
            _ => {}
        }
    }

    /// The mode in force. Its default depends on the feature level at which the cluster was formed.
    pub(crate) fn mode(&self, formed_level: FeatureLevel) -> BalanceMode {
        let is_old = legacy::has_older_defaults(formed_level);
        self.mode.unwrap_or(if is_old { BalanceMode::Off } else { BalanceMode::Leaders })
    }
}

impl BalanceMode {
    pub(crate) fn name(self) -> &'static str {
        match self {
            BalanceMode::Off => OFF,
            BalanceMode::Leaders => LEADERS,
            BalanceMode::All => ALL,
        }
    }
}

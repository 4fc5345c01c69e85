//! The cluster's settings for transactions.

use std::ops::RangeInclusive;

use super::setting::{Setting, int};

pub(crate) const TIMEOUT_MAX: &str = "transaction.max.timeout.ms";
pub(crate) const ID_EXPIRATION: &str = "transactional.id.expiration.ms";
const TIMEOUT_MS_MAX_DEFAULT: i64 = 15 * 60_000;
const ID_EXPIRATION_MS_DEFAULT: i64 = 7 * 24 * 3_600_000;
pub(crate) const VERSIONS: RangeInclusive<i16> = 1..=2;

/// The broker settings of a cluster that has transactions.
pub(crate) const TRANSACTION_SETTINGS: &[Setting] = &[
    int(TIMEOUT_MAX, TIMEOUT_MS_MAX_DEFAULT, 1)
        .about("The longest transaction.timeout.ms that a producer may ask for."),
    int(ID_EXPIRATION, ID_EXPIRATION_MS_DEFAULT, 1)
        .about("How long a transactional id is kept after its last transaction."),
];

/// The settings of transactions, with Kafka's names and units.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TransactionConfig {
    /// `transaction.max.timeout.ms`
    pub timeout_ms_max: i64,
    /// `transactional.id.expiration.ms`
    pub id_expiration_ms: i64,
    /// The protocol that clients are told to use once the cluster has transactions. Brokers serve
    /// both versions, whatever this says.
    pub version: i16,
    /// How often `version` has changed.
    pub version_changes: u32,
}

impl Default for TransactionConfig {
    fn default() -> Self {
        TransactionConfig {
            timeout_ms_max: TIMEOUT_MS_MAX_DEFAULT,
            id_expiration_ms: ID_EXPIRATION_MS_DEFAULT,
            version: *VERSIONS.end(),
            version_changes: 0,
        }
    }
}

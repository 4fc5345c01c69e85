//! The cluster's settings for transactions, and its feature `transaction.version`.

use std::ops::RangeInclusive;

use super::catalog::Catalog;
use super::error::CatalogError;
use super::setting::{Setting, int};

pub(super) const TIMEOUT_MAX: &str = "transaction.max.timeout.ms";
pub(super) const ID_EXPIRATION: &str = "transactional.id.expiration.ms";
const TIMEOUT_MS_MAX_DEFAULT: i64 = 15 * 60_000;
const ID_EXPIRATION_MS_DEFAULT: i64 = 7 * 24 * 3_600_000;
const VERSIONS: RangeInclusive<i16> = 1..=2;

/// The broker settings of a cluster that has transactions.
pub(super) const TRANSACTION_SETTINGS: &[Setting] = &[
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

impl Catalog {
    /// The feature `transaction.version`.
    pub fn transaction_version(&self) -> i16 {
        self.broker_config.transactions.version
    }

    /// A number that rises whenever a feature changes. Clients believe the highest that they hear.
    pub(crate) fn features_epoch(&self) -> i64 {
        i64::from(self.level.0) + i64::from(self.broker_config.transactions.version_changes)
    }

    pub(super) fn checked_transaction_version(&self, to: i16) -> Result<(), CatalogError> {
        if !VERSIONS.contains(&to) {
            let why = format!("transaction.version can be 1 or 2, not {to}.");
            return Err(CatalogError::InvalidConfig(why));
        }
        Ok(())
    }

    pub(super) fn set_transaction_version(&mut self, to: i16) {
        let config = &mut self.broker_config.transactions;
        if std::mem::replace(&mut config.version, to) != to {
            config.version_changes = config.version_changes.saturating_add(1);
        }
    }
}

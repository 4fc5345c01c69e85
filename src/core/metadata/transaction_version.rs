//! The cluster's feature `transaction.version`.

use super::catalog::Catalog;
use super::error::CatalogError;
use crate::metadata::settings::transaction_config::VERSIONS;

impl Catalog {
    /// The feature `transaction.version`.
    pub fn transaction_version(&self) -> i16 {
        self.broker_config.transactions.version
    }

    /// A number that rises whenever a feature changes. A client trusts the features of the broker
    /// that reports the highest number.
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

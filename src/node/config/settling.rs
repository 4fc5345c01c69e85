//! The settings for long-lived records: when they leave the journals, how much memory compaction
//! has, and the bucket for tiered storage.

use super::byte_size::ByteSize;
use super::checks::{ConfigError, within};
use super::options::RawConfig;
use hutong_bucket::{Address, Options};
use hutong_core::journal::sizes::KEPT_PART;
use hutong_protocol::limits::{
    COMPACTION_KEY_BYTES, COMPACTION_KEYS_DEFAULT, JOURNAL_BYTES_DEFAULT,
};

/// The lowest `--compaction-memory`. With less, compaction would rewrite a partition for every few
/// of its keys.
const COMPACTION_MEMORY_MIN: ByteSize = ByteSize(64 << 10);
const COMPACTION_MEMORY_MAX: ByteSize = ByteSize(16 << 30);

/// The settings for moving records from journals to dense files, and for compaction.
#[derive(Clone, Copy, Debug)]
pub struct Settling {
    /// How many bytes the journals of all shards keep together.
    pub journal_bytes: u64,
    is_journal_bytes_given: bool,
    /// The space that the data directory has or can get. It is unlimited until `fit_disk`.
    pub disk_bytes: u64,
    /// How many keys one round of compaction can know. A node does one round at a time.
    pub compaction_keys: usize,
}

/// The bucket that the options name.
pub(super) fn bucket(raw: &RawConfig) -> Result<Option<Address>, ConfigError> {
    let RawConfig {
        bucket_endpoint: endpoint,
        bucket_region: region,
        bucket_ca: ca,
        bucket_credentials: credentials,
        ..
    } = raw.clone();
    let has_more = ca.is_some() || endpoint.is_some() || region.is_some() || credentials.is_some();
    if has_more && raw.bucket.is_none() {
        return Err(ConfigError::Invalid(
            "an option about a bucket is given: name it with --bucket.".into(),
        ));
    }
    let options = Options { endpoint, region, ca, credentials };
    let address = raw.bucket.as_ref().map(|text| Address::parse(text, &options)).transpose();
    address.map_err(|why| ConfigError::Invalid(format!("--bucket can't be used: {why}.")))
}

impl Settling {
    pub(super) fn new(raw: &RawConfig) -> Result<Settling, ConfigError> {
        let default = ByteSize((COMPACTION_KEYS_DEFAULT * COMPACTION_KEY_BYTES) as u64);
        let min = COMPACTION_MEMORY_MIN;
        let max = COMPACTION_MEMORY_MAX;
        let memory = within("--compaction-memory", raw.compaction_memory, default, min, max)?;
        Ok(Settling {
            journal_bytes: raw.journal_bytes.map_or(JOURNAL_BYTES_DEFAULT, |size| size.0),
            is_journal_bytes_given: raw.journal_bytes.is_some(),
            disk_bytes: u64::MAX,
            compaction_keys: memory.0 as usize / COMPACTION_KEY_BYTES,
        })
    }

    /// Notes the space of the data directory, and lowers the default of `--journal-bytes` to it.
    pub(crate) fn fit_disk(&mut self, disk_bytes: u64) {
        self.disk_bytes = disk_bytes;
        if !self.is_journal_bytes_given {
            self.journal_bytes = self.journal_bytes.min(disk_bytes / KEPT_PART);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_sizes_have_defaults_and_may_come_from_the_file() {
        let read = |text| {
            let raw = RawConfig::default().over(RawConfig::from_text(text).unwrap());
            Settling::new(&raw)
                .map(|settling| (settling.journal_bytes, settling.compaction_keys))
                .unwrap()
        };
        assert_eq!(read(""), (1 << 30, COMPACTION_KEYS_DEFAULT));
        let keys = (1 << 20) / COMPACTION_KEY_BYTES;
        assert_eq!(read("journal-bytes = 0\ncompaction.memory = '1MiB'"), (0, keys));
    }
}

//! The settings of topics and of the cluster for tiered storage and automatic backups. They take
//! effect on nodes that have a bucket.

use crate::metadata::settings::setting::{Rule, Setting, Value, boolean, int, long};

const ENABLE: &str = "remote.storage.enable";
const COPY_DISABLE: &str = "remote.log.copy.disable";
const DELETE_ON_DISABLE: &str = "remote.log.delete.on.disable";
const LOCAL_MS: &str = "local.retention.ms";
const LOCAL_BYTES: &str = "local.retention.bytes";
const PACK_MS: &str = "hutong.bucket.pack.ms";
const ERASE_MS: &str = "hutong.bucket.erase.ms";
const GRACE_MS: &str = "hutong.bucket.grace.ms";
const BACKUP_ENABLE: &str = "hutong.backup.enable";
const BACKUP_MS: &str = "hutong.backup.interval.ms";
const FETCH_WAIT_MS: &str = "remote.fetch.max.wait.ms";

const DAY_MS: i64 = 86_400_000;

/// The topic settings for tiered storage.
pub(crate) const TIERING_SETTINGS: &[Setting] = &[
    boolean(ENABLE, false).about(
        "Whether settled records are copied to the bucket that --bucket names. A compacted topic \
         stays on the disks.",
    ),
    long(LOCAL_MS, -2, -2).about(
        "How long records that are in the bucket also stay on the disks, in milliseconds. Below 0 \
         they stay until a disk is 80 % full.",
    ),
    long(LOCAL_BYTES, -2, -2).about(
        "How many bytes each partition keeps on the disks before those that are in the bucket \
         leave them. Below 0 there is no bound.",
    ),
    boolean(COPY_DISABLE, false)
        .about("Whether no more records go to the bucket. Those that are there can still be read."),
    boolean(DELETE_ON_DISABLE, false).about(
        "Allows remote.storage.enable to be turned off. Records that are in the bucket are then \
         deleted when they pass local.retention.ms or local.retention.bytes.",
    ),
];

/// The cluster's defaults for the first three of [`TIERING_SETTINGS`], in the same order.
pub(crate) const TIERING_DEFAULTS: &[Setting] = &[
    Setting { name: "hutong.remote.storage.enable", ..TIERING_SETTINGS[0] },
    Setting { name: "log.local.retention.ms", ..TIERING_SETTINGS[1] },
    Setting { name: "log.local.retention.bytes", ..TIERING_SETTINGS[2] },
];

/// The cluster's settings for the bucket that aren't defaults of topic settings.
pub(crate) const BUCKET_SETTINGS: &[Setting] = &[
    int(PACK_MS, BucketConfig::DEFAULT.pack_ms, 1).about(
        "How long settled records wait for a full pack. A partition with less than 256 KiB waits \
         144 times as long.",
    ),
    long(ERASE_MS, BucketConfig::DEFAULT.erase_ms, 1000).about(
        "How long a pack may keep deleted records beside others, before it is written anew.",
    ),
    long(GRACE_MS, BucketConfig::DEFAULT.grace_ms, 1000).about(
        "How long automatic backups stay in the bucket, and objects that are no longer needed.",
    ),
    boolean(BACKUP_ENABLE, true).about("Whether the cluster backs itself up into its bucket."),
    int(BACKUP_MS, BucketConfig::DEFAULT.backup_ms, 100)
        .about("How often the cluster backs itself up, and deletes the garbage in its bucket."),
    // This setting accepts any positive `i64` although its type is `int`, because clusters at
    // feature level 3 may have stored such a value.
    Setting {
        rule: Rule::Number { min: 1, max: i64::MAX },
        ..int(FETCH_WAIT_MS, BucketConfig::DEFAULT.fetch_wait_ms, 1)
    }
    .about("How long a fetch without any records waits for the bucket, at least."),
];

/// A topic's settings for tiered storage.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Tiering {
    /// Whether tiered storage is on. It is always off for a compacted topic.
    pub is_on: bool,
    pub is_copy_disabled: bool,
    pub deletes_on_disable: bool,
    pub local_ms: Option<i64>,
    pub local_bytes: Option<u64>,
}

impl Tiering {
    /// Applies a topic setting, if it is one for tiered storage.
    pub(crate) fn set(&mut self, name: &str, value: Value<'_>) {
        match (name, value) {
            (ENABLE, Value::Boolean(is_on)) => self.is_on = is_on,
            (COPY_DISABLE, Value::Boolean(is_on)) => self.is_copy_disabled = is_on,
            (DELETE_ON_DISABLE, Value::Boolean(is_on)) => self.deletes_on_disable = is_on,
            (LOCAL_MS, Value::Number(ms)) => self.local_ms = (ms >= 0).then_some(ms),
            (LOCAL_BYTES, Value::Number(bytes)) => self.local_bytes = bytes.try_into().ok(),
            _ => {}
        }
    }

    /// Whether new records go to the bucket.
    pub fn packs(&self) -> bool {
        self.is_on && !self.is_copy_disabled
    }
}

/// A cluster's settings for tiered storage and automatic backups.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BucketConfig {
    pub pack_ms: i64,
    pub erase_ms: i64,
    pub grace_ms: i64,
    pub backs_up: bool,
    pub backup_ms: i64,
    pub fetch_wait_ms: i64,
}

impl BucketConfig {
    const DEFAULT: BucketConfig = BucketConfig {
        pack_ms: 600_000,
        erase_ms: 7 * DAY_MS,
        grace_ms: DAY_MS,
        backs_up: true,
        backup_ms: 900_000,
        fetch_wait_ms: 500,
    };

    /// Applies a setting of the cluster, if it concerns the bucket.
    pub(crate) fn set(&mut self, name: &str, value: Value<'_>) {
        match (name, value) {
            (PACK_MS, Value::Number(ms)) => self.pack_ms = ms,
            (ERASE_MS, Value::Number(ms)) => self.erase_ms = ms,
            (GRACE_MS, Value::Number(ms)) => self.grace_ms = ms,
            (BACKUP_ENABLE, Value::Boolean(is_on)) => self.backs_up = is_on,
            (BACKUP_MS, Value::Number(ms)) => self.backup_ms = ms,
            (FETCH_WAIT_MS, Value::Number(ms)) => self.fetch_wait_ms = ms,
            _ => {}
        }
    }
}

impl Default for BucketConfig {
    fn default() -> Self {
        BucketConfig::DEFAULT
    }
}

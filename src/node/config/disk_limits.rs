//! The limits of the disk, as far as the operator has given them.

use super::byte_size::ByteSize;
use super::checks::{ConfigError, within};
use super::options::RawConfig;

/// The lowest `--disk-throughput`. No disk is slower, so a smaller number probably lacks its unit.
const BYTES_MIN: ByteSize = ByteSize(1 << 20);
const BYTES_MAX: ByteSize = ByteSize(1 << 40);
const OPERATIONS_MIN: u32 = 50;
const OPERATIONS_MAX: u32 = 100_000_000;

/// The bytes and the operations a second that the disk allows, for reads and writes together.
#[derive(Clone, Copy, Debug, Default)]
pub struct DiskLimits {
    pub bytes: Option<u64>,
    pub operations: Option<u32>,
}

impl DiskLimits {
    pub(super) fn new(raw: &RawConfig) -> Result<DiskLimits, ConfigError> {
        let bytes = raw.disk_throughput;
        let operations = raw.disk_iops;
        within("--disk-throughput", bytes, BYTES_MIN, BYTES_MIN, BYTES_MAX)?;
        within("--disk-iops", operations, OPERATIONS_MIN, OPERATIONS_MIN, OPERATIONS_MAX)?;
        Ok(DiskLimits { bytes: bytes.map(|size| size.0), operations })
    }
}

//! The only checksum of the broker: CRC-32C (Castagnoli), as in Kafka's record batches.

/// Computes the CRC-32C of some bytes.
///
/// This uses crc-fast, since crc32c is slower: 10.3 instead of 6.5 ns for 149 bytes, and 856
/// instead of 411 ns for 16 KiB. Only for 1 KiB is it faster, with 60 instead of 73 ns.
#[inline]
pub fn crc32c(bytes: &[u8]) -> u32 {
    crc_fast::crc32_iscsi(bytes)
}

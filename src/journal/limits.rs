//! How a young journal grows.

/// A young journal keeps this much space ahead of its end, besides as much as it has written. That
/// is the reserve for a full disk, and an entry of the usual size.
pub const YOUNG_AHEAD_BYTES: u64 = 9 << 20;

/// A young journal grows by multiples of this.
pub const YOUNG_STEP_BYTES: u64 = 5 << 20;

/// The most that it grows at once. Entries may have to wait until that much is filled with zeros.
pub const YOUNG_STEP_BYTES_MAX: u64 = 4 * YOUNG_STEP_BYTES;

//! The offset map of compaction: the last offset of each record key, in bounded memory.

use rustc_hash::FxHashMap;
use siphasher::sip128::SipHasher13;

/// Maps record keys to their last offsets. It stores a 128-bit keyed hash of each key instead of
/// the key, so the length of keys doesn't matter.
#[derive(Debug)]
pub struct KeyMap {
    hasher: SipHasher13,
    /// The last offset by the two halves of a key's hash. A `u128` would pad each entry to 32
    /// bytes.
    last: FxHashMap<(u64, u64), i64>,
    keys_max: usize,
}

impl KeyMap {
    /// A map for up to `keys_max` keys. Clients must not know the `seed`, or they could craft keys
    /// whose hashes collide.
    pub fn new(seed: u64, keys_max: usize) -> KeyMap {
        // The table has a power of two of slots, and uses seven eighths of them.
        let slots = 1 << (keys_max / 7 * 8).max(8).ilog2();
        let hasher = SipHasher13::new_with_keys(seed, !seed);
        KeyMap { hasher, last: FxHashMap::default(), keys_max: slots / 8 * 7 }
    }

    /// Forgets all keys, and makes room for those of this many records. A table that grew later
    /// would need its old and its new memory at the same time.
    pub fn begin(&mut self, records: usize) {
        self.last = FxHashMap::default();
        self.last.reserve(records.min(self.keys_max));
    }

    /// Notes a key's latest offset. Returns false if there is no room for the key.
    pub fn insert(&mut self, key: &[u8], offset: i64) -> bool {
        let hash = self.hasher.hash(key).as_u64();
        if self.last.len() < self.keys_max {
            self.last.insert(hash, offset);
            return true;
        }
        self.last.get_mut(&hash).map(|last| *last = offset).is_some()
    }

    /// Whether the key has a record after this offset, which replaces the one at `offset`.
    pub(crate) fn is_replaced(&self, key: &[u8], offset: i64) -> bool {
        self.last.get(&self.hasher.hash(key).as_u64()).is_some_and(|last| *last > offset)
    }
}

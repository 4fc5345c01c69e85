//! Any bytes as the records of the topic `_schemas`, which other programs may have written.

use hutong_schema::registry::Registry;
use hutong_schema::wire::Name;

/// Applies the lines of `data` as records: a key, then its value. An empty line is a tombstone.
pub fn registry_records(data: &[u8]) {
    let lines: Vec<_> = data.split(|byte| *byte == b'\n').collect();
    let (pairs, _) = lines.as_chunks();
    let records = (0..).zip(pairs).map(|(offset, [key, value])| {
        (offset, *key, Some(*value).filter(|value| !value.is_empty()))
    });
    let registry = Registry::default();
    registry.apply_batch(records, pairs.len() as i64);
    assert!(registry.counts().0 <= pairs.len());
    for id in 0..4 {
        if let Ok(stored) = registry.live_version("s", Name::Id(id)) {
            let _ = registry.parsed(&stored);
        }
    }
}

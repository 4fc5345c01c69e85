//! Measures the memory of a leader with very many packed blocks.

use hutong_core::dense::Block;
use hutong_core::packs::{Name, Pack, PackList, PackRecord, PackStore, UploadedIndex};
use hutong_core::replicated::Store as _;
use hutong_protocol::model::ids::{DenseId, PartitionKey, RaftGroupId};
use hutong_protocol::model::position::Offset;
use hutong_protocol::model::time::Wallclock;

const BLOCK_BYTES: u32 = 1 << 20;

fn resident_bytes() -> f64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap();
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:")).unwrap();
    1024.0 * line.trim().trim_end_matches(" kB").parse::<f64>().unwrap()
}

/// Other tests would count, so run it alone.
#[test]
#[ignore = "a measurement"]
fn measure_ten_million_packed_blocks() {
    let mut store = PackStore::default();
    let mut list = PackList::default();
    let before = resident_bytes();
    let name = |number| Name { owner: 1, group: RaftGroupId(0), token: 2, number };
    let packs = 10_000_000 / 32;
    for nth in 0..packs {
        let first = Offset(nth);
        let file = DenseId(store.next);
        let next = Offset(nth + 1);
        let block = Block { first, next, max_timestamp: nth, at: 0, bytes: BLOCK_BYTES, file };
        let pack = Pack::new(file.0, (0..32).map(|key| (PartitionKey(key), block)).collect());
        let added =
            PackRecord::Added { name: name(file.0), replaces: None, at: Wallclock(0), pack };
        assert!(store.apply(&added));
        list.follow(&added, &store);
        if let Some(index) = UploadedIndex::of(&store.recent).filter(|it| it.count == 128) {
            assert!(store.apply(&PackRecord::Indexed {
                name: name(store.next),
                replaces: None,
                index
            }));
        }
    }
    let terabytes = (0..32).map(|key| list.bytes(PartitionKey(key))).sum::<u64>() as f64 / 1e12;
    let leader = (resident_bytes() - before) / 1e6 / terabytes;
    let mut checkpoint = Vec::new();
    store.encode(&mut checkpoint);
    // A follower only has the store.
    println!("{terabytes:.1} TB: {leader:.1} MB a TB, and {} bytes of store", checkpoint.len());
    assert!(leader < 60.0 && checkpoint.len() < 256 << 10);
}

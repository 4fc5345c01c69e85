//! Compares the state of packs and their list of blocks with a plain model, and tests which objects
//! claims hold.

use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;

use crate::dense::Block;
use crate::packs::claims::Held;
use crate::packs::record::{decode_index, encode_index};
use crate::packs::{Name, Pack, PackList, PackRecord, PackStore, Span, UploadedIndex};
use crate::replicated::Store as _;
use hutong_protocol::model::ids::{DenseId, PartitionKey, RaftGroupId};
use hutong_protocol::model::position::Offset;
use hutong_protocol::model::time::Wallclock;

const KEY: PartitionKey = PartitionKey(3);
const GROUP: RaftGroupId = RaftGroupId(1);

fn name(number: u32) -> Name {
    Name { owner: 7, group: GROUP, token: 9, number }
}

#[derive(Default)]
struct ModelLeader {
    store: PackStore,
    list: PackList,
    indexes: BTreeMap<u32, Vec<u8>>,
}

impl ModelLeader {
    fn apply(&mut self, record: PackRecord) {
        let mut bytes = Vec::new();
        record.encode(&mut bytes);
        assert!(PackRecord::decode_all(&bytes).eq([Ok(record.clone())]));
        assert!(self.store.apply(&record));
        self.list.follow(&record, &self.store);
    }

    fn add(&mut self, blocks: &[Block], replaces: Option<u32>) {
        let number = self.store.next;
        let blocks = blocks.iter().map(|block| (KEY, Block { file: DenseId(number), ..*block }));
        let pack = Pack::new(number, blocks.collect());
        self.apply(PackRecord::Added { name: name(number), replaces, at: Wallclock(5), pack });
    }

    fn append(&mut self, count: i64) -> Vec<Block> {
        let blocks = Vec::from_iter((0..count).map(|nth| {
            let first = Offset(self.store.end(KEY).0 + 10 * nth);
            let next = Offset(first.0 + 10);
            let max_timestamp = first.0 * 7919 % 100_003;
            Block {
                first,
                next,
                max_timestamp,
                at: 0,
                bytes: 1 << 20,
                file: DenseId(self.store.next),
            }
        }));
        self.add(&blocks, None);
        blocks
    }

    fn index(&mut self) {
        let Some(index) = UploadedIndex::of(&self.store.recent) else { return };
        let name = name(self.store.next);
        self.indexes.insert(name.number, encode_index(name, &self.store.recent));
        self.apply(PackRecord::Indexed { name, replaces: None, index });
    }

    /// Acts as a new leader that loads the checkpoint, and reads the indexes in reverse order.
    /// Returns the size in bytes of the checkpoint, and the resulting list of blocks.
    fn successor(&self) -> (usize, PackList) {
        let mut bytes = Vec::new();
        let mut store = PackStore::default();
        self.store.encode(&mut bytes);
        store.load(&bytes).unwrap();
        assert_eq!(store, self.store);
        let mut list = PackList::new(&store);
        for (&number, object) in self.indexes.iter().rev() {
            assert!(!list.is_whole() && decode_index(name(number + 1), object).is_none());
            list.on_index(number, &decode_index(name(number), object).unwrap(), &store);
        }
        assert!(list.is_whole());
        (bytes.len(), list)
    }
}

proptest! {
    #[test]
    fn members_list_the_same_blocks(steps in prop::collection::vec((0..5, 1..200i64), 1..30)) {
        let (mut leader, mut model, mut start) = <(ModelLeader, Vec<Block>, Offset)>::default();
        for (kind, size) in steps {
            match kind {
                0 => leader.index(),
                1 => {
                    start = Offset(start.0 + 7 * size).min(leader.store.end(KEY));
                    leader.list.trim(KEY, start);
                    model.retain(|block| block.next > start);
                    model.iter_mut().for_each(|block| block.first = block.first.max(start));
                }
                2 if !model.is_empty() => {
                    let old = model[size as usize * 31 % model.len()].file;
                    let new = DenseId(leader.store.next);
                    let blocks = leader.list.contents(old.0..old.0 + 1).remove(0).blocks;
                    let blocks = Vec::from_iter(blocks.iter().map(|(_, block)| *block));
                    leader.add(&blocks, Some(old.0));
                    for block in model.iter_mut().filter(|block| block.file == old) {
                        block.file = new;
                    }
                }
                _ => model.extend(leader.append(size)),
            }
        }
        let (_, mut other) = leader.successor();
        other.trim(KEY, start);
        prop_assert_eq!(&other.with_deleted, &leader.list.with_deleted);
        for list in [&leader.list, &other] {
            prop_assert!(list.blocks_from(KEY, Offset(0)).eq(&model));
            prop_assert_eq!(list.bytes(KEY), (model.len() as u64) << 20);
            let late = model.iter().find(|block| block.max_timestamp >= 99_500);
            prop_assert_eq!(list.since(KEY, start, 99_500), late);
            for (number, used) in list.packs() {
                let live = model.iter().filter(|block| block.file.0 == *number).count();
                prop_assert_eq!(used.live_blocks as usize, live);
            }
        }
    }

    #[test]
    fn claims_hold_just_their_spans(spans in prop::collection::vec((0..40u32, 0..8u32), 0..9)) {
        let mut held = Held::default();
        let mut model = BTreeSet::new();
        for (first, more) in spans {
            held.add(GROUP, Span { last: first + more, ..name(first).span() });
            model.extend((first..=first + more).map(name));
        }
        prop_assert!(held.names().eq(model.iter().copied()));
        for name in (0..50).map(name) {
            let orphan = Name { token: 10, ..name };
            prop_assert_eq!((held.has(name), held.has(orphan)), (model.contains(&name), false));
        }
    }
}

#[test]
fn a_running_cluster_holds_all_that_it_may_still_add() {
    let mut held = Held::default();
    let added = RaftGroupId(2);
    held.add_future(7, &BTreeMap::from([(GROUP, 9), (added, 4)]));
    held.add_future(7, &BTreeMap::from([(GROUP, 5)]));
    assert!(held.has(name(5)) && !held.has(name(4)) && !held.has(Name { owner: 8, ..name(5) }));
    assert!([added, RaftGroupId(3)].iter().all(|&group| held.has(Name { group, ..name(0) })));
    assert_eq!(Name::parse(&name(5).to_string()), Some(name(5)));
    assert_eq!(Name::parse(&format!("{}-copy", name(5))), None);
}

#[test]
fn a_terabyte_adds_little_to_a_checkpoint() {
    let mut leader = ModelLeader::default();
    for pack in 1..235 * 128 {
        leader.append(32);
        if pack % 128 == 0 {
            leader.index();
        }
    }
    let (checkpoint_bytes, list) = leader.successor();
    assert!(
        list.bytes(KEY) > 1_000_000_000_000 && checkpoint_bytes < 256 << 10,
        "{checkpoint_bytes}"
    );
}

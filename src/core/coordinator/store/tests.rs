//! Tests staged offsets against a list of everything that was ever sent.

use proptest::prelude::*;

use super::*;

const GROUPS: [&str; 2] = ["g", "other"];

fn offsets(key: u32, offset: i64) -> Vec<(FirstKey, CommittedOffset)> {
    let metadata = "m".repeat(offset as usize % 3);
    let offset = CommittedOffset {
        offset,
        leader_epoch: 0,
        metadata,
        committed_at: 0,
        expires_at: None,
        copied: None,
    };
    vec![(FirstKey(key), offset)]
}

fn staged(group: &str, producer_id: i64, key: u32, offset: i64) -> Record {
    let group = group.to_owned();
    let offsets = offsets(key, offset);
    Record::OffsetsStaged { group, producer_id, number: 9, offsets }
}

fn encoded(store: &Store) -> Vec<u8> {
    let mut bytes = Vec::new();
    store.encode(&mut bytes);
    bytes
}

/// One commit or deletion of an offset.
struct Sent {
    /// The id of the producer that has sent the offset, while its transaction is open.
    producer: Option<i64>,
    /// The committed offset, or `None` for a deletion.
    offset: Option<i64>,
}

/// All commits and deletions of offsets, for each consumer group and partition.
type History = BTreeMap<(&'static str, u32), Vec<Sent>>;

fn compare(store: &Store, history: &History) {
    let mut format = PLAIN;
    for ((id, key), sent) in history {
        let group = store.group(id).cloned().unwrap_or_default();
        let key = FirstKey(*key);
        let last_valid =
            sent.iter().rfind(|sent| sent.producer.is_none()).and_then(|sent| sent.offset);
        assert_eq!(group.offsets.get(&key).map(|committed| committed.offset), last_valid);
        let may_change = sent.last().is_some_and(|last| last.producer.is_some());
        assert_eq!(group.staged.contains_key(&key), may_change);
        format = if may_change { WITH_STAGED } else { format };
    }
    assert!(store.groups().all(|(_, group)| !group.is_empty()));
    let bytes = encoded(store);
    assert_eq!((bytes[0], Store::decode(&bytes).as_ref()), (format, Ok(store)));
}

proptest! {
    #[test]
    fn the_last_offset_that_was_sent_and_committed_counts(
        steps in prop::collection::vec((0..8, 0..2usize, 0..2u32, 0..3i64), 0..40),
    ) {
        let mut store = Store::default();
        let mut history = History::new();
        for (offset, (what, id, key, producer)) in (0..).zip(steps) {
            let group = GROUPS[id].to_owned();
            let sent = history.entry((GROUPS[id], key)).or_default();
            match what {
                0 => {
                    let offsets = offsets(key, offset);
                    store.apply(Record::OffsetsCommitted { group, offsets });
                    sent.push(Sent { producer: None, offset: Some(offset) });
                }
                1 => {
                    let partitions = vec![FirstKey(key)];
                    store.apply(Record::OffsetsDeleted { group, partitions });
                    sent.push(Sent { producer: None, offset: None });
                }
                2 => {
                    store.end_transaction(producer, true);
                    let all = history.values_mut().flatten();
                    let own = all.filter(|sent| sent.producer == Some(producer));
                    own.for_each(|sent| sent.producer = None);
                }
                3 => {
                    store.end_transaction(producer, false);
                    for all in history.values_mut() {
                        all.retain(|sent| sent.producer != Some(producer));
                    }
                }
                _ => {
                    store.apply(staged(&group, producer, key, offset));
                    sent.push(Sent { producer: Some(producer), offset: Some(offset) });
                }
            }
            compare(&store, &history);
        }
    }
}

#[test]
fn a_deletion_of_the_group_that_was_under_way_leaves_a_transaction_whole() {
    let mut store = Store::default();
    store.apply(Record::OffsetsCommitted { group: "g".to_owned(), offsets: offsets(1, 5) });
    store.apply(staged("g", 7, 2, 6));
    store.apply(Record::GroupDeleted { group: "g".to_owned() });
    store.end_transaction(7, true);
    assert_eq!(store.group("g").unwrap().offsets, offsets(2, 6).into_iter().collect());
}

#[test]
fn bytes_stay_what_they_are() {
    let mut store = Store::default();
    let mut record = Vec::new();
    staged("g", 7, 2, 0).encode(&mut record);
    store.apply(staged("g", 7, 2, 0));
    let one = &[1, 0, 0, 0][..];
    let key = &[2, 0, 0, 0][..];
    let offset = &[0; 25][..];
    let producer = &7i64.to_le_bytes()[..];
    let number = &9u64.to_le_bytes()[..];
    let head = &[56, 0, 0, 0, 1, 7][..];
    assert_eq!(record, [head, one, b"g", producer, number, one, key, offset].concat());
    let expected = [&[2][..], one, one, b"g", &[0; 5], one, key, one, producer, offset];
    assert_eq!(encoded(&store), expected.concat());
}

proptest! {
    #[test]
    fn a_draft_has_the_store_as_it_was_whatever_changes_between_its_steps(
        changes in prop::collection::vec((0..6, 0..12, 0..3u32), 60),
    ) {
        let mut store = Store::default();
        let mut draft = None;
        let mut wanted = Vec::new();
        let mut out = Vec::new();
        for (at, (kind, group, key)) in changes.into_iter().enumerate() {
            if at == 25 {
                wanted = encoded(&store);
                draft = Some(Draft::begin(&store, &mut out));
            }
            let group = format!("g{group}");
            if let Some(draft) = &mut draft {
                draft.save(&store, &group);
            }
            match kind {
                0 => store.apply(Record::GroupDeleted { group }),
                1 => store.apply(staged(&group, 7, key, at as i64)),
                2 => drop(draft.take_if(|draft| draft.step(&store, 2, &mut out))),
                3 => {
                    for id in store.staged_by(7) {
                        if let Some(draft) = &mut draft {
                            draft.save(&store, id);
                        }
                    }
                    store.end_transaction(7, key > 0);
                }
                _ => store.apply(Record::OffsetsCommitted { group, offsets: offsets(key, 1) }),
            }
        }
        prop_assert!(draft.is_none_or(|mut draft| draft.step(&store, usize::MAX, &mut out)));
        prop_assert_eq!(out, wanted);
    }
}

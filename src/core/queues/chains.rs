//! Delivery in order by key. The unfinished records of one key form a doubly linked list, their
//! *chain*, and only its first record may be delivered.
//!
//! Only the leader has chains. A new leader reads the keys of the listed records again. A key is
//! known by its hash, so a collision only makes two keys wait for each other.

use std::collections::BTreeMap;
use std::collections::hash_map::Entry;
use std::ops::Range;

use rustc_hash::FxHashMap;
use siphasher::sip::SipHasher13;

use super::ranges::Ranges;

/// Stands for the missing neighbour of the first or last record of a key.
const NONE: i64 = -1;

/// How many bytes of a record's key are kept for warnings in the log.
const NAME_BYTES_MAX: usize = 100;

/// Hash tables aren't shrunk below room for this many records.
const ROOM_MIN: usize = 1024;

/// A record that is due, but is or was held back by an earlier record with its key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Parked {
    pub offset: i64,
    pub deliveries: u16,
}

/// A record's neighbours among the records with its key.
#[derive(Debug)]
struct Neighbours {
    hash: u64,
    before: i64,
    behind: i64,
    /// The record's number of deliveries, if it is *parked*: due, but waiting for the previous
    /// record with its key.
    parked: Option<u16>,
}

#[derive(Debug)]
struct Chain {
    first: i64,
    last: i64,
    records: u64,
}

/// A key with a long backlog.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct KeyBacklog {
    pub records: u64,
    /// The offset of the key's first unfinished record, for which the others wait.
    pub first: i64,
    /// The start of the key, in printable ASCII.
    pub key: String,
}

/// The unfinished records of one priority, linked by key so that each key's records are delivered
/// in order.
#[derive(Debug, Default)]
pub(super) struct Chains {
    /// The offsets of an ordered queue's unfinished records whose keys are still unknown. The keys
    /// must be read before anything is delivered.
    pub unread: Ranges<()>,
    /// How many due records wait for an earlier record with their key.
    pub parked: u64,
    hasher: SipHasher13,
    links: FxHashMap<i64, Neighbours>,
    chains: FxHashMap<u64, Chain>,
    /// The number of records from which a key's backlog is reported.
    long: u64,
    /// The printable starts of the keys that have a long backlog of records, by the keys' hashes.
    names: BTreeMap<u64, String>,
}

impl Chains {
    /// Begins to order records by key. The keys at the `unread` offsets must be read first. The
    /// `seed` of the hash keeps producers from choosing keys that collide.
    pub fn new(unread: Ranges<()>, seed: u64, long: u64) -> Chains {
        Chains { unread, hasher: SipHasher13::new_with_keys(seed, 0), long, ..Chains::default() }
    }

    /// Adds a record at the end of its key's chain. Returns whether an earlier record has the same
    /// key.
    pub fn append(&mut self, offset: i64, key: &[u8]) -> bool {
        let hash = self.hasher.hash(key);
        let chain =
            self.chains.entry(hash).or_insert(Chain { first: offset, last: NONE, records: 0 });
        let before = std::mem::replace(&mut chain.last, offset);
        chain.records += 1;
        if chain.records == self.long {
            let name = &key[..key.len().min(NAME_BYTES_MAX)];
            self.names.insert(hash, name.escape_ascii().to_string());
        }
        self.links.insert(offset, Neighbours { hash, before, behind: NONE, parked: None });
        self.link(before).map(|link| link.behind = offset).is_some()
    }

    fn link(&mut self, offset: i64) -> Option<&mut Neighbours> {
        if offset == NONE { None } else { self.links.get_mut(&offset) }
    }

    /// Whether any key has more than one record.
    pub fn has_followers(&self) -> bool {
        self.links.len() > self.chains.len()
    }

    /// Holds a due record back if an earlier record with its key is unfinished. Returns whether the
    /// record is held back.
    pub fn park(&mut self, offset: i64, deliveries: u16) -> bool {
        let Some(link) = self.link(offset).filter(|link| link.before != NONE) else { return false };
        link.parked = Some(deliveries);
        self.parked += 1;
        true
    }

    /// The records that wait for their key, in any order. Each comes with the offset of its key's
    /// first unfinished record.
    pub fn all_parked(&self) -> impl Iterator<Item = (Parked, i64)> {
        self.links.iter().filter_map(|(&offset, link)| {
            Some((Parked { offset, deliveries: link.parked? }, self.chains[&link.hash].first))
        })
    }

    /// Releases the records before offset `end` that wait for their key. Returns them in ascending
    /// order.
    pub fn unpark(&mut self, end: i64) -> Vec<Parked> {
        let links = self.links.iter_mut().filter(|(offset, _)| **offset < end);
        let mut all = Vec::from_iter(links.filter_map(|(offset, link)| {
            Some(Parked { offset: *offset, deliveries: link.parked.take()? })
        }));
        all.sort_unstable();
        self.parked -= all.len() as u64;
        all
    }

    /// Removes finished records, none of which may be parked. Returns the records that have waited
    /// for them and are now first of their key.
    pub fn finish(&mut self, offsets: Range<i64>) -> Vec<Parked> {
        self.unread.remove(offsets.clone());
        let freed = Vec::from_iter(offsets.filter_map(|offset| self.remove(offset)));
        self.parked -= freed.len() as u64;
        freed
    }

    fn remove(&mut self, offset: i64) -> Option<Parked> {
        let Neighbours { hash, before, behind, .. } = self.links.remove(&offset)?;
        let Entry::Occupied(mut entry) = self.chains.entry(hash) else {
            unreachable!("each link is in a chain")
        };
        let chain = entry.get_mut();
        if chain.records == self.long {
            self.names.remove(&hash);
        }
        chain.records -= 1;
        match (before, behind) {
            (NONE, NONE) => drop(entry.remove()),
            (NONE, _) => chain.first = behind,
            (_, NONE) => chain.last = before,
            _ => {}
        }
        if let Some(previous) = self.link(before) {
            previous.behind = behind;
        }
        let next = self.link(behind)?;
        next.before = before;
        if before != NONE {
            return None;
        }
        Some(Parked { offset: behind, deliveries: next.parked.take()? })
    }

    /// Frees the memory that a backlog has left behind.
    pub fn shrink(&mut self) {
        self.links.shrink_to(ROOM_MIN.max(2 * self.links.len()));
        self.chains.shrink_to(ROOM_MIN.max(2 * self.chains.len()));
    }

    /// The key with the most unfinished records, if they are enough to be reported.
    pub fn longest(&self) -> Option<KeyBacklog> {
        let long = self.names.iter().map(|(hash, key)| (&self.chains[hash], key));
        long.map(|(chain, key)| KeyBacklog {
            records: chain.records,
            first: chain.first,
            key: key.clone(),
        })
        .max()
    }
}

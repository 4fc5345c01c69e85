//! Order by key. The listed records of one key form a *chain*, and only its first may be delivered.
//!
//! Only the leader has chains. A new one reads the keys of the listed records again. A key is known
//! by its hash, so two keys with one hash only wait for each other.

use std::collections::BTreeMap;
use std::collections::hash_map::Entry;
use std::ops::Range;

use rustc_hash::FxHashMap;
use siphasher::sip::SipHasher13;

use super::ranges::Ranges;

/// The neighbour of a record at an end of its chain.
const NONE: i64 = -1;

/// How much of a key is kept for the log.
const NAME_BYTES_MAX: usize = 100;

/// Tables with room for so many records aren't made smaller.
const ROOM_MIN: usize = 1024;

#[derive(Debug)]
struct Link {
    hash: u64,
    before: i64,
    behind: i64,
    /// The record's number of deliveries, if it only waits for the one before it.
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
pub struct Backlog {
    pub records: u64,
    /// The offset for which the others wait.
    pub first: i64,
    /// The start of the key, in printable ASCII.
    pub key: String,
}

/// The chains of one lane.
#[derive(Debug, Default)]
pub(super) struct Chains {
    /// The listed offsets whose keys must be read before anything is delivered.
    pub unread: Ranges<()>,
    /// How many records are parked.
    pub parked: u64,
    hasher: SipHasher13,
    links: FxHashMap<i64, Link>,
    chains: FxHashMap<u64, Chain>,
    /// The length from which a chain is long, and the keys of such chains.
    long: u64,
    names: BTreeMap<u64, String>,
}

impl Chains {
    /// The seed keeps producers from choosing keys that collide.
    pub fn new(unread: Ranges<()>, seed: u64, long: u64) -> Chains {
        Chains { unread, hasher: SipHasher13::new_with_keys(seed, 0), long, ..Chains::default() }
    }

    /// Adds a record at the end of its key's chain. Returns whether another one is before it.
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
        self.links.insert(offset, Link { hash, before, behind: NONE, parked: None });
        self.link(before).map(|link| link.behind = offset).is_some()
    }

    fn link(&mut self, offset: i64) -> Option<&mut Link> {
        if offset == NONE { None } else { self.links.get_mut(&offset) }
    }

    /// Whether any key has more than one record.
    pub fn has_followers(&self) -> bool {
        self.links.len() > self.chains.len()
    }

    /// Keeps a due record if another one is before it. Returns whether it does.
    pub fn park(&mut self, offset: i64, deliveries: u16) -> bool {
        let Some(link) = self.link(offset).filter(|link| link.before != NONE) else { return false };
        link.parked = Some(deliveries);
        self.parked += 1;
        true
    }

    /// Takes the parked records before an offset, in ascending order.
    pub fn unpark(&mut self, end: i64) -> Vec<(i64, u16)> {
        let links = self.links.iter_mut().filter(|(offset, _)| **offset < end);
        let mut all = Vec::from_iter(links.filter_map(|(at, it)| Some((*at, it.parked.take()?))));
        all.sort_unstable();
        self.parked -= all.len() as u64;
        all
    }

    /// Removes finished records, none of which is parked. Returns those whose turn has come.
    pub fn finish(&mut self, offsets: Range<i64>) -> Vec<(i64, u16)> {
        self.unread.remove(offsets.clone());
        let freed = Vec::from_iter(offsets.filter_map(|offset| self.remove(offset)));
        self.parked -= freed.len() as u64;
        freed
    }

    fn remove(&mut self, offset: i64) -> Option<(i64, u16)> {
        let Link { hash, before, behind, .. } = self.links.remove(&offset)?;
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
        self.link(before).into_iter().for_each(|link| link.behind = behind);
        let next = self.link(behind)?;
        next.before = before;
        Some((behind, next.parked.take_if(|_| before == NONE)?))
    }

    /// Frees the memory that a backlog has left behind.
    pub fn shrink(&mut self) {
        self.links.shrink_to(ROOM_MIN.max(2 * self.links.len()));
        self.chains.shrink_to(ROOM_MIN.max(2 * self.chains.len()));
    }

    /// The longest chain, if it is long.
    pub fn longest(&self) -> Option<Backlog> {
        let long = self.names.iter().map(|(hash, key)| (&self.chains[hash], key));
        long.map(|(it, key)| Backlog { records: it.records, first: it.first, key: key.clone() })
            .max()
    }
}

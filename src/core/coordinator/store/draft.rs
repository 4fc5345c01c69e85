//! Encodes a store in steps, as it was at the first of them.

use std::collections::BTreeMap;

use super::{Store, encode_group};

/// An encoding that is under way. It must be told before each change of the store.
#[derive(Clone, Debug)]
pub(crate) struct Draft {
    has_staged: bool,
    /// The first id that no step has reached.
    next: String,
    /// The groups that have changed before their step, as they were. A new group has no bytes.
    saved: BTreeMap<String, Vec<u8>>,
}

impl Draft {
    /// Appends the first bytes.
    pub fn begin(store: &Store, out: &mut Vec<u8>) -> Draft {
        Draft { has_staged: store.encode_head(out), next: String::new(), saved: BTreeMap::new() }
    }

    /// A group is about to be made, changed or deleted.
    pub fn save(&mut self, store: &Store, id: &str) {
        if *id >= *self.next && !self.saved.contains_key(id) {
            let bytes = self.saved.entry(id.to_owned()).or_default();
            if let Some(group) = store.group(id) {
                encode_group(id, group, self.has_staged, bytes);
            }
        }
    }

    /// Appends groups with about this many items. Returns whether those were the last.
    pub fn step(&mut self, store: &Store, mut items: usize, out: &mut Vec<u8>) -> bool {
        for (id, group) in store.groups_from(&self.next.clone()) {
            if items == 0 {
                id.clone_into(&mut self.next);
                return false;
            }
            items = items.saturating_sub(group.items());
            let mut was_saved = false;
            while let Some(saved) = self.saved.first_entry().filter(|it| it.key().as_str() <= id) {
                was_saved = saved.key() == id;
                out.extend(saved.remove());
            }
            if !was_saved {
                encode_group(id, group, self.has_staged, out);
            }
        }
        self.saved.values().for_each(|bytes| out.extend(bytes));
        true
    }
}

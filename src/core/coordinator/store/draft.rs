//! Encodes the consumer groups for a checkpoint in several time slices, with copy-on-write: a group
//! is saved before it changes. The result is the store as it was when the encoding began.

use std::collections::BTreeMap;

use super::{Store, encode_group};

/// An encoding of the consumer groups that is under way. [`Draft::save`] must be called before each
/// change of a group.
#[derive(Clone, Debug)]
pub(crate) struct Draft {
    format: u8,
    /// The id of the first consumer group that isn't encoded yet.
    next: String,
    /// The original bytes of the consumer groups that have changed before their turn to be encoded.
    /// A group that was created meanwhile has no bytes.
    saved: BTreeMap<String, Vec<u8>>,
}

impl Draft {
    /// Begins to encode the store, and appends its header.
    pub fn begin(store: &Store, out: &mut Vec<u8>) -> Draft {
        Draft { format: store.encode_head(out), next: String::new(), saved: BTreeMap::new() }
    }

    /// Keeps the current bytes of a consumer group that is about to be created, changed or deleted,
    /// unless it is already encoded.
    pub fn save(&mut self, store: &Store, id: &str) {
        if *id >= *self.next && !self.saved.contains_key(id) {
            let bytes = self.saved.entry(id.to_owned()).or_default();
            if let Some(group) = store.group(id) {
                encode_group(id, group, self.format, bytes);
            }
        }
    }

    /// Appends the next consumer groups, until their work adds up to about `items`. A group, a
    /// member and four offsets each count as one item. Returns whether the encoding is complete.
    pub fn step(&mut self, store: &Store, mut items: usize, out: &mut Vec<u8>) -> bool {
        for (id, group) in store.groups_from(&self.next.clone()) {
            if items == 0 {
                id.clone_into(&mut self.next);
                return false;
            }
            items = items.saturating_sub(group.items());
            let mut was_saved = false;
            while let Some(saved) =
                self.saved.first_entry().filter(|entry| entry.key().as_str() <= id)
            {
                was_saved = saved.key() == id;
                out.extend(saved.remove());
            }
            if !was_saved {
                encode_group(id, group, self.format, out);
            }
        }
        self.saved.values().for_each(|bytes| out.extend(bytes));
        true
    }
}

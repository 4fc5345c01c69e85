//! The rights of Produce requests. A session caches the topics to which it may write in a bit set,
//! so checking the ACLs only costs a request the test of one bit.

use super::Sessions;
use super::rights::{Asker, Rights};
use crate::metadata::Catalog;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::kafka::produce::PRODUCE_KEY;
use hutong_protocol::limits::WRITABLE_TOPICS_REMEMBERED;

/// The topics to which a session is known to have the right to write. It has one bit for each
/// topic, by the topic's slot (index) in the catalog.
#[derive(Debug, Default)]
pub(super) struct Writable {
    catalog_version: u64,
    /// The bits of the first 64 slots, which need no allocation.
    first: u64,
    rest: Vec<u64>,
}

impl Writable {
    /// Forgets everything if the catalog has changed. ACLs may differ now, and a slot may belong to
    /// another topic. Returns the bits of the first 64 slots.
    #[inline]
    pub(super) fn follow(&mut self, catalog_version: u64) -> u64 {
        if self.catalog_version != catalog_version {
            self.catalog_version = catalog_version;
            self.first = 0;
            self.rest.clear();
        }
        self.first
    }

    #[inline]
    fn contains(&self, slot: u32) -> bool {
        let word = match slot {
            0..64 => self.first,
            _ => self.rest.get(slot as usize / 64 - 1).copied().unwrap_or(0),
        };
        word >> (slot % 64) & 1 == 1
    }

    fn insert(&mut self, slot: u32) {
        let words = slot as usize / 64;
        self.rest.resize(self.rest.len().max(words), 0);
        *self.rest[..words].last_mut().unwrap_or(&mut self.first) |= 1 << (slot % 64);
    }
}

impl Sessions {
    /// Whether the session whose requests are being handled is known to have the right to write to
    /// the topic in this slot of the catalog.
    #[inline]
    pub(crate) fn is_writable(&self, slot: u32) -> bool {
        (slot < 64 && self.entered_writable >> slot & 1 == 1)
            || self.slots.get(self.entered).is_some_and(|session| session.writable.contains(slot))
    }

    /// The rights for a Produce request of the session whose requests are being handled.
    pub(crate) fn rights_of_writer<'a>(&'a self, catalog: &'a Catalog) -> Rights<'a> {
        let rights = self.rights(catalog);
        let session = self.slots.get(self.entered);
        session.map_or(rights, |session| {
            rights.of(Asker { connection: session.connection, api: PRODUCE_KEY })
        })
    }

    /// Asks the ACLs whether the session whose requests are being handled may write to a topic, and
    /// caches a positive result. `slot` is `None` if the topic doesn't exist. `topic` is `None` for
    /// an unknown id, which no ACL can be about.
    ///
    /// # Errors
    /// Kafka's code for the denial.
    #[cold]
    pub fn may_write(
        &mut self,
        catalog: &Catalog,
        transactional_id: Option<&[u8]>,
        topic: Option<&[u8]>,
        slot: Option<u32>,
    ) -> Result<(), ErrorCode> {
        self.slots.get(self.entered).ok_or(ErrorCode::TOPIC_AUTHORIZATION_FAILED)?;
        let rights = self.rights_of_writer(catalog);
        if let Some(id) = transactional_id {
            rights.transactional_id(&String::from_utf8_lossy(id))?;
        }
        if let Some(topic) = topic {
            rights.topic(&String::from_utf8_lossy(topic))?;
        }
        if let Some(slot) = slot.filter(|slot| *slot < WRITABLE_TOPICS_REMEMBERED) {
            self.slots[self.entered].writable.insert(slot);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_noted_slots_are_writable_and_none_after_a_change() {
        let mut writable = Writable::default();
        let slots =
            |set: &Writable| (0..400).filter(|slot| set.contains(*slot)).collect::<Vec<_>>();
        [200, 1, 64, 63, 130].into_iter().for_each(|slot| writable.insert(slot));
        assert_eq!(slots(&writable), [1, 63, 64, 130, 200]);
        writable.follow(1);
        assert!(slots(&writable).is_empty());
    }
}

//! The rights of Produce requests. A session remembers the topics to which it may write, so ACLs
//! cost a request the test of one bit.

use super::Sessions;
use super::rights::Asker;
use crate::kafka::error_code::ErrorCode;
use crate::kafka::produce::PRODUCE_KEY;
use crate::limits::WRITABLE_TOPICS_REMEMBERED;
use crate::metadata::Catalog;

/// A bit for each slot of a topic in the catalog.
#[derive(Debug, Default)]
pub(super) struct Writable {
    catalog_version: u64,
    bits: Vec<u64>,
}

impl Writable {
    /// Forgets everything if the catalog has changed. ACLs may differ now, and a slot may belong to
    /// another topic.
    #[inline]
    pub(super) fn follow(&mut self, catalog_version: u64) {
        if self.catalog_version != catalog_version {
            self.catalog_version = catalog_version;
            self.bits.clear();
        }
    }
}

impl Sessions {
    /// Whether the entered session is known to have the right to write to the topic in this slot.
    #[inline]
    pub fn is_writable(&self, slot: u32) -> bool {
        let session = self.slots.get(self.entered);
        let word = session.and_then(|session| session.writable.bits.get(slot as usize / 64));
        word.is_some_and(|word| word >> (slot % 64) & 1 == 1)
    }

    /// Asks the ACLs whether the entered session may write to a topic. `slot` is `None` if the
    /// topic doesn't exist.
    ///
    /// # Errors
    /// Kafka's code for the denial.
    #[cold]
    pub fn may_write(
        &mut self,
        catalog: &Catalog,
        transactional_id: Option<&[u8]>,
        topic: &[u8],
        slot: Option<u32>,
    ) -> Result<(), ErrorCode> {
        let session = self.slots.get(self.entered).ok_or(ErrorCode::TOPIC_AUTHORIZATION_FAILED)?;
        let asker = Asker { connection: session.connection, api: PRODUCE_KEY };
        let rights = self.rights(catalog).of(asker);
        if let Some(id) = transactional_id {
            rights.transactional_id(&String::from_utf8_lossy(id))?;
        }
        rights.topic(&String::from_utf8_lossy(topic))?;
        if let Some(slot) = slot.filter(|slot| *slot < WRITABLE_TOPICS_REMEMBERED) {
            let (bits, word) = (&mut self.slots[self.entered].writable.bits, slot as usize / 64);
            bits.resize(bits.len().max(word + 1), 0);
            bits[word] |= 1 << (slot % 64);
        }
        Ok(())
    }
}

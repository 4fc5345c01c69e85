//! Remembers the names of deleted topics, for producers that continue to write to a new topic of
//! the same name.
//!
//! A client may not notice that its topic was deleted and created again. Its idempotent producer
//! then continues with its old sequence numbers. If it got the error that these are out of order,
//! some clients would give up for good. In a topic that never had a predecessor, such a batch just
//! means that it has overtaken an earlier one.

use std::collections::VecDeque;
use std::rc::Rc;

use crate::metadata::{Catalog, Command, TrashChange};
use hutong_protocol::limits::DELETED_TOPICS_REMEMBERED;

/// The names of the topics that were deleted last, since this node started.
#[derive(Debug, Default)]
pub struct DeletedTopics(VecDeque<Rc<str>>);

impl DeletedTopics {
    /// Remembers the topic's name if `command` deletes a topic. It must be called before the
    /// command is applied to the catalog.
    pub fn note(&mut self, command: &Command, catalog: &Catalog) {
        if let Command::DeleteTopic { id, .. } | Command::Trash(TrashChange::Put { id, .. }) =
            command
            && let Some(topic) = catalog.topic_by_id(id)
            && !self.has(&topic.name)
        {
            self.0.truncate(DELETED_TOPICS_REMEMBERED - 1);
            self.0.push_front(topic.name.clone());
        }
    }

    /// Whether no topic was deleted.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether a topic of this name was deleted.
    pub fn has(&self, name: &str) -> bool {
        self.0.iter().any(|deleted| &**deleted == name)
    }
}

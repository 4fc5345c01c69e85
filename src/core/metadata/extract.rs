//! Changes the catalog of a backup for a node that only serves some of its topics. No command does
//! this, so it is only for a node that begins as a cluster of its own.

use std::rc::Rc;

use super::access::Access;
use super::catalog::{Catalog, Topic};
use hutong_protocol::model::ids::TopicId;

impl Catalog {
    /// Gives a topic a valid name that no other topic has. It keeps its offsets and its queues.
    pub fn rename(&mut self, id: &TopicId, name: &str) {
        let share_groups = std::mem::take(&mut self.share_groups);
        if let Some(topic) = self.remove(id) {
            self.insert(Topic { name: Rc::from(name), ..topic });
        }
        self.share_groups = share_groups;
    }

    /// Removes all users, ACLs and quotas.
    pub fn forget_access(&mut self) {
        self.access = Access::default();
    }
}

//! Changes the catalog of a backup for a node that only serves some of its topics. No command does
//! this, so it is only for a node that begins as a cluster of its own.

use std::collections::BTreeMap;
use std::rc::Rc;

use super::access::Access;
use super::catalog::{Catalog, Topic};
use hutong_protocol::model::ids::TopicId;

impl Catalog {
    /// Deletes all topics but those in `names`, whatever protects them. These become live, with
    /// their offsets and queues, under those names. The names must be valid, and differ.
    pub fn keep_only(&mut self, names: &BTreeMap<TopicId, &str>) {
        let live = Vec::from_iter(self.live_topics().map(|topic| topic.id));
        let mut all = Vec::from_iter(live.iter().filter_map(|id| self.remove(id)));
        for since in Vec::from_iter(self.trash.iter().map(|trashed| trashed.since)) {
            all.extend(self.remove_trashed(since).map(|trashed| trashed.topic));
        }
        for topic in all {
            match names.get(&topic.id) {
                Some(&name) => self.insert(Topic { name: Rc::from(name), ..topic }),
                None => drop(self.forget_topic(&topic)),
            }
        }
    }

    /// Removes all users, ACLs and quotas.
    pub fn forget_access(&mut self) {
        self.access = Access::default();
    }
}

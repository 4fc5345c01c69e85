//! Changes the catalog of a backup for a node that only serves some of its topics. This bypasses
//! the commands, which is only allowed on a node that starts a new cluster from existing data.

use std::collections::BTreeMap;
use std::rc::Rc;

use super::access::{Access, AccessChange, UserChange};
use super::catalog::{Catalog, Topic};
use super::command::{Command, ConfigChange};
use super::error::CatalogError;
use hutong_protocol::model::MIRROR_SOURCE;
use hutong_protocol::model::ids::TopicId;
use hutong_protocol::security::scram::Credential;
use hutong_protocol::security::secret::Secret;

impl Catalog {
    /// Deletes all topics but those in `names`, even topics that are protected from deletion. The
    /// kept topics become live under the given names, with their offsets and queues, and get the
    /// `settings`.
    ///
    /// # Errors
    /// If a name or a setting is invalid. The catalog must not be used then.
    pub fn keep_only(
        &mut self,
        names: &BTreeMap<TopicId, &str>,
        settings: &[(String, String)],
    ) -> Result<(), CatalogError> {
        let live = Vec::from_iter(self.live_topics().map(|topic| topic.id));
        let mut all = Vec::from_iter(live.iter().filter_map(|id| self.remove(id)));
        for since in Vec::from_iter(self.trash.iter().map(|trashed| trashed.since)) {
            all.extend(self.remove_trashed(since).map(|trashed| trashed.topic));
        }
        for topic in all {
            let Some(&name) = names.get(&topic.id) else {
                self.forget_topic(&topic);
                continue;
            };
            self.checked_name(name)?;
            let set = settings.iter().cloned();
            let mut changes = Vec::from_iter(set.map(|(key, to)| (key, ConfigChange::Set(to))));
            // Make a mirror's copy a normal topic. A copy has no retention, so its expired records
            // wouldn't be found when the restore counts them.
            if topic.config.is_mirror {
                changes.push((MIRROR_SOURCE.to_owned(), ConfigChange::Delete));
            }
            self.insert(Topic { name: Rc::from(name), ..topic });
            self.apply(&Command::AlterTopicConfig { id: topic.id, changes, replace_all: false })?;
        }
        Ok(())
    }

    /// Removes all users, ACLs and quotas, and gives all rights to one new user. `random` is the
    /// secret from which fake credentials for unknown user names are derived.
    ///
    /// # Errors
    /// If the name or the credential is invalid.
    pub fn admit_only(
        &mut self,
        user: &str,
        credential: Credential,
        random: Secret,
    ) -> Result<(), CatalogError> {
        self.access = Access::default();
        self.access.authorizer = true;
        let name = user.to_owned();
        let set = vec![credential];
        let first = UserChange { name, set, delete: Vec::new(), is_first: true, random };
        self.apply(&Command::Access(AccessChange::User(first))).map(drop)
    }
}

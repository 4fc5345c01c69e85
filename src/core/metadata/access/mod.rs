//! The part of the catalog that says who may do what: users, ACLs, quotas and their settings.

use std::collections::{BTreeMap, BTreeSet};

use hutong_protocol::security::acl_set::AclSet;
use hutong_protocol::security::scram::{Credential, Hash};
use hutong_protocol::security::secret::Secret;

mod change;
mod codec;
pub mod quota;
pub mod settings;

#[cfg(test)]
mod tests;

pub use change::{AccessChange, AccessFault, UserChange};

/// Users, ACLs and quotas. Only an [`AccessChange`] changes them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Access {
    /// The number of changes so far.
    pub version: u64,
    /// Whether ACLs are enforced. If not, every client may do everything.
    pub authorizer: bool,
    /// Whether every client may do everything with a resource that has no ACL.
    pub open_without_acl: bool,
    /// Principals that may do everything.
    pub super_users: BTreeSet<String>,
    /// Each user has at least one credential.
    pub users: BTreeMap<String, BTreeMap<Hash, Credential>>,
    pub acls: AclSet,
    /// Each entity has at least one rate.
    pub quotas: BTreeMap<quota::Entity, BTreeMap<quota::QuotaKey, quota::Rate>>,
    /// Random bytes that were stored when the first user was created. From them, all nodes derive
    /// the same fake SCRAM credential for an unknown user, so a login doesn't reveal who exists.
    decoy_secret: Secret,
}

impl Access {
    /// A user's credential.
    pub fn credential(&self, user: &str, hash: Hash) -> Option<&Credential> {
        self.users.get(user)?.get(&hash)
    }

    /// A user's credential. For an unknown user, a fake one that looks real and matches no
    /// password.
    pub(crate) fn credential_or_decoy(&self, user: &str, hash: Hash) -> Credential {
        // The fake credential for unknown users is also computed for a user that exists, so that
        // the time of a login doesn't reveal who exists.
        let decoy = Credential::decoy(hash, user, &self.decoy_secret);
        self.credential(user, hash).cloned().unwrap_or(decoy)
    }
}

//! The changes of users, ACLs and quotas: how they are checked, carried out and described for the
//! audit log.

use std::collections::BTreeSet;
use std::fmt;

use super::quota::{Entity, QuotaKey, Rate};
use super::{Access, settings};
use crate::metadata::error::CatalogError;
use hutong_protocol::limits::{
    ACL_CHANGE_BYTES_MAX, ACLS_BYTES_MAX, ACLS_MAX, ACLS_PER_CHANGE_MAX, QUOTAS_MAX,
    SALT_BYTES_MAX, SUPER_USERS_BYTES_MAX, USER_NAME_BYTES_MAX, USERS_MAX,
};
use hutong_protocol::security::acl::{Acl, is_principal};
use hutong_protocol::security::names::{EVERYONE, Mechanism, is_user_name, principal_of};
use hutong_protocol::security::scram::{Credential, Hash, ITERATIONS_MAX, ITERATIONS_MIN};
use hutong_protocol::security::secret::Secret;

/// A change of users, ACLs or quotas. It is made wholly or not at all.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AccessChange {
    User(UserChange),
    CreateAcls(Vec<Acl>),
    /// Deletes exactly these ACLs. The command has no filter, since that might match others by the
    /// time it is applied.
    DeleteAcls(Vec<Acl>),
    /// A rate of `None` removes the quota.
    Quota {
        entity: Entity,
        rates: Vec<(QuotaKey, Option<Rate>)>,
    },
    /// Changes the settings of ACLs. A field that is `None` leaves its setting as it is.
    Settings {
        authorizer: Option<bool>,
        open_without_acl: Option<bool>,
        super_users: Option<BTreeSet<String>>,
    },
}

/// A change of one user's credentials. A user without any doesn't exist.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct UserChange {
    pub name: String,
    pub set: Vec<Credential>,
    pub delete: Vec<Hash>,
    /// Whether this creates the cluster's first user, who becomes a super user. Such a change is
    /// refused if any user exists.
    pub is_first: bool,
    /// Random bytes that become `Access::decoy_secret`, if the catalog has none yet.
    pub random: Secret,
}

/// The kind of reason for which a change is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AccessFault {
    Invalid,
    /// A name, a salt or a number of iterations isn't allowed.
    Credential,
    Duplicate,
    NotFound,
    /// A limit is reached.
    Full,
}

fn refused(fault: AccessFault, why: impl Into<String>) -> Result<(), CatalogError> {
    Err(CatalogError::Access(fault, why.into()))
}

impl Access {
    /// Whether a change can be made.
    pub(crate) fn check(&self, change: &AccessChange) -> Result<(), CatalogError> {
        match change {
            AccessChange::User(user) => self.check_user(user),
            AccessChange::CreateAcls(acls) => self.check_acls(acls, true),
            AccessChange::DeleteAcls(acls) => self.check_acls(acls, false),
            AccessChange::Quota { entity, rates } => {
                if self.quotas.len() >= QUOTAS_MAX && !self.quotas.contains_key(entity) {
                    let why = format!("A cluster may have {QUOTAS_MAX} quotas: remove some.");
                    return refused(AccessFault::Full, why);
                }
                entity.check(rates).or_else(|why| refused(AccessFault::Invalid, why))
            }
            AccessChange::Settings { super_users, .. } => {
                super_users.as_ref().map_or(Ok(()), check_super_users)
            }
        }
    }

    fn check_user(&self, user: &UserChange) -> Result<(), CatalogError> {
        if !is_user_name(&user.name) {
            let why = format!(
                "A user's name has 1 to {USER_NAME_BYTES_MAX} bytes and no control characters, and \
                 is neither * nor ANONYMOUS."
            );
            return refused(AccessFault::Credential, why);
        }
        let hashes =
            user.set.iter().map(|credential| credential.hash).chain(user.delete.iter().copied());
        if hashes.collect::<BTreeSet<_>>().len() < user.set.len() + user.delete.len() {
            return refused(AccessFault::Duplicate, "A credential is named twice: name it once.");
        }
        let is_acceptable = |credential: &Credential| {
            (ITERATIONS_MIN..=ITERATIONS_MAX).contains(&credential.iterations)
                && (1..=SALT_BYTES_MAX).contains(&credential.salt.len())
        };
        if !user.set.iter().all(is_acceptable) {
            let why = format!(
                "A credential has {ITERATIONS_MIN} to {ITERATIONS_MAX} iterations, and a salt of 1 \
                 to {SALT_BYTES_MAX} bytes."
            );
            return refused(AccessFault::Credential, why);
        }
        if user.delete.iter().any(|hash| self.credential(&user.name, *hash).is_none()) {
            return refused(AccessFault::NotFound, "There is no such credential to delete.");
        }
        if self.users.len() >= USERS_MAX && !self.users.contains_key(&user.name) {
            let why = format!("A cluster may have {USERS_MAX} users: delete some.");
            return refused(AccessFault::Full, why);
        }
        match (user.is_first, self.users.is_empty()) {
            (false, _) => Ok(()),
            (true, false) => refused(AccessFault::Duplicate, "The cluster has users already."),
            (true, true) => {
                check_super_users(&(&self.super_users | &[principal_of(&user.name)].into()))
            }
        }
    }

    fn check_acls(&self, acls: &[Acl], are_new: bool) -> Result<(), CatalogError> {
        let bytes: usize = acls.iter().map(Acl::bytes).sum();
        if acls.len() > ACLS_PER_CHANGE_MAX || bytes > ACL_CHANGE_BYTES_MAX {
            let why = "The request changes too many ACLs: split it.";
            return refused(AccessFault::Invalid, why);
        }
        let count = self.acls.len() + acls.len();
        let bytes = self.acls.bytes() + bytes;
        if are_new && (count > ACLS_MAX || bytes > ACLS_BYTES_MAX) {
            let why = "The cluster has no room for more ACLs: remove some, or use prefixes.";
            return refused(AccessFault::Full, why);
        }
        let checked = acls.iter().try_for_each(Acl::check_storable);
        checked.or_else(|why| refused(AccessFault::Invalid, why))
    }

    /// Makes a change that was checked.
    pub(crate) fn apply(&mut self, change: &AccessChange) {
        self.version += 1;
        match change {
            AccessChange::User(user) => self.change_user(user),
            AccessChange::CreateAcls(acls) => acls.iter().for_each(|acl| self.acls.insert(acl)),
            AccessChange::DeleteAcls(acls) => acls.iter().for_each(|acl| self.acls.remove(acl)),
            AccessChange::Quota { entity, rates } => {
                let own = self.quotas.entry(entity.clone()).or_default();
                for (key, rate) in rates {
                    own.remove(key);
                    own.extend(rate.map(|rate| (*key, rate)));
                }
                if own.is_empty() {
                    self.quotas.remove(entity);
                }
            }
            AccessChange::Settings { authorizer, open_without_acl, super_users } => {
                self.authorizer = authorizer.unwrap_or(self.authorizer);
                self.open_without_acl = open_without_acl.unwrap_or(self.open_without_acl);
                if let Some(super_users) = super_users {
                    self.super_users.clone_from(super_users);
                }
            }
        }
    }

    fn change_user(&mut self, user: &UserChange) {
        if self.decoy_secret.expose().is_empty() {
            self.decoy_secret = user.random.clone();
        }
        let own = self.users.entry(user.name.clone()).or_default();
        own.retain(|hash, _| !user.delete.contains(hash));
        own.extend(user.set.iter().map(|credential| (credential.hash, credential.clone())));
        if own.is_empty() {
            self.users.remove(&user.name);
            // A later user with this name must not be a super user by accident.
            self.super_users.remove(&principal_of(&user.name));
        } else if user.is_first {
            self.super_users.insert(principal_of(&user.name));
        }
    }
}

fn check_super_users(principals: &BTreeSet<String>) -> Result<(), CatalogError> {
    let is_valid = |principal: &String| {
        is_principal(principal) && principal != EVERYONE && !principal.contains(';')
    };
    if principals.iter().all(is_valid)
        && settings::joined(principals).len() <= SUPER_USERS_BYTES_MAX
    {
        return Ok(());
    }
    Err(CatalogError::InvalidConfig(format!(
        "super.users lists single principals, such as User:alice;User:bob, in at most \
         {SUPER_USERS_BYTES_MAX} bytes"
    )))
}

/// The change in words, without any secret.
impl fmt::Display for AccessChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let all = |acls: &[Acl]| acls.iter().map(Acl::to_string).collect::<Vec<_>>().join("; ");
        match self {
            AccessChange::User(user) => {
                let what = if user.is_first { "create the first user" } else { "alter user" };
                write!(f, "{what} {}", user.name)?;
                let set = user.set.iter().map(|credential| ("set", credential.hash));
                set.chain(user.delete.iter().map(|hash| ("delete", *hash))).try_for_each(
                    |(verb, hash)| write!(f, ", {verb} {}", Mechanism::Scram(hash).name()),
                )
            }
            AccessChange::CreateAcls(acls) => write!(f, "create ACLs: {}", all(acls)),
            AccessChange::DeleteAcls(acls) => write!(f, "delete ACLs: {}", all(acls)),
            AccessChange::Quota { entity, rates } => {
                write!(f, "alter the quota of {entity}")?;
                rates.iter().try_for_each(|(key, rate)| match rate {
                    Some(Rate(rate)) => write!(f, ", set {}={rate}", key.name()),
                    None => write!(f, ", delete {}", key.name()),
                })
            }
            AccessChange::Settings { authorizer, open_without_acl, super_users } => {
                let flags = [*authorizer, *open_without_acl];
                write!(f, "set {}", settings::in_words(flags, super_users.as_ref()))
            }
        }
    }
}

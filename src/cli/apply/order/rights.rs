//! Orders the changes of users and ACLs, so that no intermediate state grants or refuses more than
//! the old and the new state.
//!
//! All new ACLs are added in one request, and the old ones are removed in another. Adding them one
//! by one would be unsafe: the first ACL on a resource closes that resource to all users whom
//! `allow.everyone.if.no.acl.found` let in.

use std::collections::BTreeSet;

use hutong_protocol::security::acl::{Acl, Permission};

/// The state of a cluster that decides the rights of all users except super users.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Rights {
    /// Whether the cluster enforces ACLs.
    pub is_on: bool,
    /// Whether everyone may use a resource that has no ACL (`allow.everyone.if.no.acl.found`).
    pub is_open: bool,
    pub acls: BTreeSet<Acl>,
    pub users: BTreeSet<String>,
}

/// One change of users or ACLs in a run of `hutong apply`.
#[derive(Debug)]
pub enum RightsChange {
    DeleteUser(String),
    /// Turns the enforcement of ACLs on if it is off, and off if it is on.
    SwitchAcls,
    Add(Vec<Acl>),
    /// Inverts `allow.everyone.if.no.acl.found`.
    SwitchOpenness,
    Remove(Vec<Acl>),
    CreateUser(String),
}

/// The changes that lead from the rights `before` to the rights `after`, in a safe order.
pub fn between(before: &Rights, after: &Rights) -> Vec<RightsChange> {
    let added = after.acls.difference(&before.acls).cloned();
    let removed = before.acls.difference(&after.acls).cloned();
    // Too many ACLs for one request are split over several. Denials are added first and removed
    // last, so that no user gets past a denial between those requests.
    let is_denial = |acl: &Acl| acl.permission == Permission::Deny;
    let (added_denials, added_grants): (Vec<Acl>, Vec<Acl>) = added.partition(is_denial);
    let (removed_denials, removed_grants): (Vec<Acl>, Vec<Acl>) = removed.partition(is_denial);
    let added = [added_denials, added_grants].concat();
    let removed = [removed_grants, removed_denials].concat();

    let mut changes = Vec::new();
    changes.extend(before.users.difference(&after.users).cloned().map(RightsChange::DeleteUser));
    if before.is_on && !after.is_on {
        changes.push(RightsChange::SwitchAcls);
    }
    if !added.is_empty() {
        changes.push(RightsChange::Add(added));
    }
    if before.is_open != after.is_open {
        changes.push(RightsChange::SwitchOpenness);
    }
    if !removed.is_empty() {
        changes.push(RightsChange::Remove(removed));
    }
    if !before.is_on && after.is_on {
        changes.push(RightsChange::SwitchAcls);
    }
    changes.extend(after.users.difference(&before.users).cloned().map(RightsChange::CreateUser));
    changes
}

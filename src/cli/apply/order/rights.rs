//! Orders the changes of rights.
//!
//! All new ACLs come in one request, and the old ones go in another. One by one wouldn't do, since
//! the first ACL on a resource closes it to all that `allow.everyone.if.no.acl.found` let in.

use std::collections::BTreeSet;

use hutong_protocol::security::acl::{Acl, Permission};

/// What decides the rights of users that aren't super users.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Rights {
    /// Whether ACLs count, and whether a resource without any is open.
    pub is_on: bool,
    pub is_open: bool,
    pub acls: BTreeSet<Acl>,
    pub users: BTreeSet<String>,
}

/// One request.
#[derive(Debug)]
pub enum Change {
    DeleteUser(String),
    SwitchAcls,
    Add(Vec<Acl>),
    SwitchOpenness,
    Remove(Vec<Acl>),
    CreateUser(String),
}

/// The way between two states.
pub fn between(before: &Rights, after: &Rights) -> Vec<Change> {
    let mut added = Vec::from_iter(after.acls.difference(&before.acls).cloned());
    let mut removed = Vec::from_iter(before.acls.difference(&after.acls).cloned());
    // Too many for one request are split. Then nobody gets past a denial meanwhile.
    added.sort_by_key(|acl| acl.permission != Permission::Deny);
    removed.sort_by_key(|acl| acl.permission == Permission::Deny);
    let mut changes =
        Vec::from_iter(before.users.difference(&after.users).cloned().map(Change::DeleteUser));
    changes.extend((before.is_on && !after.is_on).then_some(Change::SwitchAcls));
    changes.extend((!added.is_empty()).then_some(Change::Add(added)));
    changes.extend((before.is_open != after.is_open).then_some(Change::SwitchOpenness));
    changes.extend((!removed.is_empty()).then_some(Change::Remove(removed)));
    changes.extend((!before.is_on && after.is_on).then_some(Change::SwitchAcls));
    changes.extend(after.users.difference(&before.users).cloned().map(Change::CreateUser));
    changes
}

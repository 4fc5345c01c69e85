//! All ACLs of a cluster, indexed by principal and resource.
//!
//! A decision only checks the ACLs that this principal or `User:*` has on this resource. So it
//! hardly depends on how many others there are.
//!
//! A table for each connected principal would answer a little faster, but would have to be built
//! again after each change. This index is changed in place.

use std::collections::BTreeMap;
use std::ops::Bound;

use super::acl::{Acl, Operation, Pattern, Permission, Question, ResourceKind, WILDCARD};
use super::names::EVERYONE;

#[cfg(test)]
mod tests;

/// A set of ACLs. Two are the same only if all their fields are equal.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AclSet {
    /// Each list is sorted, and never empty.
    by_principal: BTreeMap<String, ByResource<Vec<Acl>>>,
    /// How many ACLs each resource has, of all principals together.
    counts: ByResource<u32>,
    len: usize,
    bytes: usize,
    /// How many ACLs count only for some addresses.
    with_host: usize,
}

/// A value for each name and each prefix.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct ByResource<T>(BTreeMap<(ResourceKind, Pattern), ByName<T>>);

type ByName<T> = BTreeMap<Box<[u8]>, T>;

impl AclSet {
    /// How many ACLs there are.
    pub fn len(&self) -> usize {
        self.len
    }

    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// The size of all their texts.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Whether any ACL counts only for some addresses.
    pub fn names_hosts(&self) -> bool {
        self.with_host > 0
    }

    /// The ACLs of one principal or of all, in ascending order.
    pub fn of(&self, principal: Option<&str>) -> impl Iterator<Item = &Acl> {
        let bound = principal.map_or(Bound::Unbounded, Bound::Included);
        let principals = self.by_principal.range::<str, _>((bound, bound));
        principals.flat_map(|(_, own)| own.0.values()).flat_map(BTreeMap::values).flatten()
    }

    /// Adds an ACL, unless it is there.
    pub fn insert(&mut self, acl: &Acl) {
        let own = self.by_principal.entry(acl.principal.clone()).or_default();
        own.change(acl, |acls| {
            let Err(at) = acls.binary_search(acl) else { return };
            // Most lists have one ACL, and would otherwise get room for four.
            acls.reserve_exact(1);
            acls.insert(at, acl.clone());
            self.counts.change(acl, |count| *count += 1);
            self.len += 1;
            self.with_host += usize::from(acl.names_addresses());
            self.bytes += acl.bytes();
        });
    }

    /// Removes an ACL, if it is there.
    pub fn remove(&mut self, acl: &Acl) {
        let Some(own) = self.by_principal.get_mut(&acl.principal) else { return };
        own.change(acl, |acls| {
            let Ok(at) = acls.binary_search(acl) else { return };
            acls.remove(at);
            self.counts.change(acl, |count| *count -= 1);
            self.len -= 1;
            self.with_host -= usize::from(acl.names_addresses());
            self.bytes -= acl.bytes();
        });
        if own.0.is_empty() {
            self.by_principal.remove(&acl.principal);
        }
    }

    /// Whether anybody has an ACL on a resource.
    pub fn has_any_on(&self, kind: ResourceKind, name: &str) -> bool {
        self.counts.on(kind, name).next().is_some()
    }

    /// The bits of the operations on a resource that an ACL allows, and none denies.
    pub fn allowed(&self, principal: &str, host: &str, kind: ResourceKind, name: &str) -> u16 {
        let mut allowed = 0;
        let mut denied = 0;
        for acl in self.deciding(principal, host, kind, name) {
            match acl.permission {
                Permission::Allow => allowed |= acl.operations(),
                Permission::Deny => denied |= acl.operations(),
            }
        }
        allowed & !denied
    }

    /// An ACL that denies what is asked.
    pub fn denial<'a>(&'a self, asked: Question<'a>) -> Option<&'a Acl> {
        self.deciding(asked.principal, asked.host, asked.kind, asked.name).find(|acl| {
            acl.permission == Permission::Deny && acl.operations() & asked.operation.bit() != 0
        })
    }

    /// Whether there is any topic name to which a principal may write.
    pub fn allows_any_write(&self, principal: &str, host: &str) -> bool {
        let is = |acl: &Acl, permission| {
            acl.permission == permission && acl.operations() & Operation::Write.bit() != 0
        };
        let own = self.of(Some(principal)).chain(self.of(Some(EVERYONE)));
        let on_topics = own.filter(|acl| acl.kind == ResourceKind::Topic && acl.is_for_host(host));
        on_topics.filter(|acl| is(acl, Permission::Allow)).any(|allows| {
            // The denial of a single name leaves the rest of a prefix.
            let covers = |denies: &Acl| {
                allows.pattern == Pattern::Literal
                    || denies.pattern == Pattern::Prefixed
                    || denies.name == WILDCARD
            };
            let mut others = self.deciding(principal, host, allows.kind, &allows.name);
            !others.any(|acl| is(acl, Permission::Deny) && covers(acl))
        })
    }

    fn deciding<'a>(
        &'a self,
        principal: &'a str,
        host: &'a str,
        kind: ResourceKind,
        name: &'a str,
    ) -> impl Iterator<Item = &'a Acl> {
        let both = [principal, EVERYONE].into_iter().filter_map(|name| self.by_principal.get(name));
        both.flat_map(move |own| own.on(kind, name)).flatten().filter(|acl| acl.is_for_host(host))
    }
}

impl<T: Default + PartialEq> ByResource<T> {
    /// Changes the value for an ACL's resource. Empty values aren't kept.
    fn change(&mut self, acl: &Acl, change: impl FnOnce(&mut T)) {
        let names = self.0.entry((acl.kind, acl.pattern)).or_default();
        let value = names.entry(acl.name.as_bytes().into()).or_default();
        change(value);
        if *value == T::default() {
            names.remove(acl.name.as_bytes());
        }
        if names.is_empty() {
            self.0.remove(&(acl.kind, acl.pattern));
        }
    }

    /// The values for a name, for the wildcard, and for all prefixes of the name.
    fn on<'a>(&'a self, kind: ResourceKind, name: &'a str) -> impl Iterator<Item = &'a T> {
        let literal = self.0.get(&(kind, Pattern::Literal));
        let prefixes = self.0.get(&(kind, Pattern::Prefixed));
        let mut rest = name.as_bytes();
        let prefixed = std::iter::from_fn(move || {
            loop {
                // No prefix is longer than what the name shares with the nearest key before it.
                let before = (Bound::Unbounded, Bound::Included(rest));
                let (key, value) = prefixes?.range::<[u8], _>(before).next_back()?;
                let shared = key.iter().zip(rest).take_while(|(own, other)| own == other).count();
                if shared == key.len() {
                    rest = &rest[..shared.checked_sub(1)?];
                    return Some(value);
                }
                rest = &rest[..shared];
            }
        });
        let named = [name, WILDCARD].into_iter();
        named.filter_map(move |name| literal?.get(name.as_bytes())).chain(prefixed)
    }
}

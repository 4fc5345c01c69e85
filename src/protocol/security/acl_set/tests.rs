//! Tests of the index against a plain list of ACLs.

use std::collections::BTreeSet;

use proptest::prelude::*;
use proptest::sample::select;

use super::*;
use crate::security::acl::{Decision, Question, explain};

const HOST: &str = "192.0.2.7";

fn acls() -> impl Strategy<Value = Acl> {
    let fields = (
        select(&["User:a", "User:ab", EVERYONE][..]),
        select(&ResourceKind::VALUES[..2]),
        prop_oneof![
            8 => (select(Pattern::VALUES), "[abä]{1,3}"),
            1 => Just((Pattern::Literal, WILDCARD.to_owned())),
        ],
        select(&["*", "*", HOST, "192.0.2.0/24", "192.0.2.8"][..]),
        prop_oneof![select(Operation::VALUES), Just(Operation::Write)],
        select(Permission::VALUES),
    );
    fields.prop_map(|(principal, kind, (pattern, name), host, operation, permission)| {
        let principal = principal.into();
        let host = host.into();
        Acl { principal, kind, pattern, name, host, operation, permission }
    })
}

proptest! {
    #[test]
    fn the_index_decides_like_a_plain_list(
        changes in prop::collection::vec((acls(), prop::bool::weighted(0.3)), 0..60),
        names in prop::collection::vec("[abä]{0,4}", 10),
    ) {
        let mut set = AclSet::default();
        let mut list = BTreeSet::new();
        for (acl, _) in &changes {
            set.insert(acl);
            list.insert(acl);
        }
        for (acl, _) in changes.iter().filter(|(_, is_removed)| *is_removed) {
            set.remove(acl);
            list.remove(acl);
        }
        prop_assert!(set.of(None).eq(list.iter().copied()));
        prop_assert_eq!(set.len(), list.len());
        let principal = "User:a";
        let host = HOST;
        let kind = ResourceKind::Topic;
        let decide = |operation, name: &str| {
            explain(list.iter().copied(), Question { principal, host, operation, kind, name })
        };
        for name in &names {
            for operation in Operation::VALUES {
                let decision = decide(*operation, name);
                let allowed = set.allowed(principal, host, kind, name) & operation.bit() != 0;
                prop_assert_eq!(allowed, matches!(decision, Decision::Allowed(_)));
                prop_assert_eq!(set.has_any_on(kind, name), decision != Decision::NoAcl);
            }
        }
        let mut tried = list.iter().flat_map(|acl| [acl.name.clone(), format!("{}z", acl.name)]);
        let any = tried.any(|name| matches!(decide(Operation::Write, &name), Decision::Allowed(_)));
        prop_assert_eq!(set.allows_any_write(principal, host), any);
        list.iter().for_each(|acl| set.remove(acl));
        prop_assert_eq!(set, AclSet::default());
    }
}

fn acl(host: &str, permission: Permission, operation: Operation) -> Acl {
    let principal = "User:a".into();
    let name = "t".into();
    let host = host.into();
    let kind = ResourceKind::Topic;
    let pattern = Pattern::Literal;
    Acl { principal, kind, pattern, name, host, operation, permission }
}

#[test]
fn a_right_implies_describe_and_a_denial_implies_nothing() {
    let mut set = AclSet::default();
    let allowed = |set: &AclSet| set.allowed("User:a", HOST, ResourceKind::Topic, "t");
    set.insert(&acl("*", Permission::Allow, Operation::Read));
    set.insert(&acl("*", Permission::Deny, Operation::Write));
    assert_eq!(allowed(&set), 1 << 3 | 1 << 8);
    set.insert(&acl("*", Permission::Deny, Operation::Describe));
    assert_eq!(allowed(&set), 1 << 3);
}

#[test]
fn hosts_are_compared_as_addresses() {
    let of = |host| acl(host, Permission::Allow, Operation::Read);
    for (own, client, fits) in [
        ("0:0:0:0:0:0:0:1", "::1", true),
        (HOST, "::ffff:192.0.2.7", true),
        ("192.0.2.0/29", HOST, true),
        ("192.0.2.0/30", HOST, false),
        ("0.0.0.0/0", "2001:db8::1", false),
        (HOST, "", false),
    ] {
        assert_eq!(of(own).is_for_host(client), fits, "{own} {client}");
    }
    for wrong in ["", "localhost", "192.0.2.0/33", "::/x"] {
        assert!(of(wrong).check().is_err(), "{wrong}");
    }
}

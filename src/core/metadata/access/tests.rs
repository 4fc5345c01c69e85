//! Tests of users, ACLs and quotas in commands and snapshots.

use super::quota::{Entity, EntityPart, QuotaKey, Rate};
use super::*;
use crate::metadata::{Catalog, Command};
use hutong_protocol::model::ids::NodeId;
use hutong_protocol::model::release::FeatureLevel;
use hutong_protocol::security::acl::{Acl, Operation, Pattern, Permission, ResourceKind};

fn acl() -> Acl {
    Acl {
        principal: "User:a".into(),
        kind: ResourceKind::Topic,
        pattern: Pattern::Prefixed,
        name: "t".into(),
        host: "*".into(),
        operation: Operation::Describe,
        permission: Permission::Allow,
    }
}

fn quota(user: &EntityPart, client_id: &EntityPart, rate: Option<f64>) -> AccessChange {
    let entity = Entity([user.clone(), client_id.clone(), EntityPart::Absent]);
    AccessChange::Quota { entity, rates: vec![(QuotaKey::FetchedBytes, rate.map(Rate))] }
}

fn commands() -> [Command; 6] {
    let set = Hash::ALL.map(|hash| Credential::from_salted(hash, &Secret::new("x"), vec![1], 4096));
    let user = UserChange { name: "a".into(), random: Secret::new("r"), ..UserChange::default() };
    let super_users = Some(["User:b".to_owned()].into());
    [
        AccessChange::Settings { authorizer: Some(true), open_without_acl: None, super_users },
        AccessChange::User(UserChange { set: set.to_vec(), is_first: true, ..user.clone() }),
        AccessChange::CreateAcls(vec![acl(), Acl { host: "::1".into(), ..acl() }]),
        quota(&EntityPart::Is("a".into()), &EntityPart::Default, Some(0.5)),
        AccessChange::DeleteAcls(vec![acl()]),
        AccessChange::User(UserChange { delete: Hash::ALL.to_vec(), ..user }),
    ]
    .map(Command::Access)
}

fn snapshot(catalog: &Catalog) -> Vec<u8> {
    let mut bytes = Vec::new();
    catalog.encode(&mut bytes);
    bytes
}

#[test]
fn commands_and_snapshots_are_read_as_they_were_written() {
    let mut catalog = Catalog::new(1, &[NodeId(0)], FeatureLevel::NEWEST);
    assert_eq!(snapshot(&catalog)[0], 3);
    for command in commands() {
        let mut bytes = Vec::new();
        command.encode(&mut bytes);
        assert_eq!(Command::decode(&bytes).as_ref(), Ok(&command));
        catalog.apply(&command).unwrap();
        let bytes = snapshot(&catalog);
        assert_eq!((bytes[0], Catalog::decode(&bytes).as_ref()), (4, Ok(&catalog)));
        assert!((0..bytes.len()).all(|end| Catalog::decode(&bytes[..end]).is_err()));
    }
    assert_eq!(catalog.access().super_users, ["User:b".to_owned()].into());
}

#[test]
fn bytes_stay_what_they_are() {
    let mut bytes = Vec::new();
    Command::Access(AccessChange::CreateAcls(vec![acl()])).encode(&mut bytes);
    assert_eq!(
        bytes,
        b"\x01\x0b\x02\x01\0\0\0\x06\0\0\0User:a\x01\0\0\0t\x01\0\0\0*\x02\x04\x08\x03"
    );
}

#[test]
fn the_first_level_takes_none_of_it() {
    let mut catalog = Catalog::new(1, &[NodeId(0)], FeatureLevel::FIRST);
    for command in commands() {
        let refusal = catalog.apply(&command).unwrap_err().to_string();
        assert!(refusal.contains("needs level"), "{refusal}");
    }
    assert_eq!(snapshot(&catalog)[0], 2);
}

#[test]
fn the_most_exact_quota_counts() {
    let user = &EntityPart::Is("u".into());
    let id = &EntityPart::Is("c".into());
    let default = &EntityPart::Default;
    let absent = &EntityPart::Absent;
    let rising = [
        (absent, default),
        (absent, id),
        (default, absent),
        (default, default),
        (default, id),
        (user, absent),
        (user, default),
        (user, id),
    ];
    let mut access = Access::default();
    for (rate, (user, id)) in (1..).map(f64::from).zip(rising) {
        access.apply(&quota(user, id, Some(rate)));
        assert_eq!(access.quota(QuotaKey::FetchedBytes, ["u", "c", ""]).unwrap().1, Rate(rate));
    }
    assert_eq!(access.quota(QuotaKey::ProducedBytes, ["u", "c", ""]), None);
    rising.iter().for_each(|(user, id)| access.apply(&quota(user, id, None)));
    assert!(access.quotas.is_empty());
}

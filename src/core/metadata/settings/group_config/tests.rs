//! The settings of groups, through the catalog's commands and bytes.

use super::*;
use crate::metadata::{Catalog, CatalogError, Command};
use hutong_protocol::model::ids::NodeId;
use hutong_protocol::model::release::FeatureLevel;

fn catalog_at(level: FeatureLevel) -> Catalog {
    Catalog::new(1, &[NodeId(0)], level)
}

/// An empty value deletes its setting.
fn changes(settings: &[(&str, &str)]) -> Vec<(String, ConfigChange)> {
    let change = |value: &str| match value {
        "" => ConfigChange::Delete,
        value => ConfigChange::Set(value.to_owned()),
    };
    settings.iter().map(|(name, value)| (name.to_string(), change(value))).collect()
}

fn alter(catalog: &mut Catalog, id: &str, settings: &[(&str, &str)]) -> Result<(), CatalogError> {
    let id = id.to_owned();
    let changes = changes(settings);
    catalog.apply(&Command::AlterGroupConfig { id, changes, replace_all: false }).map(drop)
}

fn alter_brokers(catalog: &mut Catalog, settings: &[(&str, &str)]) {
    let changes = changes(settings);
    catalog.apply(&Command::AlterBrokerConfig { changes, replace_all: false }).unwrap();
}

/// The session timeout and the heartbeat interval that hold for a group.
fn timing(catalog: &Catalog, id: &str) -> (i64, i64) {
    let config = catalog.consumer_group_config(id);
    (config.consumer_session_timeout_ms, config.consumer_heartbeat_interval_ms)
}

fn encoded(catalog: &Catalog) -> Vec<u8> {
    let mut bytes = Vec::new();
    catalog.encode(&mut bytes);
    bytes
}

#[test]
fn a_group_has_its_own_settings_or_else_those_of_the_brokers() {
    let catalog = &mut catalog_at(FeatureLevel::NEWEST);
    alter_brokers(catalog, &[("group.consumer.heartbeat.interval.ms", "2000")]);
    alter(catalog, "a:b", &[(SESSION, " 9000 ")]).unwrap();
    assert_eq!((timing(catalog, "a:b"), timing(catalog, "other")), ((9000, 2000), (45000, 2000)));
    alter(catalog, "a:b", &[(SESSION, "")]).unwrap();
    assert_eq!(timing(catalog, "a:b"), (45000, 2000));
    assert_eq!(catalog.group_configs().ids().count(), 0);
}

#[test]
fn a_wrong_setting_is_refused_with_its_cure() {
    let long_id = "g".repeat(CONSUMER_GROUP_NAME_BYTES_MAX + 1);
    let cases = [
        ("g", SESSION, "5999", "must be from 6000 to 1800000"),
        ("g", SESSION, "1800001", "must be from 6000 to 1800000"),
        ("g", SESSION, "soon", "whole number"),
        ("g", HEARTBEAT, "0", "at least 1"),
        ("g", HEARTBEAT, "45000", "must be less than consumer.session.timeout.ms (45000)"),
        ("g", "retention.ms", "1", "Unknown configuration"),
        ("", SESSION, "9000", "1 to 1024 bytes, not 0"),
        (&long_id, SESSION, "9000", "1 to 1024 bytes, not 1025"),
    ];
    for (id, name, value, said) in cases {
        let refusal =
            alter(&mut catalog_at(FeatureLevel::NEWEST), id, &[(name, value)]).unwrap_err();
        assert!(
            matches!(&refusal, CatalogError::InvalidConfig(why) if why.contains(said)),
            "{refusal}"
        );
    }
    let refusal = alter(&mut catalog_at(FeatureLevel(2)), "g", &[(SESSION, "9000")]).unwrap_err();
    assert!(refusal.to_string().contains("needs level 3"), "{refusal}");
}

#[test]
fn later_settings_of_the_brokers_never_lock_members_out() {
    let catalog = &mut catalog_at(FeatureLevel::NEWEST);
    alter(catalog, "short", &[(SESSION, "6000")]).unwrap();
    alter(catalog, "long", &[(SESSION, "600000"), (HEARTBEAT, "90000")]).unwrap();
    let max = ("group.max.session.timeout.ms", "60000");
    alter_brokers(catalog, &[("group.consumer.heartbeat.interval.ms", "6000"), max]);
    assert_eq!((timing(catalog, "short"), timing(catalog, "long")), ((6000, 2000), (60000, 20000)));
    // A catalog must stay readable even if no command could set these values any more.
    assert_eq!(&Catalog::decode(&encoded(catalog)).unwrap(), catalog);
}

#[test]
fn the_number_of_groups_with_settings_has_a_bound() {
    let catalog = &mut catalog_at(FeatureLevel::NEWEST);
    for id in 0..CONFIGURED_GROUPS_MAX {
        alter(catalog, &id.to_string(), &[(SESSION, "9000")]).unwrap();
    }
    let refusal = alter(catalog, "more", &[(SESSION, "9000")]).unwrap_err();
    assert!(refusal.to_string().contains("delete the settings of groups"), "{refusal}");
    assert_eq!(&Catalog::decode(&encoded(catalog)).unwrap(), catalog);
    alter(catalog, "7", &[(SESSION, "8000")]).unwrap();
    alter(catalog, "7", &[(SESSION, "")]).unwrap();
    alter(catalog, "more", &[(SESSION, "9000")]).unwrap();
}

#[test]
fn only_a_catalog_with_such_settings_has_the_new_format() {
    let catalog = &mut catalog_at(FeatureLevel::NEWEST);
    alter(catalog, "g", &[(HEARTBEAT, "1")]).unwrap();
    let with = encoded(catalog);
    let text = |text: &str| [&(text.len() as u32).to_le_bytes(), text.as_bytes()].concat();
    let one = vec![1, 0, 0, 0];
    let head = [vec![6], one.clone(), text("g"), one, text(HEARTBEAT), text("1")].concat();
    assert_eq!((&with[..head.len()], with[head.len()]), (&head[..], 3));
    alter(catalog, "g", &[(HEARTBEAT, "")]).unwrap();
    let without = encoded(catalog);
    assert_eq!(without[0], 3);

    let too_early = [&head[..], &encoded(&catalog_at(FeatureLevel(2)))].concat();
    let twice = [&head[..], &with].concat();
    let none = [&[6, 0, 0, 0, 0][..], &without].concat();
    for wrong in [too_early, twice, none] {
        assert!(Catalog::decode(&wrong).is_err());
    }
}

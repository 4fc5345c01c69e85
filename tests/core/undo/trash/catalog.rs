//! The trash in the catalog alone: its limits, its bytes, and commands that come late.

use hutong_core::metadata::{
    Catalog, CatalogError, Command, ConfigChange, Expiry, Restoration, ShareChange, StartOffset,
    TrashChange,
};
use hutong_protocol::kafka::trash_fields::Restore;
use hutong_protocol::limits::{PARTITIONS_MAX, TOPIC_PARTITIONS_MAX};
use hutong_protocol::model::ids::{NodeId, RaftGroupId, TopicId};
use hutong_protocol::model::release::FeatureLevel;
use hutong_protocol::model::time::Wallclock;

use super::TRASH_MS;

fn id(number: u8) -> TopicId {
    TopicId([number; 16])
}

fn new() -> Catalog {
    Catalog::new(1, &[NodeId(0)], FeatureLevel::NEWEST)
}

/// Applies a command that has gone through its bytes.
fn apply(catalog: &mut Catalog, command: &Command) -> Result<(), CatalogError> {
    let mut bytes = Vec::new();
    command.encode(&mut bytes);
    assert_eq!(Command::decode(&bytes).as_ref(), Ok(command));
    let checked = catalog.check(command);
    assert_eq!(catalog.apply(command).map(drop), checked);
    checked
}

fn change(catalog: &mut Catalog, change: TrashChange) -> Result<(), CatalogError> {
    apply(catalog, &Command::Trash(change))
}

fn create(catalog: &mut Catalog, number: u8, partitions: i32) -> Result<(), CatalogError> {
    let name = format!("t{number}");
    let id = id(number);
    let config = Default::default();
    let down = Some(Vec::new());
    apply(
        catalog,
        &Command::CreateTopic { name, id, partitions, replication_factor: 1, config, down },
    )
}

/// Returns the version since which the topic is in the trash.
fn delete(catalog: &mut Catalog, number: u8) -> u64 {
    change(catalog, TrashChange::Put { id: id(number), terms: vec![3], at: Wallclock(9) }).unwrap();
    catalog.version
}

fn restore(catalog: &mut Catalog, number: u8) {
    let restoration = Restoration {
        asked: Restore { id: id(number), replaces: None },
        name: format!("t{number}"),
        terms: vec![4],
    };
    change(catalog, TrashChange::Restore(Box::new(restoration))).unwrap();
}

fn in_trash(catalog: &Catalog) -> Vec<u8> {
    catalog.trash().iter().map(|trashed| trashed.topic.id.0[0]).collect()
}

#[test]
fn the_oldest_topics_make_room_in_the_trash_and_in_the_cluster() {
    let catalog = &mut new();
    for (number, partitions) in [(1, 1), (2, TOPIC_PARTITIONS_MAX - 2), (3, 1), (4, 1)] {
        create(catalog, number, partitions).unwrap();
    }
    (1..=3).for_each(|number| _ = delete(catalog, number));
    assert_eq!(in_trash(catalog), [1, 2, 3]);
    delete(catalog, 4);
    assert_eq!(in_trash(catalog), [2, 3, 4]);
    (10..19).for_each(|number| create(catalog, number, TOPIC_PARTITIONS_MAX).unwrap());
    assert_eq!(catalog.partitions_in(RaftGroupId(0)) as usize, PARTITIONS_MAX);
    create(catalog, 20, 1).unwrap();
    assert_eq!(in_trash(catalog), [3, 4]);
    assert!(create(catalog, 21, TOPIC_PARTITIONS_MAX).is_err());
    assert_eq!(in_trash(catalog), [3, 4], "a creation that can't fit purges nothing");
}

#[test]
fn a_purge_that_is_under_way_spares_a_restored_topic_and_one_whose_time_was_raised() {
    let catalog = &mut new();
    create(catalog, 1, 1).unwrap();
    let since = delete(catalog, 1);
    restore(catalog, 1);
    let later = delete(catalog, 1);
    let ms = 86_400_000;
    let changes = vec![(TRASH_MS.to_owned(), ConfigChange::Set((2 * ms).to_string()))];
    apply(catalog, &Command::AlterBrokerConfig { changes, replace_all: false }).unwrap();
    for late in [
        TrashChange::Purge { id: id(1), since },
        TrashChange::Expire(vec![Expiry { since, ms: 2 * ms }, Expiry { since: later, ms }]),
        TrashChange::GiveWay { node: NodeId(0), until: since },
        TrashChange::GiveWay { node: NodeId(1), until: later },
    ] {
        assert_eq!(change(catalog, late), Err(CatalogError::NotInTrash));
    }
    assert!(matches!(create(catalog, 1, 1), Err(CatalogError::InvalidTopicId(_))));
}

#[test]
fn the_encoded_catalog_has_the_trash_and_any_part_of_it_is_refused() {
    let catalog = &mut new();
    (1..=3).for_each(|number| create(catalog, number, 2).unwrap());
    [3, 1].into_iter().for_each(|number| _ = delete(catalog, number));
    restore(catalog, 3);
    delete(catalog, 3);
    let mut bytes = Vec::new();
    catalog.encode(&mut bytes);
    let decoded = Catalog::decode(&bytes).unwrap();
    assert_eq!((&decoded, decoded.partitions_in(RaftGroupId(0))), (&*catalog, 6));
    assert!((0..bytes.len()).all(|length| Catalog::decode(&bytes[..length]).is_err()));
}

#[test]
fn a_queue_that_begins_just_after_the_deletion_comes_back_with_its_topic() {
    let catalog = &mut new();
    create(catalog, 1, 1).unwrap();
    delete(catalog, 1);
    let start = StartOffset { topic: id(1), partition: 0, offset: 3 };
    for (group, change) in [
        ("altered", ShareChange::AlterOffsets(vec![start])),
        ("joined", ShareChange::Subscribe(vec![id(1)])),
    ] {
        apply(catalog, &Command::ChangeShareGroup { id: group.into(), change }).unwrap();
    }
    restore(catalog, 1);
    let readers = catalog.share_groups().readers(id(1));
    let starts = readers.map(|(group, own)| (group, own.starts.get(&0).map(|start| start.offset)));
    assert_eq!(Vec::from_iter(starts), [("altered", Some(3)), ("joined", None)]);
}

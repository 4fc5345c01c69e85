//! An example for each command and each error.

use super::*;
use crate::metadata::command::PRODUCER_IDS_PER_BLOCK_MAX;
use crate::metadata::layout::loads::Loads;
use crate::metadata::{ConfigChange, DecodeError};
use hutong_protocol::limits::{PARTITIONS_MAX, TOPIC_PARTITIONS_MAX};
use hutong_protocol::model::ids::{PartitionKey, RaftGroupId};

fn refusal(catalog: &mut Catalog, command: &Command) -> CatalogError {
    let mut expected = catalog.clone();
    expected.version += 1;
    let error = apply(catalog, command).unwrap_err();
    assert_eq!(*catalog, expected, "refused commands count, and change nothing else");
    error
}

fn with_factor(factor: i16, mut command: Command) -> Command {
    let Command::CreateTopic { replication_factor, .. } = &mut command else { unreachable!() };
    *replication_factor = factor;
    command
}

#[test]
fn a_topic_lives_and_dies() {
    let mut catalog = Catalog::new(2, &[NodeId(0)], FeatureLevel::FIRST);
    let keys = vec![PartitionKey(1), PartitionKey(2), PartitionKey(3)];
    let created = apply(&mut catalog, &create("orders", 1, 3)).unwrap();
    assert_eq!(created, Applied::TopicCreated { id: id(1), keys: keys.clone() });
    let topic = catalog.topic(b"orders").unwrap();
    assert_eq!(catalog.topic_by_id(&id(1)), Some(topic));
    assert_eq!(
        topic.partitions.iter().map(|partition| partition.group.0).collect::<Vec<_>>(),
        [0, 1, 0]
    );
    assert_eq!(topic.replication_factor, 1);
    assert_eq!(catalog.live_partition(PartitionKey(2)), Some((topic, 1)));
    assert_eq!((catalog.partition_count(), catalog.topic_count()), (3, 1));

    let deleted = apply(&mut catalog, &delete(1)).unwrap();
    assert_eq!(deleted, Applied::TopicDeleted { id: id(1), name: "orders".to_owned(), keys });
    assert_eq!(catalog.topic(b"orders"), None);
    assert_eq!(catalog.live_partition(PartitionKey(2)), None);
    assert_eq!((catalog.partition_count(), catalog.topic_count()), (0, 0));

    let again = apply(&mut catalog, &create("orders", 2, 1)).unwrap();
    assert_eq!(again, Applied::TopicCreated { id: id(2), keys: vec![PartitionKey(4)] });
    assert_eq!(catalog.version, 3);
}

#[test]
fn topics_come_in_name_order_and_spread_over_groups() {
    let mut catalog = Catalog::new(3, &[NodeId(0)], FeatureLevel::FIRST);
    for (number, name) in (1..).zip(["c", "a", "b"]) {
        apply(&mut catalog, &create(name, number, 1)).unwrap();
    }
    let seen: Vec<_> =
        catalog.live_topics().map(|topic| (&*topic.name, topic.partitions[0].group.0)).collect();
    assert_eq!(seen, [("a", 1), ("b", 2), ("c", 0)]);
}

#[test]
fn partitions_grow_on_the_next_groups() {
    let mut catalog = Catalog::new(3, &[NodeId(0)], FeatureLevel::FIRST);
    apply(&mut catalog, &create("other", 1, 1)).unwrap();
    apply(&mut catalog, &create("t", 2, 1)).unwrap();
    let grow = |total| Command::CreatePartitions { id: id(2), total, down: Some(vec![]) };
    let grown = apply(&mut catalog, &grow(3)).unwrap();
    let keys = vec![PartitionKey(3), PartitionKey(4)];
    assert_eq!(grown, Applied::PartitionsCreated { id: id(2), first: 1, keys });
    let topic = catalog.topic(b"t").unwrap();
    let groups: Vec<_> = topic.partitions.iter().map(|partition| partition.group).collect();
    assert_eq!(groups, [1, 2, 0].map(RaftGroupId));
    assert_eq!(catalog.live_partition(PartitionKey(4)), Some((topic, 2)));
    for total in [3, 2, 0, i32::MIN, TOPIC_PARTITIONS_MAX + 1] {
        let error = refusal(&mut catalog, &grow(total));
        assert!(matches!(error, CatalogError::InvalidPartitions(_)), "{total}");
    }
}

#[test]
fn creation_is_refused_for_what_is_wrong() {
    let mut catalog = Catalog::new(2, &[NodeId(0)], FeatureLevel::FIRST);
    apply(&mut catalog, &create("a_b", 1, 1)).unwrap();
    let mut refused = |command: &Command| refusal(&mut catalog, command);
    assert_eq!(refused(&create("a_b", 2, 1)), CatalogError::TopicExists("a_b".to_owned()));
    let collision = "Topic 'a.b' collides with existing topics: a_b".to_owned();
    assert_eq!(refused(&create("a.b", 2, 1)), CatalogError::CollidingName(collision));
    assert!(matches!(refused(&create("a b", 2, 1)), CatalogError::InvalidName(_)));
    assert_eq!(refused(&create("c", 1, 1)), CatalogError::InvalidTopicId(id(1)));
    assert_eq!(refused(&create("c", 0, 1)), CatalogError::InvalidTopicId(id(0)));
    for partitions in [0, -1, TOPIC_PARTITIONS_MAX + 1] {
        let error = refused(&create("c", 2, partitions));
        assert!(matches!(error, CatalogError::InvalidPartitions(_)));
    }
    for factor in [0, 2, -2, i16::MIN] {
        let command = with_factor(factor, create("c", 2, 1));
        assert!(matches!(refused(&command), CatalogError::InvalidReplicationFactor(_)));
    }
    let mut command = create("c", 2, 1);
    let Command::CreateTopic { config, .. } = &mut command else { unreachable!() };
    config.insert("retention.ms".to_owned(), "soon".to_owned());
    assert!(matches!(refused(&command), CatalogError::InvalidConfig(_)));
}

/// Turns a command into the form that the first releases wrote to their journals.
fn of_the_first(mut command: Command) -> Command {
    match &mut command {
        Command::CreateTopic { down, .. } | Command::CreatePartitions { down, .. } => *down = None,
        _ => {}
    }
    command
}

#[test]
fn an_old_journal_puts_partitions_where_they_were() {
    let nodes = [1, 2, 3, 4, 5].map(NodeId);
    let wide = with_factor(5, create("wide", 1, 5));
    let groups = |catalog: &Catalog| {
        let topic = catalog.topic(b"wide").unwrap();
        topic.partitions.iter().map(|partition| partition.group.0).collect::<Vec<_>>()
    };
    let mut old = Catalog::new(5, &nodes, FeatureLevel::FIRST);
    apply(&mut old, &of_the_first(wide.clone())).unwrap();
    let grow = Command::CreatePartitions { id: id(1), total: 6, down: None };
    apply(&mut old, &grow).unwrap();
    assert_eq!((groups(&old), old.groups(), old.layout().epoch), (vec![0; 6], 5, 0));

    let mut new = Catalog::new(5, &nodes, FeatureLevel::FIRST);
    apply(&mut new, &wide).unwrap();
    assert_eq!((groups(&new), new.layout().epoch), (vec![5, 6, 7, 8, 9], 1));

    // The cluster had one node and two groups, and has grown to three nodes. Only group 0 is on all
    // of them.
    let mut lone = Catalog::new(2, &nodes[..1], FeatureLevel::FIRST);
    for node in &nodes[1..3] {
        // In old releases, the other groups got no more replicas.
        let mut layout = lone.layout().clone();
        layout.groups[1].copies = 1;
        let layout = layout.with_node(*node, "h", 9092, Loads::NONE).unwrap();
        apply(&mut lone, &Command::SetLayout { layout: Box::new(layout) }).unwrap();
    }
    let mut old = lone.clone();
    apply(&mut old, &of_the_first(create("wide", 1, 3))).unwrap();
    assert_eq!((groups(&old), old.groups()), (vec![0; 3], 2));
    apply(&mut lone, &create("wide", 1, 3)).unwrap();
    assert_eq!((groups(&lone), lone.groups()), (vec![2, 3, 4], 8));
}

#[test]
fn a_group_in_which_there_are_partitions_is_not_given_up() {
    let mut catalog = Catalog::new(3, &[1, 2, 3].map(NodeId), FeatureLevel::FIRST);
    let single = with_factor(1, create("single", 1, 3));
    apply(&mut catalog, &single).unwrap();
    assert_eq!(catalog.topics_in(RaftGroupId(5)).count(), 1);
    let is_up = |node| node != NodeId(3);
    let without = |catalog: &Catalog| {
        // The removal of node 3 is planned as if no Raft group had a topic, so it overlooks the
        // topic whose only replica is there.
        let layout = catalog
            .layout()
            .without_node(NodeId(3), is_up, |_| Default::default(), Loads::NONE)
            .unwrap();
        Command::SetLayout { layout: Box::new(layout) }
    };
    let command = without(&catalog);
    assert_eq!(refusal(&mut catalog, &command), CatalogError::LayoutChanged);
    apply(&mut catalog, &delete(1)).unwrap();
    let command = without(&catalog);
    apply(&mut catalog, &command).unwrap();
    assert!(catalog.layout().is_given_up(RaftGroupId(5)));
    let mut layout = catalog.layout().with_groups(1, 1, |_| true).unwrap();
    layout.groups[5].nodes = vec![NodeId(1)];
    let back = Command::SetLayout { layout: Box::new(layout) };
    assert_eq!(refusal(&mut catalog, &back), CatalogError::LayoutChanged);
}

#[test]
fn a_deleted_name_collides_no_more() {
    let mut catalog = Catalog::new(2, &[NodeId(0)], FeatureLevel::FIRST);
    apply(&mut catalog, &create("a_b", 1, 1)).unwrap();
    apply(&mut catalog, &delete(1)).unwrap();
    // This topic reuses the slot of the deleted one.
    apply(&mut catalog, &create("other", 2, 1)).unwrap();
    apply(&mut catalog, &create("a.b", 3, 1)).unwrap();
    let refused = refusal(&mut catalog, &create("a_b", 4, 1));
    assert!(matches!(refused, CatalogError::CollidingName(_)));
}

#[test]
fn partitions_of_all_topics_are_bounded_and_keys_run_out_politely() {
    let mut catalog = Catalog::new(2, &[NodeId(0)], FeatureLevel::FIRST);
    let largest = TOPIC_PARTITIONS_MAX;
    for number in 1..=(PARTITIONS_MAX / largest as usize) as u8 {
        catalog.apply(&create(&format!("t{number}"), number, largest)).unwrap();
    }
    let error = catalog.apply(&create("more", 200, 1)).unwrap_err();
    assert!(matches!(error, CatalogError::TooManyPartitions(_)));
    let mut catalog = Catalog::new(2, &[NodeId(0)], FeatureLevel::FIRST);
    catalog.next_key = u32::MAX - 1;
    assert!(apply(&mut catalog, &create("two", 1, 2)).is_err());
    apply(&mut catalog, &create("one", 1, 1)).unwrap();
    assert!(apply(&mut catalog, &create("another", 2, 1)).is_err());
    assert_eq!(Catalog::decode(&bytes(&catalog)).unwrap(), catalog);
}

#[test]
fn unknown_topics_are_named() {
    let mut catalog = Catalog::new(1, &[NodeId(0)], FeatureLevel::FIRST);
    let unknown = CatalogError::UnknownTopic(id(9));
    let alter = Command::AlterTopicConfig { id: id(9), changes: Vec::new(), replace_all: false };
    let grow = Command::CreatePartitions { id: id(9), total: 2, down: None };
    for command in [delete(9), grow, alter] {
        assert_eq!(refusal(&mut catalog, &command), unknown);
    }
}

#[test]
fn settings_change() {
    let mut catalog = Catalog::new(1, &[NodeId(0)], FeatureLevel::FIRST);
    apply(&mut catalog, &create("t", 1, 1)).unwrap();
    let set =
        |name: &str, value: &str| vec![(name.to_owned(), ConfigChange::Set(value.to_owned()))];
    let alter = |changes| Command::AlterTopicConfig { id: id(1), changes, replace_all: false };
    let applied = apply(&mut catalog, &alter(set("max.message.bytes", "99"))).unwrap();
    assert_eq!(applied, Applied::ConfigAltered { id: id(1), is_promoted: false });
    assert_eq!(catalog.topic(b"t").unwrap().config.max_message_bytes, 99);
    let error = refusal(&mut catalog, &alter(set("cleanup.policy", "compact")));
    assert!(matches!(error, CatalogError::InvalidConfig(_)));

    let changes = set("num.partitions", "5");
    let alter_broker = Command::AlterBrokerConfig { changes, replace_all: false };
    assert_eq!(apply(&mut catalog, &alter_broker), Ok(Applied::BrokerConfigAltered));
    assert_eq!(catalog.broker_config().num_partitions, Some(5));
}

#[test]
fn producer_ids_are_given_once() {
    let mut catalog = Catalog::new(1, &[NodeId(0)], FeatureLevel::FIRST);
    let take = |count| Command::AllocateProducerIds { count };
    let first = apply(&mut catalog, &take(1000)).unwrap();
    assert_eq!(first, Applied::ProducerIds { first: 0, count: 1000 });
    let second = apply(&mut catalog, &take(1)).unwrap();
    assert_eq!(second, Applied::ProducerIds { first: 1000, count: 1 });
    for count in [0, PRODUCER_IDS_PER_BLOCK_MAX + 1] {
        let error = refusal(&mut catalog, &take(count));
        assert!(matches!(error, CatalogError::InvalidProducerIds(_)));
    }
    catalog.next_producer_id = i64::MAX;
    refusal(&mut catalog, &take(1));
}

#[test]
fn snapshots_that_contradict_themselves_are_refused() {
    let mut catalog = Catalog::new(2, &[NodeId(0)], FeatureLevel::FIRST);
    apply(&mut catalog, &create("t", 1, 2)).unwrap();
    let good = bytes(&catalog);
    let group_of_last = good.len() - 4;
    let key_of_last = good.len() - 8;
    for (at, value) in [(0, 9), (17, 0), (group_of_last, 2), (key_of_last, 1), (key_of_last, 3)] {
        let mut bad = good.clone();
        bad[at] = value;
        assert!(Catalog::decode(&bad).is_err(), "byte {at} as {value}");
    }
    let longer = [good.as_slice(), &[0]].concat();
    assert_eq!(Catalog::decode(&longer), Err(DecodeError::LeftOver(1)));
}

/// Journals and checkpoints may have such a topic, though no client can create one.
#[test]
fn a_topic_with_a_reserved_name_is_replayed_and_decoded() {
    let mut catalog = Catalog::new(1, &[NodeId(0)], FeatureLevel::NEWEST);
    apply(&mut catalog, &create("__consumer_offsets", 1, 1)).unwrap();
    assert!(Catalog::decode(&bytes(&catalog)).unwrap().topic(b"__consumer_offsets").is_some());
}

#[test]
fn the_last_settings_without_effect_are_only_stored_from_the_third_level_on() {
    let set = |name: &str| vec![(name.to_owned(), ConfigChange::Set("5".to_owned()))];
    let mut catalog = Catalog::new(1, &[NodeId(0)], FeatureLevel(2));
    apply(&mut catalog, &create("orders", 1, 1)).unwrap();
    let replace_all = false;
    let commands = [
        Command::AlterTopicConfig { id: id(1), changes: set("remote.copy.lag.ms"), replace_all },
        Command::AlterBrokerConfig { changes: set("num.io.threads"), replace_all },
    ];
    for command in &commands {
        assert!(matches!(refusal(&mut catalog, command), CatalogError::InvalidConfig(_)));
    }
    let raise = Command::RaiseLevel { to: FeatureLevel(3), epoch: catalog.layout().epoch };
    for command in [raise].iter().chain(&commands) {
        apply(&mut catalog, command).unwrap();
    }
    assert_eq!(Catalog::decode(&bytes(&catalog)), Ok(catalog));
}

#[test]
fn only_from_level_5_on_a_deletion_gives_later_partitions_a_base() {
    for (level, bases) in [(FeatureLevel(4), [0, 0]), (FeatureLevel(5), [138, 100])] {
        let mut catalog = Catalog::new(2, &[NodeId(0)], level);
        apply(&mut catalog, &create("old", 1, 2)).unwrap();
        apply(&mut catalog, &create("t", 2, 2)).unwrap();
        apply(&mut catalog, &Command::DeleteTopic { id: id(2), terms: vec![2, 40] }).unwrap();
        apply(&mut catalog, &create("t", 3, 1)).unwrap();
        let grow = Command::CreatePartitions { id: id(3), total: 2, down: Some(vec![]) };
        apply(&mut catalog, &grow).unwrap();
        let stored = bytes(&catalog);
        let read = Catalog::decode(&stored).unwrap();
        let bases_of = |name: &[u8]| {
            Vec::from_iter(read.topic(name).unwrap().partitions.iter().map(|at| at.epoch_base))
        };
        assert_eq!((bases_of(b"old"), bases_of(b"t")), (vec![0, 0], bases.to_vec()));
        assert_eq!((&read, stored[0] == 9), (&catalog, level == FeatureLevel(5)));
    }
}

#[test]
fn level_5_refuses_what_came_with_level_6() {
    let options = [("log.retention.ms".to_owned(), "1".to_owned())].into();
    let set = |name: &str, value: &str| Command::AlterBrokerConfig {
        changes: vec![(name.to_owned(), ConfigChange::Set(value.to_owned()))],
        replace_all: false,
    };
    let commands = [Command::NoteOptions { node: NodeId(0), options }, set("hutong.trash.ms", "0")];
    for level in [5, 6] {
        let mut catalog = Catalog::new(1, &[NodeId(0)], FeatureLevel(level));
        for command in &commands {
            assert_eq!(catalog.apply(command).is_ok(), level == 6, "{command:?}");
        }
        assert!(catalog.apply(&set("hutong.balance", "off")).is_ok());
    }
}

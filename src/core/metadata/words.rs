//! Describes commands as text, for the audit log.

use std::collections::{BTreeMap, BTreeSet};

use super::{Catalog, Command, ConfigChange, MoveChange};
use hutong_protocol::model::ids::{PartitionKey, TopicId};

impl Catalog {
    /// Describes what a command would do to this catalog. The text has no secret.
    pub(crate) fn in_words(&self, command: &Command) -> String {
        let topic = |id: &TopicId| {
            self.topic_by_id(id).map_or_else(|| id.to_string(), |topic| topic.name.to_string())
        };
        match command {
            Command::CreateTopic { name, partitions, config, .. } => {
                let settings = config.iter().map(|(name, value)| format!(", set {name}={value}"));
                let settings: String = settings.collect();
                format!("create topic {name} with {partitions} partitions{settings}")
            }
            Command::Trash(change) => self.trash_change_in_words(change),
            Command::DeleteTopic { id, .. } => format!("delete and purge topic {}", topic(id)),
            Command::CreatePartitions { id, total, .. } => {
                format!("grow topic {} to {total} partitions", topic(id))
            }
            Command::AlterTopicConfig { id, changes, replace_all } => {
                let old = self.topic_by_id(id).map(|topic| &topic.config.raw);
                format!("alter topic {}{}", topic(id), settings(changes, *replace_all, old))
            }
            Command::AlterBrokerConfig { changes, replace_all } => {
                let old = Some(&self.broker_config.raw);
                format!("alter the brokers{}", settings(changes, *replace_all, old))
            }
            Command::NoteOptions { node, options } => {
                let options = options.iter().map(|(name, value)| format!(", {name}={value}"));
                format!("note the options of node {node}{}", String::from_iter(options))
            }
            Command::AlterGroupConfig { id, changes, replace_all } => {
                let old = self.group_configs.own(id);
                format!("alter group {id}{}", settings(changes, *replace_all, old))
            }
            Command::ChangeShareGroup { id, change } => {
                let topics =
                    change.topics().into_iter().map(|id| format!(", topic {}", topic(&id)));
                format!("{change} {id}{}", String::from_iter(topics))
            }
            Command::AddPartitionIn { id, group } => {
                format!("give topic {} a partition in group {group}", topic(id))
            }
            Command::CreateLetterTopic(new) => {
                let group = &new.share_group;
                let source = topic(&new.source);
                format!("create a topic for the dead letters of group {group} from topic {source}")
            }
            Command::AllocateProducerIds { count }
            | Command::AllocateOwnProducerIds { count, .. } => {
                format!("allocate {count} producer ids")
            }
            Command::ChangeFingerprints(change) => {
                format!("change {} fingerprints of a mirror", change.fingerprints.len())
            }
            Command::SetLayout { layout } => format!("set layout {}", layout.epoch),
            Command::RaiseLevel { to, .. } => format!("raise the cluster level to {to}"),
            Command::Access(change) => change.to_string(),
            Command::SetTransactionVersion(to) => format!("set transaction.version to {to}"),
            Command::Assigned { creation, .. } => {
                format!("{}, with a replica assignment", self.in_words(creation))
            }
            Command::Move(MoveChange::Begin { id, partition, target, .. }) => {
                format!("move partition {partition} of topic {} to {target}", topic(id))
            }
            Command::Move(MoveChange::Finish { copy, .. }) => self.of_move("finish", *copy),
            Command::Move(MoveChange::Reopen { copy, .. }) => self.of_move("go on with", *copy),
            Command::Move(MoveChange::Cancel { copy, .. }) => self.of_move("cancel", *copy),
        }
    }

    fn of_move(&self, verb: &str, copy: PartitionKey) -> String {
        match self.move_to(copy).and_then(|moving| self.stored_partition(moving.from)) {
            Some((topic, number)) => {
                format!("{verb} the move of partition {number} of topic {}", topic.name)
            }
            None => format!("{verb} a move that is over"),
        }
    }
}

/// Describes changes of settings as text, followed by the values that they replace. `old` has the
/// present settings.
fn settings(
    changes: &[(String, ConfigChange)],
    replace_all: bool,
    old: Option<&BTreeMap<String, String>>,
) -> String {
    let each = changes.iter().map(|(name, change)| match change {
        ConfigChange::Set(value) => format!(", set {name}={value}"),
        ConfigChange::Delete => format!(", delete {name}"),
        ConfigChange::Append(items) => format!(", add {items} to {name}"),
        ConfigChange::Subtract(items) => format!(", take {items} from {name}"),
    });
    let words =
        String::from_iter(each) + if replace_all { ", reset all other settings" } else { "" };
    let reset = old.into_iter().flat_map(BTreeMap::keys).filter(|_| replace_all);
    let names = BTreeSet::from_iter(changes.iter().map(|(name, _)| name).chain(reset));
    let before = names.into_iter().map(|name| match old.and_then(|old| old.get(name)) {
        Some(value) => format!("{name}={value}"),
        None => format!("{name} not set"),
    });
    match Vec::from_iter(before) {
        before if before.is_empty() => words,
        before => format!("{words}; before: {}", before.join(", ")),
    }
}

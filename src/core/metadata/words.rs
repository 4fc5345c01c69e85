//! Commands in words, for the audit log.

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
            Command::DeleteTopic { id, .. } => format!("delete topic {}", topic(id)),
            Command::CreatePartitions { id, total, .. } => {
                format!("grow topic {} to {total} partitions", topic(id))
            }
            Command::AlterTopicConfig { id, changes, replace_all } => {
                format!("alter topic {}{}", topic(id), settings(changes, *replace_all))
            }
            Command::AlterBrokerConfig { changes, replace_all } => {
                format!("alter the brokers{}", settings(changes, *replace_all))
            }
            Command::NoteOptions { node, options } => {
                let options = options.iter().map(|(name, value)| format!(", {name}={value}"));
                format!("note the options of node {node}{}", String::from_iter(options))
            }
            Command::AlterGroupConfig { id, changes, replace_all } => {
                format!("alter group {id}{}", settings(changes, *replace_all))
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
                let (group, source) = (&new.share_group, topic(&new.source));
                format!("create a topic for the dead letters of group {group} from topic {source}")
            }
            Command::AllocateProducerIds { count }
            | Command::AllocateOwnProducerIds { count, .. } => {
                format!("allocate {count} producer ids")
            }
            Command::ChangeReceipts(change) => {
                format!("change {} receipts of a mirror", change.receipts.len())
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

fn settings(changes: &[(String, ConfigChange)], replace_all: bool) -> String {
    let each = changes.iter().map(|(name, change)| match change {
        ConfigChange::Set(value) => format!(", set {name}={value}"),
        ConfigChange::Delete => format!(", delete {name}"),
        ConfigChange::Append(items) => format!(", add {items} to {name}"),
        ConfigChange::Subtract(items) => format!(", take {items} from {name}"),
    });
    each.chain(replace_all.then(|| ", reset all other settings".to_owned())).collect()
}

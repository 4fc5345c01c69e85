//! Updates `Erasures` incrementally for commands that concern a single topic. Reading all topics
//! after each command would make the creation of many topics take quadratic time.

use super::{Erasures, erasure_of, has_letter_source, keys_in};
use crate::dense::dead_extents::Erasure;
use crate::metadata::{Applied, Catalog, Topic};
use crate::moves;
use hutong_protocol::model::ids::{PartitionKey, RaftGroupId};

/// The most partitions of a new or deleted topic that are added or removed one by one. For more,
/// reading the whole catalog is faster.
const ONE_BY_ONE_MAX: usize = 16_384;

impl Erasures {
    /// Applies the change that the catalog's last command has made. For a command that isn't
    /// handled here, `seen_version` stays out of date, so that [`Erasures::follow`] reads the whole
    /// catalog.
    pub fn follow_command(
        &mut self,
        catalog: &Catalog,
        applied: &Applied,
        group: RaftGroupId,
        moves: &moves::MoveStore,
    ) {
        if self.seen_version.checked_add(1) != Some(catalog.version)
            || !moves.deadlines().is_empty()
            || !self.left.is_empty()
            || !catalog.trash().purged().is_empty()
        {
            return;
        }
        let had_deadline = self.has_deadline();
        match applied {
            Applied::TopicCreated { keys, .. } | Applied::TopicDeleted { keys, .. }
                if keys.len() > ONE_BY_ONE_MAX =>
            {
                return;
            }
            Applied::TopicCreated { id, .. }
            | Applied::PartitionsCreated { id, .. }
            | Applied::ConfigAltered { id, .. } => {
                let Some(topic) = catalog.topic_by_id(id) else { return };
                self.read_topic(catalog, topic, group);
                if has_letter_source(topic) {
                    self.letter_topics.insert(*id);
                }
                if matches!(applied, Applied::ConfigAltered { .. }) {
                    for id in self.letter_topics.clone() {
                        let Some(topic) = catalog.topic_by_id(&id) else { return };
                        self.read_topic(catalog, topic, group);
                    }
                }
            }
            // A topic in the trash keeps its partitions, and only loses the copies of its moves.
            Applied::TopicDeleted { keys, .. } | Applied::TopicTrashed { copies: keys, .. } => {
                keys.iter().for_each(|key| self.set(*key, Erasure::Never));
            }
            Applied::GroupConfigAltered
            | Applied::ShareGroupChanged
            | Applied::ProducerIds { .. }
            | Applied::AccessChanged => {}
            _ => return,
        }
        // Only a read of the whole catalog changes the rule for recycling segments. So the version
        // stays out of date if the group has got its first deadline, or lost its last.
        if self.has_deadline() == had_deadline {
            self.seen_version = catalog.version;
        }
    }

    fn read_topic(&mut self, catalog: &Catalog, topic: &Topic, group: RaftGroupId) {
        let erasure = erasure_of(topic);
        if erasure > Erasure::Never || !self.partitions.is_empty() {
            keys_in(catalog, topic, group).for_each(|key| self.set(key, erasure));
        }
    }

    fn set(&mut self, key: PartitionKey, erasure: Erasure) {
        let old = match erasure {
            Erasure::Never => self.partitions.remove(&key),
            erasure => self.partitions.insert(key, erasure),
        };
        self.deadlines += usize::from(erasure == Erasure::ByDeadline);
        self.deadlines -= usize::from(old == Some(Erasure::ByDeadline));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metadata::{Command, ConfigChange};
    use hutong_protocol::model::ids::{NodeId, TopicId};
    use hutong_protocol::model::release::FeatureLevel;

    const GROUP: RaftGroupId = RaftGroupId(1);
    const COMPACT: (&str, &str) = ("cleanup.policy", "compact");
    const DEADLINE: (&str, &str) = ("max.compaction.lag.ms", "60000");

    fn create(number: u8, settings: &[(&str, &str)]) -> Command {
        Command::CreateTopic {
            name: format!("t{number}"),
            id: TopicId([number; 16]),
            partitions: 4,
            replication_factor: 1,
            config: settings
                .iter()
                .map(|(name, value)| ((*name).into(), (*value).into()))
                .collect(),
            down: Some(Vec::new()),
        }
    }

    fn alter(number: u8, (name, value): (&str, &str)) -> Command {
        let changes = vec![(name.to_owned(), ConfigChange::Set(value.to_owned()))];
        Command::AlterTopicConfig { id: TopicId([number; 16]), changes, replace_all: false }
    }

    #[test]
    fn commands_lead_to_the_same_state_as_a_whole_reading_and_seldom_need_one() {
        let delete = |number| Command::DeleteTopic { id: TopicId([number; 16]), terms: Vec::new() };
        let grow = Command::CreatePartitions { id: TopicId([2; 16]), total: 9, down: Some(vec![]) };
        let mut catalog = Catalog::new(2, &[NodeId(0)], FeatureLevel::FLOOR);
        let mut erasures = Erasures::default();
        for (command, needs_reading) in [
            (create(1, &[]), false),
            (create(2, &[COMPACT]), false),
            (create(3, &[COMPACT, DEADLINE]), true),
            (grow, false),
            (alter(2, DEADLINE), false),
            (alter(1, COMPACT), false),
            (Command::AllocateProducerIds { count: 5 }, false),
            (delete(3), false),
            (alter(1, ("cleanup.policy", "delete")), false),
            (delete(2), true),
        ] {
            let applied = catalog.apply(&command).unwrap();
            erasures.follow_command(&catalog, &applied, GROUP, &moves::MoveStore::default());
            assert_eq!(erasures.seen_version != catalog.version, needs_reading, "{command:?}");
            let mut whole = Erasures { seen_version: catalog.version, ..Erasures::default() };
            whole.read_topics(&catalog, GROUP);
            assert_eq!(erasures.partitions, whole.partitions, "{command:?}");
            assert_eq!(erasures.deadlines, whole.deadlines, "{command:?}");
            erasures.seen_version = catalog.version;
        }
    }
}

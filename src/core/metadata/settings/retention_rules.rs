//! The retention rules that follow from the settings of a topic and of the cluster, in one value.
//!
//! `shard/log/retention` deletes by these rules. It also predicts what changed rules would delete.
//! Nodes send rules to each other for that purpose.

use super::topic_config::TopicConfig;
use crate::metadata::catalog::{Catalog, Topic};
use crate::metadata::command::Command;
use hutong_protocol::model::codec::{DecodeError, Reader, put_option};
use hutong_protocol::model::ids::TopicId;

/// How retention treats a topic. The default keeps all records.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct RetentionRules {
    pub limit: Limit,
    /// The limit for the records in the bucket, after tiering was turned off.
    pub packed: Limit,
    pub waiting: QueueProtection,
    /// Whether records are deleted once all queues have finished them.
    pub drops_finished: bool,
    /// Whether the age limit applies even during `hutong.retention.hold`, and after a restore or a
    /// clock jump.
    pub has_deadline: bool,
}

/// The age and the size beyond which records are deleted. `None` means no limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Limit {
    pub ms: Option<i64>,
    pub bytes: Option<u64>,
}

/// Which limits don't delete records that a queue hasn't finished. A later variant keeps more.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum QueueProtection {
    #[default]
    None,
    Age,
    All,
}

impl Catalog {
    /// The rules by which retention treats a topic now.
    pub(crate) fn retention_rules(&self, topic: &Topic) -> RetentionRules {
        RetentionRules::new(topic, &topic.config, self.broker_config.holds_retention)
    }

    /// A copy of the catalog with these changes of settings applied, from which the resulting
    /// retention rules can be read. It may lack the topics whose settings stay as they are. Refused
    /// commands change nothing.
    pub(crate) fn after(&self, commands: &[&Command]) -> Catalog {
        let of_topic = |command: &&Command| match command {
            Command::AlterTopicConfig { id, .. } => Some(*id),
            _ => None,
        };
        let mut copy = match commands.iter().map(of_topic).collect::<Option<Vec<_>>>() {
            Some(ids) => self.copied_range(&ids),
            None => self.clone(),
        };
        commands.iter().for_each(|command| _ = copy.apply(command));
        copy
    }

    /// A partial copy of the catalog: these topics, their dead-letter topics, and their sources. A
    /// whole copy would block the shard for long if the cluster has many topics.
    fn copied_range(&self, ids: &[TopicId]) -> Catalog {
        let mut copied_range = Catalog::with_layout(self.layout.clone());
        (copied_range.level, copied_range.broker_config) = (self.level, self.broker_config.clone());
        for topic in ids.iter().filter_map(|id| self.topic_by_id(id)) {
            let source = topic.letter_sources().next().and_then(|name| self.topic(name.as_bytes()));
            let followers = self.letter_followers(Some(&topic.id)).into_iter();
            let followers = followers.filter_map(|(id, _)| self.stored_topic(&id));
            for related in [topic].into_iter().chain(source).chain(followers) {
                if copied_range.topic(related.name.as_bytes()).is_none() {
                    copied_range.insert(related.clone());
                }
            }
        }
        copied_range
    }

    /// Whether the rules `after` may delete a record of a topic that the rules `before` keep.
    pub(crate) fn may_keep_less(
        &self,
        topic: &Topic,
        before: RetentionRules,
        after: RetentionRules,
    ) -> bool {
        // `QueueProtection::All` also keeps the records of a topic that has no queue yet.
        let waits_less = after.waiting < before.waiting
            && (before.waiting == QueueProtection::All
                || self.share_groups.readers(topic.id).next().is_some());
        let has_limit = [after.limit, after.packed] != [Limit::NONE; 2];
        after.limit.is_below(before.limit)
            || after.packed.is_below(before.packed)
            || after.drops_finished && !before.drops_finished
            || has_limit && (waits_less || after.has_deadline && !before.has_deadline)
    }
}

impl RetentionRules {
    /// The rules of a topic if it has these settings. `is_held` is `hutong.retention.hold`.
    pub fn new(topic: &Topic, config: &TopicConfig, is_held: bool) -> RetentionRules {
        // Dead letters may contain values that must be erased by a deadline, and nothing may delay
        // that.
        let has_deadline = topic.erases_letters(config);
        if is_held && !has_deadline {
            return RetentionRules::default();
        }
        let limit = |ms, bytes: Option<u64>| Limit { ms, bytes: bytes.filter(|_| !is_held) };
        let packed = match config.tiering.deletes_on_disable && !config.tiering.is_on {
            true => limit(config.tiering.local_ms, config.tiering.local_bytes),
            false => Limit::NONE,
        };
        let waiting = match config.keeps_unfinished {
            true => QueueProtection::All,
            false if config.age_waits_for_queues() => QueueProtection::Age,
            false => QueueProtection::None,
        };
        RetentionRules {
            limit: limit(config.retention_ms, config.retention_bytes),
            packed,
            waiting,
            drops_finished: config.drops_finished && !is_held,
            has_deadline,
        }
    }

    /// Appends the bytes with which one node tells another of the rules.
    pub fn encode(&self, out: &mut Vec<u8>) {
        for Limit { ms, bytes } in [self.limit, self.packed] {
            put_option(out, ms, |out, ms| out.extend(ms.to_le_bytes()));
            put_option(out, bytes, |out, bytes| out.extend(bytes.to_le_bytes()));
        }
        out.extend([self.waiting as u8, self.drops_finished.into(), self.has_deadline.into()]);
    }

    pub fn decode(reader: &mut Reader<'_>) -> Result<RetentionRules, DecodeError> {
        let mut read_limit = || -> Result<Limit, DecodeError> {
            Ok(Limit { ms: reader.option(Reader::i64)?, bytes: reader.option(Reader::u64)? })
        };
        let limit = read_limit()?;
        let packed = read_limit()?;
        let waiting = match reader.u8()? {
            0 => QueueProtection::None,
            1 => QueueProtection::Age,
            2 => QueueProtection::All,
            tag => return Err(DecodeError::UnknownTag { what: "way to wait for queues", tag }),
        };
        let drops_finished = reader.boolean()?;
        let has_deadline = reader.boolean()?;
        Ok(RetentionRules { limit, packed, waiting, drops_finished, has_deadline })
    }
}

impl Limit {
    pub const NONE: Limit = Limit { ms: None, bytes: None };

    fn is_below(self, other: Limit) -> bool {
        self.ms.is_some_and(|ms| other.ms.is_none_or(|other| ms < other))
            || self.bytes.is_some_and(|bytes| other.bytes.is_none_or(|other| bytes < other))
    }
}

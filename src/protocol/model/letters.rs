//! The names by which brokers and commands know the topics for dead letters.

/// The start of the name of each topic for dead letters, as in Kafka.
pub const PREFIX: &str = "dlq.";

/// The topic setting with the share group for which the cluster has made the topic.
pub const GROUP: &str = "hutong.letters.group";
/// The topic setting with the topics whose dead letters the topic has.
pub const SOURCES: &str = "hutong.letters.sources";
/// Stands in [`SOURCES`] for the topics that the reader may not describe. No topic has this name.
pub const HIDDEN: &str = "(hidden)";

/// Whether a list of sources lacks some.
pub fn hides_some(sources: &str) -> bool {
    sources.split(',').any(|name| name == HIDDEN)
}

/// The topic setting with the settings that a user has set in place of the cluster.
pub const OVERRIDES: &str = "hutong.letters.overrides";
/// The settings that the cluster chooses for such a topic, unless a user sets them.
pub const CHOSEN: [&str; 7] = [
    "retention.ms",
    "retention.bytes",
    "cleanup.policy",
    "min.compaction.lag.ms",
    "max.compaction.lag.ms",
    "max.message.bytes",
    "errors.deadletterqueue.group.enable",
];

/// The read-only setting of a share group with the topics that the cluster has made for it.
pub const TOPICS: &str = "hutong.letters.topics";
/// The last item of [`TOPICS`] if the list has no room for all topics.
pub const AND_MORE: &str = "...";

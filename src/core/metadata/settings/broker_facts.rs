//! The broker settings that follow from how a broker was started and from the shape of its cluster.
//! Frameworks and tools read them, for example to judge whether enough brokers run.

use super::setting::{ConfigKind, DescribedConfig, Rule, Setting, find, text};
use hutong_protocol::limits::FRAME_BYTES_MAX;

/// The facts about a broker that
/// [`BrokerConfig::describe`](crate::metadata::BrokerConfig::describe) needs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BrokerFacts {
    /// The broker's id, as clients know it.
    pub broker_id: i32,
    /// The addresses told to clients, such as `PLAINTEXT://host:9092`.
    pub advertised_listeners: String,
    /// The data directory.
    pub data_directory: String,
    /// The number of partitions of a topic that is created without a partition count.
    pub num_partitions: i32,
    /// Whether a topic is created when a client asks for one that doesn't exist.
    pub auto_create_topics: bool,
    /// How long an empty consumer group waits for more members.
    pub initial_rebalance_delay_ms: u32,
    /// Whether topics get exactly the number of replicas that they ask for, if the cluster's
    /// settings don't say.
    pub has_exact_factors: bool,
    /// The balancer's mode, if the cluster's settings name none.
    pub balance: crate::metadata::BalanceMode,
    /// The rack of the broker's node. It is empty if there is none.
    pub rack: String,
    /// How long an idle connection stays open, unless that is for ever.
    pub connections_max_idle_ms: Option<u64>,
    /// The number of replicas of a topic that is created without a replication factor.
    pub replicas_of_topics: usize,
    /// How many groups keep offsets and transactions.
    pub coordinators: u32,
    /// The fewest replicas of any group that keeps offsets and transactions.
    pub replicas_of_coordinators: usize,
}

const TOPIC_REPLICAS: &str = "default.replication.factor";
const TOPIC_MAJORITY: &str = "min.insync.replicas";
const OFFSETS_REPLICAS: &str = "offsets.topic.replication.factor";
const OFFSETS_GROUPS: &str = "offsets.topic.num.partitions";
const TRANSACTION_REPLICAS: &str = "transaction.state.log.replication.factor";
const TRANSACTION_MAJORITY: &str = "transaction.state.log.min.isr";
const TRANSACTION_GROUPS: &str = "transaction.state.log.num.partitions";
const NODE_ID: &str = "node.id";
const RACK: &str = "broker.rack";
const RETENTION_HOURS: &str = "log.retention.hours";
const REQUEST_BYTES: &str = "socket.request.max.bytes";
const IDLE_MS: &str = "connections.max.idle.ms";

/// The broker settings that no command stores. So this table needn't depend on the feature level.
const FACTS: &[Setting] = &[
    number(TOPIC_REPLICAS, "How many replicas a topic gets when its creator doesn't say."),
    number(TOPIC_MAJORITY, "A majority of those replicas: so many must run to commit a record."),
    number(OFFSETS_REPLICAS, "How many replicas committed offsets have."),
    number(OFFSETS_GROUPS, "Over how many Raft groups the consumer groups are spread."),
    number(TRANSACTION_REPLICAS, "How many replicas the state of a transaction has."),
    number(TRANSACTION_MAJORITY, "A majority of the replicas of a transaction's state."),
    number(TRANSACTION_GROUPS, "Over how many Raft groups the transactional ids are spread."),
    number(NODE_ID, "The same as broker.id."),
    fact(RACK, ConfigKind::String, "", "The rack of this broker's node."),
    number(RETENTION_HOURS, "log.retention.ms in whole hours, or -1 for ever."),
    number(REQUEST_BYTES, "The largest request that is read."),
    fact(IDLE_MS, ConfigKind::Long, "", "How long an idle connection stays open, or -1 for ever."),
    flag("auto.leader.rebalance.enable", "true", "Preferred leaders take over by themselves."),
    flag("unclean.leader.election.enable", "false", "A leader always has all committed records."),
    fact("compression.type", ConfigKind::String, "producer", "Batches are kept as they were sent."),
];

const fn fact(
    name: &'static str,
    kind: ConfigKind,
    value: &'static str,
    documentation: &'static str,
) -> Setting {
    Setting {
        kind,
        ..text(name, value, Rule::ReadOnly { why: documentation }).about(documentation)
    }
}

const fn number(name: &'static str, documentation: &'static str) -> Setting {
    fact(name, ConfigKind::Int, "", documentation)
}

const fn flag(name: &'static str, value: &'static str, documentation: &'static str) -> Setting {
    fact(name, ConfigKind::Boolean, value, documentation)
}

/// Whether a broker describes a setting of this name without storing it.
pub(crate) fn is_fact(name: &str) -> bool {
    find(&[FACTS], name).is_ok()
}

impl BrokerFacts {
    /// The settings that no command stores. `retention_ms` is `log.retention.ms`.
    pub(crate) fn describe(&self, retention_ms: i64) -> impl Iterator<Item = DescribedConfig> {
        let has_value = |fact: &&Setting| fact.name != RACK || !self.rack.is_empty();
        FACTS.iter().filter(has_value).map(move |fact| {
            let described = fact.describe(None);
            let value = match fact.name {
                TOPIC_REPLICAS => self.replicas_of_topics.to_string(),
                TOPIC_MAJORITY => (self.replicas_of_topics / 2 + 1).to_string(),
                OFFSETS_REPLICAS | TRANSACTION_REPLICAS => {
                    self.replicas_of_coordinators.to_string()
                }
                TRANSACTION_MAJORITY => (self.replicas_of_coordinators / 2 + 1).to_string(),
                OFFSETS_GROUPS | TRANSACTION_GROUPS => self.coordinators.to_string(),
                NODE_ID => self.broker_id.to_string(),
                RACK => self.rack.clone(),
                RETENTION_HOURS => {
                    retention_ms.div_euclid(3_600_000).min(i32::MAX.into()).to_string()
                }
                REQUEST_BYTES => FRAME_BYTES_MAX.to_string(),
                IDLE_MS => self.connections_max_idle_ms.map_or("-1".into(), |ms| ms.to_string()),
                _ => return described,
            };
            DescribedConfig { value, ..described }
        })
    }
}

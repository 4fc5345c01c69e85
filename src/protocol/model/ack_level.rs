//! The levels of acknowledgement, which are JMQ's quality-of-service levels.

/// When the response to a produce request is sent.
///
/// On a single node, `Replicated` equals `Received`, and `Durable` equals `Flushed`.
#[derive(
    Clone,
    Copy,
    Debug,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Hash,
    strum::EnumString,
    strum::IntoStaticStr,
)]
#[strum(serialize_all = "kebab-case")]
pub enum AckLevel {
    /// No response at all. Kafka `acks=0`.
    OneWay,
    /// The record is in the leader's journal cache. `acks=2`.
    Received,
    /// The record is on the leader's disk. `acks=3`.
    Flushed,
    /// A majority of the replicas have the record in memory. `acks=4`.
    Replicated,
    /// The record is on the disks of a majority, so Raft has committed it. `acks=5`, and also
    /// `acks=1` and `acks=-1` (all) unless the topic says otherwise.
    Durable,
}

impl AckLevel {
    /// The levels with a response, from the weakest to the strongest.
    pub const WITH_RESPONSE: [AckLevel; 4] =
        [AckLevel::Received, AckLevel::Flushed, AckLevel::Replicated, AckLevel::Durable];

    /// The level for a request's `acks`. The topic decides what 1 and -1 mean. `None` if the number
    /// is invalid.
    pub fn from_acks(acks: i16, one_means: AckLevel, all_means: AckLevel) -> Option<AckLevel> {
        match acks {
            -1 => Some(all_means),
            0 => Some(AckLevel::OneWay),
            1 => Some(one_means),
            2 => Some(AckLevel::Received),
            3 => Some(AckLevel::Flushed),
            4 => Some(AckLevel::Replicated),
            5 => Some(AckLevel::Durable),
            _ => None,
        }
    }

    /// The name used in topic settings, metrics and logs.
    pub fn name(self) -> &'static str {
        self.into()
    }
}

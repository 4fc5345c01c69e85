//! The systems that are compared.

use clap::ValueEnum;
use serde::{Deserialize, Serialize};

/// Who is compared.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, ValueEnum, Serialize, Deserialize,
)]
#[serde(rename_all = "kebab-case")]
pub enum System {
    /// Every acknowledged record is on disk
    Hutong,
    /// Hutong with acks=2: acknowledged records are in memory, as those of Kafka and NATS
    HutongMemory,
    /// Hutong with two shards on one CPU; each transaction needs both
    HutongTwoShards,
    /// Kafka as it comes: acknowledged records are in memory
    Kafka,
    /// Kafka with flush.messages=1: it promises what Hutong does
    KafkaFlush,
    /// NATS JetStream as it comes: acknowledged messages are in memory
    Nats,
    /// NATS JetStream with sync_interval: always: it promises what Hutong does
    NatsAlways,
    /// Hutong with a TLS listener
    HutongTls,
    /// Kafka as it comes, with a TLS listener and the same certificate
    KafkaTls,
}

impl System {
    /// The systems that run unless others are named.
    pub const DEFAULT: [System; 6] = [
        System::Hutong,
        System::HutongMemory,
        System::Kafka,
        System::KafkaFlush,
        System::Nats,
        System::NatsAlways,
    ];

    /// Whether it is Hutong, with whatever settings.
    pub fn is_hutong(self) -> bool {
        matches!(
            self,
            System::Hutong | System::HutongMemory | System::HutongTwoShards | System::HutongTls
        )
    }

    /// Whether its clients come by TLS.
    pub fn has_tls(self) -> bool {
        matches!(self, System::HutongTls | System::KafkaTls)
    }

    /// Whether it speaks NATS's protocol instead of Kafka's.
    pub fn is_nats(self) -> bool {
        matches!(self, System::Nats | System::NatsAlways)
    }

    /// Its name on the command line and in files.
    pub fn key(self) -> String {
        self.to_possible_value().expect("none is skipped").get_name().to_owned()
    }

    /// Whether it is Kafka, with whatever settings.
    pub fn is_kafka(self) -> bool {
        !self.is_hutong() && !self.is_nats()
    }

    /// The Hutong that it is compared with.
    pub fn rival(self) -> Option<System> {
        let rival = if self.has_tls() { System::HutongTls } else { System::Hutong };
        (!self.is_hutong()).then_some(rival)
    }

    /// Whether it acknowledges a record that is only in memory.
    pub const fn answers_from_memory(self) -> bool {
        matches!(self, System::HutongMemory | System::Kafka | System::KafkaTls | System::Nats)
    }

    /// The Hutong whose acknowledgement promises the same.
    pub const fn hutong_of_its_promise(self) -> System {
        if self.answers_from_memory() { System::HutongMemory } else { System::Hutong }
    }

    /// Its name for people.
    pub fn title(self) -> &'static str {
        match self {
            System::Hutong => "Hutong",
            System::HutongMemory => "Hutong, acks=2",
            System::HutongTwoShards => "Hutong, two shards",
            System::Kafka => "Kafka",
            System::KafkaFlush => "Kafka, flushing",
            System::Nats => "NATS",
            System::NatsAlways => "NATS, syncing",
            System::HutongTls => "Hutong with TLS",
            System::KafkaTls => "Kafka with TLS",
        }
    }
}

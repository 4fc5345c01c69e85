//! The loads. Each is the same for all systems that can take it.

use serde::{Deserialize, Serialize};

use crate::disk::Kind;
use crate::system::System;

/// The table of the page that shows a load.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Table {
    /// The loads on a cloud volume that last until Hutong settles their records.
    Rented,
    Behind,
    Sustained,
    Latency,
    Requests,
    Transactions,
}

/// The program that makes a load.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Client {
    Java,
    Librdkafka,
    /// `hutong-load`, with this command.
    Own(&'static str),
}

/// The consumer beside a producer of Java or librdkafka.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reader {
    None,
    /// Reads the records as they come.
    Tail,
    /// Reads records that were written before, and are in no page cache.
    Backlog,
    /// As `Tail`. When the rounds begin, a second consumer reads from the start.
    Replay,
}

/// The course of a row. Times are in seconds, and begin when the lead ends.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Course {
    /// The load runs evenly, and is measured in rounds.
    Rounds,
    /// The consumer doesn't poll for a time. The row ends when it is back.
    Pause(Absence),
    /// The last node is stopped for a time. The row ends when it is in sync.
    Restart(Absence),
    /// Each round writes a new topic, and then reads it.
    Newest,
}

/// A consumer or a node is away.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Absence {
    pub seconds: f64,
    /// A system that needs longer than this afterwards is reported as not back.
    pub limit: f64,
}

/// One load.
#[derive(Clone, Copy, Debug)]
pub struct Load {
    pub name: &'static str,
    pub title: &'static str,
    pub table: Table,
    pub client: Client,
    /// Options of `hutong-load`, or settings of the producer.
    pub options: &'static str,
    pub reader: Reader,
    pub course: Course,
    pub disk: Kind,
    /// The bytes of a cloud volume, if the load's rate and length would give it needlessly many.
    /// The volume takes them from the memory that the broker's cache could use.
    pub room: Option<u64>,
    pub nodes: usize,
    /// Whether all nodes run on the broker's CPU. Otherwise several also use the clients' CPU.
    pub has_one_cpu: bool,
    /// Options of `hutong serve`.
    pub serve: &'static str,
    /// A thousandth of the records goes to a compacted topic with this `max.compaction.lag.ms`.
    pub deadline: Option<u64>,
    /// Whether Hutong's records move to a bucket, which is a folder on the machine's own disk.
    pub has_bucket: bool,
    /// Whether the cluster has TLS, logins and ACLs. Only the Java client can log in.
    pub is_secured: bool,
    pub partitions: u32,
    pub record_bytes: u32,
    /// Records in a request of `hutong-load`, or in a transaction.
    pub records: u32,
    /// Records or requests a second. 0 is as fast as it goes.
    pub rate: u32,
    /// Seconds before the first round.
    pub lead: f64,
    /// Seconds of a round.
    pub round: f64,
    /// Whether the load finds Hutong's journal empty. Otherwise large batches fill it first.
    pub begins_empty: bool,
    /// The systems that run it. [`Load::is_for`] adds their variants.
    pub systems: &'static [System],
    /// Whether it runs without being named.
    pub by_default: bool,
}

const ALONE: &[System] = &[System::Hutong];
const TWO: &[System] = &[System::Hutong, System::Kafka];
const THREE: &[System] = &[System::Hutong, System::Kafka, System::KafkaFlush];
const FIVE: &[System] =
    &[System::Hutong, System::Kafka, System::KafkaFlush, System::Nats, System::NatsAlways];

/// For loads that read old records from the disk. Kafka's are dropped from the page cache, so
/// Hutong must not keep them in memory either.
const UNCACHED: &str = "--journal-cache 48MiB";

const JAVA: Load = Load {
    name: "",
    title: "",
    table: Table::Sustained,
    client: Client::Java,
    options: "",
    reader: Reader::None,
    course: Course::Rounds,
    disk: Kind::Own,
    room: None,
    nodes: 1,
    has_one_cpu: false,
    serve: "",
    deadline: None,
    has_bucket: false,
    is_secured: false,
    partitions: 24,
    record_bytes: 1024,
    records: 1,
    rate: 0,
    lead: 2.0,
    round: 2.0,
    begins_empty: false,
    systems: THREE,
    by_default: true,
};

const FULL: Load = Load {
    name: "full",
    title: "as fast as it goes, cloud volume with ext4",
    options: "batch.size=131072 linger.ms=5",
    disk: Kind::RentedExt4,
    lead: 16.0,
    round: 8.0,
    begins_empty: true,
    ..JAVA
};

const STEADY: Load = Load {
    name: "steady",
    title: "70,000 records/s, cloud volume with ext4",
    rate: 70_000,
    lead: 24.0,
    round: 6.0,
    ..FULL
};

const DEFAULTS: Load = Load {
    name: "defaults",
    title: "50,000 records/s, default batches, 100 partitions",
    reader: Reader::Tail,
    partitions: 100,
    rate: 50_000,
    lead: 30.0,
    round: 5.0,
    begins_empty: true,
    ..JAVA
};

/// Each load of this table lasts until Hutong settles its records.
const RENTED: Load = Load {
    name: "rented",
    title: "30,000 records/s, from second 70",
    table: Table::Rented,
    options: "load.keys=100000 load.ramp.ms=20000",
    reader: Reader::Tail,
    disk: Kind::RentedXfs,
    partitions: 48,
    rate: 30_000,
    lead: 70.0,
    round: 10.0,
    begins_empty: true,
    systems: TWO,
    ..JAVA
};

const REPLAY: Load = Load {
    name: "replay",
    title: "70,000 records/s, and a replay from second 70",
    reader: Reader::Replay,
    serve: UNCACHED,
    rate: 70_000,
    ..RENTED
};

const KEEPING_UP: Load = Load {
    name: "keeping-up",
    title: "70,000 records/s, from second 70",
    systems: ALONE,
    rate: 70_000,
    ..RENTED
};

const DEADLINE: Load = Load {
    name: "deadline",
    title: "70,000 records/s, a thousandth with a deadline of a week, from second 70",
    serve: "--journal-bytes 128MiB",
    deadline: Some(7 * 24 * 3_600_000),
    systems: ALONE,
    rate: 70_000,
    ..RENTED
};

/// One shard stands for the 16 of a node among three.
const JOURNALS: Load = Load {
    name: "journals",
    title: "10,000 records/s from 4 producers, 48 journals, from second 70",
    options: "load.keys=100000 load.ramp.ms=20000 load.producers=4",
    serve: "--groups 48 --segment-bytes 32MiB --journal-bytes 96MiB",
    rate: 10_000,
    ..RENTED
};

const BUCKET: Load = Load {
    name: "bucket",
    title: "45,000 records/s with a bucket, from second 70",
    has_bucket: true,
    rate: 45_000,
    // Uploads come a segment at a time.
    round: 30.0,
    systems: ALONE,
    by_default: false,
    ..RENTED
};

const PAUSE: Load = Load {
    name: "pause",
    title: "70,000 records/s, and the consumer pauses for 10 s",
    table: Table::Behind,
    course: Course::Pause(Absence { seconds: 10.0, limit: 50.0 }),
    room: Some(10_000_000_000),
    rate: 70_000,
    lead: 50.0,
    ..RENTED
};

/// The batches are large, so that the padding of small writes doesn't use up the slow disks.
const RESTART: Load = Load {
    name: "restart",
    title: "three nodes at two thirds of their disks' rate, and one stops for 30 s",
    options: "load.keys=100000 load.ramp.ms=20000 linger.ms=60 batch.size=131072",
    course: Course::Restart(Absence { seconds: 30.0, limit: 180.0 }),
    disk: Kind::SlowXfs,
    room: Some(4_300_000_000),
    nodes: 3,
    serve: "--segment-bytes 32MiB",
    partitions: 12,
    rate: 10_000,
    lead: 30.0,
    ..PAUSE
};

const THREE_NODES: Load = Load {
    name: "three",
    title: "10,000 records/s, three nodes",
    reader: Reader::Tail,
    nodes: 3,
    rate: 10_000,
    lead: 12.0,
    round: 4.0,
    ..JAVA
};

const LIBRDKAFKA: Load = Load {
    table: Table::Latency,
    client: Client::Librdkafka,
    options: "enable.idempotence=true linger.ms=0",
    reader: Reader::Tail,
    lead: 2.5,
    round: 2.5,
    ..JAVA
};

const REQUESTS: Load = Load {
    table: Table::Requests,
    client: Client::Own("produce"),
    partitions: 1,
    record_bytes: 100,
    round: 1.5,
    lead: 1.5,
    ..JAVA
};

const SINGLE: Load = Load {
    name: "single",
    title: "8 connections with 512 in flight each",
    options: "--connections 8 --in-flight 512",
    systems: FIVE,
    ..REQUESTS
};

const LASTING: Load = Load {
    name: "lasting",
    title: "as `single`, seconds 41 to 48",
    lead: 40.0,
    round: 8.0 / 3.0,
    begins_empty: true,
    systems: ALONE,
    ..SINGLE
};

const NARROW: Load = Load {
    name: "narrow",
    title: "50,000 requests/s, 100 partitions",
    options: "--connections 8",
    partitions: 100,
    rate: 50_000,
    lead: 10.0,
    round: 10.0,
    systems: ALONE,
    ..REQUESTS
};

const TAIL: Load = Load {
    name: "tail",
    title: "2,000 requests/s, 4 consumers",
    client: Client::Own("e2e"),
    options: "--connections 4 --consumers 4",
    partitions: 4,
    rate: 2000,
    ..REQUESTS
};

const BATCHES: Load = Load {
    name: "batches",
    title: "batches of 64 KiB",
    options: "--connections 4 --in-flight 16",
    record_bytes: 1024,
    records: 64,
    ..SINGLE
};

const MORE: Load = Load { systems: THREE, by_default: false, lead: 4.5, ..SINGLE };

/// Each topic has twice the partitions that a transaction needs, or more, so that a producer can
/// avoid the shard of its coordinator.
const TXN_ONE: Load = Load {
    name: "txn-one",
    title: "one producer, one record",
    table: Table::Transactions,
    client: Client::Own("transactions"),
    options: "--transaction-version 2",
    partitions: 2,
    by_default: false,
    ..REQUESTS
};

const TXN_MANY: Load = Load {
    name: "txn-many",
    title: "128 producers",
    options: "--producers 128",
    partitions: 16,
    ..TXN_ONE
};

/// In the order in which they run on a broker. The disks whose loads have aims come first.
pub const ALL: &[Load] = &[
    FULL,
    STEADY,
    Load {
        name: "backlog",
        title: "30,000 records/s while a backlog is read, cloud volume with ext4",
        table: Table::Sustained,
        options: "enable.idempotence=true",
        reader: Reader::Backlog,
        serve: UNCACHED,
        disk: Kind::RentedExt4,
        rate: 30_000,
        lead: 3.0,
        round: 3.0,
        ..LIBRDKAFKA
    },
    DEFAULTS,
    Load {
        name: "opening",
        title: "as `single`, the first 20 seconds",
        lead: 0.0,
        round: 20.0 / 3.0,
        ..LASTING
    },
    LASTING,
    Load { name: "rate-1000", title: "1,000 records/s", rate: 1000, ..LIBRDKAFKA },
    Load { name: "rate-10000", title: "10,000 records/s", rate: 10_000, ..LIBRDKAFKA },
    Load { name: "rate-30000", title: "30,000 records/s", rate: 30_000, ..LIBRDKAFKA },
    Load { name: "rate-100000", title: "100,000 records/s", rate: 100_000, ..LIBRDKAFKA },
    SINGLE,
    Load {
        name: "one",
        title: "one request at a time",
        options: "--in-flight 1",
        systems: &System::DEFAULT,
        ..SINGLE
    },
    Load {
        name: "sparse",
        title: "2,000 requests/s on 64 connections",
        options: "--connections 64",
        rate: 2000,
        systems: &System::DEFAULT,
        ..SINGLE
    },
    NARROW,
    Load { name: "wide", title: "the same with 10,000 partitions", partitions: 10_000, ..NARROW },
    BATCHES,
    Load {
        name: "fan-out",
        title: "32,000 records/s, and 16 consumers that each read them all",
        table: Table::Sustained,
        client: Client::Own("mixed"),
        options: "subscriptions_per_topic=16",
        rate: 500,
        lead: 6.0,
        round: 3.0,
        systems: TWO,
        ..BATCHES
    },
    Load {
        name: "newest",
        title: "reading the newest 1.6 GB, on the machine's own disk",
        table: Table::Behind,
        options: "",
        course: Course::Newest,
        partitions: 8,
        rate: 3000,
        round: 8.0,
        systems: TWO,
        ..BATCHES
    },
    Load {
        name: "idle",
        title: "180 records/s of 100 bytes, 2,000 partitions",
        reader: Reader::Tail,
        partitions: 2000,
        record_bytes: 100,
        rate: 180,
        lead: 10.0,
        round: 5.0,
        systems: TWO,
        ..JAVA
    },
    Load { by_default: false, ..TAIL },
    Load {
        name: "keyed",
        title: "100 producers, 10 keyed records a request, 100 partitions",
        options: "--connections 100 --in-flight 16 --keys 10000",
        partitions: 100,
        records: 10,
        ..MORE
    },
    Load { name: "partitions-100", title: "as `single`, 100 partitions", partitions: 100, ..MORE },
    Load {
        name: "partitions-1000",
        title: "as `single`, 1,000 partitions",
        partitions: 1000,
        ..MORE
    },
    Load {
        name: "tail-batches",
        title: "batches of 64 KiB, 2 consumers",
        client: Client::Own("e2e"),
        options: "--connections 2 --consumers 2 --in-flight 16",
        partitions: 2,
        systems: THREE,
        by_default: false,
        ..BATCHES
    },
    Load {
        name: "full-xfs",
        title: "as fast as it goes, cloud volume with XFS",
        disk: Kind::RentedXfs,
        systems: TWO,
        lead: 15.0,
        round: 5.0,
        ..FULL
    },
    Load {
        name: "steady-xfs",
        title: "70,000 records/s, cloud volume with XFS",
        disk: Kind::RentedXfs,
        systems: TWO,
        lead: 25.0,
        round: 5.0,
        ..STEADY
    },
    RENTED,
    KEEPING_UP,
    Load {
        name: "small-cache",
        title: "the same with a journal cache of 48 MiB",
        serve: UNCACHED,
        ..KEEPING_UP
    },
    REPLAY,
    DEADLINE,
    Load { name: "deadline-30s", title: "the same with 30 s", deadline: Some(30_000), ..DEADLINE },
    JOURNALS,
    PAUSE,
    Load {
        name: "pause-40s",
        title: "the same with a pause of 40 s",
        course: Course::Pause(Absence { seconds: 40.0, limit: 60.0 }),
        room: Some(12_500_000_000),
        ..PAUSE
    },
    BUCKET,
    Load {
        name: "bucket-90",
        title: "the same with 90,000 records/s",
        // Records leave the disk. This has room for those that half of the rate would leave behind.
        room: Some(10_000_000_000),
        rate: 90_000,
        ..BUCKET
    },
    Load {
        name: "replay-ext4",
        title: "as `replay`",
        disk: Kind::RentedExt4,
        systems: ALONE,
        ..REPLAY
    },
    Load { name: "deadline-ext4", title: "as `deadline`", disk: Kind::RentedExt4, ..DEADLINE },
    Load {
        name: "journals-ext4",
        title: "as `journals`",
        disk: Kind::RentedExt4,
        systems: ALONE,
        ..JOURNALS
    },
    THREE_NODES,
    Load {
        name: "three-acks-1",
        title: "the same with `acks=1`",
        options: "acks=1",
        systems: TWO,
        ..THREE_NODES
    },
    Load {
        name: "three-secured",
        title: "as `three`, with TLS, logins, ACLs and lz4",
        options: "compression.type=lz4",
        is_secured: true,
        systems: TWO,
        ..THREE_NODES
    },
    Load {
        name: "three-single",
        title: "as `single`, three nodes on one CPU",
        nodes: 3,
        has_one_cpu: true,
        lead: 6.0,
        round: 3.0,
        systems: ALONE,
        ..SINGLE
    },
    Load {
        name: "three-rented",
        title: "20,000 records/s, three nodes on one CPU, from second 40",
        room: RESTART.room,
        nodes: 3,
        has_one_cpu: true,
        serve: "--journal-bytes 512MiB",
        rate: 20_000,
        lead: 40.0,
        systems: ALONE,
        ..RENTED
    },
    RESTART,
    TXN_ONE,
    Load {
        name: "txn-eager",
        title: "the same in version 1, with retries after 1 ms",
        options: "--transaction-version 1 --retry-backoff 1ms",
        ..TXN_ONE
    },
    Load {
        name: "txn-wide",
        title: "one producer, 100 partitions",
        options: "",
        partitions: 200,
        records: 100,
        ..TXN_ONE
    },
    TXN_MANY,
    Load {
        name: "txn-shared",
        title: "512 producers on 16 connections",
        options: "--producers 512 --connections 16",
        ..TXN_MANY
    },
];

/// The load with this name. Saved results may have loads that are gone.
pub fn named(name: &str) -> Option<&'static Load> {
    ALL.iter().find(|load| load.name == name)
}

/// The seconds of a load.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Times {
    /// The length of an interval in milliseconds. Each round is one interval.
    pub interval_ms: u64,
    /// Intervals before the first round.
    pub lead: usize,
    pub rounds: usize,
    /// Below 1 if the rounds are shorter than the load's own. All preparations shrink with it.
    pub scale: f64,
}

impl Times {
    pub fn interval(&self) -> f64 {
        self.interval_ms as f64 / 1000.0
    }

    pub fn intervals(&self) -> usize {
        self.lead + self.rounds
    }
}

impl Load {
    /// Whether this system can take the load.
    pub fn is_for(&self, system: System) -> bool {
        match system {
            System::HutongTwoShards => self.nodes == 1,
            System::HutongTls | System::KafkaTls => {
                self.table == Table::Requests && self.systems.contains(&System::Kafka)
            }
            _ => self.systems.contains(&system),
        }
    }

    /// Whether it shows Hutong's acknowledgement levels, and the disk alone beside them.
    pub fn has_levels(&self) -> bool {
        self.systems.contains(&System::HutongMemory)
    }

    /// Its times, with rounds of `seconds` if these are given.
    pub fn times(&self, seconds: Option<f64>, rounds: usize) -> Times {
        let round = seconds.unwrap_or(self.round);
        let scale = (round / self.round).min(1.0);
        let lead = (self.lead * scale / round - 1e-6).ceil() as usize;
        Times { interval_ms: (round * 1000.0).round() as u64, lead, rounds, scale }
    }

    /// The loads that warm up a Kafka for this one, each with its share of the time. librdkafka
    /// speaks other versions of the protocol, so it gets time of its own if it is used.
    pub fn warm_up(&self, system: System, with_librdkafka: bool) -> Vec<(f64, Load)> {
        match self.table {
            Table::Transactions => vec![(0.7, TXN_MANY), (0.3, TXN_ONE)],
            _ if self.nodes > 1 => vec![(1.0, THREE_NODES)],
            _ if system.has_tls() => vec![(0.6, SINGLE), (0.2, TAIL), (0.2, BATCHES)],
            _ if with_librdkafka => {
                let small = Load { name: "librdkafka", rate: 5000, ..LIBRDKAFKA };
                vec![(0.4, SINGLE), (0.3, small), (0.4, DEFAULTS)]
            }
            _ => vec![(0.4, SINGLE), (0.1, TAIL), (0.5, DEFAULTS)],
        }
    }
}

/// Batches as fast as they go, which fill a journal or make a backlog.
pub const FILL: Load = Load { records: 128, partitions: JAVA.partitions, ..BATCHES };

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lead_is_whole_rounds_and_shrinks_with_them_but_never_grows() {
        let lead = |seconds| FULL.times(seconds, 3).lead;
        assert_eq!([None, Some(1.0), Some(10.0), Some(60.0)].map(lead), [2, 2, 2, 1]);
        let lasting = ALL.iter().find(|load| load.name == "lasting").unwrap().times(None, 3);
        assert_eq!((lasting.lead, lasting.intervals(), lasting.interval_ms), (15, 18, 2667));
    }
}

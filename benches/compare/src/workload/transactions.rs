//! The workloads of `--transactions`. Each topic has twice the partitions that a transaction needs,
//! or more, so that a producer can avoid the shard of its coordinator.

use super::{PLAIN, Workload};

const TRANSACTIONAL: Workload = Workload { tag: "txn", warmup_seconds: 0.3, ..PLAIN };

/// One producer, and one record in each transaction.
pub const ONE: Workload = Workload {
    name: "txn-one",
    title: "One producer, one record",
    what: "Version 2 of the protocol, which Java's client uses from 4.0 on.",
    load: &["transactions", "--partitions=2", "--transaction-version=2"],
    ..TRANSACTIONAL
};

/// The same, with a client that spares Kafka most of its pauses.
pub const EAGER: Workload = Workload {
    name: "txn-eager",
    title: "One producer, version 1, quick retries",
    what: "In version 1 it is the client that pauses while its last transaction is still ending. \
           Here it tries again after 1 ms instead of 20 ms.",
    load: &["transactions", "--partitions=2", "--transaction-version=1", "--retry-backoff=1ms"],
    ..TRANSACTIONAL
};

/// One producer, and many partitions in each transaction.
pub const WIDE: Workload = Workload {
    name: "txn-wide",
    title: "One producer, 100 partitions",
    what: "One record for each of 100 partitions, all in one request.",
    load: &["transactions", "--partitions=200", "--transaction-partitions=100"],
    ..TRANSACTIONAL
};

/// Many producers with a connection each.
pub const MANY: Workload = Workload {
    name: "txn-many",
    title: "128 producers",
    what: "Each has a connection of its own, as in Kafka's clients.",
    load: &["transactions", "--partitions=16", "--producers=128"],
    ..TRANSACTIONAL
};

/// Many producers on few connections.
pub const SHARED: Workload = Workload {
    name: "txn-shared",
    title: "512 producers on 16 connections",
    what: "Fewer system calls carry the same requests. Kafka takes one request of a connection at \
           a time, so sharing holds it back: its figure to compare is that of `txn-many`.",
    load: &["transactions", "--partitions=16", "--producers=512", "--connections=16"],
    ..TRANSACTIONAL
};

/// In the order in which they run.
pub const ALL: &[Workload] = &[ONE, EAGER, WIDE, MANY, SHARED];

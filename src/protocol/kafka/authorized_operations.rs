//! The operations that a client may perform on a topic, a group or the cluster, for clients that
//! ask for them.
//!
//! Kafka answers with one bit for each operation: bit n for the operation with code n. Without an
//! authorizer, all operations are allowed that exist for this kind of resource.

const READ: i32 = 1 << 3;
const WRITE: i32 = 1 << 4;
const CREATE: i32 = 1 << 5;
const DELETE: i32 = 1 << 6;
const ALTER: i32 = 1 << 7;
const DESCRIBE: i32 = 1 << 8;
const CLUSTER_ACTION: i32 = 1 << 9;
const DESCRIBE_CONFIGS: i32 = 1 << 10;
const ALTER_CONFIGS: i32 = 1 << 11;
const IDEMPOTENT_WRITE: i32 = 1 << 12;

/// The operations on a topic.
pub const TOPIC_OPERATIONS: i32 =
    READ | WRITE | CREATE | DESCRIBE | DELETE | ALTER | DESCRIBE_CONFIGS | ALTER_CONFIGS;
/// The operations on a consumer group.
pub const GROUP_OPERATIONS: i32 = READ | DESCRIBE | DELETE | DESCRIBE_CONFIGS | ALTER_CONFIGS;
/// The operations on the cluster.
pub const CLUSTER_OPERATIONS: i32 = CREATE
    | CLUSTER_ACTION
    | DESCRIBE_CONFIGS
    | ALTER_CONFIGS
    | IDEMPOTENT_WRITE
    | ALTER
    | DESCRIBE;

/// The answer to clients that don't ask.
const NOT_TOLD: i32 = i32::MIN;

/// The operations, if the client has asked for them.
pub fn told_if(asked: bool, operations: i32) -> i32 {
    if asked { operations } else { NOT_TOLD }
}

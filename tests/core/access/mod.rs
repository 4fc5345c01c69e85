//! Tests logins, ACLs and quotas of the core, by its inputs and outputs and in simulated time.
//!
//! The expected answers are those of Apache Kafka, unless a test says otherwise.

mod acls;
mod audit;
mod clients;
mod every_api;
mod fetch_sessions;
mod gate;
mod groups;
mod hidden_topics;
mod logins;
mod quotas;
mod restarts;
mod sessions;
mod topics;
mod transactions;
mod users;

/// Kafka's error codes. They are repeated here, so that a wrong number in the broker shows.
mod code {
    pub const UNKNOWN_MEMBER: i16 = 25;
    pub const TOPIC_DENIED: i16 = 29;
    pub const GROUP_DENIED: i16 = 30;
    pub const CLUSTER_DENIED: i16 = 31;
    pub const UNSUPPORTED_MECHANISM: i16 = 33;
    pub const ILLEGAL_SASL_STATE: i16 = 34;
    pub const UNSUPPORTED_VERSION: i16 = 35;
    pub const INVALID_REQUEST: i16 = 42;
    pub const TRANSACTION_DENIED: i16 = 53;
    pub const SECURITY_DISABLED: i16 = 54;
    pub const LOGIN_FAILED: i16 = 58;
    pub const QUOTA_EXCEEDED: i16 = 89;
    pub const NOT_FOUND: i16 = 91;
    pub const DUPLICATE: i16 = 92;
    pub const UNACCEPTABLE_CREDENTIAL: i16 = 93;
    pub const UNKNOWN_TOPIC_ID: i16 = 100;
    /// The errors of a response that has none.
    pub const FINE: [i16; 0] = [];
}

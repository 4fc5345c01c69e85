//! A client's identity and rights, as pure functions: SASL exchanges, principals and ACLs.
//!
//! Nothing here knows a connection. Whatever bytes a client sends, the result is an answer or a
//! refusal. All cryptography is that of `aws-lc-rs`.

pub mod acl;
pub mod acl_set;
pub mod audit;
pub mod check;
pub mod mapping;
pub mod names;
pub mod oauthbearer;
pub mod plain;
pub mod scram;
pub mod secret;
pub mod subject;
pub mod token;

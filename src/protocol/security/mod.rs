//! A client's identity and rights, as pure functions: SASL exchanges, principals and ACLs.
//!
//! Nothing here knows a connection. Whatever bytes a client sends, the result is an answer or a
//! refusal. All cryptography is that of `aws-lc-rs`.
//!
//! - `names`: Kafka's names for protocols, mechanisms and principals
//! - `secret`: the type of passwords, tokens and keys
//! - `scram`, `plain`, `oauthbearer`: the messages of each SASL mechanism
//! - `check`, `token`: the slow checks of passwords and of signed tokens
//! - `subject`, `mapping`: a certificate's subject as Java prints it, and the rules that make a
//!   user of it
//! - `acl`, `acl_set`: ACLs with their rules, and the index that decides with them
//! - `audit`: the events of the audit log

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

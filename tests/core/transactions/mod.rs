//! Tests of transactions, through the inputs and outputs of shards.
//!
//! The *coordinator* of a transactional id is the group that decides its transactions. A *member*
//! is a group with records or offsets of a transaction. A test named `trap_…` shows that a mistake
//! which brokers are known to make isn't made here.

mod bad_input;
mod deaths;
mod epochs;
mod late;
mod model;
mod offsets;
mod operators;
mod outcomes;
mod placement;
mod reading;
mod restores;
mod sequences;
mod settings;
mod settled;
mod stops;
mod storage;
mod tables;
mod time_outs;

//! Words shared by all: identities, positions, acknowledgement levels and times; and how fields are
//! written as bytes and read back.
//!
//! Plain values without behaviour of their own. Depends on nothing.

pub mod codec;
pub mod failure;
pub mod fields;
pub mod ids;
pub mod position;
pub mod qos;
pub mod release;
pub mod time;

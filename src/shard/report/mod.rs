//! What a shard tells about itself.

pub mod lag;
pub mod numbers;
pub mod pulse;
pub mod readiness;
pub mod topics;

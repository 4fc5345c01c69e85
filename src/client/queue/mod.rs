//! Questions about share groups, and a consumer of one.
//!
//! - `describe`: a group's members, and how far it has come in each partition
//! - `holding`: the queues for which retention waits
//! - `jobs`, `job_words`: the unfinished jobs, and what happens to each
//! - `letters`, `resend/`: the dead letters that weren't sent back, and sending them back
//! - `bookmark`: remembers which letters were sent back
//! - `leaders`: asks the leader of a partition for jobs and records
//! - `member`: joins a group, sends heartbeats and leaves
//! - `session`: acquires and acknowledges records at one broker

mod bookmark;
pub mod describe;
pub mod holding;
pub mod job_words;
pub mod jobs;
mod leaders;
pub mod letters;
pub mod member;
pub mod resend;
pub mod session;

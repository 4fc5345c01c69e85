//! Plans the background jobs on a group's dense files, and processes their results.
//!
//! Six types each look after one kind of work. They keep their own state, and only *propose* jobs.
//! The scheduler decides which of them is asked, starts the jobs, and hands each report to the type
//! that proposed the job.
//!
//! - `scheduler/`: chooses among the proposals, and processes the reports of jobs
//! - `keeping/`: moves records out of the journal, by keeping their segment or by copying them
//! - `merging`: merges small files, and rewrites those with deleted records
//! - `compaction/`: compacts partitions, and drops their tombstones
//! - `erasing`: erases the values that compaction has removed from the disk
//! - `repair/`: finds damaged blocks, and fetches missing records from other members
//! - `tiering/`: uploads records to the bucket, and then removes them from the disk
//!
//! They share these files:
//!
//! - `context`: the group, and the parts of the shard that the work needs
//! - `job_slots`: proposals, and the job slots in which jobs run
//! - `lending`: lets a job read from the journal cache
//! - `pauses`: how long work waits after a failure
//! - `ages`: how old the records are that wait for `max.compaction.lag.ms`
//! - `journal_claims`: ends a partition's need for the journal once its records are in blocks
//! - `rewrites`: builds the jobs that merge or compact blocks
//!
//! Each node decides alone what it settles, merges and compacts. Members only ask each other for
//! missing records, and whether tombstones may be dropped. None of this state has to survive a
//! restart.

mod ages;
mod compaction;
mod context;
mod erasing;
mod job_slots;
mod journal_claims;
mod keeping;
mod lending;
mod merging;
mod pauses;
mod repair;
mod rewrites;
mod scheduler;
mod tiering;

pub(crate) use context::{Allowed, Context};
pub(crate) use repair::damage::{on_rotten, on_unreadable};
pub(crate) use scheduler::Scheduler;

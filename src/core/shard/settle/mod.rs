//! Plans the jobs on a group's dense files, and takes in their results.
//!
//! Six types each look after one kind of work. They keep their own state, and only *propose* jobs.
//! The scheduler decides which of them is asked, starts the jobs, and hands each report to the type
//! that proposed the job.
//!
//! - `scheduler/`: chooses among the proposals, and takes in the reports of jobs
//! - `keeping/`: moves records out of the journal, by keeping their segment or by copying them
//! - `merging`: merges small files, and rewrites those with deleted records
//! - `compaction/`: compacts partitions, and drops their tombstones
//! - `erasing`: takes the values that compaction has removed off the disk
//! - `repair/`: finds damaged blocks, and fetches missing records from other members
//! - `tiering/`: moves records to the bucket, and frees the disk of them
//!
//! They share these files:
//!
//! - `context`: the group, and the parts of the shard that the work needs
//! - `lanes`: proposals, and the jobs that are running
//! - `lending`: lets a job read from the journal cache
//! - `pauses`: how long work waits after a failure
//! - `ages`: how old the records are that wait for `max.compaction.lag.ms`
//! - `journal_claims`: lets a partition go of the journal once blocks have its records
//! - `rewrites`: builds the jobs that merge or compact blocks
//!
//! Each node decides alone what it settles, merges and compacts. Members only ask each other for
//! missing records, and whether tombstones may go. None of this state has to survive a restart.

mod ages;
mod compaction;
mod context;
mod erasing;
mod journal_claims;
mod keeping;
mod lanes;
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

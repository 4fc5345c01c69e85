//! The ids by which disk reads, repairs and long polls name the jobs that wait for them.

/// A job's index in its shard's table of reads in progress. It may be reused once the job is
/// answered.
pub(crate) type JobId = usize;

/// One partition of a job.
#[derive(Clone, Copy, Debug)]
pub struct PartId {
    pub job: JobId,
    /// The partition's index among those of the job.
    pub part: usize,
}

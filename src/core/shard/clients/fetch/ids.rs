//! The ids by which disk reads, repairs and long polls name the jobs that wait for them.

/// A job's place among those of its shard. A later job may get it once the job is answered.
pub(crate) type JobId = usize;

/// One partition of a job.
#[derive(Clone, Copy, Debug)]
pub struct PartId {
    pub job: JobId,
    /// The index among the job's parts.
    pub part: usize,
}

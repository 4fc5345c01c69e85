//! The kinds of work that share a node's disk.

/// The work that a read or a write is for. The runtime serves the earlier kinds first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DiskUser {
    /// The writes that acknowledgements wait for.
    Journals,
    /// Repairs of damaged entries, and reads for urgent followers: those that the group needs for a
    /// majority, and those that have kept falling behind for a long time.
    Repairs,
    /// Other replicas that catch up.
    Replicas,
    /// Clients that read records which are no longer in memory.
    Readers,
    /// Jobs that a deadline, a full disk or a long journal has made urgent.
    Urgent,
    /// Reads of the records that go to the bucket.
    Bucket,
    Backups,
    /// Settling, compaction, and the filling of new segments with zeros.
    Copies,
    Scrub,
}

impl DiskUser {
    /// All users in their order, with their names in metrics.
    pub const ALL: [(DiskUser, &str); 9] = [
        (DiskUser::Journals, "journals"),
        (DiskUser::Repairs, "repairs"),
        (DiskUser::Replicas, "replicas"),
        (DiskUser::Readers, "readers"),
        (DiskUser::Urgent, "urgent"),
        (DiskUser::Bucket, "bucket"),
        (DiskUser::Backups, "backups"),
        (DiskUser::Copies, "copies"),
        (DiskUser::Scrub, "scrub"),
    ];
}

//! The tag by which a file says which cluster has written it.

use crate::journal::format::checksum;
use crate::journal::legacy;
use hutong_protocol::model::release::FeatureLevel;

/// The checksum of a cluster's id. It stays the same when the cluster is restored from a backup.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ClusterTag(pub u32);

impl ClusterTag {
    /// The tag of a file that names no cluster.
    pub const NONE: ClusterTag = ClusterTag(0);

    /// The tag of the cluster with this id.
    pub fn of(cluster_id: &str) -> ClusterTag {
        ClusterTag(checksum(cluster_id.as_bytes()).max(1))
    }

    /// The tag for new files of a data directory that is marked for this level.
    pub fn to_write(cluster_id: &str, marked: FeatureLevel) -> ClusterTag {
        match legacy::names_file_owners(marked) {
            true => ClusterTag::of(cluster_id),
            false => ClusterTag::NONE,
        }
    }
}

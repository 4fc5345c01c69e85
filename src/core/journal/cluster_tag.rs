//! The tag by which a file says which cluster has written it.

use crate::journal::format::checksum;
use hutong_protocol::model::release::FeatureLevel;

/// The checksum of a cluster's id, which a restore keeps.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ClusterTag(pub u32);

impl ClusterTag {
    /// The first level at which files name their cluster, and a checkpoint its group.
    pub const LEVEL: FeatureLevel = FeatureLevel(6);
    /// The tag of a file that names no cluster.
    pub const NONE: ClusterTag = ClusterTag(0);

    /// The tag of the cluster with this id.
    pub fn of(cluster_id: &str) -> ClusterTag {
        ClusterTag(checksum(cluster_id.as_bytes()).max(1))
    }
}

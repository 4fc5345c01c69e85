//! The files that a node writes until its cluster has risen to [`FeatureLevel::FLOOR`].

use hutong_protocol::model::release::FeatureLevel;

/// Whether files name their cluster, and a checkpoint its group, at this level.
pub(crate) fn names_file_owners(level: FeatureLevel) -> bool {
    level >= FeatureLevel(6)
}

//! The facts that nodes must know about each other's programs: their release, the protocol versions
//! that they speak, and the feature level of their cluster.
//!
//! Nodes are upgraded one after the other. So nodes of neighbouring releases work together, and a
//! node can return to the previous release. That only works if no node writes or sends anything
//! that the other release can't read. So every new feature waits for the cluster's
//! [`FeatureLevel`]. The level rises when an operator asks for it and every node supports it. It
//! never falls.

use std::fmt;

use super::ids::display_as_number;

/// This program's version. A node adds the commit that it was built from, if that is known.
pub const NAME: &str = env!("CARGO_PKG_VERSION");

/// The newest version of the peer protocol that this program speaks.
pub const PEER_PROTOCOL: u16 = 12;

/// The oldest version of the peer protocol that this program speaks: that of the previous release.
pub const PEER_PROTOCOL_OLDEST: u16 = 12;

/// Decides what the nodes of a cluster may write and send.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct FeatureLevel(pub u16);

impl FeatureLevel {
    /// The level of clusters whose nodes don't know levels.
    pub const FIRST: FeatureLevel = FeatureLevel(1);

    /// The first level at which the members of a group store how far all of them had come.
    pub const HELD_BY_ALL: FeatureLevel = FeatureLevel(7);
    /// The first level at which a promotion raises a topic's leader epochs.
    pub const PROMOTED_EPOCHS: FeatureLevel = FeatureLevel(7);
    /// The first level at which a share group is deleted with the last of its topics.
    pub const SHARE_GROUPS_END: FeatureLevel = FeatureLevel(7);

    /// The lowest level at which a node serves clients: the newest one of the previous release. A
    /// cluster that is below it rises by itself.
    pub const FLOOR: FeatureLevel = FeatureLevel(6);

    /// The newest level that this program supports.
    pub const NEWEST: FeatureLevel = FeatureLevel(7);

    /// Checks that this program can work with a cluster of the previous release at this level.
    ///
    /// # Errors
    /// A sentence with the cure, if the level is below [`FeatureLevel::FLOOR`].
    pub fn check_floor(self) -> Result<(), String> {
        let floor = FeatureLevel::FLOOR;
        if self >= floor {
            return Ok(());
        }
        Err(format!(
            "the cluster is at level {self}, and this release needs level {floor}: run 'hutong \
             cluster upgrade' first, or use release {}",
            floor.release()
        ))
    }

    /// The first release that supports the level.
    pub fn release(self) -> &'static str {
        match self.0 {
            0 | 1 => "0.1.0",
            2 => "0.2.0",
            3 => "0.3.0",
            4 => "0.4.0",
            5 => "0.5.0",
            6 => "0.6.0",
            7 => "0.7.0",
            _ => "a later one than this",
        }
    }
}

display_as_number!(FeatureLevel);

/// A program's description of itself for other nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Release {
    /// The release's name, for users.
    pub name: String,
    /// The newest version of the peer protocol that the program speaks.
    pub protocol: u16,
    /// The newest feature level that the program supports.
    pub level: FeatureLevel,
}

impl Release {
    /// This program.
    pub fn this() -> Release {
        Release { name: NAME.to_owned(), protocol: PEER_PROTOCOL, level: FeatureLevel::NEWEST }
    }
}

impl fmt::Display for Release {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "release {}", self.name)
    }
}

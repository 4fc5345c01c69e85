//! The codes with which a node refuses a hello or an admin call.
//!
//! A refusal has a code for programs, and a reason for people. Programs only compare the code, so
//! the reason may be reworded at any time.

/// The cause of a refusal. A cause only gets a code if some program decides by it.
///
/// The numbers are sent in the peer protocol. They never change, and none is used again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::FromRepr)]
#[repr(u8)]
pub enum RefusalCode {
    /// Any other cause, including those that only a later release knows. The receiver shows the
    /// reason, and draws no conclusion from it.
    Other = 0,
    /// The cluster knows the refused node with another data directory.
    OtherDirectory = 1,
    /// The refused node was started as a founder of a cluster that exists without it.
    FoundsAgain = 2,
    /// The node knows no leader of group 0, so it has changed nothing.
    NoMajority = 3,
    /// Group 0 has no leader, or has lost it during the change. The change may have been made.
    NoController = 4,
    /// Another change of the layout came first, so this one had no effect.
    LayoutChanged = 5,
    /// The node is being removed and has left group 0. Another node must be asked.
    HasLeft = 6,
    /// The removal that was asked for has already begun.
    BeingRemoved = 7,
    /// A group may still have the node that should be forgotten.
    StillNeeded = 8,
    /// A balance needs a node's number of shards, which isn't in the layout yet.
    ShardsUnknown = 9,
    /// The feature level can't rise, since a node can't be reached.
    NodeUnreachable = 10,
}

impl RefusalCode {
    /// The code with this number, or `Other` if this release doesn't know the number.
    pub fn from_number(number: u8) -> RefusalCode {
        RefusalCode::from_repr(number).unwrap_or(RefusalCode::Other)
    }

    /// The refusal of an admin call with this code and this reason.
    pub fn because(self, why: impl Into<String>) -> AdminRefusal {
        AdminRefusal { code: self, why: why.into() }
    }
}

/// Why an admin call, such as a change of the cluster's layout, is refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{why}")]
pub struct AdminRefusal {
    pub code: RefusalCode,
    /// The reason, for the operator.
    pub why: String,
}

impl From<String> for AdminRefusal {
    fn from(why: String) -> AdminRefusal {
        RefusalCode::Other.because(why)
    }
}

//! The reasons for which the catalog refuses a command.

use super::access::AccessFault;
use crate::metadata::settings::setting::ConfigError;
use hutong_protocol::model::ids::TopicId;
use hutong_protocol::model::refusal::{AdminRefusal, RefusalCode};

/// Why a command was refused. The text is shown to users.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CatalogError {
    /// A topic with this name exists.
    #[error("Topic '{0}' already exists.")]
    TopicExists(String),
    /// No topic has this id.
    #[error("There is no topic with id {0}. It may have been deleted.")]
    UnknownTopic(TopicId),
    /// The topic isn't in the trash, or has left it since the command was made.
    #[error("The topic isn't in the trash: 'hutong topic list --deleted' shows what is there.")]
    NotInTrash,
    /// `delete.topic.enable` is off for the topic.
    #[error("{0}")]
    DeletionDisabled(String),
    /// The name breaks a rule.
    #[error("{0}")]
    InvalidName(String),
    /// The name differs from another topic's only in '.' and '_'.
    #[error("{0}")]
    CollidingName(String),
    /// The id is all zeros or belongs to another topic. Ids are random, so the caller should choose
    /// another one.
    #[error("Topic id {0} can't be used: it is zero or another topic has it.")]
    InvalidTopicId(TopicId),
    /// The number of partitions is out of bounds, or isn't an increase.
    #[error("{0}")]
    InvalidPartitions(String),
    /// The replication factor is zero, or higher than the number of nodes.
    #[error("{0}")]
    InvalidReplicationFactor(String),
    /// A setting is unknown, its value isn't allowed, or it can't be changed this way.
    #[error("{0}")]
    InvalidConfig(String),
    /// All topics together would have too many partitions.
    #[error("{0}")]
    TooManyPartitions(String),
    /// The smallest node has no memory for what the command adds.
    #[error("{0}")]
    NoMemory(String),
    /// The catalog's Raft group has no leader, or lost it while the command was handled. Only a
    /// look at the catalog shows whether the command was carried out. Applying a command never
    /// returns this.
    #[error("The cluster has no controller at the moment. Try again.")]
    NoLeader,
    /// Another command has changed the layout in the meantime.
    #[error("The nodes of the cluster were changed by somebody else just now. Try again.")]
    LayoutChanged,
    /// Not all nodes support the feature level that was asked for. Applying a command never returns
    /// this.
    #[error("{0}")]
    HeldUp(String),
    /// Like `HeldUp`, and one of the nodes can't be reached.
    #[error("{0}")]
    NodeUnreachable(String),
    /// The layout is invalid or too large.
    #[error("{0}")]
    InvalidLayout(String),
    /// The number of producer ids is out of bounds, or there are none left.
    #[error("{0}")]
    InvalidProducerIds(String),
    /// A change of users, ACLs or quotas can't be made.
    #[error("{1}")]
    Access(AccessFault, String),
    /// There would be too many share groups or subscriptions.
    #[error("{0}")]
    TooManyQueues(String),
    /// A partition can't move to where it was asked to.
    #[error("{0}")]
    InvalidMove(String),
    /// The move or its attempt is over.
    #[error("The partition isn't moving any more.")]
    NoSuchMove,
    /// The client is over its quota for partitions. Applying a command never returns this.
    #[error("The client's controller_mutation_rate is used up. Try again later.")]
    Throttled,
}

impl CatalogError {
    /// This error as the answer to an admin call.
    pub(crate) fn refusal(&self) -> AdminRefusal {
        let code = match self {
            CatalogError::NoLeader => RefusalCode::NoController,
            CatalogError::LayoutChanged => RefusalCode::LayoutChanged,
            CatalogError::NodeUnreachable(_) => RefusalCode::NodeUnreachable,
            _ => RefusalCode::Other,
        };
        code.because(self.to_string())
    }
}

impl From<ConfigError> for CatalogError {
    fn from(error: ConfigError) -> Self {
        CatalogError::InvalidConfig(error.0)
    }
}

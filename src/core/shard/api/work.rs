//! The borrow for the requests that need several handlers.

use std::collections::VecDeque;

use crate::shard::api::Apis;
use crate::shard::api::fetch::{FetchContext, Fetches};
use crate::shard::api::produce::Produce;
use crate::shard::boundary::config::ShardConfig;
use crate::shard::boundary::output::Output;
use crate::shard::boundary::state::State;
use crate::shard::clients::Clients;
use crate::shard::cluster::Cluster;
use crate::shard::peers::Peers;
use crate::shard::replication::groups::RaftGroups;
use crate::shard::storage::Storage;
use crate::shard::storage::work::StorageWork;

/// The parts of the shard that the schema registry, backups, repeated batches and failed requests
/// need.
pub(crate) struct ApiWork<'a> {
    pub config: &'a ShardConfig,
    pub state: State,
    pub apis: &'a mut Apis,
    pub clients: &'a mut Clients,
    pub cluster: &'a mut Cluster,
    pub storage: &'a mut Storage,
    pub groups: &'a mut RaftGroups,
    pub peers: &'a mut Peers,
    pub outputs: &'a mut VecDeque<Output>,
    pub again: &'a mut bool,
}

impl ApiWork<'_> {
    #[inline]
    pub(crate) fn produce(&mut self) -> Produce<'_> {
        self.apis.produce(self.cluster, self.groups, self.clients)
    }

    #[inline]
    pub(crate) fn fetching(&mut self) -> (&mut Fetches, FetchContext<'_>) {
        let repairs = &mut self.storage.repairs;
        let outputs = &mut *self.outputs;
        self.apis.fetching(self.config, self.cluster, self.groups, self.clients, repairs, outputs)
    }

    /// The storage, for a request that concerns dense files.
    pub(crate) fn storage_work(&mut self) -> StorageWork<'_> {
        StorageWork {
            config: self.config,
            state: self.state,
            storage: self.storage,
            cluster: self.cluster,
            groups: self.groups,
            peers: self.peers,
            outputs: self.outputs,
            again: self.again,
        }
    }
}

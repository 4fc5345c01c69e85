//! The parts of the shard that each kind of work may change. A handler borrows these, and no
//! others.

use crate::shard::Shard;
use crate::shard::api::admin::Admin;
use crate::shard::api::cache_readers::CacheReaders;
use crate::shard::api::consumer_groups::Coordination;
use crate::shard::api::fetch::{FetchContext, Fetches};
use crate::shard::api::moving::Moving;
use crate::shard::api::produce::Produce;
use crate::shard::api::shares::Sharing;
use crate::shard::api::transactions::Transacting;
use crate::shard::api::work::ApiWork;
use crate::shard::clients::access::login::Login;
use crate::shard::clients::admission::Admission;
use crate::shard::cluster::layout::Holding;
use crate::shard::cluster::leaders::Balance;
use crate::shard::cluster::level::Upgrade;
use crate::shard::cluster::work::ClusterWork;
use crate::shard::control::work::Controlling;
use crate::shard::repair::Repair;
use crate::shard::replication::messages::Replicating;
use crate::shard::storage::work::StorageWork;
use hutong_protocol::model::time::Now;

impl Shard {
    #[inline]
    pub(crate) fn produce(&mut self) -> Produce<'_> {
        self.apis.produce(&self.cluster, &mut self.groups, &mut self.clients)
    }

    #[inline]
    pub(crate) fn fetching(&mut self) -> (&mut Fetches, FetchContext<'_>) {
        self.apis.fetching(
            &self.config,
            &self.cluster,
            &self.groups,
            &mut self.clients,
            &mut self.storage.repairs,
            &mut self.outputs,
        )
    }

    pub(crate) fn coordination(&mut self, now: Now) -> Coordination<'_> {
        Coordination {
            now: self.storage.clocks.for_dates(now),
            read_barrier: &self.storage.read_barrier,
            config: &self.config,
            catalog: &self.cluster.control.catalog,
            cluster: &self.cluster.view,
            groups: &mut self.groups,
            connections: &mut self.clients.connections,
            random: &mut self.apis.random,
            rights: self.clients.sessions.rights(&self.cluster.control.catalog),
            peers: &mut self.peers,
            outputs: &mut self.outputs,
            author: self.cluster.control.changes.author.as_ref(),
            state: &mut self.apis.consumer_groups,
        }
    }

    pub(crate) fn transacting(&mut self, now: Now) -> Transacting<'_> {
        Transacting {
            now,
            read_barrier: &self.storage.read_barrier,
            config: &self.config,
            catalog: &self.cluster.control.catalog,
            cluster: &self.cluster.view,
            groups: &mut self.groups,
            connections: &mut self.clients.connections,
            peers: &mut self.peers,
            producer_ids: &mut self.apis.producer_ids,
            rights: self.clients.sessions.rights(&self.cluster.control.catalog),
            state: &mut self.apis.transactions,
            outputs: &mut self.outputs,
        }
    }

    pub(crate) fn sharing(&mut self, now: Now) -> Sharing<'_> {
        Sharing {
            now,
            config: &self.config,
            catalog: &self.cluster.control.catalog,
            cluster: &self.cluster.view,
            groups: &mut self.groups,
            connections: &mut self.clients.connections,
            sessions: &self.clients.sessions,
            quotas: &mut self.clients.quotas,
            fetches: &mut self.apis.fetches,
            repairs: &mut self.storage.repairs,
            peers: &mut self.peers,
            random: &mut self.apis.random,
            outputs: &mut self.outputs,
            state: &mut self.apis.shares,
        }
    }

    pub(crate) fn moving(&mut self, now: Now) -> Moving<'_> {
        Moving {
            now,
            disk_space: self.storage.disk_space,
            config: &self.config,
            catalog: &self.cluster.control.catalog,
            cluster: &self.cluster.view,
            groups: &mut self.groups,
            connections: &mut self.clients.connections,
            sessions: &self.clients.sessions,
            quotas: &mut self.clients.quotas,
            fetches: &mut self.apis.fetches,
            repairs: &mut self.storage.repairs,
            peers: &mut self.peers,
            transactions: &mut self.apis.transactions,
            outputs: &mut self.outputs,
            state: &mut self.apis.moves,
        }
    }

    pub(crate) fn admin(&mut self, now: Now) -> Admin<'_> {
        Admin {
            now,
            read_barrier: &self.storage.read_barrier,
            config: &self.config,
            control: &mut self.cluster.control,
            cluster: &self.cluster.view,
            peers: &mut self.peers,
            groups: &mut self.groups,
            connections: &mut self.clients.connections,
            sessions: &mut self.clients.sessions,
            quotas: &mut self.clients.quotas,
            requests: &mut self.apis.admin_requests,
            random: &mut self.apis.random,
            outputs: &mut self.outputs,
        }
    }

    pub(super) fn balance(&mut self) -> Balance<'_> {
        Balance {
            node: self.config.node,
            state: self.state,
            is_held_up: self
                .cluster
                .floor
                .is_overdue(&self.cluster.control, self.storage.clocks.own.time),
            control: &self.cluster.control,
            cluster: &self.cluster.view,
            groups: &mut self.groups,
            peers: &mut self.peers,
            outputs: &mut self.outputs,
            leadership: &mut self.cluster.leadership,
            reads_done: self.apis.fetches.reads_done_while_others_wait(),
        }
    }

    pub(super) fn holding(&mut self) -> Holding<'_> {
        Holding {
            config: &self.config,
            control: &mut self.cluster.control,
            cluster: &mut self.cluster.view,
            groups: &mut self.groups,
            peers: &mut self.peers,
            outputs: &mut self.outputs,
            leadership: &mut self.cluster.leadership,
            again: &mut self.again,
            hosted_groups: &mut self.cluster.hosted_groups,
        }
    }

    pub(super) fn upgrade(&mut self) -> Upgrade<'_> {
        Upgrade {
            config: &mut self.config,
            control: &mut self.cluster.control,
            cluster: &self.cluster.view,
            groups: &mut self.groups,
            peers: &mut self.peers,
            outputs: &mut self.outputs,
            again: &mut self.again,
            level: &mut self.cluster.level,
            floor: &mut self.cluster.floor,
        }
    }

    pub(crate) fn repair(&mut self) -> Repair<'_> {
        Repair {
            repairs: &mut self.storage.repairs,
            groups: &mut self.groups,
            peers: &mut self.peers,
            outputs: &mut self.outputs,
        }
    }

    #[inline(always)]
    pub(crate) fn replicating(&mut self) -> Replicating<'_> {
        Replicating { groups: &mut self.groups, peers: &mut self.peers, outputs: &mut self.outputs }
    }

    #[inline(always)]
    pub(crate) fn cluster_work(&mut self) -> ClusterWork<'_> {
        ClusterWork {
            config: &self.config,
            cluster: &mut self.cluster,
            groups: &mut self.groups,
            peers: &mut self.peers,
            outputs: &mut self.outputs,
            again: &mut self.again,
        }
    }

    /// `None` on all shards but shard 0.
    #[inline(always)]
    pub(super) fn controlling(&mut self) -> Option<Controlling<'_>> {
        Some(Controlling {
            plane: self.control_plane.as_mut()?,
            config: &self.config,
            state: self.state,
            disk_space: self.storage.disk_space,
            clocks: &self.storage.clocks,
            cluster: &mut self.cluster,
            groups: &mut self.groups,
            peers: &mut self.peers,
            outputs: &mut self.outputs,
            again: &mut self.again,
        })
    }

    /// The storage, with the readers for which its journal cache keeps entries.
    pub(super) fn caching(&mut self) -> (StorageWork<'_>, CacheReaders<'_>) {
        let known = &mut self.apis.fetches.known_readers;
        let work = StorageWork {
            config: &self.config,
            state: self.state,
            storage: &mut self.storage,
            cluster: &self.cluster,
            groups: &mut self.groups,
            peers: &mut self.peers,
            outputs: &mut self.outputs,
            again: &mut self.again,
        };
        (work, CacheReaders { known, connections: &self.clients.connections })
    }

    #[inline(always)]
    pub(crate) fn storage_work(&mut self) -> StorageWork<'_> {
        StorageWork {
            config: &self.config,
            state: self.state,
            storage: &mut self.storage,
            cluster: &self.cluster,
            groups: &mut self.groups,
            peers: &mut self.peers,
            outputs: &mut self.outputs,
            again: &mut self.again,
        }
    }

    #[inline(always)]
    pub(crate) fn admission(&mut self) -> Admission<'_> {
        Admission {
            config: &self.config,
            state: self.state,
            clients: &mut self.clients,
            cluster: &self.cluster,
            peers: &mut self.peers,
            metrics: &mut self.metrics,
            outputs: &mut self.outputs,
            again: &mut self.again,
        }
    }

    pub(crate) fn login(&mut self, now: Now) -> Login<'_> {
        let catalog = &self.cluster.control.catalog;
        self.clients.login(now, &self.config, catalog, &mut self.metrics, &mut self.outputs)
    }

    #[inline(always)]
    pub(crate) fn api_work(&mut self) -> ApiWork<'_> {
        ApiWork {
            config: &self.config,
            state: self.state,
            apis: &mut self.apis,
            clients: &mut self.clients,
            cluster: &mut self.cluster,
            storage: &mut self.storage,
            groups: &mut self.groups,
            peers: &mut self.peers,
            outputs: &mut self.outputs,
            again: &mut self.again,
        }
    }
}

//! The parts of the shard that each kind of work may change. A handler borrows these, and no
//! others.

use crate::shard::Shard;
use crate::shard::api::admin::Admin;
use crate::shard::api::consumer_groups::Coordination;
use crate::shard::api::fetch::{FetchContext, Fetches};
use crate::shard::api::moving::Moving;
use crate::shard::api::produce::Produce;
use crate::shard::api::shares::Sharing;
use crate::shard::api::transactions::Transacting;
use crate::shard::clients::access::audit::Audit;
use crate::shard::clients::access::login::Login;
use crate::shard::repair::Repair;
use crate::shard::turn::layout::Holding;
use crate::shard::turn::leaders::Balance;
use crate::shard::turn::level::Upgrade;
use hutong_protocol::model::time::Now;

impl Shard {
    pub(crate) fn produce(&mut self) -> Produce<'_> {
        Produce {
            catalog: &self.control.catalog,
            cluster: &self.cluster,
            groups: &mut self.groups,
            connections: &mut self.connections,
            sessions: &mut self.sessions,
            state: &mut self.produce,
            refusals: &[],
        }
    }

    pub(crate) fn fetching(&mut self) -> (&mut Fetches, FetchContext<'_>) {
        let context = FetchContext {
            memory: &self.config.memory,
            catalog: &self.control.catalog,
            cluster: &self.cluster,
            groups: &self.groups,
            connections: &mut self.connections,
            sessions: &self.sessions,
            quotas: &mut self.quotas,
            repairs: &mut self.repairs,
            outputs: &mut self.outputs,
        };
        (&mut self.fetches, context)
    }

    pub(crate) fn coordination(&mut self, now: Now) -> Coordination<'_> {
        Coordination {
            now: self.clocks.for_dates(now),
            read_barrier: &self.read_barrier,
            config: &self.config,
            catalog: &self.control.catalog,
            cluster: &self.cluster,
            groups: &mut self.groups,
            connections: &mut self.connections,
            random: &mut self.random,
            rights: self.sessions.rights(&self.control.catalog),
            peers: &mut self.peers,
            outputs: &mut self.outputs,
            author: self.control.changes.author.as_ref(),
            state: &mut self.consumer_groups,
        }
    }

    pub(crate) fn transacting(&mut self, now: Now) -> Transacting<'_> {
        Transacting {
            now,
            read_barrier: &self.read_barrier,
            config: &self.config,
            catalog: &self.control.catalog,
            cluster: &self.cluster,
            groups: &mut self.groups,
            connections: &mut self.connections,
            peers: &mut self.peers,
            producer_ids: &mut self.producer_ids,
            rights: self.sessions.rights(&self.control.catalog),
            state: &mut self.transactions,
            outputs: &mut self.outputs,
        }
    }

    pub(crate) fn sharing(&mut self, now: Now) -> Sharing<'_> {
        Sharing {
            now,
            config: &self.config,
            catalog: &self.control.catalog,
            cluster: &self.cluster,
            groups: &mut self.groups,
            connections: &mut self.connections,
            sessions: &self.sessions,
            quotas: &mut self.quotas,
            fetches: &mut self.fetches,
            repairs: &mut self.repairs,
            peers: &mut self.peers,
            random: &mut self.random,
            outputs: &mut self.outputs,
            state: &mut self.shares,
        }
    }

    pub(crate) fn moving(&mut self, now: Now) -> Moving<'_> {
        Moving {
            now,
            disk_space: self.disk_space,
            config: &self.config,
            catalog: &self.control.catalog,
            cluster: &self.cluster,
            groups: &mut self.groups,
            connections: &mut self.connections,
            sessions: &self.sessions,
            quotas: &mut self.quotas,
            fetches: &mut self.fetches,
            repairs: &mut self.repairs,
            peers: &mut self.peers,
            transactions: &mut self.transactions,
            outputs: &mut self.outputs,
            state: &mut self.moves,
        }
    }

    pub(crate) fn admin(&mut self, now: Now) -> Admin<'_> {
        Admin {
            now,
            date: self.clocks.for_dates(now).wallclock,
            read_barrier: &self.read_barrier,
            config: &self.config,
            control: &mut self.control,
            cluster: &self.cluster,
            peers: &mut self.peers,
            groups: &mut self.groups,
            connections: &mut self.connections,
            sessions: &mut self.sessions,
            quotas: &mut self.quotas,
            requests: &mut self.admin_requests,
            random: &mut self.random,
            outputs: &mut self.outputs,
        }
    }

    pub(crate) fn login(&mut self, now: Now) -> Login<'_> {
        Login {
            access: self.control.catalog.access(),
            sessions: &mut self.sessions,
            checks: &mut self.access.login_checks,
            connections: &mut self.connections,
            audit: Audit {
                now,
                config: &self.config,
                reported: &mut self.access.reported,
                metrics: &mut self.metrics.access,
                outputs: &mut self.outputs,
            },
        }
    }

    pub(super) fn balance(&mut self) -> Balance<'_> {
        Balance {
            node: self.config.node,
            state: self.state,
            is_held_up: self.is_floor_overdue(self.clocks.own.time),
            control: &self.control,
            cluster: &self.cluster,
            groups: &mut self.groups,
            peers: &mut self.peers,
            outputs: &mut self.outputs,
            leadership: &mut self.leadership,
            reads_done: self.fetches.reads_done_while_others_wait(),
        }
    }

    pub(super) fn holding(&mut self) -> Holding<'_> {
        Holding {
            config: &self.config,
            control: &mut self.control,
            cluster: &mut self.cluster,
            groups: &mut self.groups,
            peers: &mut self.peers,
            outputs: &mut self.outputs,
            leadership: &mut self.leadership,
            again: &mut self.again,
            hosted_groups: &mut self.hosted_groups,
        }
    }

    pub(super) fn upgrade(&mut self) -> Upgrade<'_> {
        Upgrade {
            config: &mut self.config,
            control: &mut self.control,
            cluster: &self.cluster,
            groups: &mut self.groups,
            peers: &mut self.peers,
            outputs: &mut self.outputs,
            again: &mut self.again,
            level: &mut self.level,
        }
    }

    pub(crate) fn repair(&mut self) -> Repair<'_> {
        Repair {
            repairs: &mut self.repairs,
            groups: &mut self.groups,
            peers: &mut self.peers,
            outputs: &mut self.outputs,
        }
    }
}

//! How much of each limit that clients fill over time is used.

use crate::shard::Shard;
use crate::shard::boundary::limit_use::{FilledLimit, LimitUse};
use hutong_protocol::limits::{
    ACLS_BYTES_MAX, ACLS_MAX, CONFIGURED_GROUPS_MAX, PARTITIONS_MAX, QUOTAS_MAX, SHARE_GROUPS_MAX,
    SHARE_SESSIONS_MAX, SHARE_STARTS_MAX, SHARE_SUBSCRIPTIONS_MAX, USERS_MAX,
};
use hutong_protocol::model::ids::CATALOG_SHARD;

impl Shard {
    /// The use of the limits of this shard and its Raft groups. Shard 0 also has those of the
    /// catalog and of the node.
    pub fn limit_uses(&self) -> Vec<LimitUse> {
        let connections = self.clients.connections.count();
        let sessions = self.apis.shares.session_count();
        let mut uses = vec![
            LimitUse::fixed(FilledLimit::Connections, connections, self.config.connections_max),
            LimitUse::fixed(FilledLimit::ShareSessions, sessions, SHARE_SESSIONS_MAX),
        ];
        uses.extend(self.groups.iter().flat_map(|group| group.log.limit_uses()));
        if self.config.shard == CATALOG_SHARD {
            uses.extend(self.catalog_limit_uses());
            uses.extend(&self.cluster.view.limit_warnings.of_node);
        }
        uses
    }

    fn catalog_limit_uses(&self) -> impl Iterator<Item = LimitUse> {
        let catalog = &self.cluster.control.catalog;
        let access = catalog.access();
        let shares = catalog.share_groups().counts();
        let fixed = [
            (FilledLimit::Partitions, catalog.partition_count(), PARTITIONS_MAX),
            (FilledLimit::Users, access.users.len(), USERS_MAX),
            (FilledLimit::Acls, access.acls.len(), ACLS_MAX),
            (FilledLimit::AclText, access.acls.bytes(), ACLS_BYTES_MAX),
            (FilledLimit::Quotas, access.quotas.len(), QUOTAS_MAX),
            (FilledLimit::ConfiguredGroups, catalog.group_configs().len(), CONFIGURED_GROUPS_MAX),
            (FilledLimit::ShareGroups, shares.groups, SHARE_GROUPS_MAX),
            (FilledLimit::Subscriptions, shares.subscriptions, SHARE_SUBSCRIPTIONS_MAX),
            (FilledLimit::AlteredStarts, shares.starts, SHARE_STARTS_MAX),
        ];
        let fixed = fixed.into_iter().map(|(limit, used, max)| LimitUse::fixed(limit, used, max));
        fixed.chain([self.cluster.view.catalog_use(catalog, 0)])
    }
}

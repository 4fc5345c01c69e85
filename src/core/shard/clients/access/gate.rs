//! Decides which connections may speak the peer protocol. That protocol shares its ports with the
//! clients, and bypasses all ACLs on topics.

use super::login::LoginStage;
use super::rights::Asker;
use super::{Session, Sessions};
use crate::shard::boundary::gossip::Staleness;
use crate::shard::cluster::catalog_control::CatalogControl;
use crate::shard::peers::trust::Trust;
use hutong_protocol::kafka::api::API_VERSIONS_KEY;
use hutong_protocol::model::ids::{ConnectionId, ListenerId};
use hutong_protocol::model::time::Time;
use hutong_protocol::security::acl::{CLUSTER_NAME, ResourceKind};
use hutong_protocol::security::names::{ANONYMOUS, PeerSecurity, Protocol};

impl Sessions {
    /// Notes that a connection speaks the peer protocol from now on. Returns what it may do there.
    pub fn hand_over(&mut self, id: ConnectionId, control: &CatalogControl, now: Time) -> Trust {
        let trust = self.get(id).map_or(Trust::NONE, |session| self.trust(session, control, now));
        if let Some(session) = self.get_mut(id) {
            session.link = Some(trust);
            // The peer protocol has no way to log in again, so the connection is closed when its
            // session expires.
            let end = Some(session.expires).filter(|end| *end != Time::NEVER);
            self.close_at(id, end);
        }
        trust
    }

    /// The connections of the peer protocol that have lost a right since they began.
    pub(crate) fn distrusted(&self, control: &CatalogControl, now: Time) -> Vec<ConnectionId> {
        let sessions = self.slots.iter().map(|(_, session)| session);
        let has_lost = |session: &&Session| {
            session.link.is_some_and(|had| !self.trust(session, control, now).includes(had))
        };
        sessions.filter(has_lost).map(|session| session.connection).collect()
    }

    fn trust(&self, session: &Session, control: &CatalogControl, now: Time) -> Trust {
        let Session { connection, client, .. } = session;
        if session.is_node {
            return Trust::FULL;
        }
        if !matches!(session.step, LoginStage::Done) || now >= session.expires {
            return Trust::NONE;
        }
        if client.principal != ANONYMOUS && self.staleness == Staleness::RightsOutOfDate {
            return Trust { is_unknown: true, ..Trust::NONE };
        }
        let knows_rights = control.has_catalog() && !self.config.must_enable_acls(&control.catalog);
        if client.principal != ANONYMOUS && knows_rights {
            let asker = Asker { connection: *connection, api: API_VERSIONS_KEY };
            let rights = self.rights(&control.catalog).of(asker);
            let operations = rights.operations(ResourceKind::Cluster, CLUSTER_NAME);
            return Trust { operations, ..Trust::NONE };
        }
        let is_open = client.listener == ListenerId(0)
            && self.protocol(client.listener) == Protocol::Plaintext
            && self.config.peers != PeerSecurity::Required;
        match (is_open, control.catalog.access().authorizer) {
            (true, false) => Trust::FULL,
            // The node only has the catalog of its checkpoint, in which ACLs are on. They may have
            // been turned off since, and only other nodes can tell, so nodes are let in. If ACLs
            // had really been on at the last stop, the node would have refused to start.
            (true, true) if !control.has_catalog() => Trust { as_node: true, ..Trust::NONE },
            _ => Trust::NONE,
        }
    }
}

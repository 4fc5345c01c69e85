//! Authorization in the peer protocol: the permission that each request needs.
//! `clients/access/gate` decides which connections have it.

use crate::shard::boundary::request_ids::ReplyTo;
use crate::shard::peers::hello::{self, ADMIN_CLIENT, Refusal};
use crate::shard::peers::kinds::RequestKind;
use crate::shard::peers::wire::Request;
use crate::shard::peers::wire::admin_call::{self, AdminCall};
use crate::shard::peers::{PeerEvent, Peers};
use hutong_protocol::model::ids::ConnectionId;
use hutong_protocol::model::time::Time;
use hutong_protocol::security::acl::Operation;

/// The rights of the other end of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Trust {
    /// Whether the other end may say that it is a node. A node may send every request.
    pub as_node: bool,
    /// A bit set of the ACL operations on the cluster that the other end may do as an admin client.
    pub operations: u16,
    /// Whether the other end has no rights only because this node's catalog is out of date.
    pub is_unknown: bool,
}

impl Trust {
    /// The rights of a connection that hasn't logged in.
    pub const NONE: Trust = Trust { as_node: false, operations: 0, is_unknown: false };
    /// The rights of a node of the cluster.
    pub const FULL: Trust = Trust { as_node: true, operations: u16::MAX, is_unknown: false };

    /// Whether this allows everything that `other` does.
    pub(crate) fn includes(self, other: Trust) -> bool {
        (self.as_node || !other.as_node) && other.operations & !self.operations == 0
    }

    /// `None` if the request is allowed. Otherwise the denied action, for the audit log, and the
    /// error message for the sender.
    fn denies(self, request: &Request<'_>) -> Option<(String, String)> {
        let operation = match (request, request.kind()) {
            (Request::Hello(hello), _) if hello.node != ADMIN_CLIENT => {
                let why = "a node must come to the nodes' listener with a certificate of their \
                           CA: start it with --peer-certificate, --peer-key and --peer-ca";
                return (!self.as_node)
                    .then(|| (format!("act as node {}", hello.node), why.into()));
            }
            (Request::Hello(_) | Request::AdminCall(AdminCall::Loads), _)
            | (_, Some(RequestKind::Layout)) => Operation::Describe,
            (
                Request::AdminCall(
                    AdminCall::Change(_) | AdminCall::Raise { .. } | AdminCall::LostTopics { .. },
                ),
                _,
            ) => Operation::Alter,
            _ => Operation::ClusterAction,
        };
        (self.operations & operation.bit() == 0).then(|| {
            let why = match self.is_unknown {
                true => "this node is out of date, so it grants no rights: ask another node".into(),
                false => format!(
                    "this needs a node's certificate, or the login of a user who has the right \
                     {operation} on the cluster"
                ),
            };
            (format!("{operation} on CLUSTER by the peer protocol"), why)
        })
    }
}

impl Peers {
    /// Refuses a request and closes its connection if the sender lacks the right. Returns whether
    /// it has done that.
    pub(super) fn denies(&mut self, request: &Request<'_>, reply: ReplyTo, now: Time) -> bool {
        let connection = reply.connection;
        let link = self.links.get(&connection).filter(|link| link.peer.is_none());
        let Some((action, why)) = link.and_then(|link| link.trust.denies(request)) else {
            return false;
        };
        match request {
            Request::Hello(_) => {
                let refusal = Err(Refusal { speaks: self.hello.version, ..why.clone().into() });
                self.answer(reply, |out| hello::put_hello_answer(&refusal, out));
            }
            Request::AdminCall(_) => {
                self.answer(reply, |out| admin_call::put_answer(&Err(why.clone().into()), out))
            }
            _ => {}
        }
        self.events.push(PeerEvent::Denied { connection, action, why });
        self.close(connection, now);
        true
    }

    /// Closes a connection that has lost its rights, if it is one of the peer protocol.
    pub(crate) fn dismiss(&mut self, connection: ConnectionId, now: Time) {
        if self.is_link(connection) {
            self.close(connection, now);
        }
    }
}

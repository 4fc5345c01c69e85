//! Decides what the client of a request may do.
//!
//! A handler only names the resource. The operation comes from the table in `needs`. While ACLs are
//! on, access is denied if there is no client, or if the table has no operation for it.
//!
//! Dead letters are copies of other topics' records. So a client may only read a topic for dead
//! letters if it may also read all topics from which the letters come.

use std::rc::Rc;

use core::net::IpAddr;
use kafka_protocol::messages::ApiKey;

use super::{Client, Sessions, needs};
use crate::metadata::access::Access;
use crate::metadata::{Catalog, Topic};
use crate::shard::boundary::request_ids::RequestContext;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::limits::{ACL_NAME_BYTES_MAX, DENIALS_PER_TURN_MAX};
use hutong_protocol::model::ids::ConnectionId;
use hutong_protocol::model::letters;
use hutong_protocol::security::acl::{CLUSTER_NAME, Operation, Question, ResourceKind, WILDCARD};

/// A client, and the API of its request.
#[derive(Clone, Copy, Debug)]
pub struct Asker {
    pub connection: ConnectionId,
    pub api: i16,
}

impl From<RequestContext> for Asker {
    fn from(request_context: RequestContext) -> Asker {
        Asker { connection: request_context.connection(), api: request_context.header.api_key }
    }
}

/// Something that a client wasn't allowed to do.
#[derive(Debug)]
pub(crate) struct Denial {
    pub client: Rc<Client>,
    pub action: String,
    pub why: String,
}

/// `Ok`, or Kafka's code for the denial.
pub type Allowed = Result<(), ErrorCode>;

/// The rights of one request.
#[derive(Clone, Copy)]
pub struct Rights<'a> {
    sessions: &'a Sessions,
    catalog: &'a Catalog,
    asker: Option<Asker>,
}

impl<'a> Rights<'a> {
    #[inline]
    pub(super) fn new(sessions: &'a Sessions, catalog: &'a Catalog) -> Rights<'a> {
        Rights { sessions, catalog, asker: sessions.asker }
    }

    /// The rights of another request.
    pub fn of(self, asker: Asker) -> Rights<'a> {
        Rights { asker: Some(asker), ..self }
    }

    /// The rights that the same client has with another API.
    pub(crate) fn for_api(self, api: ApiKey) -> Rights<'a> {
        Rights { asker: self.asker.map(|asker| Asker { api: api as i16, ..asker }), ..self }
    }

    /// The key of the request's API. `None` if the shard acts on its own.
    pub fn api(self) -> Option<i16> {
        self.asker.map(|asker| asker.api)
    }

    /// Checks the request's right on a topic.
    pub fn topic(self, name: &str) -> Allowed {
        self.need(ResourceKind::Topic, name)
    }

    /// Checks the request's right on a topic if it is a dead-letter topic. A request that waits for
    /// records must repeat this check, since the topic may meanwhile take letters from one more
    /// source topic, which the client may not read.
    pub(crate) fn letters(self, topic: &Topic) -> Allowed {
        topic.letter_sources().next().map_or(Ok(()), |_| self.topic(&topic.name))
    }

    /// Checks the request's right on a consumer group.
    pub fn group(self, id: &str) -> Allowed {
        self.need(ResourceKind::Group, id)
    }

    /// Checks the request's right on a transactional id.
    pub fn transactional_id(self, id: &str) -> Allowed {
        self.need(ResourceKind::TransactionalId, id)
    }

    /// Checks the request's right on the cluster.
    pub fn cluster(self) -> Allowed {
        self.need(ResourceKind::Cluster, CLUSTER_NAME)
    }

    /// Whether the request has its right on a resource. This is for lists, which leave out the
    /// other resources. The client hasn't asked for those, so no denial is logged.
    pub fn has(self, kind: ResourceKind, name: &str) -> bool {
        let may = |operation: Option<Operation>, kind, name| {
            operation.is_some_and(|operation| self.operations(kind, name) & operation.bit() != 0)
        };
        !self.catalog.access().authorizer
            || may(self.operation_on(kind), kind, name)
            || may(needs::of(self.api()).or_cluster, ResourceKind::Cluster, CLUSTER_NAME)
    }

    /// Whether the client may know of a topic.
    pub(crate) fn sees_topic(self, name: &str) -> bool {
        self.for_api(ApiKey::Metadata).has(ResourceKind::Topic, name)
    }

    /// Whether a list for administrators may include this topic or group. A client with ALTER on
    /// the cluster sees all of them: it can give itself any right, and must see all partitions that
    /// it moves.
    pub(crate) fn may_list(self, kind: ResourceKind, name: &str) -> bool {
        let describes = Operation::Describe.bit() | Operation::DescribeConfigs.bit();
        self.operations(kind, name) & describes != 0
            || self.operations(ResourceKind::Cluster, CLUSTER_NAME) & Operation::Alter.bit() != 0
    }

    /// Whether ACLs can keep anything from the client.
    pub(crate) fn is_restricted(self) -> bool {
        self.catalog.access().authorizer && !self.is_super()
    }

    /// Whether the client may know of a transactional id.
    pub(crate) fn may_describe_transaction(self, id: &str) -> bool {
        self.for_api(ApiKey::DescribeTransactions).has(ResourceKind::TransactionalId, id)
    }

    /// The bits of all operations that the client may do on a resource.
    pub fn operations(self, kind: ResourceKind, name: &str) -> u16 {
        let allowed = self.by_acls(kind, name);
        match self.closed_source(kind, name) {
            Some(_) => allowed & !Operation::Read.bit(),
            None => allowed,
        }
    }

    /// For a dead-letter topic: one of its source topics that the client may not read, if there is
    /// one.
    fn closed_source(self, kind: ResourceKind, name: &str) -> Option<&'a str> {
        if kind != ResourceKind::Topic || !name.starts_with(letters::PREFIX) {
            return None;
        }
        let mut sources = self.catalog.topic(name.as_bytes())?.letter_sources();
        sources.find(|source| self.by_acls(kind, source) & Operation::Read.bit() == 0)
    }

    fn by_acls(self, kind: ResourceKind, name: &str) -> u16 {
        let Access { authorizer, open_without_acl, acls, .. } = self.catalog.access();
        if !authorizer || self.is_super() {
            return u16::MAX;
        }
        match self.client() {
            None => 0,
            Some(_) if *open_without_acl && !acls.has_any_on(kind, name) => u16::MAX,
            Some(client) => acls.allowed(&client.principal, &client.host, kind, name),
        }
    }

    /// The operations among `possible` that the client may do, as the bit field of Kafka's
    /// responses.
    pub(crate) fn authorized(self, possible: i32, kind: ResourceKind, name: &str) -> i32 {
        let allowed = self.operations(kind, name);
        if allowed & Operation::Describe.bit() == 0 { 0 } else { possible & i32::from(allowed) }
    }

    /// Whether there is any topic name to which the client may write.
    pub(crate) fn writes_any_topic(self) -> bool {
        let acls = &self.catalog.access().acls;
        self.operations(ResourceKind::Topic, WILDCARD) & Operation::Write.bit() != 0
            || self
                .client()
                .is_some_and(|client| acls.allows_any_write(&client.principal, &client.host))
    }

    /// Whether the client is a super user of the cluster or of this node.
    pub fn is_super(self) -> bool {
        self.client().is_some_and(|client| {
            self.catalog.access().super_users.contains(&client.principal)
                || self.sessions.config.super_users.contains(&client.principal)
        })
    }

    /// Whether secrets may be sent over the client's connection: it has TLS or comes from a
    /// loopback address, or the node runs with `--insecure`.
    pub(crate) fn is_private(self) -> bool {
        self.client().is_some_and(|client| {
            let address = client.host.parse::<IpAddr>();
            self.sessions.config.insecure
                || self.sessions.protocol(client.listener).has_tls()
                || address.is_ok_and(|address| address.to_canonical().is_loopback())
        })
    }

    /// The message for a denial with this code. It names the right that is missing.
    pub fn message(self, code: ErrorCode) -> String {
        let kind = match code {
            ErrorCode::TOPIC_AUTHORIZATION_FAILED => ResourceKind::Topic,
            ErrorCode::GROUP_AUTHORIZATION_FAILED => ResourceKind::Group,
            ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED => ResourceKind::TransactionalId,
            _ => ResourceKind::Cluster,
        };
        format!("This needs {} on the {kind}.", self.operation_on(kind).unwrap_or(Operation::All))
    }

    /// The identity of the request's client.
    pub fn client(self) -> Option<&'a Rc<Client>> {
        self.sessions.client(self.asker?.connection)
    }

    fn operation_on(self, kind: ResourceKind) -> Option<Operation> {
        let needs = needs::of(self.api());
        match kind {
            ResourceKind::Topic => needs.topic,
            ResourceKind::Group => needs.group,
            ResourceKind::TransactionalId => needs.transactional_id,
            ResourceKind::Cluster => needs.cluster,
            ResourceKind::DelegationToken | ResourceKind::User => None,
        }
    }

    fn need(self, kind: ResourceKind, name: &str) -> Allowed {
        if self.has(kind, name) {
            return Ok(());
        }
        let mut denials = self.sessions.denials.take();
        if let (Some(client), Some(operation)) = (self.client(), self.operation_on(kind))
            && denials.len() < DENIALS_PER_TURN_MAX
        {
            let Client { principal, host, .. } = &**client;
            let question = Question { principal, host, operation, kind, name };
            let source = self.closed_source(kind, name).filter(|_| operation == Operation::Read);
            let why = match (self.catalog.access().acls.denial(question), source) {
                (Some(acl), _) => format!("it lacks the right, because the ACL '{acl}' denies it"),
                (None, Some(source)) => {
                    format!("it may not read topic {source}, from which the dead letters come")
                }
                (None, None) => "it lacks the right, because no ACL allows it".to_owned(),
            };
            let name = &name[..name.floor_char_boundary(ACL_NAME_BYTES_MAX)];
            let action = format!("{operation} on {kind} {name}");
            denials.push(Denial { client: client.clone(), action, why });
        }
        self.sessions.denials.set(denials);
        Err(match kind {
            ResourceKind::Topic => ErrorCode::TOPIC_AUTHORIZATION_FAILED,
            ResourceKind::Group => ErrorCode::GROUP_AUTHORIZATION_FAILED,
            ResourceKind::TransactionalId => ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED,
            _ => ErrorCode::CLUSTER_AUTHORIZATION_FAILED,
        })
    }
}

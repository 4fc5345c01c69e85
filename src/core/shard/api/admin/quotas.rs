//! The requests DescribeClientQuotas and AlterClientQuotas (KIP-546), and the quota for partitions
//! that are created or deleted (KIP-599).

use kafka_protocol::messages::alter_client_quotas_request::{EntryData, OpData};
use kafka_protocol::messages::{
    AlterClientQuotasRequest, AlterClientQuotasResponse, DescribeClientQuotasRequest,
    DescribeClientQuotasResponse, alter_client_quotas_response as altered,
    describe_client_quotas_response as described,
};

use crate::metadata::access::AccessChange;
use crate::metadata::access::quota::{
    ENTITY_TYPES, Entity, EntityPart, QuotaKey, Rate, canonical_address,
};
use crate::metadata::{CatalogError, Command, TrashChange};
use crate::shard::api::admin::{
    Admin, EntryRefusal, Response, each_once, named_twice, split, text, within_limit,
};
use crate::shard::boundary::request_ids::RequestContext;
use crate::shard::clients::connections::throttle_ms;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::model::ids::ConnectionId;

/// Kafka's numbers for the ways in which a filter matches a name.
const EXACT: i8 = 0;
const DEFAULT: i8 = 1;
const ANY_NAME: i8 = 2;

/// Kafka's quota on the share of its threads' time. Hutong doesn't have this quota.
const REQUEST_PERCENTAGE: &str = "request_percentage";

impl Admin<'_> {
    /// Answers a DescribeClientQuotas request.
    pub(crate) fn describe_quotas(
        &mut self,
        request_context: RequestContext,
        request: &DescribeClientQuotasRequest,
    ) {
        let response = DescribeClientQuotasResponse::default().with_error_message(None);
        let response = match self.allowed(self.rights().cluster()).and(filter_of(request)) {
            Ok(matches) => {
                let quotas = self.control.catalog.access().quotas.iter();
                let entries =
                    quotas.filter(|(entity, _)| matches(entity)).map(|(entity, rates)| {
                        let values = rates.iter().map(|(key, rate)| {
                            described::ValueData::default()
                                .with_key(text(key.name()))
                                .with_value(rate.0)
                        });
                        describe_entity(entity).with_values(values.collect())
                    });
                response.with_entries(Some(entries.collect()))
            }
            Err((code, why)) => {
                response.with_error_code(code.code()).with_error_message(Some(text(&why)))
            }
        };
        self.connections.respond(request_context, &response);
    }

    /// Handles an AlterClientQuotas request. Each entity is one command.
    pub(crate) fn alter_quotas(
        &mut self,
        request_context: RequestContext,
        request: &AlterClientQuotasRequest,
    ) {
        let count = request.entries.len();
        let allowed = self.allowed(self.rights().cluster()).and(within_limit(count));
        let entries = each_once(&request.entries, |entry| {
            entry
                .entity
                .iter()
                .map(|part| (&part.entity_type, &part.entity_name))
                .collect::<Vec<_>>()
        });
        let mut response = AlterClientQuotasResponse::default();
        let mut commands = Vec::new();
        for (entry, again) in entries {
            let command = allowed.clone().and_then(|()| match again {
                true => Err(named_twice()),
                false => command_of(entry).map(Some),
            });
            let (command, code, message) = split(command);
            commands.push(command);
            let entity = entry.entity.iter().map(|part| {
                altered::EntityData::default()
                    .with_entity_type(part.entity_type.clone())
                    .with_entity_name(part.entity_name.clone())
            });
            response.entries.push(
                altered::EntryData::default()
                    .with_entity(entity.collect())
                    .with_error_code(code.code())
                    .with_error_message(message),
            );
        }
        let response = Response::AlterQuotas(response);
        let deadline = self.config_deadline();
        self.run(request_context, deadline, response, commands, request.validate_only);
    }

    /// Charges the partitions that a valid command creates or deletes to the client's quota. If the
    /// quota is used up already, the command is refused. A client that doesn't know that error is
    /// paused instead.
    pub(super) fn spend_partitions(
        &mut self,
        connection: ConnectionId,
        command: &Command,
        may_refuse: bool,
    ) -> Result<(), CatalogError> {
        let count =
            |id| self.control.catalog.topic_by_id(id).map_or(0, |topic| topic.partitions.len());
        let partitions = match command.unassigned() {
            Command::CreateTopic { partitions, .. } => *partitions as usize,
            Command::CreatePartitions { id, total, .. } => *total as usize - count(id),
            Command::DeleteTopic { id, .. } | Command::Trash(TrashChange::Put { id, .. }) => {
                count(id)
            }
            _ => return Ok(()),
        };
        let key = QuotaKey::Partitions;
        let now = self.connections.now();
        if may_refuse && !self.quotas.debt(connection, key, now).is_zero() {
            self.quotas.throttled += 1;
            return Err(CatalogError::Throttled);
        }
        if self.quotas.spend(connection, key, partitions, now) && !may_refuse {
            self.quotas.throttle(connection, key, now, self.connections);
        }
        Ok(())
    }

    /// Tells a client how long it should wait before it creates or deletes more partitions.
    pub(super) fn tell_throttle(&self, connection: ConnectionId, response: &mut Response) {
        let debt = self.quotas.debt(connection, QuotaKey::Partitions, self.connections.now());
        match response {
            Response::CreateTopics(response) => response.throttle_time_ms = throttle_ms(debt),
            Response::DeleteTopics(response) => response.throttle_time_ms = throttle_ms(debt),
            Response::CreatePartitions(response) => response.throttle_time_ms = throttle_ms(debt),
            _ => {}
        }
    }
}

/// Whether clients of this version know the error THROTTLING_QUOTA_EXCEEDED.
pub(super) fn knows_quota_error(response: &Response, version: i16) -> bool {
    match response {
        Response::CreateTopics(_) => version >= 6,
        Response::DeleteTopics(_) => version >= 5,
        Response::CreatePartitions(_) => version >= 3,
        _ => false,
    }
}

fn invalid(why: &str) -> EntryRefusal {
    (ErrorCode::INVALID_REQUEST, why.to_owned())
}

/// Sets the user, client id or IP address of a quota's entity. Returns the index of that `kind` in
/// `ENTITY_TYPES`.
fn add_part(entity: &mut Entity, kind: &str, name: Option<&str>) -> Result<usize, EntryRefusal> {
    let at = ENTITY_TYPES.iter().position(|known| *known == kind);
    let at = at.filter(|at| entity.0[*at] == EntityPart::Absent);
    let at =
        at.ok_or_else(|| invalid("The entity types are user, client-id and ip, each once."))?;
    entity.0[at] = name.map_or(EntityPart::Default, |name| {
        let address = canonical_address(name).filter(|_| kind == "ip");
        EntityPart::Is(address.unwrap_or_else(|| name.to_owned()))
    });
    Ok(at)
}

fn command_of(entry: &EntryData) -> Result<Command, EntryRefusal> {
    let mut entity = Entity::default();
    for part in &entry.entity {
        add_part(&mut entity, &part.entity_type, part.entity_name.as_deref())?;
    }
    // Removing `request_percentage` is accepted and ignored, since nobody can have that quota.
    // Strimzi asks for it in each request.
    let is_for_clients = entry.entity.iter().all(|part| part.entity_type.as_str() != "ip");
    let is_void = |change: &OpData| {
        change.remove && is_for_clients && change.key.as_str() == REQUEST_PERCENTAGE
    };
    let rates = entry.ops.iter().filter(|change| !is_void(change)).map(|change| {
        let key = QuotaKey::ALL.into_iter().find(|key| key.name() == change.key.as_str());
        let known = || QuotaKey::ALL.map(QuotaKey::name).join(", ");
        let key = key.ok_or_else(|| invalid(&format!("The only quotas are {}.", known())))?;
        Ok((key, (!change.remove).then_some(Rate(change.value))))
    });
    let rates = rates.collect::<Result<_, EntryRefusal>>()?;
    Ok(Command::Access(AccessChange::Quota { entity, rates }))
}

fn filter_of(
    request: &DescribeClientQuotasRequest,
) -> Result<impl Fn(&Entity) -> bool, EntryRefusal> {
    let mut wanted = Entity::default();
    let mut any_name = [false; 3];
    for part in &request.components {
        let name = match (part.match_type, part._match.as_deref()) {
            (EXACT, Some(name)) => Some(name),
            (DEFAULT | ANY_NAME, _) => None,
            _ => return Err(invalid("A filter asks for a name, the default, or any name.")),
        };
        any_name[add_part(&mut wanted, &part.entity_type, name)?] = part.match_type == ANY_NAME;
    }
    Ok(move |entity: &Entity| {
        entity.0.iter().zip(&wanted.0).zip(any_name).all(|((own, wanted), any)| match wanted {
            EntityPart::Absent if !request.strict => true,
            _ if any => *own != EntityPart::Absent,
            _ => own == wanted,
        })
    })
}

fn describe_entity(entity: &Entity) -> described::EntryData {
    let parts = ENTITY_TYPES.iter().zip(&entity.0).filter_map(|(kind, name)| {
        let name = match name {
            EntityPart::Absent => return None,
            EntityPart::Default => None,
            EntityPart::Is(name) => Some(text(name)),
        };
        Some(described::EntityData::default().with_entity_type(text(kind)).with_entity_name(name))
    });
    described::EntryData::default().with_entity(parts.collect())
}

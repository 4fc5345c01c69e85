//! The requests that change and read passwords, rights and quotas, and what their responses mean.

use bytes::Bytes;
use kafka_protocol::messages::alter_client_quotas_request::{EntityData, EntryData, OpData};
use kafka_protocol::messages::alter_user_scram_credentials_request::{
    ScramCredentialDeletion, ScramCredentialUpsertion,
};
use kafka_protocol::messages::create_acls_request::AclCreation;
use kafka_protocol::messages::delete_acls_request::DeleteAclsFilter;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::*;
use kafka_protocol::protocol::Request;

use crate::base::Lie;
use crate::checkers::access::Fact;
use crate::clients::requests::{BROKER, TOPIC, alter};
use crate::kafka::{What, text, wire};
use crate::machine::access::{HASH, salt, salted};
use crate::world::World;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::security::names::{EVERYONE, principal_of};
use hutong_protocol::security::scram::ITERATIONS_MIN;

/// The topic that rights are about. It doesn't exist, which only those with the right are told.
const GUARDED: &str = "guarded";
/// Each quota is this much higher than its value. So shards count and share it, but never throttle.
const RATE_BASE: f64 = 1e12;

// Kafka's codes in ACLs.
const LITERAL: i8 = 3;
const DESCRIBE: i8 = 8;
const ALLOW: i8 = 3;

/// What has become of a change.
#[derive(Debug)]
pub enum Outcome {
    Made,
    /// It has no effect, now or later.
    Refused,
    /// It may still take effect.
    Unknown,
}

/// Sends a request in the oldest version that the codec has.
fn ask<R: Request>(world: &mut World, id: u64, request: &R) {
    world.ask(id, R::VERSIONS.min, What::Access, None, request);
}

fn response<R: Request>(frame: &Bytes) -> Result<R::Response, String> {
    wire::response(R::VERSIONS.min, frame)
}

/// Asks for a change.
pub fn change(world: &mut World, id: u64, fact: Fact, value: u64) {
    match (fact, value) {
        (Fact::Authorizer, _) => {
            ask(world, id, &alter(BROKER, "", &[("hutong.authorizer", "true")]))
        }
        (Fact::Password(user), _) => change_password(world, id, user, value),
        (Fact::Right(user), 0) => {
            let filter = DeleteAclsFilter::default()
                .with_resource_type_filter(TOPIC)
                .with_resource_name_filter(None)
                .with_principal_filter(Some(text(&principal_of(user))))
                .with_host_filter(None)
                .with_operation(DESCRIBE)
                .with_permission_type(ALLOW);
            ask(world, id, &DeleteAclsRequest::default().with_filters(vec![filter]));
        }
        (Fact::Right(user), _) => {
            let own = principal_of(user);
            let acl = AclCreation::default()
                .with_resource_type(TOPIC)
                .with_resource_name(text(GUARDED))
                .with_resource_pattern_type(LITERAL)
                .with_principal(text(if world.lie == Lie::GrantsToAll { EVERYONE } else { &own }))
                .with_host(text("*"))
                .with_operation(DESCRIBE)
                .with_permission_type(ALLOW);
            ask(world, id, &CreateAclsRequest::default().with_creations(vec![acl]));
        }
        (Fact::Quota(user), _) => {
            let entity = EntityData::default()
                .with_entity_type(text("user"))
                .with_entity_name(Some(text(user)));
            let rate =
                OpData::default().with_value(RATE_BASE + value as f64).with_remove(value == 0);
            let rates = ["producer_byte_rate", "consumer_byte_rate"]
                .map(|key| rate.clone().with_key(text(key)));
            let entry = EntryData::default().with_entity(vec![entity]).with_ops(rates.into());
            ask(world, id, &AlterClientQuotasRequest::default().with_entries(vec![entry]));
        }
    }
}

fn change_password(world: &mut World, id: u64, user: &'static str, mut password: u64) {
    let request = AlterUserScramCredentialsRequest::default();
    if password == 0 {
        let deletion =
            ScramCredentialDeletion::default().with_name(text(user)).with_mechanism(HASH.code());
        return ask(world, id, &request.with_deletions(vec![deletion]));
    }
    if world.lie == Lie::KeepsOldPassword {
        let history = world.checks.access.history(Fact::Password(user));
        password = history.into_iter().find(|old| *old != 0).unwrap_or(password);
    }
    let credential = ScramCredentialUpsertion::default()
        .with_name(text(user))
        .with_mechanism(HASH.code())
        .with_iterations(ITERATIONS_MIN as i32)
        .with_salt(salt(password).into())
        .with_salted_password(Bytes::copy_from_slice(salted(password).expose()));
    ask(world, id, &request.with_upsertions(vec![credential]));
}

/// Decodes the response to a change.
///
/// # Errors
/// If it is invalid, or has an error that no fault explains.
pub fn changed(fact: Fact, value: u64, frame: &Bytes) -> Result<Outcome, String> {
    let code = match (fact, value) {
        (Fact::Authorizer, _) => {
            response::<IncrementalAlterConfigsRequest>(frame)?.responses[0].error_code
        }
        (Fact::Password(_), _) => {
            response::<AlterUserScramCredentialsRequest>(frame)?.results[0].error_code
        }
        (Fact::Right(_), 0) => {
            let result = &response::<DeleteAclsRequest>(frame)?.filter_results[0];
            match (ErrorCode(result.error_code), result.matching_acls.first()) {
                (ErrorCode::NONE, None) => return Ok(Outcome::Refused),
                (ErrorCode::NONE, Some(acl)) => acl.error_code,
                _ => result.error_code,
            }
        }
        (Fact::Right(_), _) => response::<CreateAclsRequest>(frame)?.results[0].error_code,
        (Fact::Quota(_), _) => response::<AlterClientQuotasRequest>(frame)?.entries[0].error_code,
    };
    match ErrorCode(code) {
        ErrorCode::NONE => Ok(Outcome::Made),
        ErrorCode::RESOURCE_NOT_FOUND | ErrorCode::SECURITY_DISABLED => Ok(Outcome::Refused),
        ErrorCode::REQUEST_TIMED_OUT | ErrorCode::NOT_CONTROLLER => Ok(Outcome::Unknown),
        code => Err(format!("{} in answer to a change of {fact:?}", code.name())),
    }
}

/// Asks for the value of a fact. Only a login tells a password.
pub fn read(world: &mut World, id: u64, fact: Fact) {
    match fact {
        Fact::Authorizer => ask(world, id, &DescribeAclsRequest::default()),
        Fact::Right(_) => {
            let topic = MetadataRequestTopic::default().with_name(Some(text(GUARDED).into()));
            ask(world, id, &MetadataRequest::default().with_topics(Some(vec![topic])));
        }
        Fact::Quota(_) => ask(world, id, &DescribeClientQuotasRequest::default()),
        Fact::Password(_) => unreachable!("no request reads a password"),
    }
}

/// The value in the response to [`read`].
///
/// # Errors
/// If the response is invalid, or has an unexpected error.
pub fn value(fact: Fact, frame: &Bytes) -> Result<u64, String> {
    let code = match fact {
        Fact::Quota(user) => {
            let quotas = response::<DescribeClientQuotasRequest>(frame)?;
            let mut entries = quotas.entries.iter().flatten();
            let own = entries.find(|entry| entry.entity[0].entity_name.as_deref() == Some(user));
            if ErrorCode(quotas.error_code).is_none() {
                return Ok(own.map_or(0, |entry| (entry.values[0].value - RATE_BASE) as u64));
            }
            quotas.error_code
        }
        Fact::Authorizer => response::<DescribeAclsRequest>(frame)?.error_code,
        _ => response::<MetadataRequest>(frame)?.topics[0].error_code,
    };
    match (fact, ErrorCode(code)) {
        (Fact::Authorizer, ErrorCode::SECURITY_DISABLED) => Ok(0),
        (Fact::Authorizer, ErrorCode::CLUSTER_AUTHORIZATION_FAILED) => Ok(1),
        (Fact::Right(_), ErrorCode::TOPIC_AUTHORIZATION_FAILED) => Ok(0),
        (Fact::Right(_), ErrorCode::UNKNOWN_TOPIC_OR_PARTITION) => Ok(1),
        (_, code) => Err(format!("{} in answer to a question about {fact:?}", code.name())),
    }
}

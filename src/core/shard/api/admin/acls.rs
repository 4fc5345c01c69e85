//! The requests DescribeAcls, CreateAcls and DeleteAcls. While ACLs are off, they get the error of
//! a Kafka broker without an authorizer, which tools know.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use kafka_protocol::messages::create_acls_request::AclCreation;
use kafka_protocol::messages::create_acls_response::AclCreationResult;
use kafka_protocol::messages::delete_acls_response::{
    DeleteAclsFilterResult, DeleteAclsMatchingAcl,
};
use kafka_protocol::messages::describe_acls_response::{AclDescription, DescribeAclsResource};
use kafka_protocol::messages::{
    CreateAclsRequest, CreateAclsResponse, DeleteAclsRequest, DeleteAclsResponse,
    DescribeAclsRequest, DescribeAclsResponse,
};
use kafka_protocol::protocol::StrBytes;

use crate::metadata::access::AccessChange;
use crate::metadata::{Command, FingerprintChange};
use crate::shard::api::admin::{Admin, Response, text};
use crate::shard::boundary::request_ids::RequestContext;
use hutong_protocol::kafka::admin_fields::EVEN_IF_OFF_TAG;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::kafka::mirror_fields::MIRROR_TAG;
use hutong_protocol::limits::{ACL_COMPARISONS_MAX, ACLS_PER_CHANGE_MAX};
use hutong_protocol::model::codec::Reader;
use hutong_protocol::security::acl::{
    Acl, AclFilter, Operation, Pattern, Permission, ResourceKind,
};

/// The error code and message for a refused ACL. Messages are short and static, because a response
/// may repeat them many times.
type AclRefusal = (ErrorCode, &'static str);

const UNKNOWN_CODE: AclRefusal =
    (ErrorCode::INVALID_REQUEST, "The type, pattern, operation or permission is unknown.");
const TOO_MANY: AclRefusal =
    (ErrorCode::INVALID_REQUEST, "Too many ACLs for one request: split it.");
const BAD_FIELD: AclRefusal = (ErrorCode::INVALID_REQUEST, "The field of a mirror can't be read.");
const PENDING: i16 = ErrorCode::REQUEST_TIMED_OUT.code();

/// Builds the ACL filter of a DescribeAcls or DeleteAcls message. It is a macro because the two
/// have different types with the same fields.
macro_rules! filter_of {
    ($message:expr) => {
        Some(AclFilter {
            principal: $message.principal_filter.as_deref(),
            kind: $message.resource_type_filter,
            pattern: $message.pattern_type_filter,
            name: $message.resource_name_filter.as_deref(),
            host: $message.host_filter.as_deref(),
            operation: $message.operation,
            permission: $message.permission_type,
        })
        .filter(AclFilter::is_valid)
        .ok_or(UNKNOWN_CODE)
    };
}

impl Admin<'_> {
    fn may_use_acls(&self, tags: &BTreeMap<i32, Bytes>) -> Result<(), AclRefusal> {
        let is_on = self.control.catalog.access().authorizer;
        if !(is_on || tags.contains_key(&EVEN_IF_OFF_TAG) && self.rights().is_super()) {
            return Err((ErrorCode::SECURITY_DISABLED, "ACLs are off: 'hutong acl enable'"));
        }
        self.has_right()
    }

    fn has_right(&self) -> Result<(), AclRefusal> {
        let why = "This needs a right on the CLUSTER: DESCRIBE to list ACLs, ALTER to change them.";
        self.rights().cluster().map_err(|code| (code, why))
    }

    /// Answers a DescribeAcls request.
    pub(crate) fn describe_acls(
        &mut self,
        request_context: RequestContext,
        request: &DescribeAclsRequest,
    ) {
        let mut response = DescribeAclsResponse::default().with_error_message(None);
        if let Some(field) = request.unknown_tagged_fields.get(&MIRROR_TAG) {
            let catalog = &self.control.catalog;
            match self.has_right().and(Reader::new(field).u64().or(Err(BAD_FIELD))) {
                Err(refusal) => (response.error_code, response.error_message) = refused(refusal),
                Ok(list) => {
                    let fingerprints =
                        catalog.mirrored().fingerprints(list).flat_map(u64::to_le_bytes);
                    response.unknown_tagged_fields.insert(MIRROR_TAG, fingerprints.collect());
                }
            }
            return self.connections.respond(request_context, &response);
        }
        match self.may_use_acls(&request.unknown_tagged_fields).and(filter_of!(request)) {
            Err(refusal) => (response.error_code, response.error_message) = refused(refusal),
            Ok(filter) => {
                let acls = self.control.catalog.access().acls.of(filter.principal);
                response.resources = by_resource(acls.filter(|acl| filter.matches(acl)));
            }
        }
        self.connections.respond(request_context, &response);
    }

    /// Handles a CreateAcls request. All its valid ACLs are one command.
    pub fn create_acls(&mut self, request_context: RequestContext, request: &CreateAclsRequest) {
        if let Some(field) = request.unknown_tagged_fields.get(&MIRROR_TAG) {
            return self.change_fingerprints(request_context, field);
        }
        let allowed = self.may_use_acls(&request.unknown_tagged_fields);
        let mut acls = Vec::new();
        let results = request.creations.iter().map(|creation| {
            let mut result = AclCreationResult::default().with_error_code(PENDING);
            match allowed.and_then(|()| acl_of(creation)) {
                Ok(acl) => acls.push(acl),
                Err(refusal) => (result.error_code, result.error_message) = refused(refusal),
            }
            result
        });
        let response = CreateAclsResponse::default().with_results(results.collect());
        let command = (!acls.is_empty()).then_some(Command::Access(AccessChange::CreateAcls(acls)));
        let response = Response::CreateAcls(response);
        self.run(request_context, self.config_deadline(), response, vec![command], false);
    }

    fn change_fingerprints(&mut self, request_context: RequestContext, field: &[u8]) {
        let change = FingerprintChange::decode(&mut Reader::new(field)).or(Err(BAD_FIELD));
        let command = self.has_right().and(change).map(Command::ChangeFingerprints);
        let mut result = AclCreationResult::default().with_error_code(PENDING);
        if let Err(refusal) = command {
            (result.error_code, result.error_message) = refused(refusal);
        }
        let response =
            Response::CreateAcls(CreateAclsResponse::default().with_results(vec![result]));
        self.run(request_context, self.config_deadline(), response, vec![command.ok()], false);
    }

    /// Handles a DeleteAcls request. All ACLs that its filters find are one command.
    pub(crate) fn delete_acls(
        &mut self,
        request_context: RequestContext,
        request: &DeleteAclsRequest,
    ) {
        let allowed = self.may_use_acls(&request.unknown_tagged_fields);
        let all = &self.control.catalog.access().acls;
        let mut acls = BTreeSet::new();
        let mut comparisons = 0;
        let mut room = ACLS_PER_CHANGE_MAX;
        let results = request.filters.iter().map(|asked| {
            let found = allowed.and(filter_of!(asked)).and_then(|filter| {
                if comparisons >= ACL_COMPARISONS_MAX {
                    return Err(TOO_MANY);
                }
                let compared = all.of(filter.principal).inspect(|_| comparisons += 1);
                let found: Vec<&Acl> = compared.filter(|acl| filter.matches(acl)).collect();
                room = room.checked_sub(found.len()).ok_or(TOO_MANY)?;
                Ok(found)
            });
            let mut result = DeleteAclsFilterResult::default().with_error_message(None);
            match found {
                Ok(found) if found.is_empty() => {}
                Ok(found) => {
                    result.error_code = PENDING;
                    result.matching_acls = found.iter().map(|acl| deleted(acl)).collect();
                    acls.extend(found);
                }
                Err(refusal) => (result.error_code, result.error_message) = refused(refusal),
            }
            result
        });
        let response = DeleteAclsResponse::default().with_filter_results(results.collect());
        let acls: Vec<Acl> = acls.into_iter().cloned().collect();
        let command = (!acls.is_empty()).then_some(Command::Access(AccessChange::DeleteAcls(acls)));
        let response = Response::DeleteAcls(response);
        self.run(request_context, self.config_deadline(), response, vec![command], false);
    }
}

/// Fills the result of a CreateAcls command into all entries that were still pending.
pub(super) fn fill_created(response: &mut CreateAclsResponse, outcome: &(i16, Option<StrBytes>)) {
    for result in response.results.iter_mut().filter(|result| result.error_code == PENDING) {
        (result.error_code, result.error_message) = outcome.clone();
    }
}

/// Fills the result of a DeleteAcls command into all entries that were still pending.
pub(super) fn fill_deleted(response: &mut DeleteAclsResponse, outcome: &(i16, Option<StrBytes>)) {
    for result in response.filter_results.iter_mut().filter(|result| result.error_code == PENDING) {
        (result.error_code, result.error_message) = outcome.clone();
        if result.error_code != 0 {
            result.matching_acls.clear();
        }
    }
}

fn refused((code, why): AclRefusal) -> (i16, Option<StrBytes>) {
    (code.code(), Some(StrBytes::from_static_str(why)))
}

fn acl_of(creation: &AclCreation) -> Result<Acl, AclRefusal> {
    let acl = Acl {
        principal: creation.principal.to_string(),
        kind: ResourceKind::from_code(creation.resource_type).ok_or(UNKNOWN_CODE)?,
        pattern: Pattern::from_code(creation.resource_pattern_type).ok_or(UNKNOWN_CODE)?,
        name: creation.resource_name.to_string(),
        host: creation.host.to_string(),
        operation: Operation::from_code(creation.operation).ok_or(UNKNOWN_CODE)?,
        permission: Permission::from_code(creation.permission_type).ok_or(UNKNOWN_CODE)?,
    };
    acl.check_storable().map(|()| acl).map_err(|why| (ErrorCode::INVALID_REQUEST, why))
}

fn by_resource<'a>(acls: impl Iterator<Item = &'a Acl>) -> Vec<DescribeAclsResource> {
    let mut resources = BTreeMap::new();
    for acl in acls {
        let resource = resources.entry((acl.kind, &acl.name, acl.pattern)).or_insert_with(|| {
            DescribeAclsResource::default()
                .with_resource_type(acl.kind.code())
                .with_resource_name(text(&acl.name))
                .with_pattern_type(acl.pattern.code())
        });
        resource.acls.push(
            AclDescription::default()
                .with_principal(text(&acl.principal))
                .with_host(text(&acl.host))
                .with_operation(acl.operation.code())
                .with_permission_type(acl.permission.code()),
        );
    }
    resources.into_values().collect()
}

fn deleted(acl: &Acl) -> DeleteAclsMatchingAcl {
    DeleteAclsMatchingAcl::default()
        .with_error_message(None)
        .with_resource_type(acl.kind.code())
        .with_resource_name(text(&acl.name))
        .with_pattern_type(acl.pattern.code())
        .with_principal(text(&acl.principal))
        .with_host(text(&acl.host))
        .with_operation(acl.operation.code())
        .with_permission_type(acl.permission.code())
}

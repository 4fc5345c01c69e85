//! The requests DescribeUserScramCredentials and AlterUserScramCredentials (KIP-554).

use std::collections::BTreeMap;

use kafka_protocol::messages::alter_user_scram_credentials_request::ScramCredentialUpsertion;
use kafka_protocol::messages::describe_user_scram_credentials_response::{
    CredentialInfo, DescribeUserScramCredentialsResult,
};
use kafka_protocol::messages::{
    AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse,
    DescribeUserScramCredentialsRequest, DescribeUserScramCredentialsResponse,
    alter_user_scram_credentials_response as altered,
};

use crate::metadata::Command;
use crate::metadata::access::{AccessChange, UserChange};
use crate::shard::api::admin::{
    Admin, EntryRefusal, Response, each_once, split, text, within_limit,
};
use crate::shard::boundary::request_ids::RequestContext;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::security::scram::{Credential, Hash};
use hutong_protocol::security::secret::Secret;

/// A request's changes for one user: the mechanisms to delete, and the credentials to set.
type CredentialChanges<'a> = (Vec<i8>, Vec<&'a ScramCredentialUpsertion>);

impl Admin<'_> {
    /// Answers a DescribeUserScramCredentials request. The response has no salts and no keys.
    pub(crate) fn describe_users(
        &mut self,
        request_context: RequestContext,
        request: &DescribeUserScramCredentialsRequest,
    ) {
        let mut response = DescribeUserScramCredentialsResponse::default().with_error_message(None);
        if let Err((code, why)) = self.allowed(self.rights().cluster()) {
            (response.error_code, response.error_message) = (code.code(), Some(text(&why)));
            return self.connections.respond(request_context, &response);
        }
        let users = &self.control.catalog.access().users;
        let names = match request.users.as_deref().unwrap_or_default() {
            [] => users.keys().map(|name| (name.as_str(), false)).collect(),
            named => each_once(named.iter().map(|user| user.name.as_str()), |name| *name),
        };
        let results = names.into_iter().map(|(name, again)| {
            let result = DescribeUserScramCredentialsResult::default().with_user(text(name));
            let (code, why) = match users.get(name) {
                _ if again => (ErrorCode::DUPLICATE_RESOURCE, "The user is named twice."),
                None => (ErrorCode::RESOURCE_NOT_FOUND, "There is no such user."),
                Some(credentials) => {
                    let infos = credentials.values().map(|credential| {
                        CredentialInfo::default()
                            .with_mechanism(credential.hash.code())
                            .with_iterations(credential.iterations as i32)
                    });
                    return result.with_error_message(None).with_credential_infos(infos.collect());
                }
            };
            result.with_error_code(code.code()).with_error_message(Some(text(why)))
        });
        response.results = results.collect();
        self.connections.respond(request_context, &response);
    }

    /// Handles an AlterUserScramCredentials request. Each user is one command.
    pub(crate) fn alter_users(
        &mut self,
        request_context: RequestContext,
        request: &AlterUserScramCredentialsRequest,
    ) {
        let mut users = BTreeMap::<_, CredentialChanges<'_>>::new();
        for deletion in &request.deletions {
            users.entry(&deletion.name).or_default().0.push(deletion.mechanism);
        }
        for upsertion in &request.upsertions {
            users.entry(&upsertion.name).or_default().1.push(upsertion);
        }
        let count = request.deletions.len() + request.upsertions.len();
        let allowed = self.allowed(self.rights().cluster()).and(within_limit(count));
        let mut response = AlterUserScramCredentialsResponse::default();
        let mut commands = Vec::new();
        for (name, asked) in users {
            let command = allowed.clone().and_then(|()| self.user_command(name, asked));
            let (command, code, message) = split(command.map(Some));
            commands.push(command);
            response.results.push(
                altered::AlterUserScramCredentialsResult::default()
                    .with_user(name.clone())
                    .with_error_code(code.code())
                    .with_error_message(message),
            );
        }
        let response = Response::AlterUsers(response);
        self.run(request_context, self.config_deadline(), response, commands, false);
    }

    fn user_command(
        &mut self,
        name: &str,
        (delete, set): CredentialChanges<'_>,
    ) -> Result<Command, EntryRefusal> {
        if !set.is_empty() && !self.rights().is_private() {
            let why = "Whoever overhears this request can log in as the user: choose another \
                       password and send it over TLS, or start the node with --insecure.";
            return Err((ErrorCode::UNACCEPTABLE_CREDENTIAL, why.into()));
        }
        Ok(Command::Access(AccessChange::User(UserChange {
            name: name.to_owned(),
            set: set.into_iter().map(credential_of).collect::<Result<_, _>>()?,
            delete: delete.into_iter().map(hash_of).collect::<Result<_, _>>()?,
            is_first: false,
            random: self.sessions.random(),
        })))
    }
}

fn hash_of(mechanism: i8) -> Result<Hash, EntryRefusal> {
    Hash::from_code(mechanism).ok_or_else(|| {
        let why = "The mechanisms are SCRAM-SHA-256 (1) and SCRAM-SHA-512 (2).";
        (ErrorCode::UNSUPPORTED_SASL_MECHANISM, why.into())
    })
}

fn credential_of(asked: &ScramCredentialUpsertion) -> Result<Credential, EntryRefusal> {
    let hash = hash_of(asked.mechanism)?;
    if asked.salted_password.len() != hash.bytes() {
        let why = format!("A salted password of this mechanism has {} bytes.", hash.bytes());
        return Err((ErrorCode::UNACCEPTABLE_CREDENTIAL, why));
    }
    let salted = Secret::new(&asked.salted_password[..]);
    let iterations = u32::try_from(asked.iterations).unwrap_or(0);
    Ok(Credential::from_salted(hash, &salted, asked.salt.to_vec(), iterations))
}

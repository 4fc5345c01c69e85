//! The requests that change SCRAM credentials. The password never leaves this process.

use anyhow::{Context, Error, Result};
use kafka_protocol::messages::AlterUserScramCredentialsRequest;
use kafka_protocol::messages::alter_user_scram_credentials_request::{
    ScramCredentialDeletion, ScramCredentialUpsertion,
};

use hutong_client::access::{Mechanisms, users};
use hutong_client::cluster::{Cluster, text};
use hutong_client::connection::check;
use hutong_client::login::random;
use hutong_protocol::kafka::error_code::ErrorCode;
use hutong_protocol::security::scram::SALT_BYTES;
use hutong_protocol::security::secret::Secret;

/// The mechanisms of a user, if it exists.
pub fn of(cluster: &mut Cluster, name: &str) -> Result<Option<Mechanisms>> {
    Ok(users(cluster, Some(name))?.remove(name))
}

/// Gives a user the credentials `after`, and deletes its others.
pub fn replace(
    cluster: &mut Cluster,
    name: &str,
    before: &Mechanisms,
    after: &Mechanisms,
    password: &Secret,
) -> Result<()> {
    let empty = AlterUserScramCredentialsRequest::default;
    let mut request = empty();
    for (hash, &iterations) in after {
        let salt = random::<SALT_BYTES>().map_err(Error::msg)?;
        let salted = hash.salted_password(password, &salt, iterations);
        let upsertion = ScramCredentialUpsertion::default()
            .with_name(text(name))
            .with_mechanism(hash.code())
            .with_iterations(iterations.try_into()?)
            .with_salt(salt.to_vec().into())
            .with_salted_password(salted.expose().to_vec().into());
        request.upsertions.push(upsertion);
    }
    for hash in before.keys().filter(|hash| !after.contains_key(hash)) {
        let deletion = ScramCredentialDeletion::default().with_name(text(name));
        request.deletions.push(deletion.with_mechanism(hash.code()));
    }
    let (code, result) = send(cluster, &request)?;
    if ErrorCode(code) != ErrorCode::DUPLICATE_RESOURCE {
        return result;
    }
    // Apache Kafka takes only one change of a user in a request.
    let upsertions =
        request.upsertions.into_iter().map(|change| empty().with_upsertions(vec![change]));
    let deletions =
        request.deletions.into_iter().map(|change| empty().with_deletions(vec![change]));
    for single in upsertions.chain(deletions) {
        let (_, result) = send(cluster, &single)?;
        result?;
    }
    Ok(())
}

/// Returns the error code for the request's user, and what that code means.
fn send(
    cluster: &mut Cluster,
    request: &AlterUserScramCredentialsRequest,
) -> Result<(i16, Result<()>)> {
    let answer = cluster.ask_controller(request, |answer| {
        answer.results.iter().map(|user| user.error_code).collect()
    })?;
    let user = answer.results.first().context("the answer names no user")?;
    Ok((user.error_code, check(user.error_code, user.error_message.as_ref())))
}

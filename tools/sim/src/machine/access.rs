//! Runs with security: the nodes' settings, and the passwords of users.
//!
//! In such a run, nodes know each other by certificates. The ordinary clients have the certificate
//! of a super user. `clients/warden` logs in by SASL, and changes users, ACLs and quotas.

use crate::base::{Lie, Options};
use hutong_core::shard::boundary::access::{AccessConfig, FirstUser, ListenerAccess};
use hutong_core::shard::{Endpoint, Endpoints, ShardConfig};
use hutong_protocol::model::ids::ListenerId;
use hutong_protocol::security::names::{Mechanism, PeerSecurity, Protocol, principal_of};
use hutong_protocol::security::scram::{Credential, Hash, ITERATIONS_MIN};
use hutong_protocol::security::secret::Secret;

/// The seed from which on each odd seed runs with security turned on.
pub const SECURED_FROM: u64 = 1_000_000;
/// The listener for certificates, or for everybody in a run without security.
pub const FIRST_LISTENER: ListenerId = ListenerId(0);
/// The listener for passwords.
pub const SASL_LISTENER: ListenerId = ListenerId(1);
/// The user of the ordinary clients.
pub const LOAD_USER: &str = "load";
/// The bootstrap user.
pub const FIRST_USER: &str = "first";
/// The number of the bootstrap user's password.
pub const FIRST_PASSWORD: u64 = 1;
/// The hash of all credentials.
pub const HASH: Hash = Hash::Sha256;

/// Whether a run has security.
pub fn is_secured(options: &Options) -> bool {
    options.seed >= SECURED_FROM && options.seed % 2 == 1
        || matches!(options.lie, Lie::KeepsOldPassword | Lie::GrantsToAll)
}

/// A password is a number, which is also its salt. So a node tells which password it has.
pub fn salt(password: u64) -> Vec<u8> {
    u128::from(password).to_le_bytes().to_vec()
}

/// The password with this salt. 0 for the salt that a node makes up for an unknown user.
pub fn password_of(salt: &[u8]) -> u64 {
    let number = salt.try_into().map_or(0, u128::from_le_bytes);
    u64::try_from(number).unwrap_or(0)
}

/// In SCRAM, only clients hash passwords. So a quick hash can stand in for the slow one.
pub fn salted(password: u64) -> Secret {
    Secret::new(salt(password)).derive(&[])
}

/// Gives a shard the settings of a run with security.
pub fn secure(config: &mut ShardConfig) {
    let protocols = [Protocol::Ssl, Protocol::SaslSsl];
    let first = config.endpoints.first().clone();
    let endpoints = protocols.iter().zip([0, 100]).map(|(protocol, offset)| Endpoint {
        listener: protocol.name().into(),
        host: first.host.clone(),
        port: first.port + offset,
    });
    config.endpoints = Endpoints::new(endpoints.collect()).expect("two listeners are allowed");
    let listener = |protocol| ListenerAccess {
        protocol,
        mechanisms: vec![Mechanism::Scram(HASH)],
        session_max: None,
    };
    let credential = Credential::from_salted(
        HASH,
        &salted(FIRST_PASSWORD),
        salt(FIRST_PASSWORD),
        ITERATIONS_MIN,
    );
    config.access = AccessConfig {
        listeners: protocols.map(listener).into(),
        super_users: vec![principal_of(LOAD_USER)],
        peers: PeerSecurity::Required,
        first_user: Some(FirstUser { name: FIRST_USER.into(), credentials: vec![credential] }),
        secret: Secret::new(config.seed.to_le_bytes()),
        audit: true,
        ..AccessConfig::default()
    };
}

//! The options about security, as a person wrote them.

use std::collections::BTreeMap;
use std::path::PathBuf;

use clap::Args;
use serde::Deserialize;

use hutong_protocol::model::units::{milliseconds, seconds};
use hutong_protocol::security::secret::Secret;

/// The environment variable that has the password of `--bootstrap-user`.
pub const PASSWORD_VARIABLE: &str = "HUTONG_BOOTSTRAP_PASSWORD";

/// The options that may differ from listener to listener.
#[derive(Args, Deserialize, Clone, Debug, Default)]
#[serde(rename_all = "kebab-case", deny_unknown_fields, default)]
pub struct LoginOptions {
    /// Certificate of the listeners with SSL or SASL_SSL, followed by its chain, as PEM; 'hutong
    /// cert' makes one. It is read again when it changes
    #[arg(long, value_name = "FILE")]
    pub ssl_certificate: Option<PathBuf>,

    /// Private key of that certificate, as PEM
    #[arg(long, value_name = "FILE")]
    pub ssl_key: Option<PathBuf>,

    /// CAs that sign the certificates of clients, as PEM
    #[arg(long, value_name = "FILE")]
    pub ssl_ca: Option<PathBuf>,

    /// Whether clients of an SSL listener show a certificate: none, requested or required
    /// [default: none]
    #[arg(long, value_name = "MODE")]
    pub ssl_client_auth: Option<String>,

    /// How a certificate's subject becomes a user's name, such as 'RULE:CN=(.+),O=shop/$1/,DEFAULT'
    /// [default: DEFAULT, the whole subject]
    #[arg(long, value_name = "RULES")]
    pub ssl_principal_mapping_rules: Option<String>,

    /// Ways to log in: SCRAM-SHA-256, SCRAM-SHA-512, PLAIN, OAUTHBEARER [default: both SCRAMs, and
    /// OAUTHBEARER if its options are given]
    #[arg(long, value_name = "LIST")]
    pub sasl_enabled_mechanisms: Option<String>,

    /// A client must log in again within this many milliseconds; 0: only when its token expires
    /// [default: 0]
    #[arg(long, value_name = "MS", value_parser = milliseconds::<u64>)]
    pub connections_max_reauth_ms: Option<u64>,
}

/// All options about security.
#[derive(Args, Deserialize, Clone, Debug, Default)]
#[serde(rename_all = "kebab-case", deny_unknown_fields, default)]
#[command(next_help_heading = "Security")]
pub struct SecurityOptions {
    #[command(flatten)]
    #[serde(skip)]
    pub all_listeners: LoginOptions,

    /// The file's `[listener.name.x]`, by the listener's name in capital letters.
    #[arg(skip)]
    #[serde(skip)]
    pub by_listener: BTreeMap<String, LoginOptions>,

    /// Keys of the identity provider, as a JWKS: an https URL, or file:PATH
    #[arg(long, value_name = "URL")]
    pub sasl_oauthbearer_jwks_endpoint_url: Option<String>,

    /// Issuer (iss) that a token must have
    #[arg(long, value_name = "TEXT")]
    pub sasl_oauthbearer_expected_issuer: Option<String>,

    /// Audiences (aud), one of which a token must have
    #[arg(long, value_name = "LIST")]
    pub sasl_oauthbearer_expected_audience: Option<String>,

    /// Claim of a token that has the user's name [default: sub]
    #[arg(long, value_name = "NAME")]
    pub sasl_oauthbearer_sub_claim_name: Option<String>,

    /// How far the clocks of the identity provider and of this node may differ [default: 30]
    #[arg(long, value_name = "SECONDS", value_parser = seconds::<0, { u64::MAX }>)]
    pub sasl_oauthbearer_clock_skew_seconds: Option<u64>,

    /// Principals that may do everything on this node, whatever the ACLs say: 'User:a;User:b'
    #[arg(long, value_name = "LIST")]
    pub super_users: Option<String>,

    /// How many connections one address may have to each shard [default: no limit]
    #[arg(long, value_name = "N")]
    pub max_connections_per_ip: Option<u32>,

    /// Certificate that this node shows to other nodes, as PEM
    #[arg(long, value_name = "FILE")]
    pub peer_certificate: Option<PathBuf>,

    /// Private key of that certificate, as PEM
    #[arg(long, value_name = "FILE")]
    pub peer_key: Option<PathBuf>,

    /// CA that signs the certificates of nodes and no others, as PEM
    #[arg(long, value_name = "FILE")]
    pub peer_ca: Option<PathBuf>,

    /// Mutual TLS between nodes: off, accept (the step in between, for a running cluster) or
    /// required [default: required with --peer-certificate, otherwise off]
    #[arg(long, value_name = "MODE")]
    pub peer_security: Option<String>,

    /// Create this super user if the cluster has no user yet. A new cluster then begins with ACLs
    /// on, if all its listeners need a login
    #[arg(long, value_name = "NAME")]
    pub bootstrap_user: Option<String>,

    /// File with that user's password [default: the password in HUTONG_BOOTSTRAP_PASSWORD]
    #[arg(long, value_name = "FILE")]
    pub bootstrap_password_file: Option<PathBuf>,

    /// The value of [`PASSWORD_VARIABLE`]. It is no option, because `ps` shows options.
    #[arg(skip)]
    #[serde(skip)]
    pub bootstrap_password: Option<Secret>,

    /// Listeners without a login or without TLS are meant: start a new node that is open to other
    /// machines, shorten the warning, and let passwords travel in plain text
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true",
          value_name = "BOOL", hide_possible_values = true)]
    pub insecure: Option<bool>,

    /// Write logins, denials and changes as JSON lines to this file, or to stderr [default: none]
    #[arg(long, value_name = "FILE|stderr")]
    pub audit_log: Option<PathBuf>,
}

impl LoginOptions {
    /// Merges two sets of options. A value of `below` is only used where `self` has none.
    pub(super) fn over(self, below: LoginOptions) -> LoginOptions {
        LoginOptions {
            ssl_certificate: self.ssl_certificate.or(below.ssl_certificate),
            ssl_key: self.ssl_key.or(below.ssl_key),
            ssl_ca: self.ssl_ca.or(below.ssl_ca),
            ssl_client_auth: self.ssl_client_auth.or(below.ssl_client_auth),
            ssl_principal_mapping_rules: self
                .ssl_principal_mapping_rules
                .or(below.ssl_principal_mapping_rules),
            sasl_enabled_mechanisms: self.sasl_enabled_mechanisms.or(below.sasl_enabled_mechanisms),
            connections_max_reauth_ms: self
                .connections_max_reauth_ms
                .or(below.connections_max_reauth_ms),
        }
    }

    /// The name of a given option that only has an effect with TLS.
    pub(super) fn about_tls(&self) -> Option<&'static str> {
        let asks = |mode: &str| !mode.eq_ignore_ascii_case("none");
        first_given([
            ("ssl-certificate", self.ssl_certificate.is_some()),
            ("ssl-key", self.ssl_key.is_some()),
            ("ssl-ca", self.ssl_ca.is_some()),
            ("ssl-client-auth", self.ssl_client_auth.as_deref().is_some_and(asks)),
            ("ssl-principal-mapping-rules", self.ssl_principal_mapping_rules.is_some()),
        ])
    }

    /// The name of a given option that only has an effect with SASL.
    pub(super) fn about_sasl(&self) -> Option<&'static str> {
        first_given([
            ("sasl-enabled-mechanisms", self.sasl_enabled_mechanisms.is_some()),
            ("connections-max-reauth-ms", self.connections_max_reauth_ms.is_some_and(|ms| ms > 0)),
        ])
    }
}

impl SecurityOptions {
    /// Merges two sets of options. A value of `below` is only used where `self` has none.
    pub(crate) fn over(self, below: SecurityOptions) -> SecurityOptions {
        SecurityOptions {
            all_listeners: self.all_listeners.over(below.all_listeners),
            by_listener: below.by_listener.into_iter().chain(self.by_listener).collect(),
            sasl_oauthbearer_jwks_endpoint_url: self
                .sasl_oauthbearer_jwks_endpoint_url
                .or(below.sasl_oauthbearer_jwks_endpoint_url),
            sasl_oauthbearer_expected_issuer: self
                .sasl_oauthbearer_expected_issuer
                .or(below.sasl_oauthbearer_expected_issuer),
            sasl_oauthbearer_expected_audience: self
                .sasl_oauthbearer_expected_audience
                .or(below.sasl_oauthbearer_expected_audience),
            sasl_oauthbearer_sub_claim_name: self
                .sasl_oauthbearer_sub_claim_name
                .or(below.sasl_oauthbearer_sub_claim_name),
            sasl_oauthbearer_clock_skew_seconds: self
                .sasl_oauthbearer_clock_skew_seconds
                .or(below.sasl_oauthbearer_clock_skew_seconds),
            super_users: self.super_users.or(below.super_users),
            max_connections_per_ip: self.max_connections_per_ip.or(below.max_connections_per_ip),
            peer_certificate: self.peer_certificate.or(below.peer_certificate),
            peer_key: self.peer_key.or(below.peer_key),
            peer_ca: self.peer_ca.or(below.peer_ca),
            peer_security: self.peer_security.or(below.peer_security),
            bootstrap_user: self.bootstrap_user.or(below.bootstrap_user),
            bootstrap_password_file: self.bootstrap_password_file.or(below.bootstrap_password_file),
            bootstrap_password: self.bootstrap_password.or(below.bootstrap_password),
            insecure: self.insecure.or(below.insecure),
            audit_log: self.audit_log.or(below.audit_log),
        }
    }

    /// The name of a given option about OAUTHBEARER.
    pub(super) fn about_oauth(&self) -> Option<&'static str> {
        first_given([
            (
                "sasl-oauthbearer-jwks-endpoint-url",
                self.sasl_oauthbearer_jwks_endpoint_url.is_some(),
            ),
            ("sasl-oauthbearer-expected-issuer", self.sasl_oauthbearer_expected_issuer.is_some()),
            (
                "sasl-oauthbearer-expected-audience",
                self.sasl_oauthbearer_expected_audience.is_some(),
            ),
            ("sasl-oauthbearer-sub-claim-name", self.sasl_oauthbearer_sub_claim_name.is_some()),
            (
                "sasl-oauthbearer-clock-skew-seconds",
                self.sasl_oauthbearer_clock_skew_seconds.is_some(),
            ),
        ])
    }
}

fn first_given<const N: usize>(options: [(&'static str, bool); N]) -> Option<&'static str> {
    options.into_iter().find_map(|(name, is_given)| is_given.then_some(name))
}

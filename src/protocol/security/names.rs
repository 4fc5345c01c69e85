//! Kafka's names for security protocols, SASL mechanisms and principals.

use super::scram::Hash;

/// The principal of a client that has neither logged in nor shown a certificate.
pub const ANONYMOUS: &str = "User:ANONYMOUS";
/// In an ACL, this stands for every principal.
pub const EVERYONE: &str = "User:*";
/// The prefix of a user's name in a principal.
pub const USER_PREFIX: &str = "User:";

/// The principal of a user.
pub fn principal_of(user: &str) -> String {
    format!("{USER_PREFIX}{user}")
}

/// Whether a client may have this name. Two names have another meaning in ACLs.
pub fn is_user_name(name: &str) -> bool {
    (1..=crate::limits::USER_NAME_BYTES_MAX).contains(&name.len())
        && !matches!(name, "*" | "ANONYMOUS")
        && !name.contains(char::is_control)
}

/// How the connections of a listener are secured.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, strum::IntoStaticStr)]
#[strum(serialize_all = "SCREAMING_SNAKE_CASE")]
pub enum Protocol {
    #[default]
    Plaintext,
    Ssl,
    SaslPlaintext,
    SaslSsl,
}

impl Protocol {
    /// All of them.
    pub const ALL: [Protocol; 4] =
        [Protocol::Plaintext, Protocol::Ssl, Protocol::SaslPlaintext, Protocol::SaslSsl];

    /// The name in Kafka's settings.
    pub fn name(self) -> &'static str {
        self.into()
    }

    /// The protocol with this name, in any letter case.
    pub fn from_name(name: &str) -> Option<Protocol> {
        Protocol::ALL.into_iter().find(|protocol| protocol.name().eq_ignore_ascii_case(name))
    }

    /// Whether connections begin with a TLS handshake.
    pub fn has_tls(self) -> bool {
        matches!(self, Protocol::Ssl | Protocol::SaslSsl)
    }

    /// Whether clients must log in.
    pub fn has_sasl(self) -> bool {
        matches!(self, Protocol::SaslPlaintext | Protocol::SaslSsl)
    }
}

/// A way to log in.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mechanism {
    Scram(Hash),
    Plain,
    OauthBearer,
}

impl Mechanism {
    /// All of them.
    pub const ALL: [Mechanism; 4] = [
        Mechanism::Scram(Hash::Sha256),
        Mechanism::Scram(Hash::Sha512),
        Mechanism::Plain,
        Mechanism::OauthBearer,
    ];

    /// The name in a SASL handshake.
    pub fn name(self) -> &'static str {
        match self {
            Mechanism::Scram(Hash::Sha256) => "SCRAM-SHA-256",
            Mechanism::Scram(Hash::Sha512) => "SCRAM-SHA-512",
            Mechanism::Plain => "PLAIN",
            Mechanism::OauthBearer => "OAUTHBEARER",
        }
    }

    /// The mechanism with this name, in any letter case.
    pub fn from_name(name: &str) -> Option<Mechanism> {
        Mechanism::ALL.into_iter().find(|mechanism| mechanism.name().eq_ignore_ascii_case(name))
    }
}

/// Whether nodes prove to each other who they are, by mutual TLS.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum PeerSecurity {
    /// Nodes talk in plain text.
    #[default]
    Off,
    /// TLS with nodes that have it, and plain text with the others. This is the step between the
    /// other two in a running cluster.
    Accept,
    /// Only a certificate of the nodes' CA makes a node.
    Required,
}

/// The identity of the other end of a TLS connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TlsPeer {
    /// A client without a certificate.
    Anonymous,
    /// A client with a valid certificate. The mapping rules have made this name of its subject.
    User(String),
    /// A certificate of the nodes' CA.
    Node,
}

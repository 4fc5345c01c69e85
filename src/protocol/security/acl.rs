//! ACLs as Kafka has them, their filters, and the rules by which they decide.
//!
//! [`explain`] applies the rules to a plain list. `acl_set` gets the same results from an index.

use std::fmt;

use core::net::IpAddr;

use super::names::EVERYONE;
use crate::limits::{ACL_NAME_BYTES_MAX, HOST_BYTES_MAX, PRINCIPAL_BYTES_MAX};

/// The name of the only resource of the kind CLUSTER.
pub const CLUSTER_NAME: &str = "kafka-cluster";
/// As a literal name, every resource. As a host, every address.
pub const WILDCARD: &str = "*";
/// In a filter, the code that matches every kind, pattern, operation or permission.
pub const ANY: i8 = 1;
/// In a filter, the pattern code for all ACLs that apply to a name.
pub const MATCH: i8 = 2;

macro_rules! coded {
    ($(#[$doc:meta])* $type:ident { $($variant:ident = $code:literal $name:literal,)* }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum $type {
            $($variant = $code,)*
        }

        impl $type {
            /// All values, by ascending code.
            pub const VALUES: &[$type] = &[$($type::$variant,)*];

            /// The code in Kafka's protocol.
            pub fn code(self) -> i8 {
                self as i8
            }

            /// The value with this code.
            pub fn from_code(code: i8) -> Option<$type> {
                $type::VALUES.iter().copied().find(|value| value.code() == code)
            }

            /// Kafka's name.
            pub fn name(self) -> &'static str {
                match self {
                    $($type::$variant => $name,)*
                }
            }
        }

        impl fmt::Display for $type {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.pad(self.name())
            }
        }
    };
}

coded! {
    /// An operation that a client does with a resource.
    Operation {
        All = 2 "ALL",
        Read = 3 "READ",
        Write = 4 "WRITE",
        Create = 5 "CREATE",
        Delete = 6 "DELETE",
        Alter = 7 "ALTER",
        Describe = 8 "DESCRIBE",
        ClusterAction = 9 "CLUSTER_ACTION",
        DescribeConfigs = 10 "DESCRIBE_CONFIGS",
        AlterConfigs = 11 "ALTER_CONFIGS",
        IdempotentWrite = 12 "IDEMPOTENT_WRITE",
        CreateTokens = 13 "CREATE_TOKENS",
        DescribeTokens = 14 "DESCRIBE_TOKENS",
        TwoPhaseCommit = 15 "TWO_PHASE_COMMIT",
    }
}

coded! {
    /// The kind of a resource.
    ResourceKind {
        Topic = 2 "TOPIC",
        Group = 3 "GROUP",
        Cluster = 4 "CLUSTER",
        TransactionalId = 5 "TRANSACTIONAL_ID",
        DelegationToken = 6 "DELEGATION_TOKEN",
        User = 7 "USER",
    }
}

coded! {
    /// Whether an ACL names one resource, or the start of many names.
    Pattern {
        Literal = 3 "LITERAL",
        Prefixed = 4 "PREFIXED",
    }
}

coded! {
    /// Whether an ACL allows or denies.
    Permission {
        Deny = 2 "DENY",
        Allow = 3 "ALLOW",
    }
}

impl Operation {
    /// The operation's bit in a set of operations, as Kafka's `authorizedOperations` has it.
    pub const fn bit(self) -> u16 {
        1 << self as u16
    }
}

/// One rule. The order of the fields puts the ACLs of a principal side by side.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Acl {
    pub principal: String,
    pub kind: ResourceKind,
    pub pattern: Pattern,
    pub name: String,
    /// `*`, an address, or a network such as `192.0.2.0/24`. Any other text is a host name, which
    /// matches no client.
    pub host: String,
    pub operation: Operation,
    pub permission: Permission,
}

impl Acl {
    /// Whether the ACL can be stored, and can match a client.
    ///
    /// # Errors
    /// A sentence that says what is wrong.
    pub fn check(&self) -> Result<(), &'static str> {
        self.check_storable()?;
        match self.has_host_name() {
            true => Err("A host is *, an IP address or a network. Host names are never looked up."),
            false => Ok(()),
        }
    }

    /// Whether a cluster can store the ACL.
    ///
    /// # Errors
    /// A sentence that says what is wrong.
    pub fn check_storable(&self) -> Result<(), &'static str> {
        if !(1..=ACL_NAME_BYTES_MAX).contains(&self.name.len()) {
            Err("The name of a resource has 1 to 1,024 bytes.")
        } else if self.kind == ResourceKind::Cluster && self.name != CLUSTER_NAME {
            Err("The name of the cluster in an ACL is kafka-cluster.")
        } else if !is_principal(&self.principal) {
            Err("A principal has the form User:NAME, with a name of 1 to 1,024 bytes.")
        } else if !(1..=HOST_BYTES_MAX).contains(&self.host.len()) {
            Err("A host has 1 to 255 bytes: write * for every host.")
        } else if self.has_host_name() && self.host.contains('/') {
            Err("A network has the form 192.0.2.0/24 or 2001:db8::/32.")
        } else {
            Ok(())
        }
    }

    /// Whether the ACL is about the clients at some addresses only.
    pub fn names_addresses(&self) -> bool {
        network(&self.host).is_some()
    }

    pub fn has_host_name(&self) -> bool {
        self.host != WILDCARD && !self.names_addresses()
    }

    /// The size of its texts.
    pub fn bytes(&self) -> usize {
        self.principal.len() + self.name.len() + self.host.len()
    }

    /// Whether the ACL is about this resource.
    pub fn is_on(&self, kind: ResourceKind, name: &str) -> bool {
        self.kind == kind
            && match self.pattern {
                Pattern::Literal => self.name == name || self.name == WILDCARD,
                Pattern::Prefixed => name.starts_with(&self.name),
            }
    }

    /// Whether the ACL is about clients at this address.
    pub(crate) fn is_for_host(&self, host: &str) -> bool {
        self.host == WILDCARD
            || network(&self.host)
                .zip(network(host))
                .is_some_and(|((own, bits), (other, _))| (own ^ other).leading_zeros() >= bits)
    }

    /// The bits of the operations that the ACL decides. Some rights imply others. A denial doesn't.
    pub fn operations(&self) -> u16 {
        use Operation::{All, Alter, AlterConfigs, Delete, Describe, DescribeConfigs, Read, Write};
        let implied = match (self.permission, self.operation) {
            (_, All) => u16::MAX,
            (Permission::Allow, Read | Write | Delete | Alter) => Describe.bit(),
            (Permission::Allow, AlterConfigs) => DescribeConfigs.bit(),
            _ => 0,
        };
        self.operation.bit() | implied
    }
}

impl fmt::Display for Acl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Acl { principal, kind, pattern, name, host, operation, permission } = self;
        write!(f, "{permission} {principal} {operation} on {pattern} {kind} {name} from {host}")
    }
}

/// Whether a text has the form `Type:name`.
pub fn is_principal(text: &str) -> bool {
    let parts = text.split_once(':').filter(|_| text.len() <= PRINCIPAL_BYTES_MAX);
    parts.is_some_and(|(kind, name)| !kind.is_empty() && !name.is_empty())
}

/// An address or a network in the form of IPv6, with the number of bits that count.
fn network(text: &str) -> Option<(u128, u32)> {
    let (address, bits) =
        text.split_once('/').map_or((text, None), |(address, bits)| (address, Some(bits)));
    let (address, skipped) = match address.parse().ok()? {
        IpAddr::V4(address) => (address.to_ipv6_mapped(), 96),
        IpAddr::V6(address) => (address, 0),
    };
    let bits = match bits {
        None => 128,
        Some(bits) if bits.len() <= 3 => skipped + bits.parse::<u32>().ok()?,
        Some(_) => return None,
    };
    (bits <= 128).then_some((address.to_bits(), bits))
}

/// The filter of DescribeAcls and DeleteAcls, with Kafka's codes. `None` and [`ANY`] match all.
#[derive(Clone, Copy, Debug)]
pub struct AclFilter<'a> {
    pub principal: Option<&'a str>,
    pub kind: i8,
    /// The type of the pattern, which may also be [`MATCH`].
    pub pattern: i8,
    pub name: Option<&'a str>,
    pub host: Option<&'a str>,
    pub operation: i8,
    pub permission: i8,
}

impl AclFilter<'_> {
    /// Whether all its codes are known.
    pub fn is_valid(&self) -> bool {
        (self.kind == ANY || ResourceKind::from_code(self.kind).is_some())
            && (matches!(self.pattern, ANY | MATCH) || Pattern::from_code(self.pattern).is_some())
            && (self.operation == ANY || Operation::from_code(self.operation).is_some())
            && (self.permission == ANY || Permission::from_code(self.permission).is_some())
    }

    /// Whether an ACL passes the filter.
    pub fn matches(&self, acl: &Acl) -> bool {
        let code = |own, other| own == ANY || own == other;
        let text = |own: Option<&str>, other: &str| own.is_none_or(|own| own == other);
        code(self.kind, acl.kind.code())
            && code(self.operation, acl.operation.code())
            && code(self.permission, acl.permission.code())
            && text(self.principal, &acl.principal)
            && text(self.host, &acl.host)
            && match self.pattern {
                MATCH => self.name.is_none_or(|name| acl.is_on(acl.kind, name)),
                pattern => code(pattern, acl.pattern.code()) && text(self.name, &acl.name),
            }
    }
}

/// Something that a client wants to do.
#[derive(Clone, Copy, Debug)]
pub struct Question<'a> {
    pub principal: &'a str,
    /// The client's address. If it is none, only ACLs for every host count.
    pub host: &'a str,
    pub operation: Operation,
    pub kind: ResourceKind,
    pub name: &'a str,
}

/// The answer of the ACLs to a [`Question`] about somebody who is no super user.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Decision<'a> {
    /// This ACL denies it, whatever others say.
    Denied(&'a Acl),
    /// This ACL allows it, and none denies it.
    Allowed(&'a Acl),
    /// The resource has ACLs, but none allows it. So it is denied.
    NotAllowed,
    /// The resource has no ACL at all. `allow.everyone.if.no.acl.found` decides.
    NoAcl,
}

/// Finds the ACL that decides a question.
pub fn explain<'a>(acls: impl IntoIterator<Item = &'a Acl>, asked: Question<'_>) -> Decision<'a> {
    let mut decision = Decision::NoAcl;
    for acl in acls.into_iter().filter(|acl| acl.is_on(asked.kind, asked.name)) {
        let counts = (acl.principal == asked.principal || acl.principal == EVERYONE)
            && acl.is_for_host(asked.host)
            && acl.operations() & asked.operation.bit() != 0;
        decision = match (counts, acl.permission, decision) {
            (true, Permission::Deny, _) => return Decision::Denied(acl),
            (_, _, Decision::Allowed(first)) => Decision::Allowed(first),
            (true, ..) => Decision::Allowed(acl),
            (false, ..) => Decision::NotAllowed,
        };
    }
    decision
}

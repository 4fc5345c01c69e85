//! Principals, operations and resources as people type them.

use clap::Args;

use crate::user::bare;
use hutong_client::command_line::UsageError;
use hutong_protocol::security::acl::{
    CLUSTER_NAME, Operation, Pattern, ResourceKind, WILDCARD, is_principal,
};
use hutong_protocol::security::names::principal_of;

// The resources that an ACL command is about. clap makes a group of these options, which is named
// `Resources` like the struct.
#[derive(Debug, Args)]
pub struct Resources {
    /// A topic, or '*' for all; may be given again for others
    #[arg(long, value_name = "NAME")]
    topic: Vec<String>,
    /// A consumer group, or '*' for all; may be given again for others
    #[arg(long, value_name = "NAME")]
    group: Vec<String>,
    /// A transactional id, or '*' for all; may be given again for others
    #[arg(long, value_name = "NAME")]
    transactional_id: Vec<String>,
    /// The cluster itself
    #[arg(long)]
    cluster: bool,
}

/// One resource, or all of a kind.
#[derive(Clone, Copy, PartialEq)]
pub struct Resource<'a> {
    pub kind: ResourceKind,
    pub name: &'a str,
}

impl Resource<'_> {
    /// The resource that stands for the cluster itself in an ACL.
    pub const CLUSTER: Self = Resource { kind: ResourceKind::Cluster, name: CLUSTER_NAME };
}

impl Resources {
    /// All resources that the options name.
    pub fn all(&self) -> Vec<Resource<'_>> {
        let named = [
            (ResourceKind::Topic, &self.topic),
            (ResourceKind::Group, &self.group),
            (ResourceKind::TransactionalId, &self.transactional_id),
        ];
        let named = named
            .into_iter()
            .flat_map(|(kind, all)| all.iter().map(move |name| Resource { kind, name }));
        named.chain(self.cluster.then_some(Resource::CLUSTER)).collect()
    }
}

/// Reads a principal. Without a type such as `User:` or `Group:`, it is a user's name.
pub fn principal(text: &str) -> Result<String, &'static str> {
    // A principal may begin with a type, as in `User:alice`. But a user's name from an OAuth token
    // may have colons too, as in `system:serviceaccount:shop`. So only a capitalized word before a
    // colon is taken as a type.
    let is_type =
        |word: &str| word.starts_with(char::is_uppercase) && word.chars().all(char::is_alphabetic);
    let name = bare(text);
    let has_other_type =
        name == text && text.split_once(':').is_some_and(|(prefix, _)| is_type(prefix));
    let principal = if has_other_type { text.to_owned() } else { principal_of(name) };
    is_principal(&principal).then_some(principal).ok_or("the name is empty or too long")
}

/// Reads an operation, such as `DESCRIBE_CONFIGS`, `describe-configs` or `DescribeConfigs`.
pub fn operation(text: &str) -> Result<Operation, String> {
    let letters = |name: &str| name.trim().replace(['_', '-'], "").to_ascii_lowercase();
    let found =
        Operation::VALUES.iter().find(|operation| letters(operation.name()) == letters(text));
    found.copied().ok_or_else(|| format!("the operations are {}", names(Operation::VALUES)))
}

/// How a resource's name is matched. Refuses names that would silently match nothing.
pub fn pattern(kind: ResourceKind, name: &str, prefixed: bool) -> Result<Pattern, UsageError> {
    if name == WILDCARD || kind == ResourceKind::Cluster {
        return Ok(Pattern::Literal);
    }
    if name.ends_with('*') || (kind == ResourceKind::Topic && name.contains(['*', ','])) {
        return Err(UsageError(format!(
            "{name:?} would be taken as one name, letter for letter: give each name by itself, or \
             the beginning of the names with --prefixed"
        )));
    }
    Ok(if prefixed { Pattern::Prefixed } else { Pattern::Literal })
}

/// The operations that ALL stands for on a kind of resource.
pub fn operations_on(kind: ResourceKind) -> &'static [Operation] {
    use Operation::*;
    match kind {
        ResourceKind::Topic => {
            &[Read, Write, Create, Delete, Alter, Describe, DescribeConfigs, AlterConfigs]
        }
        ResourceKind::Group => &[Read, Delete, Describe, DescribeConfigs, AlterConfigs],
        ResourceKind::Cluster => &[
            Create,
            Alter,
            Describe,
            ClusterAction,
            DescribeConfigs,
            AlterConfigs,
            IdempotentWrite,
        ],
        ResourceKind::TransactionalId => &[Write, Describe, TwoPhaseCommit],
        ResourceKind::DelegationToken => &[Describe],
        ResourceKind::User => &[CreateTokens, DescribeTokens],
    }
}

/// Refuses an operation that no request needs on this kind of resource.
pub fn check_operation(operation: Operation, kind: ResourceKind) -> Result<(), UsageError> {
    let known = operations_on(kind);
    if operation == Operation::All || known.contains(&operation) {
        return Ok(());
    }
    Err(UsageError(format!("a {kind} has no operation {operation}, only {}", names(known))))
}

fn names(operations: &[Operation]) -> String {
    operations.iter().map(|operation| operation.name()).collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bare_name_is_a_user() {
        for (typed, meant) in [
            ("ann", "User:ann"),
            ("USER:Ann", "User:Ann"),
            ("*", "User:*"),
            ("CN=a:b,O=c", "User:CN=a:b,O=c"),
            ("system:shop", "User:system:shop"),
            ("Group:ops", "Group:ops"),
            ("User:Group:ops", "User:Group:ops"),
            ("\u{e9}\u{e9}\u{e9}", "User:\u{e9}\u{e9}\u{e9}"),
        ] {
            assert_eq!(principal(typed).as_deref(), Ok(meant));
        }
        assert!(principal("").is_err() && principal("User:").is_err());
    }

    #[test]
    fn operations_are_read_in_each_spelling() {
        for typed in ["DESCRIBE_CONFIGS", " describe-configs", "DescribeConfigs"] {
            assert_eq!(operation(typed), Ok(Operation::DescribeConfigs));
        }
    }
}

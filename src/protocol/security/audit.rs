//! The events of the audit log: who did what, from where, and whether it worked.

use crate::model::time::Wallclock;

/// One line of the audit log. Its texts come from clients, and never contain a secret.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AuditEvent {
    pub at: Wallclock,
    /// `login`, `denial` or `change`.
    pub kind: &'static str,
    /// For a failed login, the principal that the client claimed, if it got that far.
    pub principal: String,
    /// The client's address.
    pub host: String,
    /// The name of the listener by which the client came.
    pub listener: String,
    /// The mechanism of a login, the operation that was denied, or the change.
    pub action: String,
    /// Why the audited action failed. `None` if it succeeded.
    pub failure: Option<String>,
    /// How many equal events this line stands for.
    pub count: u64,
}

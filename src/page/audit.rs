//! Writes visitors' changes to the audit log. The brokers only see the node's address, don't log
//! records or offsets, and never hear of a change that the page refuses.

use std::time::Instant;

use super::api::changes;
use super::form::Form;
use super::limits::{PAGE_AUDIT_PERIOD, PAGE_AUDIT_REFUSALS_MAX};
use hutong_client::records::now_ms;
use hutong_node::http::Request;
use hutong_node::metrics::NodeFacts;
use hutong_protocol::limits::AUDIT_REASON_BYTES_MAX;
use hutong_protocol::model::time::Wallclock;
use hutong_protocol::security::audit::AuditEvent;
use hutong_protocol::security::names::{ANONYMOUS, USER_PREFIX};

/// The page's part in the audit log.
pub struct Audit {
    facts: NodeFacts,
    /// Since when visitors without a login were refused, and how often. They must not fill a disk.
    refusals: Option<(Instant, u64)>,
}

impl Audit {
    /// It writes to the log of this node.
    pub fn new(facts: NodeFacts) -> Audit {
        Audit { facts, refusals: None }
    }

    /// Writes a change, with the reason if it has failed.
    pub fn change(&mut self, user: Option<&str>, request: &Request, failure: Option<&str>) {
        self.tidy();
        if user.is_none() && failure.is_some() {
            let (_, count) = self.refusals.get_or_insert((Instant::now(), 0));
            *count += 1;
            if *count > PAGE_AUDIT_REFUSALS_MAX {
                return;
            }
        }
        let principal = user.map_or(ANONYMOUS.to_owned(), |user| format!("{USER_PREFIX}{user}"));
        let action = changes::in_words(&request.path, &Form::new(&request.body));
        self.write([principal, request.route.client.to_string(), action], failure, 1);
    }

    /// Writes how many refusals got no line, once their period is over. Returns whether one runs.
    pub fn tidy(&mut self) -> bool {
        if let Some((_, count)) = self.refusals.take_if(|it| it.0.elapsed() >= PAGE_AUDIT_PERIOD)
            && count > PAGE_AUDIT_REFUSALS_MAX
        {
            let why = Some("there are too many refusals to list them");
            self.write(
                ["*", "*", "change"].map(String::from),
                why,
                count - PAGE_AUDIT_REFUSALS_MAX,
            );
        }
        self.refusals.is_some()
    }

    fn write(&self, [principal, host, action]: [String; 3], failure: Option<&str>, count: u64) {
        self.facts.security.helpers.audit(Box::new(AuditEvent {
            at: Wallclock(now_ms()),
            kind: "change",
            principal,
            host,
            listener: "page".into(),
            action,
            failure: failure.map(|it| it[..it.floor_char_boundary(AUDIT_REASON_BYTES_MAX)].into()),
            count,
        }));
    }
}

//! Writes the changes that visitors make in the web UI to the audit log. The brokers' own entries
//! aren't enough: they only see the node's address, don't log records or offsets, and never hear of
//! a change that the web UI refuses.

use std::time::Instant;

use super::api::changes;
use super::form::Form;
use super::limits::{WEB_UI_AUDIT_PERIOD, WEB_UI_AUDIT_REFUSALS_MAX};
use hutong_client::records::now_ms;
use hutong_node::http::Request;
use hutong_node::metrics::NodeFacts;
use hutong_protocol::limits::AUDIT_REASON_BYTES_MAX;
use hutong_protocol::model::time::Wallclock;
use hutong_protocol::security::audit::AuditEvent;
use hutong_protocol::security::names::{ANONYMOUS, USER_PREFIX};

/// Writes the web UI's entries to the node's audit log.
pub struct Audit {
    facts: NodeFacts,
    /// The refused changes of visitors without a login in the current period. Only a limited number
    /// is logged, so that strangers can't fill the disk.
    refusals: Option<Refusals>,
}

/// A count of the refused changes since a point in time.
struct Refusals {
    since: Instant,
    count: u64,
}

/// The fields of an audit log entry that say who has tried which change, and from where.
struct Attempt {
    principal: String,
    host: String,
    action: String,
}

impl Audit {
    /// Creates a writer for the audit log of the node that `facts` describes.
    pub fn new(facts: NodeFacts) -> Audit {
        Audit { facts, refusals: None }
    }

    /// Writes a change, with the reason if it has failed.
    pub fn change(&mut self, user: Option<&str>, request: &Request, failure: Option<&str>) {
        self.tidy();
        if user.is_none() && failure.is_some() {
            let refusals =
                self.refusals.get_or_insert(Refusals { since: Instant::now(), count: 0 });
            refusals.count += 1;
            if refusals.count > WEB_UI_AUDIT_REFUSALS_MAX {
                return;
            }
        }
        let principal = user.map_or(ANONYMOUS.to_owned(), |user| format!("{USER_PREFIX}{user}"));
        let action = changes::in_words(&request.path, &Form::new(&request.body));
        let host = request.route.client.to_string();
        self.write(Attempt { principal, host, action }, failure, 1);
    }

    /// Ends a period of refusals once its time is over, and writes one entry that counts the
    /// refusals that weren't logged. Returns whether a period is still running.
    pub fn tidy(&mut self) -> bool {
        let is_over = |refusals: &mut Refusals| refusals.since.elapsed() >= WEB_UI_AUDIT_PERIOD;
        if let Some(Refusals { count, .. }) = self.refusals.take_if(is_over)
            && count > WEB_UI_AUDIT_REFUSALS_MAX
        {
            let why = Some("there are too many refusals to list them");
            let any = Attempt { principal: "*".into(), host: "*".into(), action: "change".into() };
            self.write(any, why, count - WEB_UI_AUDIT_REFUSALS_MAX);
        }
        self.refusals.is_some()
    }

    fn write(&self, attempt: Attempt, failure: Option<&str>, count: u64) {
        let Attempt { principal, host, action } = attempt;
        self.facts.security.helpers.audit(Box::new(AuditEvent {
            at: Wallclock(now_ms()),
            kind: "change",
            principal,
            host,
            listener: "page".into(),
            action,
            failure: failure
                .map(|why| why[..why.floor_char_boundary(AUDIT_REASON_BYTES_MAX)].into()),
            count,
        }));
    }
}

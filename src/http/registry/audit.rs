//! Writes the registry's changes and denials to the audit log. The brokers see neither.

use std::cell::Cell;
use std::time::Instant;

use super::limits::{REGISTRY_AUDIT_FAILURES_MAX, REGISTRY_AUDIT_PERIOD};
use hutong_client::records::now_ms;
use hutong_node::config::RestApi;
use hutong_node::metrics::NodeFacts;
use hutong_protocol::limits::AUDIT_REASON_BYTES_MAX;
use hutong_protocol::model::time::Wallclock;
use hutong_protocol::security::audit::AuditEvent;

/// Who has sent a request, and from where.
pub struct Author {
    pub facts: NodeFacts,
    pub principal: String,
    pub host: String,
}

impl Author {
    /// Writes a change that is durable.
    pub fn changed(&self, action: &str) {
        self.write("change", action, None, 1);
    }

    fn write(&self, kind: &'static str, action: &str, failure: Option<&str>, count: u64) {
        let short =
            |text: &str| text[..text.floor_char_boundary(AUDIT_REASON_BYTES_MAX)].to_owned();
        self.facts.security.helpers.audit(Box::new(AuditEvent {
            at: Wallclock(now_ms()),
            kind,
            principal: self.principal.clone(),
            host: self.host.clone(),
            listener: RestApi::Registry.name().into(),
            action: short(action),
            failure: failure.map(short),
            count,
        }));
    }
}

/// The failures since a point in time. A client that repeats a request mustn't fill the disk.
#[derive(Default)]
pub struct Failures(Cell<Option<(Instant, u64)>>);

impl Failures {
    /// Writes a denial or a failed change, unless there were too many lately.
    pub fn add(&self, author: &Author, kind: &'static str, action: &str, why: &str) {
        self.tidy(&author.facts);
        let (since, count) = self.0.get().unwrap_or((Instant::now(), 0));
        self.0.set(Some((since, count + 1)));
        if count < REGISTRY_AUDIT_FAILURES_MAX {
            author.write(kind, action, Some(why), 1);
        }
    }

    /// Ends a period whose time is over, with a line that counts what wasn't written. Returns
    /// whether a period is still running.
    pub fn tidy(&self, facts: &NodeFacts) -> bool {
        let Some((since, count)) = self.0.get() else { return false };
        if since.elapsed() < REGISTRY_AUDIT_PERIOD {
            return true;
        }
        self.0.set(None);
        if count > REGISTRY_AUDIT_FAILURES_MAX {
            let any = Author { facts: facts.clone(), principal: "*".into(), host: "*".into() };
            let why = Some("there are too many failures to list them");
            any.write("denial", "request", why, count - REGISTRY_AUDIT_FAILURES_MAX);
        }
        false
    }
}

//! Reports logins and denials to the audit log, the node's log and the metrics.
//!
//! A client may fail thousands of times a second. So the audit log gets a failure at once, and its
//! repetitions as one line with their count. The node's log gets one line a second at most.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use super::Client;
use crate::shard::boundary::config::ShardConfig;
use crate::shard::boundary::output::{LogLevel, Output};
use crate::shard::counters::AccessMetrics;
use hutong_protocol::limits::{AUDIT_FAILURES_REMEMBERED, AUDIT_REASON_BYTES_MAX};
use hutong_protocol::model::time::{Now, Time};
use hutong_protocol::security::audit::AuditEvent;

/// The `action` in the audit event of a login with a certificate.
pub(crate) const BY_CERTIFICATE: &str = "certificate";

/// For how long the repetitions of a failure are only counted.
const REPETITIONS_TIME: Duration = Duration::from_secs(10);
/// The shortest time between two lines of one kind in the node's log.
const LOG_INTERVAL: Duration = Duration::from_secs(1);

/// The failures that were reported lately.
#[derive(Debug, Default)]
pub struct Reported {
    /// The failures by principal, host, listener, action and reason. Each event counts the
    /// repetitions since the failure was written to the audit log.
    failures: BTreeMap<[String; 5], AuditEvent>,
    flush_at: Option<Time>,
    next_line: BTreeMap<&'static str, Time>,
}

/// The parts of the shard that reports need.
pub struct Audit<'a> {
    pub now: Now,
    pub config: &'a ShardConfig,
    pub reported: &'a mut Reported,
    pub metrics: &'a mut AccessMetrics,
    pub outputs: &'a mut VecDeque<Output>,
}

impl Reported {
    /// When the counted repetitions are written.
    pub fn next_deadline(&self) -> Option<Time> {
        self.flush_at
    }
}

impl Audit<'_> {
    /// An event of this client.
    pub fn event(&self, kind: &'static str, client: &Client, action: &str) -> AuditEvent {
        AuditEvent {
            at: self.now.wallclock,
            kind,
            principal: client.principal.clone(),
            host: client.host.clone(),
            listener: self.config.endpoints.name(client.listener).to_owned(),
            action: action.to_owned(),
            failure: None,
            count: 1,
        }
    }

    /// Reports that a client has proved who it is.
    pub fn logged_in(&mut self, client: &Client, mechanism: &str) {
        self.metrics.logins += 1;
        if self.config.access.audit {
            self.outputs.push_back(Output::Audit(Box::new(self.event("login", client, mechanism))));
        }
    }

    /// Reports a failed login.
    pub(crate) fn login_failed(&mut self, client: &Client, mechanism: &str, why: &str) {
        self.metrics.logins_failed += 1;
        self.failed(self.event("login", client, mechanism), "can't log in by", why);
    }

    /// Reports a refused certificate. The code that does the TLS handshake has already written it
    /// to the node's log.
    pub(crate) fn certificate_refused(&mut self, client: &Client, why: &str) {
        self.metrics.logins_failed += 1;
        self.record(self.event("login", client, BY_CERTIFICATE), why);
    }

    /// Reports that a client lacks a right.
    pub fn denied(&mut self, client: &Client, action: &str, why: &str) {
        self.metrics.denials += 1;
        self.failed(self.event("denial", client, action), "is denied", why);
    }

    /// Reports that a client's address is over a limit for connections.
    pub fn turned_away(&mut self, client: &Client, why: &str) {
        self.metrics.connections_refused += 1;
        self.failed(self.event("denial", client, "CONNECT"), "is denied", why);
    }

    fn failed(&mut self, event: AuditEvent, verb: &str, why: &str) {
        let AuditEvent { kind, principal, host, listener, action, .. } = &event;
        let next_line = self.reported.next_line.entry(kind).or_default();
        if *next_line <= self.now.time {
            *next_line = self.now.time + LOG_INTERVAL;
            let why = why.replace(char::is_control, " ");
            let line =
                format!("{principal:?} at {host} on listener {listener} {verb} {action:?}: {why}");
            self.outputs.push_back(Output::Log { level: LogLevel::Warn, line });
        }
        self.record(event, why);
    }

    /// Writes a failure to the audit log, or counts it as a repetition.
    fn record(&mut self, mut event: AuditEvent, why: &str) {
        if !self.config.access.audit {
            return;
        }
        let failures = &mut self.reported.failures;
        let why = &why[..why.floor_char_boundary(AUDIT_REASON_BYTES_MAX)];
        let AuditEvent { principal, host, listener, action, .. } = &event;
        let mut key = [principal, host, listener, action, why].map(str::to_owned);
        if failures.len() >= AUDIT_FAILURES_REMEMBERED && !failures.contains_key(&key) {
            let why = "there are too many different failures to list them";
            key = ["*", "*", "*", event.kind, why].map(str::to_owned);
            [event.principal, event.host, event.listener, event.action, _] = key.clone();
        }
        event.failure = Some(key[4].clone());
        failures.entry(key).and_modify(|repeated| repeated.count += 1).or_insert_with(|| {
            self.outputs.push_back(Output::Audit(Box::new(event.clone())));
            AuditEvent { count: 0, ..event }
        });
        self.reported.flush_at.get_or_insert(self.now.time + REPETITIONS_TIME);
    }

    /// Writes the repetitions that were only counted.
    pub fn flush(&mut self) {
        self.reported.flush_at = None;
        let repeated = std::mem::take(&mut self.reported.failures).into_values();
        for event in repeated.filter(|event| event.count > 0) {
            let event = AuditEvent { at: self.now.wallclock, ..event };
            self.outputs.push_back(Output::Audit(Box::new(event)));
        }
    }
}

/// Formats offsets for the end of an audit line, each as `TOPIC,PARTITION,OFFSET`. That is the form
/// of a line for `hutong group reset-offsets --from-file`.
pub(crate) fn listed_offsets(title: &str, mut offsets: Vec<(&str, i32, i64)>) -> String {
    if offsets.is_empty() {
        return format!("; no {title}");
    }
    offsets.sort_unstable();
    let each = offsets.iter().map(|(topic, number, offset)| format!(" {topic},{number},{offset}"));
    format!("; {title}:{}", String::from_iter(each))
}

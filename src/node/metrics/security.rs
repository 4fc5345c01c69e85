//! Adds the samples about TLS, logins, ACLs and quotas to a page.

use super::collect::Page;
use super::families;
use crate::access::NodeSecurity;
use crate::config::security::exposure::Risk;
use crate::mail::ShardReport;

pub(super) fn of_node(page: &mut Page, security: &NodeSecurity) {
    let NodeSecurity { tls, helpers, exposure } = security;
    for (listener, risks) in &exposure.listeners {
        for risk in Risk::ALL {
            page.number(families::EXPOSED, [listener, risk.name()], risks.contains(&risk));
        }
    }
    page.number(families::INSECURE, [], exposure.is_meant);
    for expiry in tls.expiries() {
        page.number(families::TLS_EXPIRY, [&expiry.file], expiry.not_after as f64);
    }
    let (done, failed) = tls.reloads();
    page.number(families::TLS_RELOADS, ["ok"], done);
    page.number(families::TLS_RELOADS, ["failed"], failed);
    page.number(families::KEY_FAILURES, [], helpers.key_failures());
    page.number(families::AUDIT_LOST, [], helpers.audit_lines_lost());
}

pub(super) fn of_shard(page: &mut Page, shard: &str, report: &ShardReport) {
    let access = &report.core.access;
    let counters = &report.counters;
    page.number(families::LOGINS, [shard, "ok"], access.logins);
    page.number(families::LOGINS, [shard, "failed"], access.logins_failed);
    page.number(families::LOGINS_REPEATED, [shard], access.logins_repeated);
    page.number(families::ACLS_ENABLED, [shard], access.authorizer);
    page.number(families::DENIALS, [shard], access.denials);
    page.number(families::THROTTLED, [shard], access.throttled);
    page.number(families::OVER_LIMIT, [shard], access.connections_refused);
    page.number(families::STRANGERS_DROPPED, [shard], counters.strangers_dropped.get());
    let resumed = counters.tls_handshakes_resumed.get();
    for (result, count) in [
        ("full", counters.tls_handshakes.get().saturating_sub(resumed)),
        ("resumed", resumed),
        ("failed", counters.tls_handshakes_failed.get()),
    ] {
        page.number(families::TLS_HANDSHAKES, [shard, result], count);
    }
}

//! Metrics of the DNS listener.

use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use coracle_app::{App, dns};

use super::samples::Samples;

/// Writes the DNS metrics, if this node serves DNS.
pub fn listener(page: &mut Samples<'_>, app: &App) -> fmt::Result {
    if app.config.dns_listen.is_none() {
        return Ok(());
    }

    let counts = &app.dns.metrics;
    let labeled =
        |label| move |(value, count): (&'static str, &AtomicU64)| ([(label, value)], count.load(Relaxed));
    let responses = [
        ("NOERROR", &counts.no_error),
        ("NXDOMAIN", &counts.name_error),
        ("SERVFAIL", &counts.server_failure),
        ("REFUSED", &counts.refused),
        ("NOTIMP", &counts.not_implemented),
    ];
    page.counters("dns_responses", "DNS responses sent", responses.map(labeled("rcode")))?;
    page.counter(
        "dns_truncated",
        "DNS responses that lacked room for all records",
        counts.truncated.load(Relaxed),
    )?;

    let dropped = [("malformed", &counts.dropped_malformed), ("overloaded", &counts.dropped_overloaded)];
    page.counters("dns_dropped", "DNS messages dropped without a response", dropped.map(labeled("reason")))?;
    page.gauge(
        "dns_open_connections",
        "Open TCP connections of DNS clients",
        counts.open_connections.load(Relaxed),
    )?;
    let help = "TCP connections of DNS clients rejected at the connection limit";
    page.counter("dns_connections_refused", help, counts.refused_connections.load(Relaxed))?;

    let help = "Whether DNS lookups fail because authentication is enabled and there is no DNS role";
    page.flag("dns_role_missing", help, dns::role_problem(app).is_some())
}

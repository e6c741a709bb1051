//! Metrics of the process: what it runs on, and how much it has at hand.

use std::sync::atomic::Ordering;

use coracle_app::{health, openings};
use coracle_host::{memory, telemetry};
use coracle_raft::files::Space;
use coracle_raft::node::{Figures, Status};

use super::page::{Page, labels};
use crate::door::edge::Edge;

pub fn machine(page: &mut Page, status: &Status, figures: &Figures, disk: Option<Space>) {
    let version = labels(&[("version", env!("CARGO_PKG_VERSION"))]);
    page.gauges("build_info", "Always 1, with the version of the program", [(version, 1)]);
    page.gauge("uptime_seconds", "Time since this node was started", figures.uptime.as_secs_f64());
    page.maybe("disk_free_bytes", "Room on the disk of the data directory", disk.map(|disk| disk.free));
    page.maybe("disk_size_bytes", "Size of that disk", disk.map(|disk| disk.size));
    page.maybe("memory_resident_bytes", "Memory that this node takes", memory::resident());
    let limit = memory::available();
    page.gauge("memory_limit_bytes", "Memory this node can have, 0 if unknown", limit.unwrap_or_default());
    let fits = memory::fits(status.settings.quota_bytes, limit);
    page.flag("quota_fits_memory", "Whether this node can hold what the quota lets in", fits);
    page.counter("log_lines_dropped", "Log lines that nobody read in time", telemetry::dropped());
}

pub fn load(page: &mut Page, edge: &Edge) {
    page.gauge("connections_max", "Client connections taken at once", edge.config.max_connections);
    page.gauge("requests_in_flight", "Requests worked on", edge.requests.now());
    page.gauge("parked_requests", "Requests waiting for something to change", edge.waiters.now());
    page.gauge("watch_streams", "Open streams", edge.streams.now());
    page.counter("spans_sent", "Spans that the collector has taken", edge.spans.sent());
    page.counter(
        "spans_dropped",
        "Spans that had no room, or that the collector did not take",
        edge.spans.dropped(),
    );
    let (unsent, dropped) = edge.unsent.figures();
    page.gauge("unsent_bytes", "Large requests and answers on their way", unsent);
    page.counter("unsent_dropped", "Large answers dropped because their readers took nothing", dropped);
}

pub fn rejections(page: &mut Page, edge: &Edge) {
    page.flag("quota_full", "Whether the storage quota rejects writes", health::is_quota_full(edge));
    let counts = edge.rejected().map(|(code, count)| (labels(&[("reason", code.as_str())]), count));
    page.counters(
        "rejected_requests",
        "Requests of any protocol that were rejected for lack of capacity",
        counts,
    );
    let help = "etcd watches canceled because their next revision was no longer in the history";
    page.counter("etcd_watches_compacted", help, edge.etcd.compacted_watches.load(Ordering::Relaxed));
}

pub fn doors(page: &mut Page, edge: &Edge) {
    let doors =
        openings::doors(edge).into_iter().map(|it| (labels(&[("door", it.name)]), u8::from(it.is_open)));
    page.gauges("open", "Whether a port beyond loopback lets in whoever reaches it", doors);
}

/// Of a node that saves them by itself.
pub fn backups(page: &mut Page, edge: &Edge) {
    if edge.config.snapshot_dir.is_some() {
        let [saved, failures] =
            [&edge.backups.last_success, &edge.backups.failures].map(|it| it.load(Ordering::Relaxed));
        page.gauge(
            "backup_last_success_timestamp_seconds",
            "When the newest backup was saved, 0 if none",
            saved,
        );
        page.counter("backup_failures", "Backups of this node that were not saved", failures);
    }
}

pub fn access(page: &mut Page, edge: &Edge) {
    let [strangers, denied, limited] = edge.gate.refused.each_ref().map(|it| it.load(Ordering::Relaxed));
    page.counter("access_unauthenticated", "Calls refused because their caller is not known", strangers);
    page.counter("access_denied", "Calls refused for want of a right", denied);
    page.counter("access_limited", "Calls refused for a limit of a role, or after wrong passwords", limited);
    let dry_run = edge.gate.dry_run.total.load(Ordering::Relaxed);
    page.counter(
        "access_would_reject",
        "Requests that would have been rejected with authentication enabled",
        dry_run,
    );
    let tokens = coracle_app::access::expiry::Expiries::of(edge);
    let earliest = tokens.earliest.map(|end| end.0 / 1000);
    page.maybe("token_expiry_timestamp_seconds", "When the next access token expires", earliest);
    page.gauge("tokens_expiring", "Long-lived access tokens that expire within a week", tokens.soon.len());
    page.counter("audit_left_out", "Lines that the audit log does not have", edge.gate.audit.left_out());
}

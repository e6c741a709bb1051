//! Metrics about the process: its host's resources, its load, rejected requests, backups and access control.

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
    page.maybe(
        "disk_free_bytes",
        "Free space on the data directory's file system",
        disk.map(|disk| disk.free),
    );
    page.maybe("disk_size_bytes", "Size of the data directory's file system", disk.map(|disk| disk.size));
    page.maybe("memory_resident_bytes", "Resident memory of this node", memory::resident());
    let limit = memory::available();
    page.gauge(
        "memory_limit_bytes",
        "Memory available to this node, 0 if unknown",
        limit.unwrap_or_default(),
    );
    let fits = memory::fits(status.settings.quota_bytes, limit);
    page.flag("quota_fits_memory", "Whether this node has enough memory for the storage quota", fits);
    page.counter(
        "log_lines_dropped",
        "Log lines dropped because standard error was not read in time",
        telemetry::dropped(),
    );
}

pub fn load(page: &mut Page, edge: &Edge) {
    page.gauge("connections_max", "Limit on concurrent client connections", edge.config.max_connections);
    page.gauge("requests_in_flight", "Requests in progress", edge.requests.now());
    page.gauge("parked_requests", "Requests waiting for something to change", edge.waiters.now());
    page.gauge("watch_streams", "Open streams", edge.streams.now());
    page.counter("spans_sent", "Spans accepted by the collector", edge.spans.sent());
    page.counter(
        "spans_dropped",
        "Spans dropped because the buffer was full or the collector did not accept them",
        edge.spans.dropped(),
    );
    let (unsent, dropped) = edge.unsent.figures();
    page.gauge("unsent_bytes", "Bytes of large requests and responses in transit", unsent);
    page.counter("unsent_dropped", "Large responses dropped because the client stopped reading", dropped);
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
    page.gauges("open", "Whether a port listens beyond loopback without authentication", doors);
}

/// Writes the metrics of scheduled backups, if this node makes them.
pub fn backups(page: &mut Page, edge: &Edge) {
    if edge.config.snapshot_dir.is_some() {
        let [saved, failures] =
            [&edge.backups.last_success, &edge.backups.failures].map(|it| it.load(Ordering::Relaxed));
        page.gauge(
            "backup_last_success_timestamp_seconds",
            "When the newest backup was saved, 0 if none",
            saved,
        );
        page.counter("backup_failures", "Failed backup attempts on this node", failures);
    }
}

pub fn access(page: &mut Page, edge: &Edge) {
    let [strangers, denied, limited] = edge.gate.refused.each_ref().map(|it| it.load(Ordering::Relaxed));
    page.counter("access_unauthenticated", "Requests rejected as unauthenticated", strangers);
    page.counter("access_denied", "Requests rejected for a missing permission", denied);
    page.counter("access_limited", "Requests rejected by a role's limit or after wrong passwords", limited);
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
    page.counter("audit_left_out", "Entries omitted from the audit log", edge.gate.audit.left_out());
}

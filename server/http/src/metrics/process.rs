//! Metrics about the process: its host's resources, its load, rejected requests, backups and access control.

use std::fmt;
use std::sync::atomic::Ordering;

use coracle_app::App;
use coracle_app::auth::exposure;
use coracle_app::calendar::instant;
use coracle_app::cluster::health;
use coracle_app::request::client_memory::{ClientMemory, Purpose};
use coracle_host::{logging, memory};
use coracle_raft::node::{NodeMetrics, NodeStatus};
use coracle_raft::runtime::files::DiskSpace;

use super::samples::Samples;

pub fn machine(
    page: &mut Samples<'_>,
    status: &NodeStatus,
    figures: &NodeMetrics,
    disk: Option<DiskSpace>,
) -> fmt::Result {
    let version = [("version", env!("CARGO_PKG_VERSION"))];
    page.gauges("build_info", "Always 1, with the version of the program", [(version, 1)])?;
    page.gauge("uptime_seconds", "Time since this node was started", figures.uptime.as_secs_f64())?;

    page.optional_gauge(
        "disk_free_bytes",
        "Free space on the data directory's file system",
        disk.map(|disk| disk.free),
    )?;
    page.optional_gauge(
        "disk_size_bytes",
        "Size of the data directory's file system",
        disk.map(|disk| disk.size),
    )?;

    page.optional_gauge("memory_resident_bytes", "Resident memory of this node", memory::resident())?;
    let limit = memory::available();
    page.gauge(
        "memory_limit_bytes",
        "Memory available to this node, 0 if unknown",
        limit.unwrap_or_default(),
    )?;
    let fits = coracle_host::budget::fits(status.settings.quota_bytes, limit);
    page.flag("quota_fits_memory", "Whether this node has enough memory for the storage quota", fits)?;

    page.counter(
        "log_lines_dropped",
        "Log lines dropped because standard error was not read in time",
        logging::dropped(),
    )
}

pub fn load(page: &mut Samples<'_>, app: &App) -> fmt::Result {
    page.gauge(
        "connections_max",
        "Limit on concurrent client connections",
        app.config.max_connections as u64,
    )?;
    page.gauge("requests_in_flight", "Requests in progress", app.requests.current())?;
    page.gauge("parked_requests", "Requests waiting for something to change", app.parked_requests())?;
    page.gauge("watch_streams", "Open streams", app.streams.current())?;
    page.counter("spans_sent", "Spans accepted by the collector", app.spans.sent())?;
    page.counter(
        "spans_dropped",
        "Spans dropped because the buffer was full or the collector did not accept them",
        app.spans.dropped(),
    )?;

    let by_purpose = |bytes: fn(&ClientMemory, Purpose) -> usize| {
        Purpose::ALL.into_iter().map(move |it| ([("purpose", it.as_str())], bytes(&app.memory, it) as u64))
    };
    page.gauges("client_memory_bytes", "Memory that clients occupy", by_purpose(ClientMemory::used))?;
    page.gauges(
        "client_memory_limit_bytes",
        "Memory that clients could occupy now",
        by_purpose(ClientMemory::limit),
    )?;

    let (unsent, dropped) = app.body_budget.stats();
    page.gauge("unsent_bytes", "Bytes of large requests and responses in transit", unsent)?;
    page.counter("unsent_dropped", "Large responses dropped because the client stopped reading", dropped)
}

pub fn rejections(page: &mut Samples<'_>, app: &App) -> fmt::Result {
    page.flag("quota_full", "Whether the storage quota rejects writes", health::is_quota_full(app))?;
    let counts = app.rejected().map(|(code, count)| ([("reason", code.as_str())], count));
    page.counters(
        "rejected_requests",
        "Requests of any protocol that were rejected for lack of capacity",
        counts,
    )?;
    let help = "etcd watches canceled because their next revision was no longer in the history";
    page.counter("etcd_watches_compacted", help, app.etcd.compacted_watches.load(Ordering::Relaxed))
}

pub fn unauthenticated_ports(page: &mut Samples<'_>, app: &App) -> fmt::Result {
    let ports = exposure::ports(app).into_iter().map(|it| ([("door", it.name)], u32::from(it.is_exposed)));
    page.gauges("open", "Whether a port listens beyond loopback without authentication", ports)
}

/// Writes the metrics of downloaded backups, and of scheduled ones if this node makes them.
pub fn backups(page: &mut Samples<'_>, app: &App) -> fmt::Result {
    if app.config.snapshot_dir.is_some() {
        let [saved, failures] =
            [&app.backups.last_success, &app.backups.failures].map(|it| it.load(Ordering::Relaxed));
        page.gauge(
            "backup_last_success_timestamp_seconds",
            "When the newest backup was saved, 0 if none",
            saved,
        )?;
        page.counter("backup_failures", "Failed backup attempts on this node", failures)?;
    }
    let help = "When a client last downloaded a complete backup from this process, 0 if never";
    page.gauge(
        "backup_last_download_timestamp_seconds",
        help,
        app.backups.last_download.load(Ordering::Relaxed),
    )
}

pub fn access(page: &mut Samples<'_>, app: &App) -> fmt::Result {
    let [unauthenticated, denied, limited] = app.auth.denied.each_ref().map(|it| it.load(Ordering::Relaxed));
    page.counter("access_unauthenticated", "Requests rejected as unauthenticated", unauthenticated)?;
    page.counter("access_denied", "Requests rejected for a missing permission", denied)?;
    page.counter("access_limited", "Requests rejected by a role's limit or after wrong passwords", limited)?;
    let write_rate = app.auth.write_rate_limited.load(Ordering::Relaxed);
    page.counter("access_write_rate_limited", "Writes rejected by a role's write rate", write_rate)?;
    let dry_run = app.auth.dry_run.total.load(Ordering::Relaxed);
    page.counter(
        "access_would_reject",
        "Requests that would have been rejected with authentication enabled",
        dry_run,
    )?;
    let tokens = coracle_app::auth::token_expiry::TokenExpiries::of(app);
    let earliest = tokens.earliest.map(|(end, _)| instant(end).unix_ms() / 1000);
    page.optional_gauge("token_expiry_timestamp_seconds", "When the next access token expires", earliest)?;
    page.gauge("tokens_expiring", "Long-lived access tokens that expire within a week", tokens.soon.len())?;
    page.counter("audit_left_out", "Entries omitted from the audit log", app.auth.audit.dropped())
}

pub fn jwt_keys(page: &mut Samples<'_>, app: &App) -> fmt::Result {
    let status = app.jwt_key_status().unwrap_or_default();
    let loaded = status.loaded.map_or(0, |time| time.0 / 1000);
    page.gauge(
        "jwt_keys_last_success_timestamp_seconds",
        "When the JWT issuer's keys were last loaded, 0 if never",
        loaded,
    )?;
    page.flag(
        "jwt_keys_failing",
        "Whether the last load of the JWT issuer's keys failed",
        status.failure.is_some(),
    )?;
    page.counter("jwt_keys_failures", "Failed loads of the JWT issuer's keys", status.failures)
}

//! The metrics under etcd's names, for its alert rules and dashboards. A metric that would mean something else here is
//! left out.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::OnceLock;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::SystemTime;

use coracle_api::ErrorCode;
use coracle_app::App;
use coracle_app::cluster::{self, health};
use coracle_app::etcd::calls::MethodCounts;
use coracle_host::{file_limit, memory};
use coracle_raft::node::{NodeMetrics, NodeStatus};
use coracle_raft::transport::PeerTraffic;
use rustix::process::{Resource, getrlimit};
use rustix::time::{ClockId, clock_gettime};

use super::samples::{Samples, seconds};

/// The names of gRPC's status codes in Go, by number.
const CODES: &str = "OK Canceled Unknown InvalidArgument DeadlineExceeded NotFound AlreadyExists PermissionDenied \
    ResourceExhausted FailedPrecondition Aborted OutOfRange Unimplemented Internal Unavailable DataLoss Unauthenticated";

pub fn all(page: &mut Samples<'_>, app: &App) -> fmt::Result {
    let status = cluster::status(app);
    let figures = health::figures(app);
    server(page, app, &status, &figures)?;
    peers(page, &figures)?;
    calls(page, app)?;
    process(page, &figures)
}

fn server(page: &mut Samples<'_>, app: &App, status: &NodeStatus, figures: &NodeMetrics) -> fmt::Result {
    page.flag("etcd_server_has_leader", "Whether a leader is known", status.leader.is_some())?;
    page.flag("etcd_server_is_leader", "Whether this node is the leader", status.leader == Some(status.id))?;
    let is_learner = figures.members.iter().any(|member| member.id == status.id && !member.voter);
    page.flag("etcd_server_is_learner", "Whether this node is a learner", is_learner)?;
    page.counter(
        "etcd_server_leader_changes_seen",
        "Times that this node found a leader",
        figures.leaders_seen,
    )?;

    page.counter("etcd_server_proposals_committed", "Index of the last committed entry", status.committed)?;
    page.counter("etcd_server_proposals_applied", "Index of the last applied entry", status.applied)?;
    page.gauge("etcd_server_proposals_pending", "Proposals waiting for a result", figures.pending)?;
    let timed_out =
        app.rejected().find(|(code, _)| *code == ErrorCode::CommitTimeout).map_or(0, |(_, count)| count);
    page.counter(
        "etcd_server_proposals_failed",
        "Proposals that failed or timed out",
        figures.failed + timed_out,
    )?;

    page.gauge("etcd_server_quota_backend_bytes", "Storage quota", status.settings.quota_bytes)?;
    for name in ["etcd_mvcc_db_total_size_in_bytes", "etcd_mvcc_db_total_size_in_use_in_bytes"] {
        page.gauge(name, "Live bytes counted against the quota", status.live_bytes)?;
    }
    page.histogram(
        "etcd_disk_wal_fsync_duration_seconds",
        "Write-ahead log fsync latency",
        &figures.wal.sync_micros,
    )
}

fn peers(page: &mut Samples<'_>, figures: &NodeMetrics) -> fmt::Result {
    // Traffic on the connections that other members have opened is not counted by member. Its ID is 0.
    let by_member = |label: &'static str, value: fn(&PeerTraffic) -> u64| {
        let mut totals = BTreeMap::from([(0, value(&figures.inbound_traffic))]);
        for (id, _, traffic) in &figures.traffic {
            *totals.entry(*id).or_default() += value(traffic);
        }
        totals.into_iter().map(move |(id, total)| ([(label, format!("{id:x}"))], total))
    };

    page.counters(
        "etcd_network_peer_sent_bytes",
        "Bytes sent to members",
        by_member("To", |it| it.bytes_out),
    )?;
    let received = by_member("From", |it| it.bytes_in);
    page.counters("etcd_network_peer_received_bytes", "Bytes received from members", received)?;
    let failures = by_member("To", |it| it.missed_pings).skip(1);
    page.counters("etcd_network_peer_sent_failures", "Pings that found no connection to a member", failures)?;

    let pings = figures.ping_micros.iter().map(|(id, micros)| ([("To", format!("{id:x}"))], &**micros));
    page.histograms("etcd_network_peer_round_trip_time_seconds", "Round-trip time to a member", pings)
}

fn calls(page: &mut Samples<'_>, app: &App) -> fmt::Result {
    let all = app.etcd.calls.all();
    let total =
        |of: fn(&MethodCounts) -> &AtomicU64| all.values().map(|it| of(it).load(Relaxed)).sum::<u64>();
    let received = total(|it| &it.received_bytes);
    let sent = total(|it| &it.sent_bytes);
    page.counter("etcd_network_client_grpc_received_bytes", "Bytes of v3 requests", received)?;
    page.counter("etcd_network_client_grpc_sent_bytes", "Bytes of v3 responses", sent)?;

    let methods = || {
        all.iter().filter_map(|(path, counts)| {
            let (service, method) = path.strip_prefix('/')?.split_once('/')?;
            Some((
                vec![("grpc_method", method), ("grpc_service", service), ("grpc_type", counts.kind)],
                counts,
            ))
        })
    };

    let started = methods().map(|(labels, counts)| (labels, counts.started.load(Relaxed)));
    page.counters("grpc_server_started", "Calls of the v3 API that have started", started)?;

    let handled = methods().flat_map(|(labels, counts)| {
        let by_code = CODES.split(' ').zip(&counts.handled).map(|(code, count)| (code, count.load(Relaxed)));
        let seen = by_code.filter(|(code, count)| *count > 0 || *code == "OK");
        seen.map(move |(code, count)| ([&[("grpc_code", code)], &labels[..]].concat(), count))
    });
    page.counters("grpc_server_handled", "Calls of the v3 API that have ended", handled)?;

    let unary =
        methods().filter(|(_, counts)| counts.micros.count() > 0).map(|(labels, it)| (labels, &it.micros));
    page.histograms("grpc_server_handling_seconds", "Duration of unary calls of the v3 API", unary)
}

fn process(page: &mut Samples<'_>, figures: &NodeMetrics) -> fmt::Result {
    // Computed once, because monitoring takes any change for a restart.
    static STARTED: OnceLock<u64> = OnceLock::new();
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    let started = *STARTED.get_or_init(|| now.saturating_sub(figures.uptime).as_secs());
    page.gauge("process_start_time_seconds", "When this node started, in seconds since 1970", started)?;

    let cpu = clock_gettime(ClockId::ProcessCPUTime);
    let micros = (cpu.tv_sec * 1_000_000 + cpu.tv_nsec / 1000).unsigned_abs();
    page.counter("process_cpu_seconds", "CPU time of this process", seconds(micros))?;
    page.optional_gauge(
        "process_resident_memory_bytes",
        "Resident memory of this process",
        memory::resident(),
    )?;

    page.optional_gauge("process_open_fds", "Open file descriptors", file_limit::open_files())?;
    page.optional_gauge(
        "process_max_fds",
        "Limit on open file descriptors",
        getrlimit(Resource::Nofile).current,
    )
}

//! Metrics about replication: this node's Raft state, its log and checkpoint, and the cluster members.

use std::fmt;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use coracle_raft::node::{MemberMetrics, NodeMetrics, NodeStatus};

use super::samples::{Samples, seconds};
use crate::response::wire::cluster_id;

pub fn consensus(page: &mut Samples<'_>, status: &NodeStatus, figures: &NodeMetrics) -> fmt::Result {
    let incarnation = status.incarnation.map_or_default(|id| id.to_string());
    let identity = [("cluster_id", cluster_id(status.cluster)), ("incarnation", incarnation)];
    page.gauges("cluster_info", "Always 1, with the cluster that this node belongs to", [(identity, 1)])?;
    page.gauge("epoch", "When the cluster was last restored, in seconds since 1970, or 0", status.epoch)?;

    page.flag("server_has_leader", "Whether a leader is known", status.leader.is_some())?;
    page.flag(
        "server_can_serve",
        "Whether this node serves requests, instead of sending clients to another node",
        status.outage.is_none(),
    )?;
    page.flag(
        "commits_stalled",
        "Whether this leader rejects writes, because it cannot commit",
        status.cannot_commit,
    )?;
    page.flag("is_leader", "Whether this node is the leader", status.leader == Some(status.id))?;
    page.counter("leader_changes", "Times that this node found or lost a leader", figures.leader_changes)?;
    page.counter(
        "restore_conflicts",
        "Connection attempts between a restored cluster and the cluster that it replaces",
        figures.restore_conflicts,
    )?;
    page.flag("diverged", "Whether a replica has a different state hash", status.diverged)?;
    page.gauge("feature_level", "Current feature level of the cluster", u32::from(figures.level.0))?;

    page.gauge("raft_term", "Raft term of this node", status.term)?;
    page.gauge("raft_last_log_index", "Index of the last entry in the log", status.last_log)?;
    let help =
        "Index of the last entry purged from the log; a member that is further behind needs a snapshot";
    page.gauge("raft_purged_index", help, status.purged)?;
    page.gauge("raft_committed_index", "Index of the last entry known to be committed", status.committed)?;
    page.gauge("raft_applied_index", "Index of the last entry applied", status.applied)?;

    page.counter("raft_proposals", "Proposals that this node accepted as leader", figures.proposed)?;
    page.counter("raft_proposals_committed", "Entries that this node saw committed", figures.committed)?;
    page.counter("raft_proposals_applied", "Entries that this node has applied", figures.applied)?;
    page.counter("raft_proposals_failed", "Proposals that the log rejected", figures.failed)?;
    page.gauge("proposals_pending", "Proposals waiting for a result", figures.pending)?;
    page.histogram("apply_duration_seconds", "Time to apply one batch of entries", &figures.apply_micros)
}

pub fn storage(page: &mut Samples<'_>, status: &NodeStatus, figures: &NodeMetrics) -> fmt::Result {
    let NodeMetrics { wal, checkpoint, snapshots, .. } = figures;
    page.histogram("wal_fsync_duration_seconds", "Write-ahead log fsync latency", &wal.sync_micros)?;
    page.counter("wal_entries", "Entries written to the log", wal.entries())?;
    page.counter("wal_written_bytes", "Bytes written to the log", wal.bytes())?;
    page.counter(
        "wal_segments",
        "Log segment files started because the previous one was full",
        wal.segments(),
    )?;

    page.flag("log_full", "Whether there is no disk space for the log", status.full)?;
    page.flag("state_full", "Whether there is no disk space for checkpoints", status.state_full)?;

    page.gauge("checkpoint_index", "Index of the last entry in the durable checkpoint", status.checkpointed)?;
    let help = "Time since the checkpoint last contained every change";
    page.gauge("checkpoint_age_seconds", help, figures.checkpoint_age.as_secs_f64())?;
    page.counter("checkpoints", "Checkpoints written", checkpoint.written.load(Relaxed))?;
    page.counter("checkpoint_seconds", "Time spent in checkpoints", seconds(checkpoint.micros.sum()))?;
    page.histogram("checkpoint_duration_seconds", "Time to write one checkpoint", &checkpoint.micros)?;

    let help = "Snapshots created for members that are far behind";
    page.counter("snapshots_spooled", help, snapshots.spooled.load(Relaxed))?;
    page.counter("snapshots_installed", "Snapshots received and installed", snapshots.installed.load(Relaxed))
}

pub fn members(page: &mut Samples<'_>, figures: &NodeMetrics) -> fmt::Result {
    let of = |one: &MemberMetrics| [("member", one.id.to_string()), ("name", one.name.clone())];
    let all = || figures.members.iter();

    let up = all().map(|one| (of(one), u32::from(one.is_connected)));
    page.gauges("member_up", "Whether this node is connected to a member", up)?;
    page.gauges(
        "member_voter",
        "Whether a member is a voter",
        all().map(|one| (of(one), u32::from(one.voter))),
    )?;

    let lags = all().filter_map(|one| Some((of(one), one.lag?)));
    page.gauges(
        "member_lag_entries",
        "Replication lag of a member in log entries, reported by the leader",
        lags,
    )?;
    let silences = all().map(|one| (of(one), one.silence.as_secs_f64()));
    page.gauges("member_last_contact_seconds", "Time since a member last responded to this node", silences)?;

    let clocks = figures.clocks.iter().map(|(member, ahead)| {
        let by = Duration::from_millis(ahead.unsigned_abs()).as_secs_f64();
        ([("member", *member)], if *ahead < 0 { -by } else { by })
    });
    let help = "How far a voter's clock is ahead of calendar time, reported by the leader";
    page.gauges("clock_ahead_seconds", help, clocks)?;

    let trips = figures.traffic.iter().map(|(peer, class, traffic)| {
        let class = format!("{class:?}").to_ascii_lowercase();
        ([("peer", peer.to_string()), ("class", class)], traffic.round_trip.as_secs_f64())
    });
    page.gauges(
        "peer_round_trip_seconds",
        "Round-trip time to a peer: the median of the last three pings",
        trips,
    )
}

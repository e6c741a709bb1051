//! Metrics of replication: this node's place in the cluster, its log and checkpoint, the members.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use coracle_raft::node::{Figures, MemberFigures, Status};

use super::page::{Page, labels, seconds};

pub fn consensus(page: &mut Page, status: &Status, figures: &Figures) {
    let incarnation = status.incarnation.map(|id| id.to_string()).unwrap_or_default();
    let identity =
        labels(&[("cluster_id", &crate::cluster_id(status.cluster)), ("incarnation", &incarnation)]);
    page.gauges("cluster_info", "Always 1, with the cluster that this node belongs to", [(identity, 1)]);
    page.gauge("epoch", "When the cluster was last restored, in seconds since 1970, or 0", status.epoch);
    page.flag("server_has_leader", "Whether a leader is known", status.leader.is_some());
    page.flag("is_leader", "Whether this node leads", status.leader == Some(status.id));
    page.counter("leader_changes", "Times that a leader was found or lost", figures.leader_changes);
    page.counter(
        "restore_conflicts",
        "Connection attempts between a restored cluster and the cluster that it replaces",
        figures.restore_conflicts,
    );
    page.flag("diverged", "Whether a replica has another state hash", status.diverged);
    page.gauge("feature_level", "Level of the rules that are in force", figures.level.0);
    page.gauge("raft_term", "Term of this node", status.term);
    page.gauge("raft_last_log_index", "Last entry in the log", status.last_log);
    let help = "Last entry that the log has forgotten: who has less needs a snapshot";
    page.gauge("raft_purged_index", help, status.purged);
    page.gauge("raft_committed_index", "Last entry known to be committed", status.committed);
    page.gauge("raft_applied_index", "Last entry applied", status.applied);
    page.counter("raft_proposals", "Proposals that this node took as leader", figures.proposed);
    page.counter("raft_proposals_committed", "Entries that this node saw committed", figures.committed);
    page.counter("raft_proposals_applied", "Entries that this node has applied", figures.applied);
    page.counter("raft_proposals_failed", "Proposals that the log did not take", figures.failed);
    page.gauge("proposals_pending", "Proposals under way", figures.pending);
    page.histogram("apply_duration_seconds", "Time to apply one batch of entries", &figures.apply_micros);
}

pub fn storage(page: &mut Page, status: &Status, figures: &Figures) {
    let Figures { wal, checkpoint, snapshots, .. } = figures;
    page.histogram("wal_fsync_duration_seconds", "Time of one fsync of the log", &wal.sync_micros);
    page.counter("wal_entries", "Entries written to the log", wal.entries());
    page.counter("wal_written_bytes", "Bytes written to the log", wal.bytes());
    page.counter("wal_segments", "Files of the log begun behind a full one", wal.segments());
    page.flag("log_full", "Whether the log has no space", status.full);
    page.flag("state_full", "Whether checkpoints have no space", status.state_full);
    page.gauge("checkpoint_index", "Last entry in the durable checkpoint", status.checkpointed);
    let help = "Time since the checkpoint last had every change";
    page.gauge("checkpoint_age_seconds", help, figures.checkpoint_age.as_secs_f64());
    page.counter("checkpoints", "Checkpoints written", checkpoint.written.load(Relaxed));
    page.counter("checkpoint_seconds", "Time spent in checkpoints", seconds(checkpoint.micros.sum()));
    page.histogram("checkpoint_duration_seconds", "Time of one checkpoint", &checkpoint.micros);
    let help = "Snapshots made for members that were away for too long";
    page.counter("snapshots_spooled", help, snapshots.spooled.load(Relaxed));
    page.counter(
        "snapshots_installed",
        "Snapshots received and installed",
        snapshots.installed.load(Relaxed),
    );
}

pub fn members(page: &mut Page, figures: &Figures) {
    let of = |one: &MemberFigures| labels(&[("member", &one.id.to_string()), ("name", &one.name)]);
    let all = || figures.members.iter();
    let up = all().map(|one| (of(one), u8::from(one.is_reached)));
    page.gauges("member_up", "Whether this node reaches a member", up);
    page.gauges("member_voter", "Whether a member votes", all().map(|one| (of(one), u8::from(one.voter))));
    let lags = all().filter_map(|one| Some((of(one), one.lag?)));
    page.gauges("member_lag_entries", "Entries that a member lacks, as the leader sees it", lags);
    let silences = all().map(|one| (of(one), one.silence.as_secs_f64()));
    page.gauges("member_last_contact_seconds", "Time since a member last answered this node", silences);
    let clocks = figures.clocks.iter().map(|(member, ahead)| {
        let by = Duration::from_millis(ahead.unsigned_abs()).as_secs_f64();
        (labels(&[("member", &member.to_string())]), if *ahead < 0 { -by } else { by })
    });
    let help = "How far the clock of a voter is ahead of log time, as the leader sees it";
    page.gauges("clock_ahead_seconds", help, clocks);
    let trips = figures.traffic.iter().map(|(peer, class, traffic)| {
        let class = format!("{class:?}").to_ascii_lowercase();
        (labels(&[("peer", &peer.to_string()), ("class", &class)]), traffic.round_trip.as_secs_f64())
    });
    page.gauges(
        "peer_round_trip_seconds",
        "Round-trip time to a peer: the median of the last three pings",
        trips,
    );
}

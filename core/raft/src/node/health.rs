//! Builds this node's health report, and gathers the reports of all members.
//!
//! A report is measured when it is requested. In particular, a member reports no problem only if it has just completed
//! a linearizable read, which shows that a quorum confirms its leader and that it has applied every acknowledged write.

use std::pin::pin;
use std::sync::atomic::Ordering;
use std::time::Duration;

use coracle_store::Timestamp;
use futures::future::join_all;
use openraft::async_runtime::WatchReceiver;
use tokio::time::{Instant, timeout_at};

use crate::availability::campaign::RESIGNATION_MEMORY;
use crate::availability::probe::LARGE_PACKET_BYTES;
use crate::errors::Unavailable;
use crate::leader::clocks::is_off;
use crate::messages::health::HealthReport;
use crate::messages::{PeerQuery, PeerRequest, PeerResponse};
use crate::runtime::files::DiskSpace;
use crate::runtime::{self, wall_clock};
use crate::state::inner::NodeInner;
use crate::status::{MemberStatus, Outage};
use crate::transport::CallError;
use crate::types::NodeId;

/// How long a member may take for the read, the disk measurement and the probes of its report.
const CHECK_TIMEOUT: Duration = Duration::from_secs(1);
/// How long to wait for a peer's report.
const REPORT_TIMEOUT: Duration = Duration::from_millis(1500);
/// A member that has not responded to gossip for this long is unreachable, even if the connection is still open.
const SILENT_AFTER: Duration = Duration::from_secs(4);

/// The outcome of querying one member for its health.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MemberHealth {
    Reported(Box<HealthReport>),
    /// The member did not respond, for this reason.
    Unreachable(String),
}

struct DiskHealth {
    /// `None` if the file system does not report it.
    space: Option<DiskSpace>,
    lacks_space: bool,
}

impl NodeInner {
    pub async fn gather_health(&self) -> Vec<(NodeId, MemberHealth)> {
        let deadline = Instant::now() + self.timing.with_round_trips(REPORT_TIMEOUT, 6);
        let query =
            |member: MemberStatus| async move { (member.id, self.health_of(member.id, deadline).await) };
        join_all(self.members().into_iter().map(query)).await
    }

    /// Returns the members that report no full disk and more free space than this node.
    pub async fn members_with_space(&self) -> Vec<NodeId> {
        let members = self.gather_health().await;
        let own_space = members.iter().find_map(|(id, health)| match health {
            MemberHealth::Reported(report) if *id == self.id => report.disk_free_bytes,
            _ => None,
        });

        let has_space = |health: &MemberHealth| match health {
            MemberHealth::Reported(report) => {
                !report.is_disk_full
                    && report.disk_free_bytes.zip(own_space).is_none_or(|(theirs, own)| theirs > own)
            }
            MemberHealth::Unreachable(_) => false,
        };
        members.iter().filter(|(_, health)| has_space(health)).map(|(id, _)| *id).collect()
    }

    async fn health_of(&self, member: NodeId, deadline: Instant) -> MemberHealth {
        if member == self.id {
            return MemberHealth::Reported(self.health_report().await.into());
        }

        let response = self.call_peer(member, &PeerRequest::Query(PeerQuery::Health), deadline).await;
        if let Ok(PeerResponse::Health(report)) = response {
            return MemberHealth::Reported(report);
        }

        let error = self.peers.connection_error(member).unwrap_or_else(|| "no response".to_owned());
        MemberHealth::Unreachable(if self.peers.is_pinged_by(member) {
            format!("{error}; it can call {0}, so only calls from {0} to it fail", self.directory.name)
        } else {
            error
        })
    }

    pub async fn health_report(&self) -> HealthReport {
        let deadline = Instant::now() + self.timing.with_round_trips(CHECK_TIMEOUT, 4);
        let read = async {
            self.leader().ok_or(Unavailable::NoLeader)?;
            let barrier = pin!(self.read_barrier(deadline));
            self.availability.unless_outage(barrier).await.ok_or(Unavailable::NoLeader)?
        };
        let (read, disk, unreachable, mut lossy) = tokio::join!(
            read,
            self.measure_disk(deadline),
            self.unreachable_members(deadline),
            self.voters_that_miss_large_packets(deadline)
        );
        lossy.retain(|member| !unreachable.contains(member));

        let space = disk.as_ref().and_then(|disk| disk.space);
        let is_disk_full = self.is_full() || disk.as_ref().is_some_and(|disk| disk.lacks_space);
        let is_disk_stalled = disk.is_none() || self.is_disk_stalled();
        let certificate_expires = self.host.certificates().values().min().copied();
        let problem = self.local_problem(is_disk_full, is_disk_stalled, certificate_expires);
        let problem = problem.or_else(|| self.consensus_problem(read.err().as_ref()));

        let metrics = self.raft.metrics().borrow_watched().clone();
        let voter_sets = metrics.membership_config.get_joint_config().iter();
        let last_log = metrics.last_log_index.filter(|_| self.leader() == Some(self.id));
        HealthReport {
            version: env!("CARGO_PKG_VERSION").to_owned(),
            problem: problem.or_else(|| Some(format!("is still starting ({})", self.why_not_rejoined()?))),
            is_disk_full,
            voter_sets: voter_sets.map(|set| set.iter().copied().collect()).collect(),
            unreachable,
            loses_large_packets_to: Some(lossy),
            lags: self.member_metrics(last_log).iter().filter_map(|it| Some((it.id, it.lag?))).collect(),
            disk_free_bytes: space.map(|space| space.free),
            disk_total_bytes: space.map(|space| space.size),
            fsync_micros: self.wal.stats().last_sync_micros(),
            memory_bytes: self.host.memory_bytes.get().copied(),
            certificate_expires,
            rejections: Some(self.host.rejections(wall_clock())),
            wrong_clocks: Some(
                self.clocks().clone().into_iter().filter(|(_, ahead)| is_off(*ahead)).collect(),
            ),
        }
    }

    /// Returns the most serious problem of this node's process, disk, state or certificates.
    fn local_problem(
        &self,
        is_disk_full: bool,
        is_disk_stalled: bool,
        certificate_expires: Option<Timestamp>,
    ) -> Option<String> {
        let problems = [
            (self.shared.failure().is_some(), "has stopped itself"),
            (self.host.is_shutting_down(), "is shutting down"),
            (is_disk_full, "has no disk space left"),
            (is_disk_stalled, "has a disk that does not respond"),
            (
                self.shared.lacks_hash_majority.load(Ordering::Acquire),
                "has a state that differs from other replicas",
            ),
            // Its open connections still work, but it could not connect to a member that restarts.
            (certificate_expires.is_some_and(|end| end <= wall_clock()), "has an expired certificate"),
            (self.disk.is_installing(), "is installing a snapshot"),
        ];
        problems.into_iter().find_map(|(applies, text)| applies.then(|| text.to_owned()))
    }

    /// A read that has just failed counts before it becomes an outage, because an operator may be about to restart a member.
    fn consensus_problem(&self, read_error: Option<&Unavailable>) -> Option<String> {
        let outage = self.availability.outage().or(read_error.map(|error| match error {
            Unavailable::Behind => Outage::Behind,
            _ => Outage::NoLeader,
        }));
        let outage = outage.or(self.availability.cannot_commit().then_some(Outage::CannotCommit));
        outage.map(|outage| self.explain(outage)).or_else(|| {
            let cause = self.availability.resigned_within(self.timing.scale(RESIGNATION_MEMORY))?;
            Some(format!("has just resigned as the leader, because {cause}"))
        })
    }

    /// Finds links with a wrong MTU before a large entry does. The leader's probe would hold up its log entries.
    async fn voters_that_miss_large_packets(&self, deadline: Instant) -> Vec<NodeId> {
        let probe = |member: MemberStatus| async move {
            let sent = self.send_test_bytes(member.id, LARGE_PACKET_BYTES, deadline).await;
            matches!(sent, Err(CallError::Timeout | CallError::Lost)).then_some(member.id)
        };
        let others =
            self.members().into_iter().filter(|it| it.voter && it.id != self.id && !self.is_leader());
        join_all(others.map(probe)).await.into_iter().flatten().collect()
    }

    /// Probes the members that seem reachable, because a link that has just begun to drop packets still looks open.
    async fn unreachable_members(&self, deadline: Instant) -> Vec<NodeId> {
        let silent_after = self.timing.with_round_trips(SILENT_AFTER, 8);
        let is_known_unreachable = |member: &MemberStatus| {
            member.reachable != Some(true)
                || self.peers.connected_address(member.id).is_none()
                || self.shared.baseline.silence(member.id) > silent_after
        };

        let probe = |member: MemberStatus| async move {
            // A member responds to this query without waiting for anything.
            let query = PeerRequest::Query(PeerQuery::VotedTerm);
            let responds = !is_known_unreachable(&member)
                && matches!(
                    self.call_peer(member.id, &query, deadline).await,
                    Ok(PeerResponse::VotedTerm(..))
                );
            (!responds).then_some(member.id)
        };

        let others = self.members().into_iter().filter(|member| member.id != self.id);
        join_all(others.map(probe)).await.into_iter().flatten().collect()
    }

    /// Measures the disk, because the disk monitor of an idle node does not notice when another program fills it.
    /// Returns `None` if the disk does not respond by the deadline.
    async fn measure_disk(&self, deadline: Instant) -> Option<DiskHealth> {
        let disk = self.disk.clone();
        let state_bytes = self.shared.read().bytes();
        let measure = async {
            let turn = self.host.disk_measurement.clone().lock_owned().await;
            let measured = runtime::spawn_blocking(move || {
                let _turn = turn;
                let space = disk.checkpoint().space();
                DiskHealth { space, lacks_space: disk.lacks_space_for(state_bytes, space) }
            });
            measured.await.ok()
        };
        timeout_at(deadline, measure).await.ok()?
    }
}

//! Runs the probes, takes the samples, and publishes what follows from them.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use openraft::async_runtime::WatchReceiver;
use tokio::time::{Instant, sleep_until};

use super::campaign::CampaignGate;
use super::readings::{Readings, TICK};
use super::resignation::own_term;
use super::sample::{Sample, has_missed_probe};
use super::stalls::StallTracker;
use super::verdict::Verdict;
use crate::state::availability::{Measurements, PeerReports};
use crate::state::inner::NodeInner;
use crate::status::Outage;
use crate::types::NodeId;

/// Waits and streams are reminded of an outage at this interval, in ticks.
const REMINDER_TICKS: usize = 4;

/// The result of a probe.
enum Event {
    /// A read index from this leader, for a probe that began at this time.
    ReadIndex(Option<NodeId>, u64, Instant),
    /// That index has been applied.
    Applied(Option<NodeId>),
    Nothing,
}

struct Monitor<'a> {
    node: &'a NodeInner,
    probes: FuturesUnordered<BoxFuture<'a, Event>>,
    readings: Readings,
    unconfirmed: Duration,
    read_index: u64,
    /// The leader under which a probe was last applied.
    working_leader: Option<NodeId>,
    verdict: Verdict,
    stalls: StallTracker,
    gate: CampaignGate,
}

/// Monitors this node until it stops. It probes at every second tick, after a pause, and at each tick while its probes fail.
pub async fn run(node: Arc<NodeInner>) {
    let mut monitor = Monitor {
        node: &node,
        probes: FuturesUnordered::new(),
        readings: Readings::default(),
        unconfirmed: Duration::ZERO,
        read_index: 0,
        working_leader: None,
        verdict: Verdict::default(),
        stalls: StallTracker::default(),
        gate: CampaignGate::new(&node),
    };
    let mut leader_changes = node.shared.leader_changes();

    for tick in 0_usize.. {
        let due = Instant::now() + TICK;
        loop {
            tokio::select! {
                biased;
                Some(event) = monitor.probes.next() => monitor.handle(&event),
                Ok(()) = leader_changes.changed() => monitor.on_leader_change(),
                () = sleep_until(due) => break,
            }
        }

        let lateness = due.elapsed();
        let was_paused = lateness > TICK;
        if was_paused && let Some(deadlines) = node.deadlines().as_mut() {
            deadlines.record_pause(lateness, Instant::now());
        }

        monitor.tick(lateness);
        if tick.is_multiple_of(2) || was_paused || has_missed_probe(node.timing, monitor.unconfirmed) {
            monitor.probe();
        }
        if tick.is_multiple_of(REMINDER_TICKS) && monitor.verdict.outage.is_some() {
            node.availability.outage_lasts.notify_waiters();
        }
    }
}

impl Monitor<'_> {
    /// Starts the probes. They overlap, so that a silent member delays nothing.
    fn probe(&mut self) {
        let node = self.node;
        let leader = node.known_leader();
        let began = Instant::now();
        let read = node.probe_read_index();
        self.probes.push(
            read.map(move |it| it.map_or(Event::Nothing, |it| Event::ReadIndex(leader, it, began))).boxed(),
        );

        // A follower that is current needs no second opinion.
        if !node.is_leader() && !has_missed_probe(node.timing, node.availability.staleness()) {
            return;
        }
        let membership = node.raft.server_metrics().borrow_watched().membership_config.clone();
        for voter in membership.voter_ids().filter(|voter| *voter != node.id) {
            self.probes.push(Box::pin(async move {
                if let Ok(report) = node.ask_progress(voter).await {
                    node.availability.record_report(voter, report);
                }
                Event::Nothing
            }));
        }
    }

    fn on_leader_change(&mut self) {
        if self.node.shared.leader().is_some() {
            self.verdict.on_new_leader();
            self.judge(&self.node.sample(Duration::ZERO, self.read_index));
        }
        self.probe();
    }

    fn handle(&mut self, event: &Event) {
        let node = self.node;
        match *event {
            Event::ReadIndex(leader, index, began) => {
                self.unconfirmed = Duration::ZERO;
                self.read_index = self.read_index.max(index);
                node.availability.set_measured(Measurements {
                    unconfirmed: Duration::ZERO,
                    ..node.availability.measured()
                });

                if self.verdict.outage.is_some() || node.peers.is_isolated() {
                    self.judge(&node.sample(Duration::ZERO, self.read_index));
                }

                let applied = node.probe_applying(index, began);
                self.probes.push(
                    applied.map(move |it| if it { Event::Applied(leader) } else { Event::Nothing }).boxed(),
                );
            }
            Event::Applied(Some(leader)) if node.known_leader() == Some(leader) => {
                if let Some(former) =
                    self.working_leader.replace(leader).filter(|it| ![leader, node.id].contains(it))
                {
                    let given_up = node.give_up_on_former_leader(former, self.read_index);
                    self.probes.push(given_up.map(|()| Event::Nothing).boxed());
                }
            }
            Event::Applied(_) | Event::Nothing => {}
        }
    }

    /// `lateness` is the time by which this tick is late. It hardly counts, because the process may have been paused.
    fn tick(&mut self, lateness: Duration) {
        let node = self.node;
        let step = TICK + lateness.min(TICK);
        self.unconfirmed += step;
        self.readings.take(node, lateness);
        node.availability
            .set_measured(Measurements { unconfirmed: self.unconfirmed, ..self.readings.measurements() });
        let sample = node.sample(step, self.read_index);
        self.judge(&sample);
        self.gate.update(node, &sample);
        let stalls = self.stalls.update(&Sample { peers: node.followers_reports(), ..sample });
        node.availability.stalls.send_if_modified(|known| std::mem::replace(known, stalls) != stalls);
    }

    fn judge(&mut self, sample: &Sample) {
        let node = self.node;
        node.peers.set_isolated(own_term(node).is_some() && sample.is_isolated());

        self.verdict.update(sample);
        node.availability.set_lagging(self.verdict.is_lagging);
        match (node.availability.set_cannot_commit(self.verdict.cannot_commit), self.verdict.cannot_commit) {
            (false, true) => {
                tracing::warn!("rejecting writes, because this node {}", node.explain(Outage::CannotCommit));
            }
            (true, false) => tracing::info!("this node no longer rejects writes"),
            _ => {}
        }

        match (node.availability.set_outage(self.verdict.outage), self.verdict.outage) {
            (Some(_), None) => tracing::info!("this node serves again"),
            (None, Some(outage)) => {
                node.availability.outage_lasts.notify_waiters();
                // `membership::no_leader` explains these in detail.
                if !matches!(outage, Outage::NoMajority | Outage::NoLeader) {
                    tracing::warn!("rejecting requests, because this node {}", node.explain(outage));
                }
            }
            _ => {}
        }
    }
}

impl NodeInner {
    /// The reports by which a leader judges itself. They may be as old as a heartbeat that still prevents an election, because
    /// on a congested link they arrive irregularly.
    pub(super) fn followers_reports(&self) -> PeerReports {
        self.availability.reports(3 * self.timing.election_timeout)
    }

    pub(super) fn sample(&self, step: Duration, read_index: u64) -> Sample {
        let membership = self.raft.server_metrics().borrow_watched().membership_config.clone();
        let stamp = self.wal.stamp();
        let applied = self.shared.index.reached();

        Sample {
            timing: self.timing,
            id: self.id,
            step,
            voters: membership.get_joint_config().clone(),
            leader: self.known_leader(),
            own: self.availability.measured(),
            peers: self.availability.reports(self.timing.read_round_timeout()),
            read_index,
            last_log: stamp.last.map_or(0, |id| id.index),
            committed: stamp.committed.map_or(0, |id| id.index).max(applied),
            applied,
            purged: stamp.purged.map_or(0, |id| id.index),
            disk_busy: self.wal.stats().busy_for(),
            is_archive_stuck: self.shared.archive.is_behind() && !self.is_full(),
        }
    }
}

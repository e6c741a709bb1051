//! Faults that start a member on an empty, outdated or copied data directory. The member must do no harm until the
//! operator replaces it.
//!
//! Peers detect such a directory from what they have recorded about the member (`docs/internals/design/membership.md`),
//! so these faults wait until every peer has recorded a higher log index than the directory contains.

use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use coracle_raft::runtime::files::sim::{DataLoss, SimDisk};
use coracle_raft::types::NodeId;
use tokio::time::timeout;

use super::{FaultContext, trace_fault};
use crate::cluster::{Cluster, DATA, Machine, until};
use crate::trace;

impl FaultContext {
    /// Picks a member of a cluster of three or more, and prepares an outdated disk for it: a copy of its own, or an
    /// empty one.
    async fn outdated(&self, is_copy: bool) -> Option<(Rc<Machine>, SimDisk)> {
        let victim = self.victim();
        let status = victim.status()?;
        let others = self.others(&victim);
        // On an empty disk, a node that bootstrapped alone bootstraps again unless a member reaches it in time.
        let would_bootstrap = !is_copy && self.cluster.plan.initial_members == 1 && victim.start.is_some();
        if others.len() < 2 || would_bootstrap {
            return None;
        }
        let (disk, last) = if is_copy {
            trace_fault(format_args!("the directory of {} is copied", victim.name));
            (victim.disk().copy(), status.last_log)
        } else {
            (SimDisk::new(self.rng.any()), 0)
        };
        disk.set_capacity(None);
        let known = until(|| others.iter().all(|other| remembered(other, status.id) > Some(last)));
        timeout(Duration::from_secs(6), known).await.ok()?;
        Some((victim, disk))
    }

    /// Picks a member and copies its current disk. Only the member itself can detect such a copy, so no other fault may
    /// be active.
    async fn fresh(&self) -> Option<(Rc<Machine>, SimDisk)> {
        let Cluster { plan, conditions: weather, .. } = &*self.cluster;
        let is_alone = || {
            let comes = trace::now()..trace::now() + self.lasts;
            weather.faults.get() == 1 && !plan.faults.iter().any(|fault| comes.contains(&fault.at))
        };
        self.rng.sleep_millis(1..=10).await;
        let is_whole =
            is_alone() && self.cluster.machines().len() >= 3 && self.cluster.recovers().await.is_ok();
        (is_whole && is_alone()).then(|| {
            let victim = self.victim();
            trace_fault(format_args!("the directory of {} is copied", victim.name));
            (victim.clone(), victim.disk().copy())
        })
    }

    async fn swap_disk(&self, is_copy: bool) {
        let Some(_operator) = self.operator().await else { return };
        let Some((victim, disk)) = self.outdated(is_copy).await else { return };

        // The worst case: some members miss entries that the victim acknowledges, and only they are up when it returns.
        let others = if self.rng.chance(0.5) { self.others(&victim) } else { Vec::new() };
        let (behind, ahead) = others.split_at(others.len() / 2);
        for machine in behind {
            trace_fault(format_args!("{} loses power", machine.name));
            machine.loss.set(DataLoss::Some);
            machine.hold_down();
        }
        self.rng.sleep_millis(200..=2000).await;

        victim.hold_down();
        victim.host.disk.replace(disk);
        trace_fault(format_args!(
            "{} is restarted on {}",
            victim.name,
            if is_copy { "that copy" } else { "an empty disk" }
        ));
        trace::count("members: started on an outdated directory", 1);
        behind.iter().chain([&victim]).for_each(|machine| machine.allow_start());

        let replaced = async {
            futures::future::join_all(ahead.iter().map(|machine| self.keep_down(machine, "is killed"))).await;
            self.rng.sleep_millis(200..=2000).await;
            trace_fault(format_args!("{} is stopped", victim.name));
            victim.hold_down();
            self.remove(&victim).await;
        };
        victim.with_exit_allowed(replaced).await;
        self.add().await;
    }
}

/// The highest log index that `machine` has recorded on disk as acknowledged by `member`.
pub fn remembered(machine: &Machine, member: NodeId) -> Option<u64> {
    let text = String::from_utf8(machine.disk().contents(&Path::new(DATA).join("PEERS"))?).ok()?;
    text.lines().find_map(|line| line.strip_prefix(&format!("{member} "))?.parse().ok())
}

pub async fn empty_directory(injection: &FaultContext) {
    injection.swap_disk(false).await;
}

pub async fn older_directory(injection: &FaultContext) {
    injection.swap_disk(true).await;
}

/// Runs a second machine on a copy of a member's directory while the member keeps running.
pub async fn copied_directory(injection: &FaultContext) {
    let Some(_operator) = injection.operator().await else { return };
    let copied = match injection.fresh().await {
        None => injection.outdated(true).await,
        fresh => fresh,
    };
    let Some((original, disk)) = copied else { return };
    let host = injection.cluster.host(original.host.build.get());
    host.disk.replace(disk);
    let twin = injection.cluster.switch_on(Machine::new(original.name.clone(), host, original.start.clone()));
    twin.allowed_holes.note_damage();
    twin.with_exit_allowed(injection.announce_and_wait(format_args!("{} runs on that copy", twin.host.name)))
        .await;
    injection.cluster.switch_off(&twin);
    trace::count("members: duplicate instance started", 1);
}

//! Faults that take disks away from machines that can both bootstrap and join. No operator helps
//! (`docs/internals/design/membership.md`).

use std::time::Duration;

use coracle_raft::runtime::files::sim::SimDisk;
use tokio::sync::MutexGuard;
use tokio::time::timeout;

use super::{FaultContext, trace_fault};
use crate::cluster::{Machine, until};
use crate::trace;
use crate::verdict::Violation;

impl FaultContext {
    /// Takes the operator lock once every member has data.
    async fn established(&self) -> Option<MutexGuard<'_, ()>> {
        let operator = self.operator().await?;
        until(|| self.cluster.world.ledger.borrow().membership.nodes().all(|(_, it)| it.key.is_some())).await;
        Some(operator)
    }
}

/// Restarts a machine on another disk, and returns the one that it had.
fn restart_on(machine: &Machine, disk: SimDisk) -> SimDisk {
    machine.hold_down();
    machine.allow_start();
    disk.set_capacity(None);
    machine.host.disk.replace(disk)
}

/// A member with `--auto-replace` loses its disk, and must become a voter with a new ID.
pub async fn lost_disk(injection: &FaultContext) {
    let Some(_operator) = injection.established().await else { return };
    let cluster = &injection.cluster;
    let victim = injection.victim();
    // The only initial member has nobody to ask whether the cluster exists.
    if cluster.machines().len() < 3 || (cluster.plan.initial_members == 1 && victim.start.is_some()) {
        return;
    }
    let old = injection.id_of(&victim);
    trace_fault(format_args!("{} loses its disk", victim.name));
    cluster.allow_history_loss();
    victim.allowed_holes.note_damage();
    victim.replaces.set(true);
    restart_on(&victim, SimDisk::new(injection.rng.any()));
    let is_new = || victim.status().is_some_and(|it| Some(it.id) != old);
    injection.interrupted(until(|| is_new() && cluster.agrees_on_members())).await;
    victim.replaces.set(false);
    trace::count("members: replaced themselves", 1);
}

/// Some machines start without their disks, while an initial member that has its data may be down. They must wait.
pub async fn unmounted_disks(injection: &FaultContext) {
    let Some(_operator) = injection.established().await else { return };
    let survivor = injection.victim();
    if survivor.start.is_none() {
        return;
    }

    let mut empty = injection.others(&survivor);
    empty.retain(|_| injection.rng.chance(0.7));
    let is_down = injection.rng.chance(0.5);
    if is_down {
        trace_fault(format_args!("{} is killed", survivor.name));
        survivor.hold_down();
    }

    let mut disks = Vec::new();
    for machine in &empty {
        trace_fault(format_args!("{} starts without its disk", machine.name));
        disks.push(restart_on(machine, SimDisk::new(injection.rng.any())));
    }

    let started = until(|| empty.iter().any(|machine| machine.status().is_some()));
    if timeout(injection.lasts + Duration::from_secs(2), started).await.is_ok() {
        trace::report_violation(Violation::new("M1", "", "a node without its disk has become a member"));
    }

    trace_fault("the disks are back");
    for (machine, disk) in empty.iter().zip(disks) {
        restart_on(machine, disk);
    }
    if is_down {
        survivor.allow_start();
    }
}

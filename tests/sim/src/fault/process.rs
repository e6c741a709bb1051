//! Faults of processes and whole machines.

use std::rc::Rc;

use coracle_app::App;
use coracle_raft::Node;
use coracle_raft::runtime::files::sim::DataLoss;
use coracle_store::FeatureLevel;
use futures::future::{join, join_all};

use super::network::CUT;
use super::{FaultContext, disk, trace_fault};
use crate::cluster::{Machine, until};

impl FaultContext {
    pub(super) async fn keep_down(&self, machine: &Machine, how: &str) {
        machine.hold_down();
        self.announce_and_wait(format_args!("{} {how}, and is down", machine.host.name)).await;
        machine.allow_start();
    }

    /// Cuts a machine's power. Its peers receive nothing, not even the end of their connections.
    pub(super) async fn unplug(&self, machine: &Rc<Machine>) {
        self.impair_all_links(machine, CUT);
        machine.loss.set(self.rng.pick(&[DataLoss::Some, DataLoss::All]));
        self.keep_down(machine, "loses power").await;
    }
}

pub async fn kill(injection: &FaultContext) {
    injection.keep_down(&injection.victim(), "is killed").await;
}

pub async fn restart(injection: &FaultContext) {
    let victim = injection.victim();
    trace_fault(format_args!("{} is asked to stop", victim.host.name));
    victim.drain().await;
    injection.keep_down(&victim, "has stopped").await;
}

pub async fn pause(injection: &FaultContext) {
    let Some(process) = injection.victim().process() else { return };
    join(
        process.pause(injection.lasts),
        injection.announce_and_wait(format_args!("{} is paused", process.host.name)),
    )
    .await;
}

/// Pauses the leader for longer than an election takes. It resumes believing that it is still the leader.
pub async fn oversleep(injection: &FaultContext) {
    let Some(process) = injection.cluster.leader().and_then(|leader| leader.process()) else { return };
    let lasts = injection.rng.millis(3000..=4000);
    trace_fault(format_args!("the leader {} is paused for {lasts:?}", process.host.name));
    process.pause(lasts).await;
}

pub async fn power_cut(injection: &FaultContext) {
    injection.unplug(&injection.victim()).await;
}

/// Cuts the power of all machines at once.
pub async fn blackout(injection: &FaultContext) {
    join_all(injection.cluster.machines().iter().map(|machine| injection.unplug(machine))).await;
}

/// Keeps a member down until it needs a snapshot, then injects another fault while it receives one.
///
/// A leader retains the log for a recently seen member but followers do not, so leadership is transferred.
pub async fn absence(injection: &FaultContext) {
    let victim = injection.victim();
    let lead_anew = async {
        injection.rng.sleep_millis(1700..=2000).await;
        let Some(leader) = injection.cluster.leader() else { return };
        trace_fault(format_args!("{} is asked to transfer leadership", leader.host.name));
        let _ = leader
            .operate(async |node: Node, app: App| node.hand_over_leadership(app.deadline()).await)
            .await;
    };
    join(injection.part(2000..=3000).keep_down(&victim, "is killed"), lead_anew).await;
    injection.rng.sleep_millis(0..=600).await;
    let next =
        FaultContext { target: injection.rng.chance(0.8).then_some(victim), ..injection.part(100..=1500) };
    match injection.rng.draw(0..8) {
        0 | 1 => disk::torn_write(&next).await,
        2 => disk::io_error(&next).await,
        3 => disk::full_disk(&next).await,
        4 => disk::stalled_disk(&next).await,
        5 => power_cut(&next).await,
        _ => {}
    }
}

/// Shifts a wall clock. Log time follows the majority of clocks, so only one is shifted at a time, and only with three
/// or more machines.
pub async fn clock_jump(injection: &FaultContext) {
    let are_few = || injection.cluster.machines().len() < 3;
    if are_few() || injection.cluster.machines().iter().any(|machine| machine.host.clock_ahead.get() != 0) {
        return;
    }

    let victim = injection.victim();
    let host = &victim.host;
    // A first leader that hears only one right clock and one that is behind cannot tell which is which.
    let has_time =
        injection.cluster.world.ledger.borrow().entries.last().is_some_and(|entry| entry.time.0 > 0);
    let sign = if has_time { injection.rng.pick(&[-1, 1]) } else { 1 };
    let seconds = sign * injection.rng.pick(&[2, 60, 3 * 3600, 30 * 86_400]);
    host.clock_ahead.set(1000 * seconds);
    let what = format!("the wall clock of {} is {seconds:+}s off", host.name);

    // Log time can leap only when a node begins to lead.
    let lead = async {
        if injection.rng.chance(0.7) {
            injection.let_lead(&victim).await;
        }
    };
    tokio::select! {
        biased;
        _ = join(injection.announce_and_wait(what), lead) => {}
        () = until(are_few) => {}
    }
    host.clock_ahead.set(0);
}

/// Performs a rolling upgrade. Sometimes it holds the feature level and temporarily downgrades one machine.
pub async fn upgrade(injection: &FaultContext) {
    let older = injection.cluster.plan.build;
    let rng = injection.rng.derive("hold");
    let holds = rng.chance(0.3);
    let mut upgraded = Vec::new();
    let is_older = |machine: &Rc<Machine>| machine.host.build.get() < FeatureLevel::NEWEST;

    for machine in injection.cluster.machines() {
        if injection.may_mix_builds() && is_older(&machine) {
            // The level must wait for the last older build, even while that is down.
            if !injection.others(&machine).iter().any(is_older) && rng.chance(0.3) {
                injection.part(2000..=3000).keep_down(&machine, "is killed before its upgrade").await;
                rng.sleep_millis(500..=1000).await;
            }
            install(injection, &machine, FeatureLevel::NEWEST, holds).await;
            upgraded.push(machine);
        }
    }

    if holds && !upgraded.is_empty() {
        // Long enough for the level to rise, if it would.
        rng.sleep_millis(1000..=2000).await;
        let machine = rng.pick(&upgraded);
        install(injection, &machine, older, false).await;
        for machine in &upgraded {
            install(injection, machine, FeatureLevel::NEWEST, false).await;
        }
    }
}

async fn install(injection: &FaultContext, machine: &Rc<Machine>, build: FeatureLevel, holds: bool) {
    let how = if holds { ", and holds the feature level" } else { "" };
    trace_fault(format_args!(
        "{} is restarted with a build of feature level {}{how}",
        machine.host.name, build.0
    ));
    machine.host.build.set(build);
    machine.holds_level.set(holds);
    machine.drain().await;
    machine.hold_down();
    machine.allow_start();
    injection.rng.sleep_millis(300..=2000).await;
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fault::FaultKind;
    use crate::plan::PlannedFault;
    use crate::trace::{self, Time};
    use crate::world::START_TIME;
    use crate::{Plan, PlanOverrides, simulate};

    const MONTH: i64 = 30 * 86_400_000;

    /// Regression: the first leader used the earlier of the first two clock readings. Log time jumped under the next
    /// leader, and retention emptied the queues.
    #[test]
    fn one_slow_clock_of_three_does_not_delay_log_time() {
        static BEHIND: FaultKind = FaultKind {
            name: "behind",
            counted: "behind",
            run: |injection| Box::pin(begin_with(injection, &[-MONTH])),
        };
        bootstrap_with_fault(3, &BEHIND);
    }

    /// Regression: the two fast clocks were a majority of the first three readings.
    #[test]
    fn two_fast_clocks_of_five_do_not_advance_log_time() {
        static AHEAD: FaultKind = FaultKind {
            name: "ahead",
            counted: "ahead",
            run: |injection| Box::pin(begin_with(injection, &[MONTH, MONTH])),
        };
        bootstrap_with_fault(5, &AHEAD);
    }

    /// Bootstraps with several seeds, to cover several orders of the clock readings.
    fn bootstrap_with_fault(member_count: usize, kind: &'static FaultKind) {
        for seed in 0..10 {
            let faults = vec![PlannedFault { kind, at: Time::ZERO, lasts: Time::from_secs(3), seed }];
            let build = FeatureLevel::NEWEST;
            let loads = Vec::new();
            assert_eq!(
                simulate(&Plan {
                    initial_members: member_count,
                    build,
                    loads,
                    faults,
                    ..Plan::generate(seed, &PlanOverrides::default())
                })
                .violation(),
                None
            );
        }
    }

    async fn begin_with(injection: &FaultContext, clocks: &[i64]) {
        for (machine, ahead) in injection.cluster.machines().iter().zip(clocks) {
            machine.host.clock_ahead.set(*ahead);
        }
        injection.announce_and_wait("some clocks are off").await;
        let time =
            injection.cluster.world.ledger.borrow().entries.last().expect("the cluster is bootstrapped").time;
        assert!(Time::from_millis(time.0.abs_diff(START_TIME.0)) < trace::now(), "log time is {time:?}");
    }
}

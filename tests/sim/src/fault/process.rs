//! Faults of processes and whole machines.

use std::rc::Rc;

use coracle_app::App;
use coracle_raft::Node;
use coracle_raft::files::sim::Loss;
use coracle_store::Level;
use futures::future::{join, join_all};

use super::network::CUT;
use super::{Blow, disk, tell};
use crate::cluster::{Machine, until};

impl Blow {
    pub(super) async fn keep_down(&self, machine: &Machine, how: &str) {
        machine.hold_down();
        self.last(format_args!("{} {how}, and is down", machine.host.name)).await;
        machine.let_up();
    }

    /// Cuts a machine's power. Its peers receive nothing, not even the end of their connections.
    pub(super) async fn unplug(&self, machine: &Rc<Machine>) {
        self.surround(machine, CUT);
        machine.loss.set(self.dice.pick(&[Loss::Some, Loss::All]));
        self.keep_down(machine, "loses power").await;
    }
}

pub async fn kill(blow: &Blow) {
    blow.keep_down(&blow.victim(), "is killed").await;
}

pub async fn restart(blow: &Blow) {
    let victim = blow.victim();
    tell(format_args!("{} is asked to stop", victim.host.name));
    victim.drain().await;
    blow.keep_down(&victim, "has stopped").await;
}

pub async fn pause(blow: &Blow) {
    let Some(process) = blow.victim().process() else { return };
    join(process.pause(blow.lasts), blow.last(format_args!("{} is paused", process.host.name))).await;
}

/// Pauses the leader for longer than an election takes. It resumes believing that it is still the leader.
pub async fn oversleep(blow: &Blow) {
    let Some(process) = blow.cluster.leader().and_then(|leader| leader.process()) else { return };
    let lasts = blow.dice.millis(3000..=4000);
    tell(format_args!("{} leads, and is paused for {lasts:?}", process.host.name));
    process.pause(lasts).await;
}

pub async fn power_cut(blow: &Blow) {
    blow.unplug(&blow.victim()).await;
}

/// Cuts the power of all machines at once.
pub async fn blackout(blow: &Blow) {
    join_all(blow.cluster.machines().iter().map(|machine| blow.unplug(machine))).await;
}

/// Keeps a member down until it needs a snapshot, then injects another fault while it receives one.
///
/// A leader retains the log for a recently seen member but followers do not, so leadership is transferred.
pub async fn absence(blow: &Blow) {
    let victim = blow.victim();
    let lead_anew = async {
        blow.dice.rest(1700..=2000).await;
        let Some(leader) = blow.cluster.leader() else { return };
        tell(format_args!("{} is asked to let another lead", leader.host.name));
        let _ =
            leader.operate(async |node: Node, app: App| node.let_another_lead(app.deadline()).await).await;
    };
    join(blow.part(2000..=3000).keep_down(&victim, "is killed"), lead_anew).await;
    blow.dice.rest(0..=600).await;
    let next = Blow { aim: blow.dice.chance(0.8).then_some(victim), ..blow.part(100..=1500) };
    match blow.dice.draw(0..8) {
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
pub async fn clock_jump(blow: &Blow) {
    let are_few = || blow.cluster.machines().len() < 3;
    if are_few() || blow.cluster.machines().iter().any(|machine| machine.host.clock_ahead.get() != 0) {
        return;
    }
    let victim = blow.victim();
    let host = &victim.host;
    // A first leader that hears only one right clock and one that is behind cannot tell which is which.
    let has_time = blow.cluster.world.ledger.borrow().entries.last().is_some_and(|entry| entry.time.0 > 0);
    let sign = if has_time { blow.dice.pick(&[-1, 1]) } else { 1 };
    let seconds = sign * blow.dice.pick(&[2, 60, 3 * 3600, 30 * 86_400]);
    host.clock_ahead.set(1000 * seconds);
    let what = format!("the wall clock of {} is {seconds:+}s off", host.name);
    // Log time can leap only when a node begins to lead.
    let lead = async {
        if blow.dice.chance(0.7) {
            blow.let_lead(&victim).await;
        }
    };
    tokio::select! {
        biased;
        _ = join(blow.last(what), lead) => {}
        () = until(are_few) => {}
    }
    host.clock_ahead.set(0);
}

/// Performs a rolling upgrade. Sometimes it holds the feature level and temporarily downgrades one machine.
pub async fn upgrade(blow: &Blow) {
    let (older, dice) = (blow.cluster.plan.build, blow.dice.of("hold"));
    let holds = dice.chance(0.3);
    let mut upgraded = Vec::new();
    let is_older = |machine: &Rc<Machine>| machine.host.build.get() < Level::NEWEST;
    for machine in blow.cluster.machines() {
        if blow.may_mix_builds() && is_older(&machine) {
            // The level must wait for the last older build, even while that is down.
            if !blow.others(&machine).iter().any(is_older) && dice.chance(0.3) {
                blow.part(2000..=3000).keep_down(&machine, "is killed before its upgrade").await;
                dice.rest(500..=1000).await;
            }
            install(blow, &machine, Level::NEWEST, holds).await;
            upgraded.push(machine);
        }
    }
    if holds && !upgraded.is_empty() {
        // Long enough for the level to rise, if it would.
        dice.rest(1000..=2000).await;
        let machine = dice.pick(&upgraded);
        install(blow, &machine, older, false).await;
        for machine in &upgraded {
            install(blow, machine, Level::NEWEST, false).await;
        }
    }
}

async fn install(blow: &Blow, machine: &Rc<Machine>, build: Level, holds: bool) {
    let how = if holds { ", and holds the level" } else { "" };
    tell(format_args!("{} is restarted with a build of level {}{how}", machine.host.name, build.0));
    machine.host.build.set(build);
    machine.holds_level.set(holds);
    machine.drain().await;
    machine.hold_down();
    machine.let_up();
    blow.dice.rest(300..=2000).await;
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fault::Kind;
    use crate::plan::Fault;
    use crate::story::{self, Time};
    use crate::world::BIRTH;
    use crate::{Plan, Wishes, live};

    const MONTH: i64 = 30 * 86_400_000;

    /// Regression: the first leader used the earlier of the first two clock readings. Log time jumped under the next
    /// leader, and retention emptied the queues.
    #[test]
    fn one_clock_of_three_does_not_hold_log_time_back() {
        static BEHIND: Kind =
            Kind { name: "behind", counted: "behind", run: |blow| Box::pin(begin_with(blow, &[-MONTH])) };
        found(3, &BEHIND);
    }

    /// Regression: the two fast clocks were a majority of the first three readings.
    #[test]
    fn two_clocks_of_five_do_not_lead_log_time_ahead() {
        static AHEAD: Kind =
            Kind { name: "ahead", counted: "ahead", run: |blow| Box::pin(begin_with(blow, &[MONTH, MONTH])) };
        found(5, &AHEAD);
    }

    /// Bootstraps with several seeds, to cover several orders of the clock readings.
    fn found(founders: usize, kind: &'static Kind) {
        for seed in 0..10 {
            let faults = vec![Fault { kind, at: Time::ZERO, lasts: Time::from_secs(3), seed }];
            let (build, loads) = (Level::NEWEST, Vec::new());
            assert_eq!(
                live(&Plan { founders, build, loads, faults, ..Plan::draw(seed, &Wishes::default()) })
                    .violation(),
                None
            );
        }
    }

    async fn begin_with(blow: &Blow, clocks: &[i64]) {
        for (machine, ahead) in blow.cluster.machines().iter().zip(clocks) {
            machine.host.clock_ahead.set(*ahead);
        }
        blow.last("some clocks are off").await;
        let time = blow.cluster.world.ledger.borrow().entries.last().expect("the cluster is founded").time;
        assert!(Time::from_millis(time.0.abs_diff(BIRTH.0)) < story::now(), "log time is {time:?}");
    }
}

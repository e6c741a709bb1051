//! Faults of processes and whole machines.

use std::rc::Rc;

use coracle_raft::files::sim::Loss;
use coracle_store::Level;
use futures::future::{join, join_all};

use super::network::CUT;
use super::{Blow, tell};
use crate::cluster::Machine;

impl Blow {
    pub(super) async fn keep_down(&self, machine: &Machine, how: &str) {
        machine.hold_down();
        self.last(format_args!("{} {how}, and is down", machine.host.name)).await;
        machine.let_up();
    }

    /// Its peers hear nothing, not even that connections have ended.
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

pub async fn power_cut(blow: &Blow) {
    blow.unplug(&blow.victim()).await;
}

/// Of all machines at once.
pub async fn blackout(blow: &Blow) {
    join_all(blow.cluster.machines().iter().map(|machine| blow.unplug(machine))).await;
}

/// One wall clock at a time, and not that of a cluster's only node: log time follows a majority of them.
pub async fn clock_jump(blow: &Blow) {
    let machines = blow.cluster.machines();
    if machines.len() < 3 || machines.iter().any(|machine| machine.host.clock_ahead.get() != 0) {
        return;
    }
    let host = &blow.victim().host;
    let seconds = blow.dice.pick(&[2, 60, 3 * 3600, 30 * 86_400]) * blow.dice.pick(&[-1, 1]);
    host.clock_ahead.set(1000 * seconds);
    blow.last(format_args!("the wall clock of {} is {seconds:+}s off", host.name)).await;
    host.clock_ahead.set(0);
}

/// One machine after the other gets the newest build.
pub async fn upgrade(blow: &Blow) {
    for machine in blow.cluster.machines() {
        if blow.may_mix_builds() && machine.host.build.replace(Level::NEWEST) < Level::NEWEST {
            tell(format_args!("{} is restarted with the newest build", machine.host.name));
            machine.drain().await;
            machine.hold_down();
            machine.let_up();
            blow.dice.rest(300..=2000).await;
        }
    }
}

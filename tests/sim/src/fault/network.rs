//! Faults of the network.

use std::rc::Rc;
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};

use super::{Blow, tell};
use crate::cluster::{Machine, until};
use crate::world::Harm;

pub const CUT: Harm = Harm::Loss(1.0);

impl Blow {
    pub(super) fn harm(&self, from: &Machine, to: &Machine, harm: Harm) {
        self.cluster.world.network.harm((from.host.address.get(), to.host.address.get()), harm, self.lasts);
    }

    fn sever(&self, one: &Machine, other: &Machine) {
        self.harm(one, other, CUT);
        self.harm(other, one, CUT);
    }

    /// Impairs all links to and from a machine.
    pub(super) fn surround(&self, machine: &Rc<Machine>, harm: Harm) {
        for other in self.others(machine) {
            self.harm(machine, &other, harm);
            self.harm(&other, machine, harm);
        }
    }
}

pub async fn loss(blow: &Blow) {
    let (victim, part) = (blow.victim(), blow.dice.pick(&[0.02, 0.1, 0.4]));
    blow.surround(&victim, Harm::Loss(part));
    blow.last(format_args!("{} loses {part} of its packets", victim.host.name)).await;
}

pub async fn delay(blow: &Blow) {
    let (victim, most) = (blow.victim(), blow.dice.pick(&[30, 200, 900]));
    blow.surround(&victim, Harm::Delay(most));
    blow.last(format_args!("packets of {} take up to {most}ms", victim.host.name)).await;
}

/// The longest round trip that the default timing is documented for, between all machines.
pub async fn slow_links(blow: &Blow) {
    let part = blow.part(2500..=5000);
    for machine in blow.cluster.machines() {
        for other in blow.others(&machine) {
            part.harm(&machine, &other, Harm::Latency(75));
        }
    }
    part.last_without_election("all round trips take 150ms more").await;
}

pub async fn isolation(blow: &Blow) {
    let victim = blow.victim();
    blow.surround(&victim, CUT);
    blow.last(format_args!("{} is cut off from its peers", victim.host.name)).await;
}

pub async fn one_way_cut(blow: &Blow) {
    let (victim, is_deaf) = (blow.victim(), blow.dice.chance(0.5));
    for other in blow.others(&victim) {
        let (from, to) = if is_deaf { (&other, &victim) } else { (&victim, &other) };
        blow.harm(from, to, CUT);
    }
    let how = if is_deaf { "hears no peer" } else { "is heard by no peer" };
    blow.last(format_args!("{} {how}", victim.host.name)).await;
}

/// Cuts random links, which can produce halves, bridges or rings.
pub async fn partition(blow: &Blow) {
    let (machines, mut cut) = (blow.cluster.machines(), Vec::new());
    for (at, one) in machines.iter().enumerate() {
        for other in machines[..at].iter().filter(|_| blow.dice.chance(0.5)) {
            blow.sever(one, other);
            cut.push(format!("{}-{}", other.host.name, one.host.name));
        }
    }
    blow.last(format_args!("the links [{}] are cut", cut.join(" "))).await;
}

/// Leader after leader is cut off from most others as soon as it leads, so that logs end in entries of many terms.
pub async fn unrest(blow: &Blow) {
    let mut former = None;
    for _ in 0..blow.dice.draw(2..=4) {
        let newest = || blow.cluster.leader().and_then(|leader| Some((leader.status()?.term, leader)));
        let _ = timeout(Duration::from_secs(3), until(|| newest().map(|(term, _)| term) > former)).await;
        let Some((term, leader)) = newest() else { break };
        let (part, mut cut) = (blow.part(1000..=2000), blow.others(&leader));
        cut.retain(|_| blow.dice.chance(0.8));
        for other in &cut {
            part.sever(&leader, other);
        }
        let names: Vec<_> = cut.iter().map(|other| &other.host.name).collect();
        tell(format_args!("{} is cut off from {names:?} for {:?}", leader.host.name, part.lasts));
        former = Some(term);
    }
    sleep(Duration::from_secs(2)).await;
}

pub async fn reset(blow: &Blow) {
    let victim = blow.victim();
    for _ in 0..blow.dice.draw(1..=4) {
        tell(format_args!("the connections of {} are reset", victim.host.name));
        blow.cluster.world.network.reset(victim.host.address.get());
        blow.dice.rest(300..=600).await;
    }
}

pub async fn slow_callers(blow: &Blow) {
    blow.cluster.weather.callers_suffer.update(|until| until.max(Instant::now() + blow.lasts));
    blow.last("some client requests, responses and disconnects are delayed").await;
}

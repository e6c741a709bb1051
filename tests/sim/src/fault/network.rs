//! Faults of the network.

use std::rc::Rc;
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};

use super::{FaultContext, trace_fault};
use crate::cluster::{Machine, until};
use crate::drill::half_failure::HalfFailure;
use crate::world::Impairment;

pub const CUT: Impairment = Impairment::Loss(1.0);

impl FaultContext {
    pub(super) fn impair(&self, from: &Machine, to: &Machine, harm: Impairment) {
        self.cluster.world.network.impair((from.host.address.get(), to.host.address.get()), harm, self.lasts);
    }

    fn sever(&self, one: &Machine, other: &Machine) {
        self.impair(one, other, CUT);
        self.impair(other, one, CUT);
    }

    /// Impairs all links to and from a machine.
    pub(super) fn impair_all_links(&self, machine: &Rc<Machine>, harm: Impairment) {
        for other in self.others(machine) {
            self.impair(machine, &other, harm);
            self.impair(&other, machine, harm);
        }
    }
}

pub async fn loss(injection: &FaultContext) {
    let victim = injection.victim();
    let part = injection.rng.pick(&[0.02, 0.1, 0.4]);
    injection.impair_all_links(&victim, Impairment::Loss(part));
    injection.announce_and_wait(format_args!("{} loses {part} of its packets", victim.host.name)).await;
}

pub async fn delay(injection: &FaultContext) {
    let victim = injection.victim();
    let most = injection.rng.pick(&[30, 200, 900]);
    injection.impair_all_links(&victim, Impairment::Delay(most));
    injection.announce_and_wait(format_args!("packets of {} take up to {most}ms", victim.host.name)).await;
}

/// The longest round trip that the default timing is documented for, between all machines.
pub async fn slow_links(injection: &FaultContext) {
    let part = injection.part(2500..=5000);
    for machine in injection.cluster.machines() {
        for other in injection.others(&machine) {
            part.impair(&machine, &other, Impairment::Latency(75));
        }
    }
    part.wait_without_election("all round trips take 150ms more").await;
}

pub async fn isolation(injection: &FaultContext) {
    let victim = injection.victim();
    injection.impair_all_links(&victim, CUT);
    injection.announce_and_wait(format_args!("{} is cut off from its peers", victim.host.name)).await;
}

pub async fn one_way_cut(injection: &FaultContext) {
    let victim = injection.victim();
    let is_deaf = injection.rng.chance(0.5);
    for other in injection.others(&victim) {
        let (from, to) = if is_deaf { (&other, &victim) } else { (&victim, &other) };
        injection.impair(from, to, CUT);
    }
    let how = if is_deaf { "cannot receive from any peer" } else { "cannot send to any peer" };
    injection.announce_and_wait(format_args!("{} {how}", victim.host.name)).await;
}

/// One case of the drills' matrix, among other faults.
pub async fn half_failure(injection: &FaultContext) {
    let victim = injection.victim();
    let failure = injection.rng.pick(&HalfFailure::all());
    trace_fault(format_args!("{} has the fault {failure:?} for {:?}", victim.host.name, injection.lasts));
    failure.inject(&injection.cluster, &victim, injection.lasts).await;
}

/// Cuts random links, which can produce halves, bridges or rings.
pub async fn partition(injection: &FaultContext) {
    let machines = injection.cluster.machines();
    let mut cut = Vec::new();
    for (at, one) in machines.iter().enumerate() {
        for other in machines[..at].iter().filter(|_| injection.rng.chance(0.5)) {
            injection.sever(one, other);
            cut.push(format!("{}-{}", other.host.name, one.host.name));
        }
    }
    injection.announce_and_wait(format_args!("the links [{}] are cut", cut.join(" "))).await;
}

/// Leader after leader is cut off from most others as soon as it leads, so that logs end in entries of many terms.
pub async fn unrest(injection: &FaultContext) {
    let mut previous = None;
    for _ in 0..injection.rng.draw(2..=4) {
        let newest = || injection.cluster.leader().and_then(|leader| Some((leader.status()?.term, leader)));
        let _ = timeout(Duration::from_secs(3), until(|| newest().map(|(term, _)| term) > previous)).await;
        let Some((term, leader)) = newest() else { break };
        let part = injection.part(1000..=2000);
        let mut cut = injection.others(&leader);
        cut.retain(|_| injection.rng.chance(0.8));
        for other in &cut {
            part.sever(&leader, other);
        }
        let names: Vec<_> = cut.iter().map(|other| &other.host.name).collect();
        trace_fault(format_args!("{} is cut off from {names:?} for {:?}", leader.host.name, part.lasts));
        previous = Some(term);
    }
    sleep(Duration::from_secs(2)).await;
}

pub async fn reset(injection: &FaultContext) {
    let victim = injection.victim();
    for _ in 0..injection.rng.draw(1..=4) {
        trace_fault(format_args!("the connections of {} are reset", victim.host.name));
        injection.cluster.world.network.reset(victim.host.address.get());
        injection.rng.sleep_millis(300..=600).await;
    }
}

/// Briefly shows some of the signs of an exited leader to all followers, or all of them to one follower.
pub async fn refusals(injection: &FaultContext) {
    let Some(leader) = injection.cluster.leader() else { return };
    let part = injection.part(50..=150);
    let mut followers = injection.others(&leader);
    let is_mutual = injection.rng.chance(0.5);
    if is_mutual {
        followers.truncate(1);
    }
    for follower in &followers {
        part.impair(&leader, follower, Impairment::Refusal);
        if is_mutual {
            part.impair(follower, &leader, Impairment::Refusal);
        }
    }
    let what =
        if is_mutual { "the leader and one follower refuse each other" } else { "the leader cannot connect" };
    injection.part(300..=600).wait_without_election(what).await;
}

pub async fn slow_callers(injection: &FaultContext) {
    injection
        .cluster
        .conditions
        .slow_clients_until
        .update(|until| until.max(Instant::now() + injection.lasts));
    injection.announce_and_wait("some client requests, responses and disconnects are delayed").await;
}

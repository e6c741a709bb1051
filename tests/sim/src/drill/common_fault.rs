//! Faults that hit all nodes at once. No node would be a better leader, so the leader stays and keeps serving (C18).

use std::rc::Rc;
use std::time::Duration;

use coracle_app::App;
use coracle_raft::Node;
use futures::TryFutureExt;
use futures::future::{join_all, try_join, try_join_all};
use tokio::time::{Instant, sleep};

use super::clients::{self, Holder, PAUSE, TTL};
use super::half_failure::never_sends_clients_away;
use super::{Roles, term, with_checks};
use crate::cluster::{Cluster, Machine};
use crate::verdict::{Verdict, ensure};

/// Longer than any timeout of a node, of which that of an append is the longest.
const STALL: Duration = Duration::from_secs(70);
const LASTS: Duration = Duration::from_secs(25);
const SLOW_FSYNC: Duration = Duration::from_secs(3);
/// How long the processes run between two pauses.
const BETWEEN_PAUSES: Duration = Duration::from_millis(600);
/// The running time that a dead holder may outlast its TTL by.
const MAX_EXPIRY_DELAY: Duration = Duration::from_millis(1800);

/// A fault of every node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CommonFault {
    SlowDisks,
    StalledDisks,
    /// The disks stall before the holders have renewed at a new leader.
    StalledDisksAfterElection,
    /// The leader's disk stalls first. The others stall while they have nothing to write.
    StalledIdleDisks,
    FullDisks,
    /// All processes are stopped again and again.
    Pauses {
        millis: u64,
    },
}

impl CommonFault {
    pub const ALL: [Self; 7] = [
        Self::SlowDisks,
        Self::StalledDisks,
        Self::StalledDisksAfterElection,
        Self::StalledIdleDisks,
        Self::FullDisks,
        Self::Pauses { millis: 900 },
        Self::Pauses { millis: 2500 },
    ];

    /// Resolves when the fault ends.
    async fn inject(self, cluster: &Cluster, roles: &Roles) -> Verdict {
        let machines = cluster.machines();
        match self {
            Self::SlowDisks => {
                for machine in &machines {
                    machine.host.slow_down_disk(SLOW_FSYNC, LASTS);
                }
                write_for(&roles.leader, LASTS).await;
            }
            Self::StalledDisks | Self::StalledDisksAfterElection => {
                stall_disks(&machines, STALL);
                write_for(&roles.leader, STALL).await;
            }
            Self::StalledIdleDisks => {
                roles.leader.host.stall_disk(LASTS);
                drop(clients::write(&roles.leader, 1));
                sleep(Duration::from_secs(3)).await;
                stall_disks(&machines, LASTS);
                sleep(LASTS).await;
            }
            Self::FullDisks => return fill_disks(cluster, roles).await,
            Self::Pauses { millis } => return pause(cluster, Duration::from_millis(millis)).await,
        }
        Ok(())
    }
}

pub(super) async fn run(cluster: &Rc<Cluster>, roles: &Roles, fault: CommonFault) -> Verdict {
    let machines = cluster.machines();
    let holders = try_join_all(machines.iter().map(|_| Holder::open(cluster))).await?;
    if fault == CommonFault::StalledDisksAfterElection {
        let hand_over = async |node: Node, app: App| node.hand_over_leadership(app.deadline()).await;
        let _ = roles.leader.operate(hand_over).await;
        cluster.recovers().await?;
    }

    let term_before = term(cluster);
    let steps = async {
        fault.inject(cluster, roles).await?;
        cluster.recovers().await?;
        ensure!(term(cluster) == term_before, "C18", "", "an election began, although no node is better");
        Ok(())
    };
    let checks = holders
        .iter()
        .zip(&machines)
        .map(|(holder, machine)| try_join(holder.stay_valid(machine), never_sends_clients_away(machine)));
    with_checks(steps, try_join_all(checks).map_ok(drop)).await
}

fn stall_disks(machines: &[Rc<Machine>], lasts: Duration) {
    for machine in machines {
        machine.host.stall_disk(lasts);
    }
}

async fn write_for(machine: &Machine, lasts: Duration) {
    let end = Instant::now() + lasts;
    while Instant::now() < end {
        drop(clients::write(machine, 1));
        sleep(5 * PAUSE).await;
    }
}

async fn fill_disks(cluster: &Cluster, roles: &Roles) -> Verdict {
    cluster.world.ledger.borrow_mut().allow_early_compaction();
    for machine in cluster.machines() {
        machine.disk().set_capacity(Some(0));
    }

    write_for(&roles.leader, LASTS).await;
    let is_full = roles.leader.status().is_some_and(|status| status.full || status.state_full);
    ensure!(is_full, "C18", "", "{} does not report its full disk", roles.leader.name);

    // The followers notice the free space first, and the leader must not act on its older measurement.
    for machine in cluster.machines().iter().filter(|it| !Rc::ptr_eq(it, &roles.leader)) {
        machine.disk().set_capacity(None);
    }
    sleep(Duration::from_millis(800)).await;
    roles.leader.disk().set_capacity(None);
    Ok(())
}

/// Repeats the pause until a dead holder must have expired.
async fn pause(cluster: &Cluster, each: Duration) -> Verdict {
    let expires = Instant::now() + TTL;
    let dead = Holder::open(cluster).await?;
    let processes: Vec<_> = cluster.machines().iter().filter_map(|machine| machine.process()).collect();

    let mut overdue = Duration::ZERO;
    while overdue < MAX_EXPIRY_DELAY {
        join_all(processes.iter().map(|process| process.pause(each))).await;
        sleep(BETWEEN_PAUSES).await;
        overdue += expires.elapsed().min(BETWEEN_PAUSES);
    }

    ensure!(dead.has_expired(cluster), "S6", "", "pauses have kept a dead holder alive");
    Ok(())
}

//! The matrix of ways in which one node half fails, and what the cluster must do meanwhile (C17).

use std::rc::Rc;
use std::time::Duration;

use coracle_app::App;
use coracle_app::wait::wakeup::{EvictionReason, WakeReason};
use coracle_raft::Unavailable;
use futures::TryFutureExt;
use futures::future::{try_join, try_join_all};
use tokio::time::{Instant, sleep, timeout};

use super::clients::{self, Holder, PAUSE, TTL};
use super::{Roles, term, with_checks};
use crate::cluster::{Cluster, Machine};
use crate::verdict::{Verdict, ensure};
use crate::world::Impairment;

/// Long enough for a follower with a hung disk to fall behind.
const LASTS: Duration = Duration::from_secs(18);
/// The other nodes accept a write at least this often, apart from the round trips of a rehearsal and an election.
const MAX_WRITE_GAP: Duration = Duration::from_secs(3);
const FAILOVER_ROUND_TRIPS: u32 = 12;
/// A node rejects requests before it is this far behind.
const MAX_LAG: Duration = Duration::from_secs(5);
const LARGE_WRITE_BYTES: usize = 2 << 10;
/// Less than the large writes need.
const THROTTLED_BYTES_PER_SECOND: u64 = 8 << 10;

/// Which of a node's links fail.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Direction {
    Inbound,
    Outbound,
    Both,
}

/// What fails on them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Traffic {
    Packets,
    /// The connections that were opened in that direction, as with a firewall rule for the peer port.
    Connections,
    NewConnections,
    LargePackets,
    Throttled,
}

/// A fault of one node that does not end its process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HalfFailure {
    Network(Direction, Traffic),
    HungDisk,
    Frozen,
}

impl HalfFailure {
    pub fn all() -> Vec<Self> {
        use Traffic::{Connections, LargePackets, NewConnections, Packets, Throttled};
        let network =
            [Direction::Inbound, Direction::Outbound, Direction::Both].into_iter().flat_map(|direction| {
                [Packets, Connections, NewConnections, LargePackets, Throttled]
                    .map(|traffic| Self::Network(direction, traffic))
            });
        network.chain([Self::HungDisk, Self::Frozen]).collect()
    }

    /// Resolves when the fault ends.
    pub async fn inject(self, cluster: &Cluster, victim: &Machine, lasts: Duration) {
        match self {
            Self::Network(direction, traffic) => {
                let impairment = match traffic {
                    Traffic::Packets => Impairment::Loss(1.0),
                    Traffic::Connections => Impairment::BlockedConnections,
                    Traffic::NewConnections => Impairment::NoNewConnections,
                    Traffic::LargePackets => Impairment::LargePacketLoss,
                    Traffic::Throttled => Impairment::Rate(THROTTLED_BYTES_PER_SECOND),
                };

                let own = victim.host.address.get();
                for other in cluster.machines().iter().map(|it| it.host.address.get()).filter(|it| *it != own)
                {
                    if direction != Direction::Outbound {
                        cluster.world.network.impair((other, own), impairment, lasts);
                    }
                    if direction != Direction::Inbound {
                        cluster.world.network.impair((own, other), impairment, lasts);
                    }
                }
            }
            Self::HungDisk => victim.host.stall_disk(lasts),
            Self::Frozen => {
                if let Some(process) = victim.process() {
                    return process.pause(lasts).await;
                }
            }
        }
        sleep(lasts).await;
    }

    fn max_write_gap(self, round_trip: Duration) -> Duration {
        // Simulated connections need no acknowledgments, so a leader that receives nothing still sends heartbeats
        // until it gives up the connections. TCP would stop sending earlier.
        let unacknowledged = u64::from(self == Self::Network(Direction::Inbound, Traffic::Packets));
        MAX_WRITE_GAP + FAILOVER_ROUND_TRIPS * round_trip + Duration::from_secs(unacknowledged)
    }

    /// Whether a leader with this fault cannot do its work. Open connections survive a rule against new ones.
    fn disables_leader(self) -> bool {
        !matches!(self, Self::Network(_, Traffic::NewConnections))
    }
}

pub(super) async fn run(
    cluster: &Rc<Cluster>,
    roles: &Roles,
    hits_leader: bool,
    failure: HalfFailure,
) -> Verdict {
    let victim = if hits_leader { &roles.leader } else { &roles.followers[0] };
    let mut others = cluster.machines();
    others.retain(|machine| !Rc::ptr_eq(machine, victim));
    let holders = clients::live_holders(cluster, TTL).await?;
    let dead = Holder::open(cluster).await?;
    let term_before = term(cluster);

    let observe = async {
        sleep(LASTS / 2).await;
        let term_halfway = term(cluster);
        sleep((LASTS / 2).saturating_sub(2 * PAUSE)).await;
        ensure!(term(cluster) == term_halfway, "C17", "", "elections continue");
        if hits_leader && failure.disables_leader() {
            let is_replaced = cluster.leader().is_some_and(|leader| !Rc::ptr_eq(&leader, victim));
            ensure!(is_replaced, "C17", "", "{} still leads", victim.name);
        } else {
            ensure!(term(cluster) == term_before, "C17", "", "the fault has caused a needless election");
        }
        ensure!(dead.has_expired(cluster), "S6", "", "a dead holder has not expired");
        Ok(())
    };
    let fault = async {
        failure.inject(cluster, victim, LASTS).await;
        Ok(())
    };
    let max_gap = failure.max_write_gap(cluster.world.network.round_trip());
    let serve =
        |machine| try_join(clients::keep_writing(machine, max_gap), never_sends_clients_away(machine));
    let checks = async {
        tokio::select! {
            biased;
            verdict = try_join_all(others.iter().map(|it| serve(it))).map_ok(drop) => verdict,
            verdict = is_current_or_rejects(cluster, victim), if failure != HalfFailure::Frozen => verdict,
            () = send_large_writes(&others[0]) => Ok(()),
        }
    };
    let steps = async {
        with_checks(try_join(fault, observe).map_ok(drop), checks).await?;
        cluster.recovers().await
    };
    with_checks(steps, holders).await
}

async fn send_large_writes(machine: &Machine) {
    loop {
        drop(clients::write(machine, LARGE_WRITE_BYTES));
        sleep(PAUSE).await;
    }
}

/// Resolves to whether a wait that nothing else ends is sent to another node.
async fn wait_is_ended(machine: &Machine) -> bool {
    let wait = machine.run(async |app: App| app.wait_for_wakeup(std::future::pending::<()>(), None).await);
    wait.await == Ok(WakeReason::Evicted(EvictionReason::CutOff))
}

/// Returns only if the node has an outage.
pub(super) async fn never_sends_clients_away(machine: &Machine) -> Verdict {
    let is_ended = wait_is_ended(machine).await;
    let outage = machine.status().and_then(|status| status.outage);
    ensure!(!is_ended, "C17", "", "{} has ended a wait, although it has no fault: {outage:?}", machine.name);
    std::future::pending().await
}

/// Returns only if the node keeps clients although it is far behind, or holds a request during an outage.
async fn is_current_or_rejects(cluster: &Cluster, machine: &Machine) -> Verdict {
    loop {
        let applied = cluster.machines().iter().filter_map(|it| Some(it.status()?.applied)).max();
        let deadline = Instant::now() + MAX_LAG;
        let is_ended = timeout(MAX_LAG, wait_is_ended(machine)).await == Ok(true);
        let status = machine.status();
        let is_current = status.as_ref().map(|it| it.applied) >= applied;
        ensure!(
            is_ended || is_current,
            "C17",
            "",
            "{} keeps its waits, although it is {MAX_LAG:?} behind",
            machine.name
        );

        if status.is_some_and(|it| it.outage.is_some()) {
            let result = timeout(Duration::from_millis(1), clients::write(machine, 1)).await;
            let is_rejected = result == Ok(Ok(Err(Unavailable::NoLeader)));
            let has_recovered = machine.status().is_some_and(|it| it.outage.is_none());
            ensure!(
                is_rejected || has_recovered,
                "C17",
                "",
                "{} holds a write during an outage: {result:?}",
                machine.name
            );
        }

        tokio::time::sleep_until(deadline.min(Instant::now() + 10 * PAUSE)).await;
    }
}

//! Outages of the whole cluster: they do not count against live sessions, and do not keep dead ones alive (S6).

use std::rc::Rc;
use std::time::Duration;

use coracle_app::App;
use coracle_raft::Node;
use futures::TryFutureExt;
use futures::future::{join, join_all, try_join};
use tokio::time::sleep;

use super::clients::{self, Holder, TTL};
use super::half_failure::{Direction, HalfFailure, Traffic};
use super::{Roles, with_checks};
use crate::cluster::{Cluster, Machine};
use crate::verdict::{Verdict, Violation, ensure};

const ISOLATION: HalfFailure = HalfFailure::Network(Direction::Both, Traffic::Packets);
/// The shortest TTL that the log counts down while leaders keep changing.
const LONG_TTL: Duration = Duration::from_mins(1);
/// The TTL starts over a few times before its countdown begins.
const MAX_FLAPS: u32 = 12;

/// Kills or isolates these machines, and resolves when they are back.
async fn take_away(cluster: &Cluster, machines: &[Rc<Machine>], are_killed: bool, lasts: Duration) {
    let take_away = async |machine: &Rc<Machine>| {
        if are_killed {
            machine.hold_down();
            sleep(lasts).await;
            machine.allow_start();
        } else {
            ISOLATION.inject(cluster, machine, lasts).await;
        }
    };
    join_all(machines.iter().map(take_away)).await;
}

pub(super) async fn quorum_outage(cluster: &Rc<Cluster>, roles: &Roles, are_killed: bool) -> Verdict {
    let holders = clients::live_holders(cluster, TTL).await?;
    let dead = Holder::open(cluster).await?;
    let steps = async {
        take_away(cluster, &roles.followers, are_killed, 2 * TTL).await;
        cluster.recovers().await?;
        ensure!(!dead.has_expired(cluster), "S6", "", "a session has expired because of an outage");
        sleep(TTL + Duration::from_secs(1)).await;
        ensure!(dead.has_expired(cluster), "S6", "", "a dead holder has not expired after an outage");
        Ok(())
    };
    with_checks(steps, holders).await
}

/// The leader's own clients can still renew, which must not make the time count against the others.
pub(super) async fn no_successor(cluster: &Rc<Cluster>, roles: &Roles) -> Verdict {
    let local = Holder::open(cluster).await?;
    let remote = Holder::open(cluster).await?;
    let minority = &roles.followers[..roles.followers.len() / 2];
    let firewall = HalfFailure::Network(Direction::Inbound, Traffic::Connections);
    let steps = async {
        join(take_away(cluster, minority, true, 2 * TTL), firewall.inject(cluster, &roles.leader, 2 * TTL))
            .await;
        cluster.recovers().await?;
        ensure!(
            !remote.has_expired(cluster),
            "S6",
            "",
            "a session has expired while it could not be renewed"
        );
        Ok(())
    };
    with_checks(steps, local.renew_constantly(&roles.leader)).await
}

pub(super) async fn flapping_quorum(cluster: &Rc<Cluster>) -> Verdict {
    flap(cluster, TTL, async |_, leader| {
        let mut followers = cluster.machines();
        followers.retain(|machine| !Rc::ptr_eq(machine, &leader));
        take_away(cluster, &followers, false, Duration::from_secs(3)).await;
    })
    .await
}

pub(super) async fn changing_leaders(cluster: &Rc<Cluster>) -> Verdict {
    flap(cluster, LONG_TTL, async |round, leader| match round % 3 {
        0 => take_away(cluster, &[leader], true, Duration::from_millis(500)).await,
        1 => take_away(cluster, &[leader], false, Duration::from_secs(2)).await,
        _ => drop(
            leader
                .operate(async |node: Node, app: App| node.hand_over_leadership(app.deadline()).await)
                .await,
        ),
    })
    .await
}

/// Repeats a fault, which gets the round and the leader, until a dead holder expires.
async fn flap(cluster: &Rc<Cluster>, ttl: Duration, fault: impl AsyncFn(u32, Rc<Machine>)) -> Verdict {
    // No TTL can run out between two faults.
    let between_faults = (ttl / 6).max(Duration::from_millis(2500));
    let holders =
        try_join(clients::live_holders(cluster, ttl).await?, clients::live_holders(cluster, TTL).await?);
    let dead = Holder::with_ttl(cluster, ttl).await?;
    let steps = async {
        for round in 0..MAX_FLAPS {
            let leader = cluster.leader().ok_or_else(|| cluster.stuck("C14", "the cluster has no leader"))?;
            fault(round, leader).await;
            cluster.recovers().await?;
            sleep(between_faults).await;
            // The live holders must outlast several more leaders.
            if round >= 4 && dead.has_expired(cluster) {
                return Ok(());
            }
        }
        Err(Violation::new("S6", "", "a dead holder does not expire while a fault flaps"))
    };
    with_checks(steps, holders.map_ok(drop)).await
}

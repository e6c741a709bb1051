//! Clusters whose nodes are all equally slow. They keep serving, keep their leader, and can elect another one (C17).

use std::rc::Rc;
use std::time::Duration;

use futures::TryFutureExt;
use futures::future::try_join_all;
use tokio::time::{sleep, timeout};

use super::clients::{self, PAUSE};
use super::half_failure::never_sends_clients_away;
use super::{Roles, term, with_checks};
use crate::cluster::Cluster;
use crate::verdict::{Verdict, ensure};
use crate::world::Impairment;

const FSYNC: Duration = Duration::from_millis(800);
const SLOW_LINK_BYTES_PER_SECOND: u64 = 64 << 10;
/// Takes longer on such a link than the silence after which a connection is given up.
const LARGE_WRITE_BYTES: usize = 400 << 10;
const WRITE_TIMEOUT: Duration = Duration::from_secs(30);
const ELECTION_TIMEOUT: Duration = Duration::from_secs(25);
/// Longer than any of these drills.
const LASTS: Duration = Duration::from_mins(5);

/// Requires a few writes of this size to succeed, without an election or an outage.
async fn keeps_serving(cluster: &Cluster, roles: &Roles, bytes: usize) -> Verdict {
    let term_before = term(cluster);
    let writes = async {
        for _ in 0..4 {
            let result = clients::write_within(&roles.leader, bytes, WRITE_TIMEOUT).await;
            ensure!(
                term(cluster) == term_before,
                "C17",
                "",
                "an election began, although all nodes are equally slow"
            );
            ensure!(result == Ok(Ok(())), "C17", "", "a write to equally slow nodes has failed: {result:?}");
        }
        Ok(())
    };
    let machines = cluster.machines();
    with_checks(writes, try_join_all(machines.iter().map(|it| never_sends_clients_away(it))).map_ok(drop))
        .await
}

pub(super) async fn slow_disks(cluster: &Rc<Cluster>, roles: &Roles) -> Verdict {
    for machine in cluster.machines() {
        machine.host.slow_down_disk(2 * FSYNC, LASTS);
    }
    keeps_serving(cluster, roles, 1).await?;

    for machine in cluster.machines() {
        machine.host.slow_down_disk(FSYNC, LASTS);
    }
    roles.leader.hold_down();
    let succeeds = async {
        while clients::write(&roles.followers[0], 1).await != Ok(Ok(())) {
            sleep(PAUSE).await;
        }
    };
    timeout(ELECTION_TIMEOUT, succeeds)
        .await
        .map_err(|_| cluster.stuck("C17", "no leader is elected on slow disks"))
}

pub(super) async fn slow_links(cluster: &Rc<Cluster>, roles: &Roles) -> Verdict {
    let addresses: Vec<_> = cluster.machines().iter().map(|machine| machine.host.address.get()).collect();
    for from in &addresses {
        for to in &addresses {
            cluster.world.network.impair((*from, *to), Impairment::Rate(SLOW_LINK_BYTES_PER_SECOND), LASTS);
        }
    }
    keeps_serving(cluster, roles, LARGE_WRITE_BYTES).await
}

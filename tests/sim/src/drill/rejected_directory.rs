//! A rejected directory never votes again, although its supervisor keeps restarting it (M1).

use std::rc::Rc;
use std::time::Duration;

use tokio::time::{sleep, timeout};

use super::Roles;
use super::clients::{self, PAUSE};
use crate::cluster::{Cluster, until};
use crate::verdict::{Verdict, ensure};

const TIME_LIMIT: Duration = Duration::from_secs(10);

/// The outdated member and those that have missed the last writes are a majority.
pub(super) async fn run(cluster: &Rc<Cluster>, roles: &Roles) -> Verdict {
    let (outdated, others) = roles.followers.split_first().expect("a drill has followers");
    let (behind, ahead) = others.split_at(roles.followers.len() / 2);
    let copy = outdated.disk().copy();
    for machine in behind {
        machine.hold_down();
    }
    for _ in 0..10 {
        let result = clients::write(&roles.leader, 1).await;
        ensure!(result == Ok(Ok(())), "C14", "", "a majority does not commit: {result:?}");
    }
    sleep(PAUSE).await;

    let restarts = async {
        outdated.hold_down();
        outdated.host.disk.replace(copy);
        outdated.allowed_holes.note_damage();
        outdated.allow_start();
        let is_rejected =
            timeout(TIME_LIMIT, until(|| outdated.last_exit().contains("older than what peers have seen")));
        is_rejected.await.map_err(|_| cluster.stuck("M1", "an outdated directory was not rejected"))?;
        ahead.iter().chain([&roles.leader]).for_each(|machine| machine.hold_down());
        for machine in behind {
            machine.allow_start();
        }
        let has_leader = timeout(TIME_LIMIT, until(|| cluster.leader().is_some())).await.is_ok();
        ensure!(!has_leader, "M1", "", "a rejected directory has helped to elect a leader");
        cluster.switch_off(outdated);
        Ok(())
    };
    let mut verdict = Ok(());
    outdated.with_exit_allowed(async { verdict = restarts.await }).await;
    verdict
}

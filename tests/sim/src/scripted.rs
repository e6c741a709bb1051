//! What lives have found, step by step: a seed tells another story after each change, and these stay the same.

use std::rc::Rc;
use std::time::Duration;

use coracle_raft::files::sim::{Loss, SimDisk};
use coracle_store::Level;
use tokio::time::{sleep, timeout};

use crate::cluster::{Cluster, Machine, until};
use crate::fault::directory::remembered;
use crate::plan::{Plan, Wishes};
use crate::verdict::{Verdict, ensure};

/// Run a script on a cluster that has come together.
pub fn script(founders: usize, steps: impl AsyncFnOnce(Rc<Cluster>) -> Verdict + 'static) {
    let plan = Plan { founders, build: Level::NEWEST, ..Plan::draw(0, &Wishes::default()) };
    let life = crate::life::run(&plan, true, async |cluster| {
        cluster.recovers().await?;
        let ended = timeout(Duration::from_mins(1), steps(cluster.clone())).await;
        ended.map_err(|_| cluster.stuck("C14", "the script comes to no end"))?
    });
    assert!(life.violation().is_none(), "{}", life.story(true));
}

/// Without that, a member on an older directory was let in, and voted acknowledged writes away.
#[test]
fn what_peers_have_acknowledged_outlasts_a_power_cut() {
    script(3, async |cluster| {
        let machine = cluster.door(0);
        until(|| remembered(&machine, 2).is_some()).await;
        let before = remembered(&machine, 2);
        machine.loss.set(Loss::All);
        machine.hold_down();
        ensure!(remembered(&machine, 2) == before, "M1", "", "n1 has forgotten what n2 acknowledged");
        Ok(())
    });
}

/// It was refused once. Started again, it did not wait until the members asked again, and founded a second cluster.
#[test]
fn a_first_machine_that_lost_its_disk_founds_nothing_however_often_it_starts() {
    script(1, async |cluster| {
        for _ in 0..2 {
            let host = cluster.host(Level::NEWEST);
            cluster.switch_on(Machine::new(host.name.clone(), host, None));
            cluster.recovers().await?;
        }
        let first = cluster.door(0);
        first.hold_down();
        first.host.disk.replace(SimDisk::new(0));
        sleep(Duration::from_secs(3)).await;
        first.let_up();
        first.excused(sleep(Duration::from_secs(15))).await;
        ensure!(first.status().is_none(), "M1", "", "n1 serves a cluster of its own");
        Ok(())
    });
}

//! What lives have found, step by step: a seed tells another story after each change, and these stay the same.

use std::rc::Rc;

use coracle_raft::files::sim::Loss;

use crate::cluster::{Cluster, until};
use crate::fault::directory::remembered;
use crate::plan::{Plan, Wishes};
use crate::verdict::{Verdict, ensure};

/// Run a script on a cluster that has come together.
fn script(founders: usize, steps: impl AsyncFnOnce(Rc<Cluster>) -> Verdict + 'static) {
    let plan = Plan { founders, ..Plan::draw(0, &Wishes::default()) };
    let life = crate::life::run(&plan, true, async |cluster| {
        cluster.recovers().await?;
        let ended = tokio::time::timeout(std::time::Duration::from_mins(1), steps(cluster.clone())).await;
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

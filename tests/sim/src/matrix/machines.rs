//! The disturbances that act on machines: a restart, a long outage, a failover, an upgrade and a restore.

use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use coracle_raft::restore::{RestoreOptions, RestoreSource, restore_cluster};
use coracle_raft::runtime::files::sim::DataLoss;
use coracle_recipes::Recipes;
use coracle_store::{FeatureLevel, Millis, Store, Timestamp, View};
use tokio::time::sleep;

use super::ledger::Rule;
use super::operator::TIMERS;
use super::scene::Scene;
use crate::cluster::{Cluster, DATA, Machine, until};
use crate::rng::SeededRng;
use crate::verdict::Verdict;
use crate::world::Process;
use crate::{ledger, trace};

/// A cell has at most two restores.
const RESTORED: [&str; 2] = ["/restored", "/restored-again"];
const OUTAGE: Millis = Millis(21 * 24 * 3_600_000);

/// Waits until all members serve at the feature level of their build.
pub async fn start(cluster: &Cluster) -> Verdict {
    cluster.recovers().await?;
    await_level(cluster, cluster.plan.build).await;
    Ok(())
}

async fn await_level(cluster: &Cluster, level: FeatureLevel) {
    let is_raised = |it: &Rc<Machine>| it.inspect(|node| node.read(Store::level)) == Some(level);
    until(|| cluster.machines().iter().all(is_raised)).await;
}

pub fn check_invariants(cluster: &Cluster) -> Verdict {
    let check =
        |it: &Machine| it.inspect(|node| node.read(|store| ledger::check_invariants(&it.name, store)));
    cluster.machines().iter().try_for_each(|machine| check(machine).unwrap_or(Ok(())))
}

/// Cuts the power of all machines.
pub async fn restart(scene: &Scene) {
    for machine in scene.cluster.machines() {
        machine.loss.set(DataLoss::Some);
        machine.hold_down();
        machine.allow_start();
    }
    recover(scene).await;
}

/// Keeps all machines off for longer than any default limit of a topic or queue has ever been.
pub async fn pause_for_weeks(scene: &Scene) {
    let now = async || scene.read("read the log time", log_time).await;
    let end = now().await.after(OUTAGE);
    scene.cluster.world.ledger.borrow_mut().skipped += Duration::from_millis(OUTAGE.0);
    for machine in scene.cluster.machines() {
        machine.hold_down();
        machine.host.clock_ahead.update(|ahead| ahead.saturating_add_unsigned(OUTAGE.0));
        machine.allow_start();
    }
    recover(scene).await;

    sleep(TIMERS).await;
    Rule::Script.require(now().await >= end, || "log time has not followed the clocks".into());
}

/// Restarts all machines with the newest build, and waits until the feature level has risen.
pub async fn upgrade(scene: &Scene) {
    for machine in scene.cluster.machines() {
        machine.host.build.set(FeatureLevel::NEWEST);
    }
    restart(scene).await;
    await_level(&scene.cluster, FeatureLevel::NEWEST).await;
}

/// Kills the leader, and restarts it once another member leads.
pub async fn fail_over(scene: &Scene) {
    let leader = scene.cluster.leader().expect("a healthy cluster has a leader");
    leader.hold_down();
    until(|| scene.cluster.leader().is_some()).await;
    leader.allow_start();
    recover(scene).await;
}

/// Replaces a cluster of one member by a new one that is restored from its directory, so no write is undone.
pub async fn restore(scene: &Scene) {
    let cluster = &scene.cluster;
    let machine = cluster.machine_at(0);
    let epoch = || machine.inspect(|node| node.read(Store::epoch));
    let old_epoch = epoch();
    machine.hold_down();
    cluster.world.ledger.borrow_mut().abandon();

    let from = machine.directory.get();
    let to = RESTORED[usize::from(from != DATA)];
    let process = Process::new(cluster.world.clone(), machine.host.clone(), SeededRng::new(0));
    let restored = process.run(async move {
        let source = RestoreSource::Directory(Path::new(from));
        let options = RestoreOptions::default();
        let report = restore_cluster(source, Path::new(to), options, || Box::new(Recipes), &mut ()).await;
        report.map(drop).map_err(|error| error.to_string())
    });
    let restored = restored.await;
    Rule::Script.require(restored == Ok(Ok(())), || format!("the restore failed: {restored:?}"));
    process.kill();
    machine.disk().restart(DataLoss::Nothing);

    machine.directory.set(to);
    machine.allow_start();
    recover(scene).await;
    Rule::Script.require(epoch() > old_epoch, || "the restored cluster has no new epoch".into());
}

fn log_time(view: View<'_>) -> Timestamp {
    view.now()
}

async fn recover(scene: &Scene) {
    scene.cluster.recovers().await.unwrap_or_else(trace::report_violation);
}

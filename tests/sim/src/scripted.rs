//! Scripted regression tests for bugs that the simulator found. Unlike a seed, a script is stable across source
//! changes.

mod disconnect;
mod drills;
mod endurance;
mod new_member;
mod rise;
mod slow;
mod timing;
mod validity;

use std::rc::Rc;
use std::time::Duration;

use coracle_app::resources::session;
use coracle_app::stream::hold::{HoldOptions, HoldSession, HoldState, HoldStream, HoldTarget};
use coracle_app::{ApiError, App, Caller};
use coracle_raft::runtime::files::sim::{DataLoss, SimDisk};
use coracle_raft::{Node, Timing};
use coracle_store::command::OpenSession;
use coracle_store::{FeatureLevel, Millis, Principal, SessionId};
use tokio::time::{Instant, sleep, timeout};

use crate::cluster::{Cluster, Machine, until};
use crate::fault::directory::remembered;
use crate::fork::{self, Fork};
use crate::plan::{Plan, PlanOverrides};
use crate::verdict::{Verdict, ensure};
use crate::world::Impairment;

/// Runs a script on a new cluster once it is healthy.
pub fn script(member_count: usize, steps: impl AsyncFnOnce(Rc<Cluster>) -> Verdict + 'static) {
    let plan = Plan {
        initial_members: member_count,
        may_join: false,
        build: FeatureLevel::NEWEST,
        ..Plan::generate(0, &PlanOverrides::default())
    };
    let life = crate::run::run(&plan, true, async |cluster| {
        cluster.recovers().await?;
        let ended = timeout(Duration::from_mins(1), steps(cluster.clone())).await;
        ended.map_err(|_| cluster.stuck("C14", "the script did not finish"))?
    });
    assert!(life.violation().is_none(), "{}", life.trace(true));
}

/// Regression: a member on an outdated directory was admitted, and its vote caused acknowledged writes to be lost.
#[test]
fn peer_acknowledgements_survive_power_loss() {
    script(3, async |cluster| {
        let machine = cluster.machine_at(0);
        until(|| remembered(&machine, 2).is_some()).await;
        let before = remembered(&machine, 2);
        machine.loss.set(DataLoss::All);
        machine.hold_down();
        ensure!(remembered(&machine, 2) == before, "M1", "", "n1 has forgotten what n2 acknowledged");
        Ok(())
    });
}

/// Regression: in an idle cluster, the returning node followed the new leader and served its own state.
#[test]
fn forked_log_serves_no_reads() {
    // The new log ends before or after the old one.
    for (new_entries, has_election) in [(1, false), (60, false), (1, true), (60, true)] {
        script(3, async move |cluster| {
            // The node that is reverted must lose the election. A hand-over would be a second election, after which
            // a longer log with the same terms shows no fork.
            let leader = cluster.leader().unwrap();
            let reverted = cluster.machines().into_iter().find(|it| !Rc::ptr_eq(it, &leader)).unwrap();
            reverted.timing.set(Timing::from_millis(100, 1000));
            fork::run(&cluster, Fork { new_entries, has_election }).await
        });
    }
}

/// Regression: the node was rejected once. After a restart it did not wait to be contacted again, and bootstrapped a
/// second cluster.
#[test]
fn first_node_with_lost_disk_never_bootstraps_again() {
    script(1, async |cluster| {
        for _ in 0..2 {
            let host = cluster.host(FeatureLevel::NEWEST);
            cluster.switch_on(Machine::new(host.name.clone(), host, None));
            cluster.recovers().await?;
        }
        let first = cluster.machine_at(0);
        first.hold_down();
        first.host.disk.replace(SimDisk::new(0));
        sleep(Duration::from_secs(3)).await;
        first.allow_start();
        first.with_exit_allowed(sleep(Duration::from_secs(15))).await;
        ensure!(first.status().is_none(), "M1", "", "n1 bootstrapped a separate cluster");
        Ok(())
    });
}

/// Regression: the member waited for its own address change entry. Only its peers could confirm that entry, and they
/// could not reach it.
#[test]
fn moved_member_announces_address_after_leading_briefly() {
    script(3, async |cluster| {
        sleep(Duration::from_secs(3)).await;
        let [moved, voter, late] = [0, 1, 2].map(|turn| cluster.machine_at(turn));
        cluster.machines().iter().for_each(|machine| machine.hold_down());
        moved.host.address.set(cluster.address());
        moved.allow_start();
        voter.allow_start();
        while moved.status().is_none_or(|it| it.leader != Some(it.id)) {
            sleep(Duration::from_millis(1)).await;
        }
        for other in [&voter, &late] {
            let way = (moved.host.address.get(), other.host.address.get());
            cluster.world.network.impair(way, Impairment::Loss(1.0), Duration::from_secs(4));
        }
        late.allow_start();
        sleep(Duration::from_secs(4)).await;
        cluster.recovers().await
    });
}

/// Regression: after a restart, the member treated removed initial members as peers. It dialed them forever and waited
/// for them to notice its absence.
#[test]
fn last_member_forgets_removed_peers_and_can_move() {
    script(2, async |cluster| {
        let [last, gone] = [0, 1].map(|turn| cluster.machine_at(turn));
        let removed = last.operate(async |node: Node, app: App| node.remove(2, app.deadline()).await);
        gone.with_exit_allowed(async { assert_eq!(removed.await, Ok(Ok(()))) }).await;
        cluster.switch_off(&gone);
        cluster.recovers().await?;
        last.hold_down();
        last.host.address.set(cluster.address());
        last.allow_start();
        sleep(Duration::from_secs(2)).await;
        ensure!(
            last.inspect(|node| node.metrics().traffic.is_empty()) == Some(true),
            "M1",
            "",
            "n1 dials n2"
        );
        cluster.recovers().await
    });
}

/// Regression: a member that restarted before its log had its new address announced the old one, and its peers reverted
/// to it.
#[test]
fn restart_does_not_revert_address_change() {
    script(3, async |cluster| {
        sleep(Duration::from_secs(3)).await;
        let moved = cluster.machine_at(0);
        let is_known = || {
            cluster
                .world
                .ledger
                .borrow()
                .membership
                .get_node(&1)
                .is_some_and(|it| it.peer == moved.member().peer)
        };
        moved.hold_down();
        moved.host.address.set(cluster.address());
        sleep(Duration::from_secs(3)).await;
        moved.allow_start();
        sleep(Duration::from_secs(1)).await;
        moved.host.disk_stalls.set(Instant::now() + Duration::from_mins(1));
        until(is_known).await;
        moved.loss.set(DataLoss::All);
        moved.hold_down();
        moved.host.disk_stalls.set(Instant::now());
        moved.allow_start();
        let is_taken_back = timeout(Duration::from_secs(5), until(|| !is_known())).await.is_ok();
        ensure!(!is_taken_back, "M1", "", "n1's address reverted to its old one");
        cluster.recovers().await
    });
}

/// Regression: the URL from an earlier start permanently overrode the URL from a restart whose clock was behind.
#[test]
fn a_restart_corrects_the_client_url_of_an_earlier_run() {
    script(3, async |cluster| {
        sleep(Duration::from_secs(3)).await;
        let follower =
            cluster.machines().into_iter().find(|it| it.status().is_some_and(|it| it.leader != Some(it.id)));
        let follower = follower.expect("a three-node cluster has followers");
        let id = follower.status().expect("the follower is running").id;
        let is_at = |url: &str| {
            cluster.world.ledger.borrow().membership.get_node(&id).is_some_and(|it| it.client == url)
        };
        follower.host.disk_stalls.set(Instant::now() + Duration::from_mins(1));
        let _ = follower
            .operate(async |node: Node, _| node.set_addresses(None, Some("http://earlier:7070".into())))
            .await;
        until(|| is_at("http://earlier:7070")).await;
        follower.loss.set(DataLoss::All);
        follower.hold_down();
        follower.host.disk_stalls.set(Instant::now());
        follower.host.clock_ahead.set(-60_000);
        follower.allow_start();
        until(|| is_at(&follower.member().client)).await;
        Ok(())
    });
}

/// Regression: a stream's wait timed out only when the stream was idle.
#[test]
fn busy_stream_wait_times_out_on_time() {
    /// A claim that is never granted and always has a change to process.
    struct Busy;

    impl HoldTarget for Busy {
        type Update = ();

        async fn update(&mut self, _: &mut HoldState<()>) -> Result<(), ApiError> {
            sleep(Duration::from_millis(10)).await;
            Ok(())
        }

        async fn changed(&mut self) {}
    }

    script(1, async |cluster| {
        let waited = cluster.machine_at(0).run(async |app: App| {
            let caller = Caller::new(Principal("ann".into()), Instant::now(), app.deadline());
            let session = SessionId(1);
            let ttl = Duration::from_secs(30);
            session::open(&app, caller.clone(), OpenSession::new(session, Millis(30_000))).await?;
            let opened = HoldSession { session, replayed: false, wait: Some(Duration::from_secs(1).into()) };
            let hold = HoldOptions { ttl: ttl.into(), expire_at_once: false };
            let mut stream = HoldStream::open(&app, &caller, hold, opened, app.admit_stream()?, Busy).await?;
            while stream.next().await.is_some() {}
            Ok::<_, ApiError>(caller.received.elapsed())
        });
        let waited = waited.await.expect("the node runs").expect("a stream");
        ensure!(waited < Duration::from_secs(2), "A1", "", "a one-second wait took {waited:?}");
        Ok(())
    });
}

//! Scripted regression tests for bugs that the simulator found. Unlike a seed, a script is stable across source
//! changes.

mod gone;
mod slow;
mod timing;

use std::rc::Rc;
use std::time::Duration;

use coracle_app::hold::{Held, Hold, Holding, Opened, Stream};
use coracle_app::{App, Caller, Fault, session};
use coracle_raft::Node;
use coracle_raft::files::sim::{Loss, SimDisk};
use coracle_store::command::OpenSession;
use coracle_store::{Level, Millis, Principal, SessionId};
use tokio::time::{Instant, sleep, timeout};

use crate::cluster::{Cluster, Machine, until};
use crate::fault::directory::remembered;
use crate::plan::{Plan, Wishes};
use crate::verdict::{Verdict, ensure};
use crate::world::Harm;

/// Runs a script on a new cluster once it is healthy.
pub fn script(founders: usize, steps: impl AsyncFnOnce(Rc<Cluster>) -> Verdict + 'static) {
    let plan = Plan { founders, build: Level::NEWEST, ..Plan::draw(0, &Wishes::default()) };
    let life = crate::life::run(&plan, true, async |cluster| {
        cluster.recovers().await?;
        let ended = timeout(Duration::from_mins(1), steps(cluster.clone())).await;
        ended.map_err(|_| cluster.stuck("C14", "the script did not finish"))?
    });
    assert!(life.violation().is_none(), "{}", life.story(true));
}

/// Regression: a member on an outdated directory was admitted, and its vote caused acknowledged writes to be lost.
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

/// Regression: the node was rejected once. After a restart it did not wait to be contacted again, and bootstrapped a
/// second cluster.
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

/// Regression: the member waited for its own address change entry. Only its peers could confirm that entry, and they
/// could not reach it.
#[test]
fn a_member_that_moved_and_led_for_a_moment_says_where_it_is() {
    script(3, async |cluster| {
        sleep(Duration::from_secs(3)).await;
        let [moved, voter, late] = [0, 1, 2].map(|turn| cluster.door(turn));
        cluster.machines().iter().for_each(|machine| machine.hold_down());
        moved.host.address.set(cluster.address());
        moved.let_up();
        voter.let_up();
        while moved.status().is_none_or(|it| it.leader != Some(it.id)) {
            sleep(Duration::from_millis(1)).await;
        }
        for other in [&voter, &late] {
            let way = (moved.host.address.get(), other.host.address.get());
            cluster.world.network.harm(way, Harm::Loss(1.0), Duration::from_secs(4));
        }
        late.let_up();
        sleep(Duration::from_secs(4)).await;
        cluster.recovers().await
    });
}

/// Regression: after a restart, the member treated removed initial members as peers. It dialed them forever and waited
/// for them to notice its absence.
#[test]
fn the_last_member_forgets_the_others_and_can_move() {
    script(2, async |cluster| {
        let [last, gone] = [0, 1].map(|turn| cluster.door(turn));
        let removed = last.operate(async |node: Node, app: App| node.remove(2, app.deadline()).await);
        gone.excused(async { assert_eq!(removed.await, Ok(Ok(()))) }).await;
        cluster.switch_off(&gone);
        cluster.recovers().await?;
        last.hold_down();
        last.host.address.set(cluster.address());
        last.let_up();
        sleep(Duration::from_secs(2)).await;
        ensure!(last.look(|node| node.figures().traffic.is_empty()) == Some(true), "M1", "", "n1 dials n2");
        cluster.recovers().await
    });
}

/// Regression: a member that restarted before its log had its new address announced the old one, and its peers reverted
/// to it.
#[test]
fn a_restart_takes_no_move_back() {
    script(3, async |cluster| {
        sleep(Duration::from_secs(3)).await;
        let moved = cluster.door(0);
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
        moved.let_up();
        sleep(Duration::from_secs(1)).await;
        moved.host.disk_stalls.set(Instant::now() + Duration::from_mins(1));
        until(is_known).await;
        moved.loss.set(Loss::All);
        moved.hold_down();
        moved.host.disk_stalls.set(Instant::now());
        moved.let_up();
        let is_taken_back = timeout(Duration::from_secs(5), until(|| !is_known())).await.is_ok();
        ensure!(!is_taken_back, "M1", "", "n1 is known at its old address again");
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
        let follower = follower.expect("two of three follow");
        let id = follower.status().expect("it runs").id;
        let is_at = |url: &str| {
            cluster.world.ledger.borrow().membership.get_node(&id).is_some_and(|it| it.client == url)
        };
        follower.host.disk_stalls.set(Instant::now() + Duration::from_mins(1));
        let _ =
            follower.operate(async |node: Node, _| node.here(None, Some("http://earlier:7070".into()))).await;
        until(|| is_at("http://earlier:7070")).await;
        follower.loss.set(Loss::All);
        follower.hold_down();
        follower.host.disk_stalls.set(Instant::now());
        follower.host.clock_ahead.set(-60_000);
        follower.let_up();
        until(|| is_at(&follower.member().client)).await;
        Ok(())
    });
}

/// Regression: a stream's wait timed out only when the stream was idle.
#[test]
fn the_wait_of_a_busy_stream_ends_in_time() {
    /// A claim that is never granted and always has a change to process.
    struct Busy;

    impl Held for Busy {
        type News = ();

        async fn look(&mut self, _: &mut Holding<()>) -> Result<(), Fault> {
            sleep(Duration::from_millis(10)).await;
            Ok(())
        }

        async fn changed(&mut self) {}
    }

    script(1, async |cluster| {
        let waited = cluster.door(0).run(async |app: App| {
            let caller = Caller::new(Principal("ann".into()), Instant::now(), app.deadline());
            let (session, ttl) = (SessionId(1), Duration::from_secs(30));
            session::open(&app, caller.clone(), OpenSession::new(session, Millis(30_000))).await?;
            let opened = Opened { session, replayed: false, wait: Some(Duration::from_secs(1).into()) };
            let hold = Hold { ttl: ttl.into(), expire_at_once: false };
            let mut stream = Stream::open(&app, &caller, hold, opened, app.open_stream()?, Busy).await?;
            while stream.next().await.is_some() {}
            Ok::<_, Fault>(caller.received.elapsed())
        });
        let waited = waited.await.expect("the node runs").expect("a stream");
        ensure!(waited < Duration::from_secs(2), "A1", "", "a wait of a second takes {waited:?}");
        Ok(())
    });
}

//! Slow links and slow disks with the default timing. All durations are simulated time.

use std::rc::Rc;
use std::time::Duration;

use coracle_raft::transport::ConnectionClass;
use coracle_raft::{Node, Timing};
use coracle_store::{Action, Command, Principal};
use futures::future::{join, join_all};
use tokio::time::{Instant, sleep, timeout};

use super::timing::{deadline, open_session, ready, renew, run, serves};
use crate::cluster::{Cluster, Machine, until};
use crate::trace;
use crate::world::Impairment;

const LONG: Duration = Duration::from_mins(5);

fn followers(cluster: &Cluster, leader: &Rc<Machine>) -> Vec<Rc<Machine>> {
    cluster.machines().into_iter().filter(|machine| !Rc::ptr_eq(machine, leader)).collect()
}

/// Starts a write, which resolves to how long it took if it succeeded.
fn write(machine: &Machine) -> impl Future<Output = Option<Duration>> + use<> {
    let write = machine.operate(async |node: Node, _| {
        let began = Instant::now();
        let principal = Principal("writer".into());
        let command = Command { principal, idempotency: None, guards: Vec::new(), action: Action::Noop };
        node.propose(&command, began + LONG).await.ok().map(|_| began.elapsed())
    });
    async { write.await.ok().flatten() }
}

/// For `seconds`, writes 20 times a second and requires prompt reads and renewals on every machine, all in one term.
/// Returns how long each write took.
async fn load(cluster: &Cluster, leader: &Machine, seconds: u64) -> Vec<Duration> {
    let term = leader.status().unwrap().term;
    let end = Instant::now() + Duration::from_secs(seconds);
    let writer = async {
        let mut pending = Vec::new();
        while Instant::now() < end {
            pending.push(write(leader));
            sleep(Duration::from_millis(50)).await;
        }
        join_all(pending).await
    };
    let reader = async |machine: Rc<Machine>| {
        while Instant::now() < end {
            let read =
                async |node: Node, _| node.read_barrier(Instant::now() + Duration::from_millis(500)).await;
            assert_eq!(machine.operate(read).await, Ok(Ok(())));
            assert!(matches!(timeout(Duration::from_millis(500), renew(&machine)).await, Ok(Ok(_))));
            sleep(Duration::from_millis(200)).await;
        }
    };
    let (durations, _) = join(writer, join_all(cluster.machines().into_iter().map(reader))).await;
    assert!(cluster.machines().iter().all(|machine| machine.status().unwrap().term == term));
    durations.into_iter().map(|took| took.expect("every write succeeds")).collect()
}

#[test]
fn slow_fsyncs_on_all_followers_delay_only_writes() {
    for (fsync, seconds) in [(Duration::from_millis(1200), 10), (Duration::from_secs(8), 30)] {
        run([Timing::DEFAULT; 3], Duration::ZERO, async move |cluster| {
            let leader = ready(&cluster).await;
            open_session(&leader).await;
            for follower in followers(&cluster, &leader) {
                follower.host.slow_down_disk(fsync, LONG);
            }
            for took in load(&cluster, &leader, seconds).await {
                assert!((fsync..5 * fsync).contains(&took), "a write took {took:?} with fsyncs of {fsync:?}");
            }
        });
    }
}

#[test]
fn a_follower_with_slow_fsyncs_serves_current_reads() {
    run([Timing::DEFAULT; 3], Duration::ZERO, async |cluster| {
        let leader = ready(&cluster).await;
        open_session(&leader).await;
        followers(&cluster, &leader)[0].host.slow_down_disk(Duration::from_secs(3), LONG);
        let slowest = load(&cluster, &leader, 10).await.into_iter().max();
        assert!(slowest < Some(Duration::from_millis(100)), "{slowest:?}");
    });
}

/// The leader reaches two of four followers, and the disk of one of them hangs. The other three can form a majority.
#[test]
fn a_leader_that_depends_on_a_hung_disk_resigns() {
    run([Timing::DEFAULT; 5], Duration::ZERO, async |cluster| {
        let leader = ready(&cluster).await;
        let followers = followers(&cluster, &leader);
        followers[0].host.stall_disk(LONG);
        for follower in &followers[2..] {
            let one = leader.host.address.get();
            let other = follower.host.address.get();
            cluster.world.network.impair((one, other), Impairment::Loss(1.0), LONG);
            cluster.world.network.impair((other, one), Impairment::Loss(1.0), LONG);
        }
        let is_replaced = || cluster.leader().is_some_and(|it| !Rc::ptr_eq(&it, &leader));
        drop(write(&leader));
        timeout(Duration::from_secs(3), until(is_replaced)).await.expect("another leader is elected");
        assert!(serves(&followers[2]).await);
    });
}

#[test]
fn round_trips_are_measured_on_an_idle_cluster() {
    run([Timing::DEFAULT; 3], Duration::ZERO, async |cluster| {
        ready(&cluster).await;
        for millis in [70, 20] {
            let real = Duration::from_millis(millis);
            cluster.world.network.set_round_trip(real);
            sleep(Duration::from_secs(4)).await;
            for machine in cluster.machines() {
                let mut links = machine.inspect(|node| node.metrics().traffic).unwrap();
                links.retain(|(_, class, _)| *class != ConnectionClass::Snapshot);
                assert_eq!(links.len(), 6);
                for (peer, class, traffic) in links {
                    let measured = traffic.round_trip;
                    let is_right = (real..real + Duration::from_millis(10)).contains(&measured);
                    assert!(is_right, "{measured:?} instead of {real:?} to {peer} for {class:?}");
                }
            }
        }
    });
}

/// The first change is in the log and cannot commit. The second is retried by a client for over a minute, and is rejected
/// at once from the time that the leader cannot commit.
#[test]
fn a_membership_change_that_cannot_commit_does_not_flood_the_log() {
    for are_followers_down in [false, true] {
        run([Timing::DEFAULT; 3], Duration::ZERO, async move |cluster| {
            let leader = ready(&cluster).await;
            sleep(Duration::from_secs(3)).await;
            let followers = followers(&cluster, &leader);
            for follower in &followers {
                follower.host.stall_disk(LONG);
            }
            let moved = "http://moved:7070";
            let _ = leader.operate(async |node: Node, _| node.set_addresses(None, Some(moved.into()))).await;
            until(|| leader.inspect(Node::members).unwrap().iter().any(|it| it.member.client == moved)).await;
            if are_followers_down {
                for follower in &followers {
                    follower.hold_down();
                }
            }
            let id = leader.status().unwrap().id % 3 + 1;
            let end = Instant::now() + Duration::from_secs(110);
            while Instant::now() < end {
                let remove = async move |node: Node, _| node.remove(id, deadline()).await;
                assert!(leader.operate(remove).await.unwrap().is_err());
                sleep(Duration::from_millis(100)).await;
            }
            assert!(leader.status().unwrap().cannot_commit);
            assert_eq!(trace::lines_with("step error"), [""; 0], "openraft logs no rejection");
            let warnings = trace::lines_with("a membership change cannot be committed");
            // Each of the two reasons is limited separately.
            assert!((1..=2).contains(&warnings.len()), "{warnings:#?}");
        });
    }
}

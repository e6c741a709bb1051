//! Clusters with non-default heartbeat intervals and election timeouts. All durations are simulated time.

use std::rc::Rc;
use std::time::Duration;

use coracle_app::resources::session;
use coracle_app::{App, Caller};
use coracle_raft::{Node, RenewError, Timing, Unavailable};
use coracle_store::command::{IdempotencyKey, OpenSession};
use coracle_store::{Action, Command, FeatureLevel, Millis, Principal, SessionId};
use futures::future::join_all;
use tokio::time::{Instant, sleep, timeout};

use crate::cluster::{Cluster, Machine, until};
use crate::plan::{Plan, PlanOverrides};
use crate::trace;
use crate::world::Impairment;

const SESSION: SessionId = SessionId(1);

/// Runs `steps` on a new cluster with one node for each timing, without waiting for a leader first.
pub(super) fn run<const NODES: usize>(
    timings: [Timing; NODES],
    round_trip: Duration,
    steps: impl AsyncFnOnce(Rc<Cluster>) + 'static,
) {
    let mut plan = Plan {
        may_join: false,
        initial_members: NODES,
        build: FeatureLevel::NEWEST,
        ..Plan::generate(0, &PlanOverrides::default())
    };
    plan.setup.network_millis = 3;
    plan.setup.disk_millis = 1;
    // Each new segment takes further fsyncs, which add up on a slow disk.
    plan.setup.segment_bytes = 256 << 10;
    let life = crate::run::run(&plan, true, |cluster| {
        cluster.world.network.set_round_trip(round_trip);
        for (machine, timing) in cluster.machines().iter().zip(timings) {
            machine.timing.set(timing);
        }
        async move {
            let ended = timeout(Duration::from_mins(5), steps(cluster.clone())).await;
            ended.map_err(|_| cluster.stuck("C14", "the script did not finish"))
        }
    });
    assert!(life.violation().is_none(), "{}", life.trace(true));
}

pub(super) fn deadline() -> Instant {
    Instant::now() + Duration::from_secs(10)
}

fn noop() -> Command {
    Command {
        principal: Principal("probe".into()),
        idempotency: None,
        guards: Vec::new(),
        action: Action::Noop,
    }
}

/// Whether a write and a linearizable read through this machine succeed.
pub(super) async fn serves(machine: &Machine) -> bool {
    let probe = async |node: Node, _| {
        node.propose(&noop(), deadline()).await.is_ok() && node.read_barrier(deadline()).await.is_ok()
    };
    machine.operate(probe).await == Ok(true)
}

/// Waits until every machine serves, and returns the leader.
pub(super) async fn ready(cluster: &Cluster) -> Rc<Machine> {
    for machine in cluster.machines() {
        while !serves(&machine).await {
            sleep(Duration::from_millis(100)).await;
        }
    }
    cluster.leader().expect("a cluster that serves has a leader")
}

pub(super) async fn open_session(machine: &Machine) {
    let open = machine.run(async |app: App| {
        let caller = Caller::new(Principal("ann".into()), Instant::now(), deadline());
        session::open(&app, caller, OpenSession::new(SESSION, Millis(60_000))).await.is_ok()
    });
    assert_eq!(open.await, Ok(true));
}

pub(super) async fn renew(machine: &Machine) -> Result<Duration, RenewError> {
    machine.operate(async |node: Node, _| node.renew(SESSION, deadline()).await).await.expect("the node runs")
}

/// Cuts the power of the leader and returns how long the cluster takes to elect another one.
pub(super) async fn fail_over(cluster: &Cluster, leader: &Rc<Machine>) -> Duration {
    let killed = Instant::now();
    for other in cluster.machines() {
        let way = (leader.host.address.get(), other.host.address.get());
        cluster.world.network.impair(way, Impairment::Loss(1.0), Duration::from_mins(5));
    }
    cluster.switch_off(leader);
    until(|| cluster.leader().is_some()).await;
    killed.elapsed()
}

#[test]
fn failover_time_follows_the_election_timeout() {
    for timing in [Timing::from_millis(30, 150), Timing::DEFAULT, Timing::from_millis(400, 4000)] {
        run([timing; 3], Duration::ZERO, async move |cluster| {
            let leader = ready(&cluster).await;
            let took = fail_over(&cluster, &leader).await;
            let expected = timing.election_timeout * 2..timing.election_timeout * 5;
            assert!(expected.contains(&took), "{took:?} with {timing:?}");
        });
    }
}

#[test]
fn killed_leader_is_replaced_in_one_election_without_a_timeout() {
    let steps = async |cluster: Rc<Cluster>| {
        for _ in 0..4 {
            let leader = ready(&cluster).await;
            sleep(Duration::from_secs(2)).await;
            let term = leader.status().unwrap().term;
            let killed = Instant::now();
            leader.hold_down();
            until(|| cluster.leader().is_some()).await;
            let next = cluster.leader().unwrap();
            assert!(serves(&next).await, "{:?}", killed.elapsed());
            assert!(killed.elapsed() < Duration::from_millis(150), "{:?}", killed.elapsed());
            assert_eq!(next.status().unwrap().term, term + 1);
            leader.allow_start();
        }
    };
    run([Timing::DEFAULT; 3], Duration::ZERO, steps);
    run([Timing::DEFAULT; 5], Duration::ZERO, steps);
}

#[test]
fn concurrent_reads_renewals_and_writes_take_one_round_trip() {
    const ROUND_TRIP: Duration = Duration::from_millis(100);
    async fn check(what: &str, request: impl AsyncFn() -> bool) {
        let timed = async |client: u32| {
            sleep(ROUND_TRIP / 12 * client).await;
            let began = Instant::now();
            assert!(request().await, "{what}: {:?}", began.elapsed());
            assert!(began.elapsed() < ROUND_TRIP * 13 / 10, "{what}: {:?}", began.elapsed());
        };
        futures::future::join_all((0..12).map(timed)).await;
    }
    run([Timing::DEFAULT; 3], ROUND_TRIP, async |cluster| {
        let leader = ready(&cluster).await;
        open_session(&leader).await;
        sleep(Duration::from_secs(5)).await;
        for machine in cluster.machines() {
            let read = async |node: Node, _| node.read_barrier(deadline()).await.is_ok();
            check("read", async || machine.operate(read).await == Ok(true)).await;
        }
        check("renewal", async || renew(&leader).await.is_ok()).await;
        let write = async |node: Node, _| node.propose(&noop(), deadline()).await.is_ok();
        check("write", async || leader.operate(write).await == Ok(true)).await;
    });
}

/// The timings are those that the operations guide recommends: one round trip, and five heartbeat intervals.
/// The defaults are documented for up to 150 ms.
#[test]
fn distant_nodes_work_with_the_documented_timing() {
    for (round_trip, heartbeat) in [(80, 100), (150, 100), (300, 300), (1500, 1500)] {
        let timing = Timing::from_millis(heartbeat, 5 * heartbeat);
        run([timing; 3], Duration::from_millis(round_trip), async |cluster| {
            let leader = ready(&cluster).await;
            let term = leader.status().unwrap().term;
            // Without writes, only heartbeats keep the leader in place.
            for _ in 0..300 {
                sleep(Duration::from_millis(100)).await;
                for machine in cluster.machines() {
                    assert_eq!(
                        machine.inspect(|node| node.leader().is_some() && node.outage().is_none()),
                        Some(true)
                    );
                }
                let members = leader.inspect(Node::members).unwrap();
                assert!(members.iter().all(|member| member.reachable != Some(false)), "{members:?}");
            }
            assert_eq!(leader.status().unwrap().term, term);
            assert_eq!(trace::lines_with("round trip"), [""; 0]);

            let handover = async |node: Node, _| {
                node.hand_over_leadership(Instant::now() + node.timing().handover_timeout()).await
            };
            assert_eq!(leader.operate(handover).await, Ok(Ok(true)));
            let leader = ready(&cluster).await;

            open_session(&leader).await;
            fail_over(&cluster, &leader).await;
            ready(&cluster).await;
            for machine in cluster.machines() {
                assert_eq!(renew(&machine).await, Ok(Duration::from_mins(1)));
            }
        });
    }
}

#[test]
fn nodes_that_are_too_distant_for_their_timing_log_the_round_trip() {
    run([Timing::DEFAULT; 3], Duration::from_millis(600), async |cluster| {
        assert!(timeout(Duration::from_secs(30), ready(&cluster)).await.is_err());
        let warnings = trace::lines_with("the round trip to a member is too long");
        assert_eq!(warnings.len(), 6, "one for each node and peer: {warnings:#?}");
        assert!(warnings.iter().all(|line| line.contains("round_trip=60")), "{warnings:#?}");
        let why = cluster.machine_at(0).inspect(Node::why_no_leader).flatten().unwrap();
        assert!(why.contains("takes 60"), "{why}");
        assert!(why.contains("--election-timeout"), "{why}");
    });
}

/// The old leader's lease is still valid long after the other nodes have replaced it. A renewal that it acknowledged then
/// would let a client keep a lock that the new leader gives to another client.
#[test]
fn a_replaced_leader_with_a_longer_timeout_acknowledges_nothing() {
    let timings = [Timing::from_millis(100, 30_000), Timing::DEFAULT, Timing::DEFAULT];
    run(timings, Duration::ZERO, async |cluster| {
        ready(&cluster).await;
        let old = cluster.machine_at(0);
        let transfer = async |node: Node, _| node.transfer_leadership(node.id(), deadline()).await;
        assert_eq!(old.operate(transfer).await, Ok(Ok(())));
        open_session(&old).await;
        assert!(renew(&old).await.is_ok());

        for other in [1, 2] {
            let here = old.host.address.get();
            let there = cluster.machine_at(other).host.address.get();
            for way in [(here, there), (there, here)] {
                cluster.world.network.impair(way, Impairment::Loss(1.0), Duration::from_mins(5));
            }
        }
        until(|| cluster.leader().is_some_and(|leader| !Rc::ptr_eq(&leader, &old))).await;
        assert!(serves(&cluster.leader().unwrap()).await);

        assert_eq!(renew(&old).await, Err(RenewError::Unavailable(Unavailable::NoLeader)));
        let read = old.operate(async |node: Node, _| node.read_barrier(deadline()).await);
        assert_eq!(read.await, Ok(Err(Unavailable::NoLeader)));
        assert_eq!(
            old.inspect(|node| node.leader() == Some(node.id())),
            Some(true),
            "the node still reports itself as leader"
        );
    });
}

#[test]
fn a_retry_opens_a_new_session_whenever_the_first_one_expires() {
    run([Timing::DEFAULT; 3], Duration::from_millis(40), async |cluster| {
        let leader = ready(&cluster).await;
        let attempt = async |key: u64, id: SessionId| {
            let open = leader.run(async move |app: App| {
                let mut caller = Caller::new(Principal("ann".into()), Instant::now(), deadline());
                caller.idempotency = Some(IdempotencyKey { key: key.to_string().into(), fingerprint: 1 });
                session::open(&app, caller, OpenSession::new(id, Millis(1000))).await.unwrap().outcome.0
            });
            open.await.unwrap()
        };

        // A retry renews the session that it finds, so each delay needs a session of its own.
        let finds_first_session = async |key: u64| {
            let first = attempt(key, SessionId(key)).await;
            sleep(Duration::from_millis(10 * key)).await;
            attempt(key, SessionId(1000 + key)).await == first
        };

        let found = join_all((1..200).map(finds_first_session)).await;
        assert_eq!(found.first(), Some(&true));
        assert_eq!(found.last(), Some(&false));
    });
}

//! Sequences of faults after which a reported validity could be too long. Random runs rarely produce them.
//!
//! Each script records what its requests report and then lets the session expire, so [`validity`] gives the verdict.

use std::rc::Rc;
use std::time::Duration;

use coracle_api::Span;
use coracle_app::auth::AuthContext;
use coracle_app::claim::{ClaimResult, WaitOptions};
use coracle_app::etcd::lease;
use coracle_app::resources::{lock, session};
use coracle_app::{ApiError, App, Caller};
use coracle_raft::{Node, Timing};
use coracle_recipes::lock::{Acquire, Mode};
use coracle_store::command::{OpenSession, UpdateSession};
use coracle_store::{Action, Attach, Command, Millis, Principal, SessionId};
use futures::future::{join, join_all};
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::timing::{ready, run};
use crate::client::awaited;
use crate::cluster::{Cluster, Machine, until};
use crate::validity;
use crate::world::Impairment;

const SESSION: SessionId = SessionId(7);
const RIVAL: SessionId = SessionId(8);
/// A TTL that each leader restarts, and one that the log counts down.
const TTLS: [Duration; 2] = [Duration::from_secs(24), Duration::from_secs(72)];

fn on_three_nodes(steps: impl AsyncFnOnce(Rc<Cluster>) + 'static) {
    run([Timing::DEFAULT; 3], Duration::ZERO, steps);
}

fn ann(app: &App) -> Caller {
    Caller::new(Principal("ann".into()), Instant::now(), app.deadline())
}

fn millis(duration: Duration) -> Millis {
    Millis(Span::from(duration).as_millis())
}

fn followers(cluster: &Cluster, leader: &Rc<Machine>) -> Vec<Rc<Machine>> {
    cluster.machines().into_iter().filter(|machine| !Rc::ptr_eq(machine, leader)).collect()
}

async fn open(machine: &Machine, id: SessionId, ttl: Duration) {
    let open = async move |app: App| session::open(&app, ann(&app), OpenSession::new(id, millis(ttl))).await;
    machine.run(open).await.unwrap().unwrap();
}

async fn grant_lease(machine: &Machine, ttl: Duration) {
    let grant = async move |app: App| lease::grant(&app, ann(&app), Some(SESSION), millis(ttl)).await;
    machine.run(grant).await.unwrap().unwrap();
}

/// Returns the validity, if the renewal is acknowledged.
async fn renew(app: App) -> Option<Duration> {
    let sent = Instant::now();
    let update = UpdateSession { id: SESSION, progress: None, note: None, meta: None };
    let valid_for = session::renew(&app, ann(&app), update, app.revision()).await.ok()?.valid_for;
    validity::record("a renewal", SESSION, sent, valid_for);
    Some(valid_for)
}

/// Acquires a lock with an existing session, and returns the validity of the grant.
async fn acquire(app: App, session: SessionId, wait: Duration) -> Result<Duration, ApiError> {
    let sent = Instant::now();
    let attach = Attach::Session(session);
    let claim = lock::LockClaim(Acquire {
        lock: "deploy".into(),
        mode: Mode::Exclusive,
        attach: attach.clone(),
        owner: "".into(),
        meta: "".into(),
        wait: !wait.is_zero(),
        reentrant: false,
        convert: false,
        within: None,
    });
    let options = WaitOptions { attach, private: None, wait: Some(wait.into()), keep: false };
    let caller = ann(&app).with_deadline(sent + Duration::from_secs(20));

    let ClaimResult::Granted(_, valid) = awaited(app.claim(caller, options, claim).await?).await?.outcome
    else {
        panic!("a claim without `keep` is granted or fails")
    };
    validity::record("a grant", session, sent + valid.waited, valid.valid_for.as_duration());
    Ok(valid.valid_for.as_duration())
}

async fn try_acquire(app: App) -> Result<Duration, ApiError> {
    acquire(app, SESSION, Duration::ZERO).await
}

/// Replaces the leader, so that its successor counts long TTLs down, and lets a third of `ttl` pass.
async fn begin_countdown(cluster: &Cluster, ttl: Duration) -> Rc<Machine> {
    let first = ready(cluster).await;
    first.hold_down();
    until(|| cluster.leader().is_some()).await;
    first.allow_start();
    sleep(ttl / 3).await;
    ready(cluster).await
}

fn stall_disks(cluster: &Cluster, lasts: Duration) {
    cluster.machines().iter().for_each(|machine| machine.host.stall_disk(lasts));
}

fn slow_down_disks(cluster: &Cluster, each: Duration, lasts: Duration) {
    cluster.machines().iter().for_each(|machine| machine.host.slow_down_disk(each, lasts));
}

/// Drops the packets that a machine sends.
fn mute(cluster: &Cluster, machine: &Rc<Machine>) {
    for other in followers(cluster, machine) {
        let way = (machine.host.address.get(), other.host.address.get());
        cluster.world.network.impair(way, Impairment::Loss(1.0), Duration::from_mins(5));
    }
}

/// Occupies the leader's disk, so that the entries behind this one are sent only after its sync.
fn write(leader: &Machine, action: Action) {
    let command =
        Command { principal: Principal("ann".into()), idempotency: None, guards: Vec::new(), action };
    drop(leader.operate(async move |node: Node, app: App| node.propose(&command, app.deadline()).await));
}

async fn expiry(cluster: &Cluster) {
    let has_ended = |node: &Node| node.read(|store| store.session(SESSION).is_none());
    until(|| cluster.leader().and_then(|leader| leader.inspect(has_ended)) == Some(true)).await;
}

#[test]
fn a_keep_alive_on_stalled_disks_is_good_for_the_whole_ttl_or_is_not_acknowledged() {
    for (ttl, is_acknowledged) in TTLS.into_iter().zip([true, false]) {
        on_three_nodes(async move |cluster| {
            grant_lease(&*ready(&cluster).await, ttl).await;
            let leader = begin_countdown(&cluster, ttl).await;
            stall_disks(&cluster, Duration::from_secs(8));
            sleep(Duration::from_millis(2500)).await;

            // etcd's clients may rely on the granted TTL, whatever the response says.
            let keep_alive = leader.run(async move |app: App| {
                let caller = ann(&app);
                let reported = lease::renew(&app, &caller, SESSION).await.ok()??;
                validity::record("LeaseKeepAlive", SESSION, caller.received, ttl);
                Some(reported)
            });
            let reported = keep_alive.await.unwrap();
            leader.hold_down();
            expiry(&cluster).await;
            assert_eq!(reported, is_acknowledged.then_some(ttl));
        });
    }
}

#[test]
fn a_grant_does_not_count_a_renewal_that_is_not_logged() {
    for ttl in TTLS {
        on_three_nodes(async move |cluster| {
            open(&*ready(&cluster).await, SESSION, ttl).await;
            let leader = begin_countdown(&cluster, ttl * 2).await;
            slow_down_disks(&cluster, Duration::from_secs(3), Duration::from_secs(10));

            let renewal = async {
                sleep(Duration::from_millis(2500)).await;
                drop(leader.run(renew));
            };
            let grant = async {
                let valid_for = leader.run(try_acquire).await.unwrap().unwrap();
                assert!(valid_for > ttl / 4, "{valid_for:?}");
                leader.hold_down();
            };
            join(grant, renewal).await;
            expiry(&cluster).await;
        });
    }
}

#[test]
fn time_to_live_does_not_count_a_keep_alive_that_is_not_logged() {
    for ttl in TTLS {
        on_three_nodes(async move |cluster| {
            grant_lease(&*ready(&cluster).await, ttl).await;
            let leader = begin_countdown(&cluster, ttl * 2).await;
            stall_disks(&cluster, Duration::from_secs(6));
            write(&leader, Action::Noop);
            sleep(Duration::from_secs(1)).await;
            drop(leader.run(renew));
            sleep(Duration::from_millis(100)).await;

            let read = leader.run(async |app: App| {
                let caller = ann(&app);
                let live = lease::read(
                    &app,
                    &caller,
                    &AuthContext::anonymous(caller.principal.clone()),
                    SESSION,
                    false,
                )
                .await;
                validity::record("LeaseTimeToLive", SESSION, caller.received, live.unwrap().unwrap().left);
            });
            read.await.unwrap();
            leader.hold_down();
            expiry(&cluster).await;
        });
    }
}

#[test]
fn a_grant_promises_nothing_once_the_expiry_is_in_the_log() {
    on_three_nodes(async |cluster| {
        let ttl = Duration::from_secs(10);
        let leader = ready(&cluster).await;
        let opened = Instant::now();
        open(&followers(&cluster, &leader)[0], SESSION, ttl).await;
        sleep_until(opened + ttl - Duration::from_millis(500)).await;
        stall_disks(&cluster, Duration::from_secs(4));
        slow_down_disks(&cluster, Duration::from_millis(400), Duration::from_secs(10));
        let grant = leader.run(try_acquire);

        // An outage restarts the TTLs of the other sessions.
        sleep(Duration::from_secs(1)).await;
        let pause =
            async |machine: Rc<Machine>| machine.process().unwrap().pause(Duration::from_millis(2200)).await;
        join_all(followers(&cluster, &leader).into_iter().map(pause)).await;

        let valid_for = grant.await.unwrap().unwrap();
        expiry(&cluster).await;
        assert_eq!(valid_for, Duration::ZERO);
    });
}

#[test]
fn a_hold_stream_on_stalled_disks_reports_no_more_than_a_successor_grants() {
    for ttl in TTLS {
        on_three_nodes(async move |cluster| {
            open(&*ready(&cluster).await, SESSION, ttl).await;
            let leader = begin_countdown(&cluster, ttl).await;
            stall_disks(&cluster, Duration::from_secs(4));
            write(&leader, Action::Noop);
            sleep(Duration::from_millis(2500)).await;

            drop(leader.run(async |app: App| {
                let hold = session::hold(&app, ann(&app), SESSION, None, false, app.admit_stream().ok()?);
                let mut stream = hold.await.ok()?.outcome;
                while let Some(frames) = stream.next().await {
                    for frame in &frames {
                        validity::record_frame(SESSION, frame);
                    }
                }
                Some(())
            }));
            sleep(Duration::from_millis(800)).await;
            mute(&cluster, &leader);
            sleep(Duration::from_secs(1)).await;
            leader.hold_down();
            expiry(&cluster).await;
        });
    }
}

#[test]
fn a_grant_does_not_report_the_ttl_of_an_earlier_lease_with_the_same_id() {
    on_three_nodes(async |cluster| {
        let leader = ready(&cluster).await;
        let follower = followers(&cluster, &leader).remove(0);
        grant_lease(&leader, Duration::from_secs(20)).await;
        follower.run(renew).await.unwrap().unwrap();
        leader.run(async |app: App| lease::revoke(&app, ann(&app), SESSION).await).await.unwrap().unwrap();
        grant_lease(&leader, Duration::from_secs(3)).await;

        let valid_for = follower.run(try_acquire).await.unwrap().unwrap();
        expiry(&cluster).await;
        assert!(valid_for > Duration::from_secs(2), "{valid_for:?}");
    });
}

#[test]
fn a_grant_renews_its_session_without_a_further_round_trip() {
    const ROUND_TRIP: Duration = Duration::from_millis(100);
    run([Timing::DEFAULT; 3], ROUND_TRIP, async |cluster| {
        let ttl = Duration::from_secs(10);
        let leader = ready(&cluster).await;
        open(&leader, SESSION, ttl).await;

        let follower = followers(&cluster, &leader).remove(0);
        for (machine, round_trips) in [(leader, 1), (follower, 2)] {
            sleep(ttl * 2 / 3).await;
            let grant = timeout(ROUND_TRIP * round_trips + ROUND_TRIP / 2, machine.run(try_acquire));
            let valid_for = grant.await.expect("the renewal travels with the write").unwrap().unwrap();
            assert!(valid_for > ttl * 9 / 10, "{valid_for:?}");
        }
        expiry(&cluster).await;
    });
}

#[test]
fn a_grant_after_a_wait_does_not_renew_the_session() {
    for is_there in [true, false] {
        on_three_nodes(async move |cluster| {
            let ttl = Duration::from_secs(10);
            let leader = ready(&cluster).await;
            open(&leader, RIVAL, ttl / 2).await;
            leader.run(async |app| acquire(app, RIVAL, Duration::ZERO).await).await.unwrap().unwrap();

            let began = Instant::now();
            open(&leader, SESSION, ttl).await;
            let follower = followers(&cluster, &leader).remove(0);
            let grant = follower.run(async move |app| acquire(app, SESSION, ttl).await);
            sleep(Duration::from_secs(1)).await;
            if is_there {
                let valid_for = grant.await.unwrap().unwrap();
                assert!(valid_for > ttl / 4, "{valid_for:?}");
            } else {
                follower.hold_down();
            }

            expiry(&cluster).await;
            assert!(began.elapsed() < ttl * 5 / 4, "{:?}", began.elapsed());
        });
    }
}

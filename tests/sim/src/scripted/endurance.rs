//! Large or lasting work on slow disks, which must cost neither a lock nor unbounded memory. All durations are simulated.

use std::rc::Rc;
use std::time::Duration;

use coracle_app::resources::session;
use coracle_app::{App, Caller, without_waiting};
use coracle_raft::transport::ConnectionClass;
use coracle_raft::{Node, RenewError, Timing, Unavailable};
use coracle_store::command::{DeleteRange, OpenSession, UpdateSession};
use coracle_store::etcd::{EtcdCommand, EtcdOp, EtcdPut, EtcdTxn};
use coracle_store::{Action, Command, Key, Millis, Operation, Principal, ResourceType, SessionId};
use futures::future::{join, join_all};
use tokio::time::{Instant, sleep, timeout};

use super::timing::{open_session, ready, renew, run};
use crate::cluster::{Cluster, Machine, until};
use crate::drill::half_failure::{Direction, HalfFailure, Traffic};
use crate::plan::Plan;

const LONG: Duration = Duration::from_mins(5);
const MIB: usize = 1 << 20;
/// Less than any wait for a slow disk.
const PROMPT: Duration = Duration::from_millis(100);

async fn propose(machine: &Machine, action: Action) -> Result<(), Unavailable> {
    let command =
        Command { principal: Principal("ann".into()), idempotency: None, guards: Vec::new(), action };
    let reply =
        machine.operate(async move |node: Node, app: App| node.propose(&command, app.deadline()).await);
    reply.await.expect("the node runs")?.result.expect("the state machine accepts the command");
    Ok(())
}

fn key(number: u8) -> Key {
    Key::new(ResourceType::KV, format!("key-{number:03}").as_bytes())
}

fn put(number: u8, bytes: usize) -> Action {
    let value = Some(vec![number; bytes].into());
    let put = EtcdPut { key: key(number), value, lease: None, keeps_lease: false, return_previous: false };
    Action::Etcd(EtcdCommand::Transact(EtcdTxn::single(EtcdOp::Put(put))))
}

fn open(id: SessionId, ttl: Millis) -> Action {
    Action::One(Operation::OpenSession(OpenSession::new(id, ttl)))
}

fn slow_down_disks(cluster: &Cluster, each: Duration) {
    for machine in cluster.machines() {
        machine.host.slow_down_disk(each, LONG);
    }
}

fn stall_disks(cluster: &Cluster, lasts: Duration) {
    for machine in cluster.machines() {
        machine.host.stall_disk(lasts);
    }
}

/// Requires prompt renewals and reads at every node for this long.
async fn serves_promptly(cluster: &Cluster, lasts: Duration) {
    let end = Instant::now() + lasts;
    while Instant::now() < end {
        for machine in cluster.machines() {
            timeout(PROMPT, renew(&machine)).await.expect("a renewal does not wait").unwrap();
            let read = async |node: Node, _| node.read_barrier(Instant::now() + PROMPT).await;
            assert_eq!(machine.operate(read).await, Ok(Ok(())));
        }
        sleep(PROMPT).await;
    }
}

fn on_one_and_three_nodes(steps: impl AsyncFnOnce(Rc<Cluster>) + Copy + 'static) {
    run([Timing::DEFAULT; 1], Duration::ZERO, steps);
    run([Timing::DEFAULT; 3], Duration::ZERO, steps);
}

#[test]
fn a_large_delete_on_slow_disks_holds_up_no_renewal_and_no_write() {
    on_one_and_three_nodes(async |cluster| {
        let leader = ready(&cluster).await;
        open_session(&leader).await;
        for number in 0..40 {
            propose(&leader, put(number, MIB)).await.unwrap();
        }

        slow_down_disks(&cluster, Duration::from_millis(500));
        let delete = |first: u8| {
            let range = DeleteRange { start: key(first), end: Some(key(first + 2)) };
            propose(&leader, Action::One(Operation::DeleteRange(range)))
        };
        let writes = async {
            assert_eq!(join_all((0..40).step_by(2).map(delete)).await, vec![Ok(()); 20]);
            let queued = leader.inspect(|node| node.archive().stats().queued_bytes).unwrap();
            assert!(queued > 24 << 20, "the archive has only {queued} bytes to write");
            propose(&leader, put(0, 8 << 10)).await.unwrap();
        };
        join(writes, serves_promptly(&cluster, Duration::from_secs(10))).await;
    });
}

#[test]
fn writes_that_have_timed_out_still_count_and_leave_room_for_sessions() {
    on_one_and_three_nodes(async |cluster| {
        let leader = ready(&cluster).await;
        stall_disks(&cluster, Duration::from_secs(11));

        let mut results = Vec::new();
        for _ in 0..2 {
            results = join_all((0..20).map(|number| propose(&leader, put(number, MIB)))).await;
        }
        assert_eq!(results, vec![Err(Unavailable::Overloaded); 20]);

        propose(&leader, open(SessionId(2), Millis(60_000)))
            .await
            .expect("it is committed when the stall ends");
        let results = join_all((0..20).map(|number| propose(&leader, put(number, MIB)))).await;
        assert_eq!(results, vec![Ok(()); 20], "a burst only waits on fast disks");
    });
}

#[test]
fn a_leader_that_cannot_commit_rejects_only_writes() {
    on_one_and_three_nodes(async |cluster| {
        let leader = ready(&cluster).await;
        open_session(&leader).await;
        stall_disks(&cluster, Duration::from_secs(50));
        assert_eq!(propose(&leader, put(0, 1)).await, Err(Unavailable::CommitTimeout));

        serves_promptly(&cluster, Duration::from_secs(40)).await;
        for machine in cluster.machines() {
            assert_eq!(timeout(PROMPT, propose(&machine, put(0, 1))).await, Ok(Err(Unavailable::Overloaded)));
        }
        ready(&cluster).await;
    });
}

#[test]
fn large_writes_leave_room_for_medium_ones_which_are_paced_too() {
    on_one_and_three_nodes(async |cluster| {
        let leader = ready(&cluster).await;
        stall_disks(&cluster, Duration::from_secs(8));
        join_all((0..20).map(|number| propose(&leader, put(number, MIB)))).await;

        let medium = propose(&leader, put(0, 5000));
        let flood = async {
            sleep(PROMPT).await;
            join_all((0..=255).map(|number| propose(&leader, put(number, 3000)))).await
        };
        let (medium, flood) = join(medium, flood).await;
        assert_eq!(medium, Ok(()));
        assert!(flood.contains(&Err(Unavailable::Overloaded)));
    });
}

/// Renews with this progress. Returns whether it was recorded.
async fn report(app: App, id: SessionId, percent: u8) -> bool {
    let caller = Caller::new(Principal("ann".into()), Instant::now(), app.deadline());
    let update = UpdateSession { id, progress: Some(percent), note: None, meta: None };
    session::renew(&app, caller, update, app.revision()).await.unwrap().is_recorded
}

#[test]
fn renewals_that_report_progress_succeed_on_stalled_disks() {
    on_one_and_three_nodes(async |cluster| {
        let leader = ready(&cluster).await;
        let id = SessionId(2);
        propose(&leader, open(id, Millis(10_000))).await.unwrap();
        assert_eq!(leader.run(async move |app| report(app, id, 1).await).await, Ok(true));

        let end = Instant::now() + Duration::from_secs(45);
        stall_disks(&cluster, Duration::from_secs(55));
        while Instant::now() < end {
            for machine in cluster.machines() {
                let regular = machine.run(async move |app| report(app, id, 2).await);
                assert_eq!(timeout(Duration::from_secs(2), regular).await, Ok(Ok(false)));

                let reserved = machine.run(async move |app| without_waiting(report(app, id, 1)).await);
                assert_eq!(timeout(2 * PROMPT, reserved).await, Ok(Ok(false)));
            }
            sleep(PROMPT).await;
        }

        while !leader.run(async move |app| report(app, id, 3).await).await.unwrap() {
            sleep(PROMPT).await;
        }
    });
}

#[test]
fn no_renewal_is_acknowledged_while_the_expiry_waits_for_a_disk() {
    on_one_and_three_nodes(async |cluster| {
        let leader = ready(&cluster).await;
        let id = SessionId(2);
        propose(&leader, open(id, Millis(1000))).await.unwrap();
        stall_disks(&cluster, Duration::from_secs(20));
        sleep(Duration::from_secs(2)).await;

        loop {
            let renew =
                leader.operate(async move |node: Node, app: App| node.renew(id, app.deadline()).await);
            if renew.await.unwrap().unwrap_err() == RenewError::Expired {
                break;
            }
        }
    });
}

#[test]
fn disks_that_were_slow_do_not_delay_a_later_failover() {
    run([Timing::DEFAULT; 3], Duration::ZERO, async |cluster| {
        let leader = ready(&cluster).await;
        slow_down_disks(&cluster, Duration::from_secs(3));
        for _ in 0..3 {
            let _ = propose(&leader, Action::Noop).await;
        }
        sleep(Duration::from_secs(10)).await;
        slow_down_disks(&cluster, Duration::ZERO);
        sleep(Duration::from_secs(10)).await;

        let firewall = HalfFailure::Network(Direction::Inbound, Traffic::Connections);
        firewall.inject(&cluster, &leader, Duration::from_secs(3)).await;
        let is_replaced = || cluster.leader().is_some_and(|it| !Rc::ptr_eq(&it, &leader));
        timeout(PROMPT, until(is_replaced)).await.expect("another leader is elected");
    });
}

#[test]
fn a_follower_that_pauses_to_load_a_snapshot_gets_no_second_one() {
    let mut plan = Plan::quiet(0, 3);
    plan.setup.keep_entries = 1;
    let result = crate::run::run(&plan, true, async |cluster| {
        let leader = ready(&cluster).await;
        let follower = cluster.machines().into_iter().find(|it| !Rc::ptr_eq(it, &leader)).unwrap();
        follower.hold_down();
        let log_end = leader.status().unwrap().last_log;
        while leader.status().unwrap().purged <= log_end {
            propose(&leader, put(0, 1)).await.unwrap();
            sleep(5 * PROMPT).await;
        }

        let snapshot_frames = || -> u64 {
            let links = leader.inspect(|node| node.metrics().traffic).unwrap();
            links
                .iter()
                .filter(|(_, class, _)| *class == ConnectionClass::Snapshot)
                .map(|(.., it)| it.frames_out)
                .sum()
        };
        follower.host.slow_down_disk(PROMPT, LONG);
        follower.allow_start();
        until(|| snapshot_frames() > 0).await;
        let writes = async {
            for _ in 0..70 {
                propose(&leader, put(0, 1)).await.unwrap();
                sleep(5 * PROMPT).await;
            }
        };
        join(follower.process().unwrap().pause(Duration::from_secs(40)), writes).await;

        let sent = snapshot_frames();
        ready(&cluster).await;
        sleep(Duration::from_secs(5)).await;
        assert_eq!(snapshot_frames(), sent);
        Ok(())
    });
    assert!(result.violation().is_none(), "{}", result.trace(true));
}

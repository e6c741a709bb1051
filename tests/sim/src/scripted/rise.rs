//! Upgrades from the releases before the previous one, whose data must rise to a served level before any client sees it.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use coracle_app::App;
use coracle_raft::Node;
use coracle_raft::runtime::files::sim::DataLoss;
use coracle_store::command::OpenSession;
use coracle_store::{Action, Command, FeatureLevel, Millis, Operation, Principal, SessionId, Store};
use futures::future::join;
use tokio::time::{Instant, sleep, timeout};

use crate::cluster::{Cluster, Machine, until};
use crate::plan::{Plan, PlanOverrides};
use crate::rng::SeededRng;
use crate::verdict::{Verdict, ensure};

/// A client that writes through all machines in turn. Each write opens a session, because every level has those.
#[derive(Default)]
struct Writer {
    attempts: Cell<u64>,
    acknowledged: RefCell<Vec<SessionId>>,
    is_done: Cell<bool>,
}

impl Writer {
    async fn write(&self, machine: &Machine) -> bool {
        self.attempts.update(|count| count + 1);
        let id = SessionId(self.attempts.get());
        let action = Action::One(Operation::OpenSession(OpenSession::new(id, Millis(3_600_000))));
        let command =
            Command { principal: Principal("ann".into()), idempotency: None, guards: Vec::new(), action };
        let is_new_build = machine.host.build.get() == FeatureLevel::NEWEST;

        let written = machine.operate(async move |node: Node, _: App| {
            let reply = node.propose(&command, Instant::now() + Duration::from_millis(200)).await;
            reply.is_ok_and(|reply| reply.result.is_ok()).then(|| node.read(Store::level))
        });
        let Ok(Some(level)) = written.await else { return false };
        assert!(!is_new_build || level >= FeatureLevel::OLDEST_SERVED, "a new build served at {level:?}");
        self.acknowledged.borrow_mut().push(id);
        true
    }

    async fn keep_writing(&self, cluster: &Cluster) {
        for turn in (0..).take_while(|_| !self.is_done.get()) {
            self.write(&cluster.machine_at(turn)).await;
            sleep(Duration::from_millis(5)).await;
        }
    }

    async fn check(&self, cluster: &Cluster) -> Verdict {
        cluster.recovers().await?;
        let acknowledged = self.acknowledged.borrow();
        ensure!(!acknowledged.is_empty(), "K1", "", "nothing was written");
        for machine in cluster.machines() {
            let has_all = |store: &Store| acknowledged.iter().all(|id| store.session(*id).is_some());
            let is_whole = machine.inspect(|node| node.read(has_all)) == Some(true);
            ensure!(is_whole, "K1", "", "{} lacks an acknowledged write", machine.name);
        }
        Ok(())
    }
}

/// Runs `upgrade` beside a writer, on clusters of each level that is no longer served.
fn from_old_levels(rounds: u64, upgrade: fn(Rc<Cluster>, Rc<Writer>, SeededRng) -> Upgrade) {
    for (seed, level) in (0..rounds).zip((1..FeatureLevel::OLDEST_SERVED.0).cycle()) {
        let plan = Plan {
            initial_members: 3,
            may_join: false,
            build: FeatureLevel(level),
            ..Plan::generate(seed, &PlanOverrides::default())
        };
        let life = crate::run::run(&plan, true, async move |cluster| {
            cluster.recovers().await?;
            let writer = Rc::new(Writer::default());
            let operator = async {
                until(|| writer.acknowledged.borrow().len() > 20).await;
                let steps = upgrade(cluster.clone(), writer.clone(), SeededRng::new(seed));
                let ended = timeout(Duration::from_mins(2), steps).await;
                writer.is_done.set(true);
                ended.map_err(|_| cluster.stuck("C14", "the upgrade did not finish"))
            };
            join(operator, writer.keep_writing(&cluster)).await.0?;
            writer.check(&cluster).await
        });
        assert!(life.violation().is_none(), "seed {seed}, level {level}: {}", life.trace(true));
    }
}

type Upgrade = futures::future::LocalBoxFuture<'static, ()>;

fn cut_power(machine: &Machine) {
    machine.loss.set(DataLoss::Some);
    machine.hold_down();
}

fn install_newest(machine: &Machine) {
    machine.host.build.set(FeatureLevel::NEWEST);
    machine.allow_start();
}

fn has_risen(machine: &Machine) -> bool {
    machine.inspect(|node| node.read(Store::level)) == Some(FeatureLevel::NEWEST)
}

#[test]
fn a_majority_rises_despite_crashes_and_keeps_all_acknowledged_writes() {
    from_old_levels(44, |cluster, writer, rng| {
        Box::pin(async move {
            // The members stop with different logs.
            for machine in cluster.machines() {
                cut_power(&machine);
                rng.sleep_millis(0..=100).await;
            }
            let first = rng.draw(0..3);
            let [one, other, late] = [0, 1, 2].map(|turn| cluster.machine_at(first + turn));
            install_newest(&one);
            install_newest(&other);

            // The raise is the entry after a new leader's first one.
            for _ in 0..rng.draw(1..=4) {
                let last_log = || [&one, &other].map(|it| it.status().map(|status| status.last_log));
                until(|| last_log().iter().all(Option::is_some)).await;
                let before = last_log();
                while last_log() == before {
                    sleep(Duration::from_millis(1)).await;
                }
                rng.sleep_millis(0..=40).await;
                for machine in [&one, &other].into_iter().filter(|_| rng.chance(0.7)) {
                    cut_power(machine);
                    machine.allow_start();
                }
            }

            until(|| has_risen(&one) && has_risen(&other)).await;
            while !writer.write(&one).await {
                sleep(Duration::from_millis(20)).await;
            }
            install_newest(&late);
            until(|| has_risen(&late)).await;
        })
    });
}

#[test]
fn a_single_new_member_leaves_the_leadership_to_the_old_ones() {
    from_old_levels(11, |cluster, writer, _| {
        Box::pin(async move {
            let leader = cluster.leader().expect("a healthy cluster has a leader");
            let (new, old): (Vec<_>, Vec<_>) = {
                let follower = cluster.machines().into_iter().find(|it| !Rc::ptr_eq(it, &leader)).unwrap();
                cluster.machines().into_iter().partition(|it| Rc::ptr_eq(it, &follower))
            };
            cut_power(&new[0]);
            install_newest(&new[0]);
            sleep(Duration::from_secs(3)).await;

            let status = || new[0].status().expect("the new member runs");
            let id = status().id;
            let term = status().term;
            let _ = leader
                .operate(async move |node: Node, app: App| node.transfer_leadership(id, app.deadline()).await)
                .await;
            // One term is its own, and the next is that of the member to which it hands over.
            until(|| status().term >= term + 2).await;
            while !writer.write(&old[0]).await {
                sleep(Duration::from_millis(20)).await;
            }
            assert!(!writer.write(&new[0]).await);
            assert!(!has_risen(&new[0]));

            for machine in &old {
                cut_power(machine);
                install_newest(machine);
            }
            until(|| cluster.machines().iter().all(|machine| has_risen(machine))).await;
        })
    });
}

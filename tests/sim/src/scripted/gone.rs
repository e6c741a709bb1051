//! Disconnects a client at each await point of its request and checks that nothing is left behind.

use std::future::poll_fn;
use std::pin::pin;
use std::rc::Rc;
use std::task::Poll;
use std::time::Duration;

use coracle_app::claim::Patience;
use coracle_app::queue::{self, QUEUE};
use coracle_app::{App, Caller, Fault, service, session};
use coracle_raft::Node;
use coracle_recipes::queue::barrier::{Barrier, HandOut};
use coracle_recipes::queue::{Config, Kind, Send, Terms};
use coracle_recipes::service::{Description, Named, Register, Status, stake};
use coracle_store::command::OpenSession;
use coracle_store::{Attach, Millis, Principal, SessionId};
use tokio::time::{Instant, sleep};

use super::script;
use crate::client::awaited;
use crate::cluster::{Cluster, Machine};
use crate::load::messaging::message;
use crate::world::Harm;

fn ann(app: &App) -> Caller {
    Caller::new(Principal("ann".into()), Instant::now(), app.deadline())
}

/// Returns a follower that sometimes receives an entry's outcome before the entry itself.
fn follower(cluster: &Cluster) -> Rc<Machine> {
    let leads = |it: &Rc<Machine>| it.status().is_some_and(|it| it.leader == Some(it.id));
    let (leaders, followers): (Vec<_>, Vec<_>) = cluster.machines().into_iter().partition(leads);
    let way = (leaders[0].host.address.get(), followers[0].host.address.get());
    cluster.world.network.harm(way, Harm::Delay(10), Duration::from_mins(1));
    followers[0].clone()
}

/// Drops the request after `polls` polls unless it completes, and gives the node time to undo it. Returns whether it
/// was dropped.
async fn is_given_up<T>(
    polls: usize,
    request: impl Future<Output = Result<T, Fault>>,
) -> Result<bool, Fault> {
    let mut left = polls;
    let answer = {
        let mut request = pin!(request);
        poll_fn(|context| {
            left -= 1;
            match request.as_mut().poll(context) {
                Poll::Pending if left == 0 => Poll::Ready(None),
                polled => polled.map(Some),
            }
        })
        .await
    };
    sleep(Duration::from_millis(200)).await;
    Ok(answer.transpose()?.is_none())
}

/// Regression: the registration was kept once its entry was applied, although the response was still waiting for the
/// leader to report its validity.
#[test]
fn a_registration_goes_with_a_caller_that_is_not_answered() {
    script(3, async |cluster| {
        let follower = follower(&cluster);
        // Open the sessions elsewhere: the node that opens a session knows its validity without calling the leader.
        let other =
            cluster.machines().into_iter().find(|it| !Rc::ptr_eq(it, &follower)).expect("there are three");
        let opened = other.run(async |app: App| {
            for id in 1..10 {
                session::open(&app, ann(&app), OpenSession::new(SessionId(id), Millis(60_000))).await?;
            }
            Ok::<_, Fault>(())
        });
        opened.await.expect("the node runs").expect("nothing is refused");
        let ran = follower.operate(async |node: Node, app: App| {
            for polls in 1..10 {
                let id = SessionId(polls as u64);
                let named = Named { service: "web".into(), id: id.to_string().into(), generation: None };
                let stake = stake("web", &named.id, id);
                let description = Description { address: "here".into(), weight: 1, ..Description::default() };
                let register =
                    Register { named, description, status: Status::Passing, attach: Attach::Session(id) };
                let told =
                    async { service::register(&app, ann(&app), register).await.map(|mut it| it.1.settle()) };
                let is_gone = is_given_up(polls, told).await?;
                assert_eq!(node.read(|store| store.has_stake(&stake)), !is_gone, "after {polls} polls");
            }
            Ok::<_, Fault>(())
        });
        ran.await.expect("the node runs").expect("nothing is refused");
        Ok(())
    });
}

/// Regression: the batch stayed with the client once its entry was applied, although the response was still waiting for
/// this node to have the items.
#[test]
fn a_generation_goes_back_from_a_caller_that_is_not_answered() {
    script(3, async |cluster| {
        let ran = follower(&cluster).run(async |app: App| {
            for (round, polls) in (1..6).cycle().take(50).enumerate() {
                let name = format!("parts-{round}");
                let barrier = Barrier { size: Some(1), delivery: HandOut::Batch, ..Barrier::default() };
                let config = Config { kind: Kind::Barrier, barrier: Some(barrier), ..Config::default() };
                queue::configure(&app, ann(&app), &name, config).await?;
                let messages = vec![message(b"part"[..].into())];
                queue::send(
                    &app,
                    ann(&app),
                    Send { queue: name.as_str().into(), messages, attach: Attach::None },
                )
                .await?;
                let patience = Patience { attach: Attach::None, private: None, wait: None, keep: false };
                let terms = Terms { max: 1, visibility: None, bound: false, at_most_once: false, node: None };
                let receive =
                    queue::receive(&app, ann(&app), patience, name.as_str().into(), terms, Vec::new());
                let is_gone = is_given_up(polls, Box::pin(async { awaited(receive.await?).await })).await?;
                let statistics = app.one(&QUEUE, &name).await?.shown.expect("it is there").statistics;
                assert_eq!(statistics.in_flight, u64::from(!is_gone), "after {polls} polls");
            }
            Ok::<_, Fault>(())
        });
        ran.await.expect("the node runs").expect("nothing is refused");
        Ok(())
    });
}

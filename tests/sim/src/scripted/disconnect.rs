//! Disconnects a client at each await point of its request and checks that nothing is left behind.

use std::future::poll_fn;
use std::pin::pin;
use std::rc::Rc;
use std::task::Poll;
use std::time::Duration;

use coracle_app::claim::WaitOptions;
use coracle_app::resources::queue::{self, QUEUE};
use coracle_app::resources::{service, session};
use coracle_app::{ApiError, App, Caller};
use coracle_raft::Node;
use coracle_recipes::queue::barrier::{BarrierQueueConfig, DeliveryMode};
use coracle_recipes::queue::{Config, FlowChange, Kind, QueueReceiveOptions, Send};
use coracle_recipes::service::{InstanceDescription, InstanceRef, Register, Status, claimed_resource};
use coracle_store::command::OpenSession;
use coracle_store::{Attach, Millis, Principal, SessionId};
use tokio::time::{Instant, sleep};

use super::script;
use crate::client::awaited;
use crate::cluster::{Cluster, Machine};
use crate::load::messaging::message;
use crate::world::Impairment;

fn ann(app: &App) -> Caller {
    Caller::new(Principal("ann".into()), Instant::now(), app.deadline())
}

/// Returns a follower that sometimes receives an entry's outcome before the entry itself.
fn follower(cluster: &Cluster) -> Rc<Machine> {
    let leads = |it: &Rc<Machine>| it.status().is_some_and(|it| it.leader == Some(it.id));
    let (leaders, followers): (Vec<_>, Vec<_>) = cluster.machines().into_iter().partition(leads);
    let way = (leaders[0].host.address.get(), followers[0].host.address.get());
    cluster.world.network.impair(way, Impairment::Delay(10), Duration::from_mins(1));
    followers[0].clone()
}

/// Drops the request after `polls` polls unless it completes, and gives the node time to undo it. Returns whether it
/// was dropped.
async fn is_given_up<T>(
    polls: usize,
    request: impl Future<Output = Result<T, ApiError>>,
) -> Result<bool, ApiError> {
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
fn registration_is_removed_if_client_disconnects_before_response() {
    script(3, async |cluster| {
        let follower = follower(&cluster);
        // Open the sessions elsewhere: the node that opens a session knows its validity without calling the leader.
        let other = cluster
            .machines()
            .into_iter()
            .find(|it| !Rc::ptr_eq(it, &follower))
            .expect("the cluster has three machines");
        let opened = other.run(async |app: App| {
            for id in 1..10 {
                session::open(&app, ann(&app), OpenSession::new(SessionId(id), Millis(60_000))).await?;
            }
            Ok::<_, ApiError>(())
        });
        opened.await.expect("the node runs").expect("no request is rejected");
        let ran = follower.operate(async |node: Node, app: App| {
            for polls in 1..10 {
                let id = SessionId(polls as u64);
                let named =
                    InstanceRef { service: "web".into(), id: id.to_string().into(), generation: None };
                let resource = claimed_resource("web", &named.id, id);
                let description = InstanceDescription {
                    address: "here".into(),
                    weight: 1,
                    ..InstanceDescription::default()
                };
                let register = Register {
                    named,
                    description,
                    status: Status::Passing,
                    attach: Attach::Session(id),
                    note: None,
                    unverified: None,
                };
                let reported =
                    async { service::register(&app, ann(&app), register).await.map(|mut it| it.1.disarm()) };
                let is_gone = is_given_up(polls, reported).await?;
                assert_eq!(node.read(|store| store.has_resource(&resource)), !is_gone, "after {polls} polls");
            }
            Ok::<_, ApiError>(())
        });
        ran.await.expect("the node runs").expect("no request is rejected");
        Ok(())
    });
}

/// Regression: the batch stayed with the client once its entry was applied, although the response was still waiting for
/// this node to have the items.
#[test]
fn batch_is_requeued_if_client_disconnects_before_response() {
    script(3, async |cluster| {
        let ran = follower(&cluster).run(async |app: App| {
            for (round, polls) in (1..6).cycle().take(50).enumerate() {
                let name = format!("parts-{round}");
                let barrier = BarrierQueueConfig {
                    size: Some(1),
                    delivery: DeliveryMode::Batch,
                    ..BarrierQueueConfig::default()
                };
                let config = Config { kind: Kind::Barrier, barrier: Some(barrier), ..Config::default() };
                queue::configure(&app, ann(&app), &name, config, FlowChange::default()).await?;
                let messages = vec![message(b"part"[..].into())];
                queue::send(
                    &app,
                    ann(&app),
                    Send {
                        queue: name.as_str().into(),
                        messages,
                        attach: Attach::None,
                        generation: None,
                        replaces: None,
                    },
                )
                .await?;
                let time_limit = WaitOptions { attach: Attach::None, private: None, wait: None, keep: false };
                let terms = QueueReceiveOptions {
                    max: 1,
                    visibility: None,
                    bound: false,
                    at_most_once: false,
                    node: None,
                };
                let request = queue::ReceiveRequest {
                    queue: name.as_str().into(),
                    terms,
                    acks: Vec::new(),
                    owner: None,
                };
                let receive = queue::receive(&app, ann(&app), time_limit, request);
                let is_gone = is_given_up(polls, Box::pin(async { awaited(receive.await?).await })).await?;
                let statistics =
                    app.read_object(&QUEUE, &name).await?.value.expect("the queue exists").statistics;
                assert_eq!(statistics.in_flight, u64::from(!is_gone), "after {polls} polls");
            }
            Ok::<_, ApiError>(())
        });
        ran.await.expect("the node runs").expect("no request is rejected");
        Ok(())
    });
}

//! The steps in which a receiver waits while something else happens.

use std::time::Duration;

use coracle_app::claim::WaitOptions;
use coracle_app::resources::session;
use coracle_app::{App, generate_session_id};
use coracle_recipes::queue;
use coracle_store::command::OpenSession;
use coracle_store::{Attach, Millis, View};
use futures::future::{join, join3};
use tokio::time::sleep;

use super::consume::{Consumer, receive_within};
use super::{publish, queue as queues, send};
use crate::matrix::ledger::Rule;
use crate::matrix::scene::Scene;
use crate::matrix::subjects::{QUEUE, TOPICS};

/// Longer than any disturbance, and shorter than the visibility timeout.
const WAIT: Duration = Duration::from_secs(5);

/// Waits for a message. If none comes, there must be none.
pub async fn wait(scene: &Scene) {
    if !receive_within(scene, WAIT).await {
        let was_available = receive_within(scene, Duration::ZERO).await;
        Rule::Waiting
            .require(!was_available, || "a wait ended empty although a message was available".into());
    }
}

pub async fn wait_for_publish(scene: &Scene) {
    let publish = async {
        sleep(Duration::from_secs(1)).await;
        publish::publish(scene, TOPICS[0], "mine").await;
    };
    join(wait(scene), publish).await;
}

/// Keeps a position in the wait queue and never returns to it, ahead of two other receivers. Then sends one message.
pub async fn abandon_position(scene: &Scene) {
    let open = async |app: App, caller| {
        let open = OpenSession::new(generate_session_id(app.epoch()), Millis(30_000));
        Ok(session::open(&app, caller, open).await?.outcome.0)
    };
    let session = scene.must("open a session", open).await;
    let keep = async move |app, caller| {
        let wait = Some(Duration::from_millis(100).into());
        let options = WaitOptions { attach: Attach::Session(session), private: None, wait, keep: true };
        Ok(queues::receive_with(&app, caller, options, false, Vec::new()).await?.0)
    };
    let jobs = scene.request("receive and keep the position", keep).await.unwrap_or_default();
    Consumer::Queue.record(scene, &jobs);

    let tickets = |view: View<'_>| {
        queue::waiting_receivers(view, QUEUE, 10).iter().map(|it| it.ticket).collect::<Vec<_>>()
    };
    let send = async {
        sleep(Duration::from_millis(500)).await;
        let before = scene.read("list the receivers", tickets).await;
        send::send_one(scene, None).await;
        sleep(Duration::from_secs(2)).await;

        let after = scene.read("list the receivers", tickets).await;
        let has_kept_position = scene.is_disturbed() || before.last() == after.first();
        Rule::Waiting.require(has_kept_position, || format!("the receivers {before:?} became {after:?}"));
    };
    join3(receive_within(scene, WAIT), receive_within(scene, WAIT), send).await;
}

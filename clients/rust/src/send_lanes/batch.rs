//! Sends several calls in one request, whose items and idempotency key are the same in every attempt.

use coracle_api::Effect;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use reqwest::Method;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::{Combinable, MAX_WAIT};
use crate::call::{ApiCall, Fallback};
use crate::{Coracle, Error};

type Outcome<M> = Result<<M as Combinable>::Output, Error>;

/// One call, from its start until it has a result.
pub(super) struct PendingSend<M: Combinable> {
    pub message: M,
    pub started: Instant,
    /// The batch item as JSON.
    item: Vec<u8>,
    result: oneshot::Sender<Outcome<M>>,
}

impl<M: Combinable> PendingSend<M> {
    pub fn new(message: M) -> Result<(Self, oneshot::Receiver<Outcome<M>>), Error> {
        let item =
            serde_json::to_vec(message.batch_item()).map_err(|error| Error::Invalid(error.to_string()))?;
        let (result, receiver) = oneshot::channel();
        Ok((Self { message, started: Instant::now(), item, result }, receiver))
    }

    /// Returns the size that the call adds to a batch.
    pub fn bytes(&self) -> usize {
        self.item.len() + 1
    }

    /// Returns a client with the rest of the call's deadline, unless that has passed.
    fn timely_client(&self) -> Option<Coracle> {
        let client = self.message.client();
        let left = client.deadline().saturating_sub(self.started.elapsed());
        (!left.is_zero()).then(|| client.with_deadline(left))
    }

    async fn send_alone(mut self) {
        let Some(client) = self.timely_client() else {
            let detail = "the deadline passed before the message could be sent".to_owned();
            let _ = self.result.send(Err(Error::Unreachable { detail, effect: Effect::None }));
            return;
        };

        let result = tokio::select! {
            biased;
            () = self.result.closed() => return,
            result = client.request_json(self.message.single_call()) => result,
        };
        let _ = self.result.send(result);
    }
}

/// Gives every call its result. The batch has the deadline of its oldest call.
pub(super) async fn send<M: Combinable>(path: &str, mut sends: Vec<PendingSend<M>>) {
    sends.retain(|send| !send.result.is_closed());

    if sends.len() > 1
        && let Some(client) = sends[0].timely_client()
    {
        let response = client.send(batch_call(path, &sends)).await;
        match response.and_then(|response| M::batch_results(&response, sends.len())) {
            Ok(results) => {
                for (send, result) in sends.into_iter().zip(results) {
                    let _ = send.result.send(Ok(result));
                }
                return;
            }
            Err(error) if !is_rejection(&error) => {
                for send in sends {
                    let _ = send.result.send(Err(error.duplicate()));
                }
                return;
            }
            Err(_) => {}
        }
    }

    repeat_alone(sends).await;
}

/// Sends the calls one after the other, which keeps their order. It stops waiting for a slow one, and for any once a
/// quarter of the deadline has passed, so that the last calls still have time.
async fn repeat_alone<M: Combinable>(sends: Vec<PendingSend<M>>) {
    let mut running = FuturesUnordered::new();
    for (index, send) in sends.into_iter().enumerate() {
        let time_left = (send.message.client().deadline() / 4).saturating_sub(send.started.elapsed());
        running.push(send.send_alone().map(move |()| index));

        let ended = async { while running.next().await.is_some_and(|ended| ended != index) {} };
        let _ = tokio::time::timeout(MAX_WAIT.min(time_left), ended).await;
    }

    while running.next().await.is_some() {}
}

fn batch_call<M: Combinable>(path: &str, sends: &[PendingSend<M>]) -> ApiCall {
    let items: Vec<_> = sends.iter().map(|send| &*send.item).collect();
    let body = [br#"{"items":["#, &*items.join(&b','), b"]}"].concat();
    ApiCall::write(Method::POST, path)
        .flag("batch", true)
        .body(body.into(), "application/json")
        .with_fallback(Fallback::AfterRetries)
}

/// Returns whether the batch is certain never to be stored, for a reason that may not apply to each message.
fn is_rejection(error: &Error) -> bool {
    error.problem().is_some() && error.effect() == Effect::None && !error.is_inconclusive()
}

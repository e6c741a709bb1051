//! Calls that can be undone only with their answer: it has the id of the session, the generation, the receipts.

use std::pin::Pin;
use std::time::Duration;

use tokio::runtime::Handle;
use tokio::time::Instant;

use super::Errand;
use crate::call::Call;
use crate::transport::Answer;
use crate::{Coracle, Error};

/// How long after its start a call is still heard out. Not long: it may take effect only then, and nobody wants it.
pub(crate) const LINGER: Duration = Duration::from_secs(2);

/// Make a call. If the future is dropped, the call goes on until `linger` after its start; `undo` is given an answer that
/// is there by then, and its errand is run.
pub(crate) async fn send_or_undo(
    client: &Coracle,
    call: Call,
    linger: Duration,
    undo: impl FnOnce(&Answer) -> Option<Errand> + Send + Sync + 'static,
) -> Result<Answer, Error> {
    let end = Instant::now() + linger.min(client.transport.attempt_timeout);
    let mut unanswered = Unanswered { client, call: &call, end, runtime: Handle::current(), rest: None };
    let (client, call) = (client.clone(), call.clone());
    let (answer, _) =
        unanswered.rest.insert((Box::pin(async move { client.send(call).await }), Box::new(undo)));
    let result = answer.await;
    unanswered.rest = None;
    result
}

// Both are `Sync`, so that the futures of public functions are.
type Sending = Pin<Box<dyn Future<Output = Result<Answer, Error>> + Send + Sync>>;
type Undo = Box<dyn FnOnce(&Answer) -> Option<Errand> + Send + Sync>;

struct Unanswered<'a> {
    client: &'a Coracle,
    call: &'a Call,
    end: Instant,
    runtime: Handle,
    rest: Option<(Sending, Undo)>,
}

impl Drop for Unanswered<'_> {
    fn drop(&mut self) {
        let Some((answer, undo)) = self.rest.take() else { return };
        let (end, mark) = (self.end, self.client.under_way.mark(self.call));
        self.runtime.spawn(async move {
            // Also after `end` this takes an answer that has arrived already.
            let answer = tokio::time::timeout_at(end, answer).await;
            if let Ok(Ok(answer)) = answer
                && let Some(errand) = undo(&answer)
            {
                let _ = errand.run().await;
            }
            drop(mark);
        });
    }
}

//! Undoes cancelled calls whose cleanup needs data from the response, such as a session ID, generation or receipts.

use std::pin::Pin;
use std::time::Duration;

use tokio::runtime::Handle;
use tokio::time::Instant;

use super::Errand;
use crate::call::Call;
use crate::transport::Answer;
use crate::{Coracle, Error};

/// How long after its start a cancelled call may continue. It is short because the call might only take effect that
/// late, when it is no longer wanted.
pub(crate) const LINGER: Duration = Duration::from_secs(2);

/// Sends a call. If the future is dropped, the call continues until `linger` after its start. If a response arrives by
/// then, it is passed to `undo`, and the cleanup task that `undo` returns is run.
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
            // Even after `end`, this returns a response that has already arrived.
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

//! Undoes cancelled calls whose cleanup needs data from the response, such as a session ID, generation or receipts.

use std::pin::Pin;
use std::time::Duration;

use coracle_api::Effect;
use tokio::runtime::Handle;
use tokio::time::Instant;

use super::{CleanupTask, ROUND_DEADLINE};
use crate::call::ApiCall;
use crate::transport::ApiResponse;
use crate::{Coracle, Error};

/// How long after its start a cancelled call may continue. It is short because the call might only take effect that
/// late, when it is no longer wanted.
pub(crate) const LINGER: Duration = Duration::from_secs(2);

/// What happens to a cancelled call that has no response at the end of its time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum IfUnanswered {
    /// Whatever the call has created expires with its TTL.
    Abandon,
    /// The call is a receive, whose response may be in transit. It is repeated with its idempotency key and almost no wait,
    /// which returns that response again. If that fails, the client warns.
    Repeat,
    /// The call acquires a claim. It is repeated with its idempotency key, also after an error with an unknown effect.
    Recover,
}

/// Sends a call. If the future is dropped, the call continues until `linger` after its start. If a response arrives by
/// then, it is passed to `undo`, and the cleanup task that `undo` returns is run. Closing the client has the same effect.
pub(crate) async fn send_or_undo(
    client: &Coracle,
    call: ApiCall,
    linger: Duration,
    if_unanswered: IfUnanswered,
    undo: impl FnOnce(&ApiResponse) -> Option<CleanupTask> + Send + Sync + 'static,
) -> Result<ApiResponse, Error> {
    client.lifecycle.check_open()?;

    let end = Instant::now() + linger.min(client.transport.attempt_timeout);
    let sender = client.clone();
    let send = async move {
        let _guard = sender.lifecycle.guard();
        let runtime = Handle::current();
        let mut unanswered =
            UndoOnCancel { client: &sender, call: &call, end, if_unanswered, runtime, pending: None };
        let client = sender.clone();
        let call = call.clone();
        let (response, _) = unanswered
            .pending
            .insert((Box::pin(async move { client.send_cleanup(call).await }), Box::new(undo)));

        let result = response.as_mut().await;
        if if_unanswered == IfUnanswered::Recover && is_unknown(&result) {
            *response = Box::pin(std::future::pending());
            unanswered.end = Instant::now();
        } else {
            unanswered.pending = None;
        }
        result
    };

    client.lifecycle.until_closing(send).await
}

fn is_unknown(result: &Result<ApiResponse, Error>) -> bool {
    result.as_ref().is_err_and(|error| error.effect() != Effect::None)
}

// Both are `Sync`, so that the futures of public functions are.
type InFlightCall = Pin<Box<dyn Future<Output = Result<ApiResponse, Error>> + Send + Sync>>;
type Undo = Box<dyn FnOnce(&ApiResponse) -> Option<CleanupTask> + Send + Sync>;

struct UndoOnCancel<'a> {
    client: &'a Coracle,
    call: &'a ApiCall,
    end: Instant,
    if_unanswered: IfUnanswered,
    runtime: Handle,
    pending: Option<(InFlightCall, Undo)>,
}

impl Drop for UndoOnCancel<'_> {
    fn drop(&mut self) {
        let Some((response, undo)) = self.pending.take() else { return };
        let end = self.end;
        let if_unanswered = self.if_unanswered;
        let mark = self.client.pending_cleanups.register(self.call);
        let client = self.client.with_deadline(ROUND_DEADLINE);
        let mut call = self.call.clone();

        self.runtime.spawn(async move {
            // Even after `end`, this returns a response that has already arrived.
            let mut response = tokio::time::timeout_at(end, response).await.ok();
            if if_unanswered != IfUnanswered::Abandon && response.as_ref().is_none_or(is_unknown) {
                call.end_wait();
                let repeated = client.send_cleanup(call.clone()).await;
                if if_unanswered == IfUnanswered::Repeat
                    && let Err(error) = &repeated
                {
                    client.warn_if_unsettled(&call, error);
                }
                response = Some(repeated);
            }

            // The next call waits for this mark, so it cannot overtake the messages that are being requeued.
            if let Some(Ok(response)) = response
                && let Some(cleanup) = undo(&response)
            {
                cleanup.run_unattended().await;
            }
            drop(mark);
        });
    }
}

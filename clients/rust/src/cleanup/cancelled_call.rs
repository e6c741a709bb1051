//! Undoes cancelled calls whose cleanup needs data from the response, such as a session ID, generation or receipts.

use std::pin::Pin;
use std::time::Duration;

use tokio::runtime::Handle;
use tokio::time::Instant;

use super::CleanupTask;
use crate::call::ApiCall;
use crate::transport::ApiResponse;
use crate::{Coracle, Error};

/// How long after its start a cancelled call may continue. It is short because the call might only take effect that
/// late, when it is no longer wanted.
pub(crate) const LINGER: Duration = Duration::from_secs(2);

/// Sends a call. If the future is dropped, the call continues until `linger` after its start. If a response arrives by
/// then, it is passed to `undo`, and the cleanup task that `undo` returns is run. Closing the client has the same effect.
///
/// The response to a waiting call can be in transit at any time. Such a call is then repeated with its idempotency key and
/// almost no wait, which returns that response again. So is a worker's receive that carries acknowledgements.
pub(crate) async fn send_or_undo(
    client: &Coracle,
    call: ApiCall,
    linger: Duration,
    undo: impl FnOnce(&ApiResponse) -> Option<CleanupTask> + Send + Sync + 'static,
) -> Result<ApiResponse, Error> {
    client.lifecycle.check_open()?;

    let end = Instant::now() + linger.min(client.transport.attempt_timeout);
    let sender = client.clone();
    let send = async move {
        let _guard = sender.lifecycle.guard();
        let mut unanswered =
            UndoOnCancel { client: &sender, call: &call, end, runtime: Handle::current(), pending: None };
        let client = sender.clone();
        let call = call.clone();
        let (response, _) = unanswered
            .pending
            .insert((Box::pin(async move { client.send_cleanup(call).await }), Box::new(undo)));

        let result = response.await;
        unanswered.pending = None;
        result
    };

    client.lifecycle.until_closing(send).await
}

// Both are `Sync`, so that the futures of public functions are.
type InFlightCall = Pin<Box<dyn Future<Output = Result<ApiResponse, Error>> + Send + Sync>>;
type Undo = Box<dyn FnOnce(&ApiResponse) -> Option<CleanupTask> + Send + Sync>;

struct UndoOnCancel<'a> {
    client: &'a Coracle,
    call: &'a ApiCall,
    end: Instant,
    runtime: Handle,
    pending: Option<(InFlightCall, Undo)>,
}

impl Drop for UndoOnCancel<'_> {
    fn drop(&mut self) {
        let Some((response, undo)) = self.pending.take() else { return };
        let end = self.end;
        let mark = self.client.pending_cleanups.register(self.call);
        let client = self.client.clone();
        let mut call = self.call.clone();

        self.runtime.spawn(async move {
            // Even after `end`, this returns a response that has already arrived.
            let mut response = tokio::time::timeout_at(end, response).await;
            if response.is_err() && (!call.wait.is_zero() || call.has_fallback) {
                call.end_wait();
                response = tokio::time::timeout(LINGER, client.send_cleanup(call)).await;
            }

            if let Ok(Ok(response)) = response
                && let Some(cleanup) = undo(&response)
            {
                let _ = cleanup.run().await;
            }
            drop(mark);
        });
    }
}

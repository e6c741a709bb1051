//! Counts a v3 call when it starts, and by its status code when it ends.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use coracle_app::App;
use coracle_app::etcd::calls::MethodCounts;
use futures::{StreamExt, stream};
use tokio::time::Instant;
use tonic::Code;

use crate::call::GrpcResult;
use crate::dispatch::CallResponse;
use crate::methods::{EtcdMethod, MethodHandler};

/// A call in progress, which is counted as handled on drop.
pub struct CountedCall {
    counts: Arc<MethodCounts>,
    /// `None` for a stream, and for a call that waits for a lock or an election.
    began: Option<Instant>,
    /// `None` until the call has a result. A call that is dropped without one was canceled by its client.
    code: Option<Code>,
}

impl CountedCall {
    pub fn start(app: &App, method: &EtcdMethod) -> Self {
        let counts = method.counts(app);
        counts.started.fetch_add(1, Relaxed);
        let is_timed = matches!(method.run, MethodHandler::Unary(_)) && !method.waits();
        Self { counts, began: is_timed.then(Instant::now), code: None }
    }

    /// Records the result. A stream takes this value along until it ends.
    pub fn finish(mut self, result: GrpcResult<CallResponse>) -> GrpcResult<CallResponse> {
        match result {
            Ok(CallResponse::Stream(mut responses)) => {
                let counted = stream::poll_fn(move |context| {
                    responses.poll_next_unpin(context).map(|next| {
                        match &next {
                            Some(Ok(response)) => self.counts.sent(response.len()),
                            Some(Err(status)) => self.end(status.code()),
                            None => self.end(Code::Ok),
                        }
                        next
                    })
                });
                return Ok(CallResponse::Stream(counted.boxed()));
            }
            Ok(CallResponse::Unary(ref response)) => {
                self.counts.sent(response.len());
                self.end(Code::Ok);
            }
            Err(ref status) => self.end(status.code()),
        }
        result
    }

    fn end(&mut self, code: Code) {
        self.code.get_or_insert(code);
    }
}

impl Drop for CountedCall {
    fn drop(&mut self) {
        self.counts.handled[self.code.unwrap_or(Code::Cancelled) as usize].fetch_add(1, Relaxed);
        if let Some(began) = self.began {
            self.counts.micros.time(began.elapsed());
        }
    }
}

//! Cleanup tasks: calls that release something in the cluster, and are made even if the caller has gone.
//!
//! Code that may leave state in the cluster owns a [`CleanupTask`] from before its first request. Dropping the task, on
//! any thread, sends the call. Other `Drop` implementations and cancelled futures therefore never need to find a
//! runtime or retry.

mod last;
mod unanswered;
mod under_way;

use std::time::Duration;

use tokio::runtime::Handle;

use crate::backoff::Backoff;
use crate::call::Call;
use crate::clock::Moment;
use crate::keeper::Life;
use crate::{Coracle, Error};

pub(crate) use last::LastCalls;
pub(crate) use unanswered::{LINGER, send_or_undo};
pub(crate) use under_way::{UnderWay, wait_for_earlier};

/// The deadline of one round of background attempts, regardless of the caller's deadline.
const ROUND: Duration = Duration::from_secs(30);

/// How long a cleanup is retried if the client does not know when the object would expire on its own.
pub(crate) const PATIENCE: Duration = Duration::from_mins(10);

/// A call that is sent in the background on drop, unless it was already run or cancelled.
#[derive(Debug)]
pub(crate) struct Errand(Option<Box<Order>>);

/// How long a cleanup task is retried while no node responds.
#[derive(Debug, Clone)]
pub(crate) enum Tried {
    For(Duration),
    /// For as long as this session is alive.
    During(Life),
}

#[derive(Debug)]
struct Order {
    client: Coracle,
    call: Call,
    tried: Tried,
    runtime: Option<Handle>,
}

impl Errand {
    pub fn new(client: &Coracle, call: Call, tried: Tried) -> Self {
        let runtime = match &tried {
            // Run the cleanup on the runtime that renews the session.
            Tried::During(life) => Some(life.runtime.clone()),
            Tried::For(_) => Handle::try_current().ok(),
        };
        Self(Some(Box::new(Order { client: client.clone(), call, tried, runtime })))
    }

    /// Runs the task on `runtime`.
    pub fn on(mut self, runtime: &Handle) -> Self {
        if let Some(order) = &mut self.0 {
            order.runtime = Some(runtime.clone());
        }
        self
    }

    /// Modifies the call, for example once a token or generation is known.
    pub fn amend(&mut self, change: impl FnOnce(Call) -> Call) {
        if let Some(mut order) = self.0.take() {
            order.call = change(order.call);
            self.0 = Some(order);
        }
    }

    /// Discards the task without sending the call.
    pub fn cancel(mut self) {
        self.0 = None;
    }

    /// Sends the call now. If no node gives a definite result in time, or the future is dropped, it continues in the
    /// background.
    pub async fn run(self) -> Result<(), Error> {
        let Some(order) = &self.0 else { return Ok(()) };
        let result = order.client.send(order.call.clone()).await.map(drop);
        if !result.as_ref().is_err_and(Error::is_undecided) {
            self.cancel();
        }
        result
    }
}

impl Drop for Errand {
    fn drop(&mut self) {
        let Some(order) = self.0.take() else { return };
        let (runtime, mark) = (order.runtime.clone(), order.client.under_way.mark(&order.call));
        let mut running = Running { order, is_done: false };
        if let Some(runtime) = runtime {
            runtime.spawn(async move {
                running.insist().await;
                drop(mark);
            });
        }
    }
}

/// A cleanup task running in the background. It is dropped unfinished only if its runtime shuts down or it has none.
struct Running {
    order: Box<Order>,
    is_done: bool,
}

impl Running {
    async fn insist(&mut self) {
        let Order { client, call, tried, .. } = &*self.order;
        let (client, start) = (client.with_deadline(ROUND), Moment::now());
        let matters = || match tried {
            Tried::For(time) => !(start + *time).has_come(),
            Tried::During(life) => life.goes_on(),
        };
        let mut backoff = Backoff::default();
        while client.send(call.clone()).await.is_err_and(|error| error.is_undecided()) && matters() {
            tokio::time::sleep(backoff.next()).await;
        }
        self.is_done = true;
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        if !self.is_done {
            let Order { client, call, .. } = &*self.order;
            client.last_calls.make(client, call);
        }
    }
}

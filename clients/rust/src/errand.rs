//! Errands: calls that give something back, and are made even if nobody waits for them.
//!
//! Whoever may leave something behind in the cluster owns an [`Errand`] from before the first request. Dropping it, on
//! any thread, makes the call. So no `Drop` and no cancelled future has to find a runtime or to retry by itself.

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

/// One round of attempts in the background, whatever deadline the caller had.
const ROUND: Duration = Duration::from_secs(30);

/// How long it is tried where nobody here knows how long the thing would last by itself.
pub(crate) const PATIENCE: Duration = Duration::from_mins(10);

/// A call that is made in the background when this is dropped, unless it was made or cancelled before.
#[derive(Debug)]
pub(crate) struct Errand(Option<Box<Order>>);

/// How long an errand is tried while no node answers.
#[derive(Debug, Clone)]
pub(crate) enum Tried {
    For(Duration),
    /// As long as this session lives.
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
            // Whatever keeps the session alive also gives back what it holds.
            Tried::During(life) => Some(life.runtime.clone()),
            Tried::For(_) => Handle::try_current().ok(),
        };
        Self(Some(Box::new(Order { client: client.clone(), call, tried, runtime })))
    }

    /// Have it made by this runtime.
    pub fn on(mut self, runtime: &Handle) -> Self {
        if let Some(order) = &mut self.0 {
            order.runtime = Some(runtime.clone());
        }
        self
    }

    /// Change the call, because more is known by now.
    pub fn amend(&mut self, change: impl FnOnce(Call) -> Call) {
        if let Some(mut order) = self.0.take() {
            order.call = change(order.call);
            self.0 = Some(order);
        }
    }

    /// There is nothing to give back.
    pub fn cancel(mut self) {
        self.0 = None;
    }

    /// Make the call now. If no node decides it in time, or the future is dropped, it goes on in the background.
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

/// An errand in the background. It is dropped before it is done only if its runtime ends, or if it has none.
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

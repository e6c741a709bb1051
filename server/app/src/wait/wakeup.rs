//! Suspends and wakes waiters. Every wait and stream sleeps in [`App::wait_for_wakeup`], whatever it waits for.

use std::future::{Future, poll_fn};
use std::task::Poll;

use coracle_api::{ByeReason, ErrorCode};
use coracle_raft::node::{Node, Watch};
use coracle_raft::telemetry::request_trace::{self, TraceStage};
use coracle_store::{HistoryError, Selection};
use tokio::time::Instant;

use crate::{ApiError, App};

/// Why a waiter was woken.
#[derive(Debug, PartialEq, Eq)]
pub enum WakeReason<T> {
    Changed(T),
    /// The timer has expired.
    Timeout,
    /// This node can no longer serve the wait.
    Evicted(EvictionReason),
}

/// Why a client is sent to another node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EvictionReason {
    /// The node is shutting down.
    Draining,
    /// The node has lost contact with its cluster, or does not keep up with it.
    CutOff,
    /// The node cannot read the next changes of a stream, although the cluster retains them.
    HistoryMissing,
}

impl App {
    /// Sleeps until `change` completes, `until` is reached, or the node starts draining or cannot serve.
    pub async fn wait_for_wakeup<T>(
        &self,
        change: impl Future<Output = T>,
        until: Option<Instant>,
    ) -> WakeReason<T> {
        let _timer = request_trace::time_stage(TraceStage::Wait);
        let moment = async {
            match until {
                Some(until) => tokio::time::sleep_until(until).await,
                None => std::future::pending().await,
            }
        };

        tokio::select! {
            biased;
            () = self.drained() => WakeReason::Evicted(EvictionReason::Draining),
            changed = change => WakeReason::Changed(changed),
            () = self.node.outage_lasts() => WakeReason::Evicted(EvictionReason::CutOff),
            () = moment => WakeReason::Timeout,
        }
    }
}

/// The watches on everything that one waiter waits for.
#[derive(Default)]
pub struct WaiterWatches(Vec<(Selection, Watch)>);

impl WaiterWatches {
    /// Watches exactly these selections. Returns true if they differ from the previous ones. The caller must then read
    /// the state again, because earlier changes were not observed.
    pub fn set(&mut self, node: &Node, selections: Vec<Selection>) -> bool {
        if selections.iter().eq(self.selections()) {
            return false;
        }
        let watch = |selection: Selection| (selection.clone(), node.watch(selection));
        self.0 = selections.into_iter().map(watch).collect();
        true
    }

    pub fn selections(&self) -> impl Iterator<Item = &Selection> {
        self.0.iter().map(|(selection, _)| selection)
    }

    /// Waits until one of the watches reports a change.
    pub async fn changed(&self) {
        poll_fn(|context| {
            let is_new = self.0.iter().any(|(_, watch)| watch.poll_changed(context).is_ready());
            if is_new { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
    }
}

/// The error that ends a wait.
impl From<EvictionReason> for ApiError {
    fn from(why: EvictionReason) -> Self {
        match why {
            EvictionReason::Draining => {
                Self::new(ErrorCode::ShuttingDown, "the node is shutting down; retry on another node")
            }
            EvictionReason::CutOff => Self::new(
                ErrorCode::NoLeader,
                "the node has lost contact with its cluster, or is behind it; retry on another node",
            ),
            EvictionReason::HistoryMissing => HistoryError::Missing.into(),
        }
    }
}

/// The reason in a stream's `bye` frame.
impl From<EvictionReason> for ByeReason {
    fn from(why: EvictionReason) -> Self {
        match why {
            EvictionReason::Draining => Self::Shutdown,
            EvictionReason::CutOff => Self::NoLeader,
            EvictionReason::HistoryMissing => Self::Other,
        }
    }
}

//! Tracks until when one delivery is valid. It has no timer, because the worker's renewer has one for all deliveries.

use std::future::poll_fn;
use std::sync::{Mutex, PoisonError};
use std::task::Poll;

use futures::task::AtomicWaker;

use crate::LossReason;
use crate::clock::BootInstant;

pub(super) struct Validity {
    /// When the delivery ends, or `None` once the server has reported the receipt as stale.
    end: Mutex<Option<BootInstant>>,
    handler: AtomicWaker,
}

impl Validity {
    pub fn until(end: BootInstant) -> Self {
        Self { end: Mutex::new(Some(end)), handler: AtomicWaker::new() }
    }

    pub fn end(&self) -> Option<BootInstant> {
        *self.end.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn set(&self, end: Option<BootInstant>) {
        *self.end.lock().unwrap_or_else(PoisonError::into_inner) = end;
    }

    /// Wakes [`Self::ended`] if the delivery has ended. Otherwise returns when it will.
    pub fn wake_if_over(&self) -> Option<BootInstant> {
        let end = self.end().filter(|end| !end.has_passed());
        if end.is_none() {
            self.handler.wake();
        }
        end
    }

    /// Resolves when the delivery has ended. Each poll reads the clock, so a handler never resumes after the end.
    pub async fn ended(&self) -> LossReason {
        poll_fn(|context| {
            self.handler.register(context.waker());
            match self.end() {
                None => Poll::Ready(LossReason::Expired),
                Some(end) if end.has_passed() => Poll::Ready(LossReason::OutOfTime),
                Some(_) => Poll::Pending,
            }
        })
        .await
    }
}

//! Lets a read wait for room in the budget before its large response is built.
//!
//! The room belongs to the request's task, so a read can take it at any depth, and the connection finds it when it sends
//! the response. Outside of [`with_room`], nothing waits.

use std::cell::RefCell;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;

use coracle_api::ErrorCode;
use tokio::time::{Instant, timeout_at};

use super::{BodyBudget, COPIES, PAGE_BYTES, SMALL};
use crate::request::backoff::Backoff;
use crate::request::client_memory::{MemoryCharge, Purpose};
use crate::{ApiError, App};

tokio::task_local! {
    static ROOM: RefCell<Option<ResponseRoom>>;
}

/// Runs a request, which may take room for its response. [`take_room`] then returns that.
pub fn with_room<F: Future>(request: F) -> impl Future<Output = F::Output> {
    ROOM.scope(RefCell::new(None), request)
}

/// Polls a stream, which may take room for its next frame. `room` keeps that between polls.
pub fn poll_with_room<T>(room: &mut Option<ResponseRoom>, poll: impl FnOnce() -> T) -> T {
    ROOM.sync_scope(RefCell::new(room.take()), || {
        let polled = poll();
        *room = take_room();
        polled
    })
}

/// Removes the room that the current request has taken.
#[must_use]
pub fn take_room() -> Option<ResponseRoom> {
    ROOM.try_with(RefCell::take).ok().flatten()
}

/// The right to build and send a large response. It is released on drop.
pub struct ResponseRoom {
    budget: Arc<BodyBudget>,
    bytes: usize,
    _charge: MemoryCharge,
}

impl Drop for ResponseRoom {
    fn drop(&mut self) {
        *self.budget.lock().responses_like(self.bytes) -= self.bytes;
    }
}

impl BodyBudget {
    /// Returns room for a response of `bytes`, if there is any.
    pub fn try_room(self: &Arc<Self>, bytes: usize) -> Option<ResponseRoom> {
        let mut held = self.lock();
        self.make_room(&mut held, |held| self.fits_response(held, bytes)).then(|| {
            *held.responses_like(bytes) += bytes;
            let charge = self.memory.charge(Purpose::Responses, bytes.saturating_mul(COPIES));
            ResponseRoom { budget: self.clone(), bytes, _charge: charge }
        })
    }

    /// Waits for room, and returns `None` at the deadline. Reads do not queue, so one that cannot fit holds up no other.
    pub async fn wait_for_room(self: &Arc<Self>, bytes: usize, deadline: Instant) -> Option<ResponseRoom> {
        let mut backoff = Backoff::UNTIL_DEADLINE;
        loop {
            let room = self.try_room(bytes);
            if room.is_some() || !backoff.pause(deadline).await {
                return room;
            }
        }
    }
}

impl App {
    /// Replaces the current request's room with one for a response of `bytes`. Returns false, and leaves it none, if
    /// it has to wait for that.
    #[must_use]
    pub fn try_room(&self, bytes: usize) -> bool {
        let replace = |room: &RefCell<Option<ResponseRoom>>| {
            room.take();
            if bytes <= SMALL {
                return true;
            }

            *room.borrow_mut() = self.body_budget.try_room(bytes);
            room.borrow().is_some()
        };
        ROOM.try_with(replace).unwrap_or(true)
    }

    /// Waits until the current request has room for a response of `bytes`. What the caller holds meanwhile is not
    /// counted, so it should only share values with the state.
    ///
    /// # Errors
    /// `overloaded` after the request timeout.
    pub async fn await_room(&self, bytes: usize) -> Result<(), ApiError> {
        if self.try_room(bytes) {
            return Ok(());
        }

        let room = Box::pin(self.body_budget.wait_for_room(bytes, self.deadline())).await;
        let room = room.ok_or_else(|| self.no_room(bytes))?;
        ROOM.with(|current| current.replace(Some(room)));
        Ok(())
    }

    /// Runs a read, and takes room for its response, whose bytes `size` estimates. If it has to wait for that, it
    /// drops the result meanwhile, and reads again.
    ///
    /// # Errors
    /// Those of `read` and of [`Self::await_room`].
    pub async fn read_with_room<T, E: From<ApiError>, F: Future<Output = Result<T, E>>>(
        &self,
        read: impl Fn() -> F,
        size: impl Fn(&T) -> usize,
    ) -> Result<T, E> {
        let bytes = {
            let found = self.collect(&read).await?;
            let bytes = size(&found);
            if self.try_room(bytes) {
                return Ok(found);
            }
            bytes
        };

        self.await_room(bytes).await?;
        read().await
    }

    /// Runs a read of unknown size. One that takes several steps runs beside others, and may be copying values from the
    /// archive, so only a few of those run at once.
    async fn collect<T, E: From<ApiError>, F: Future<Output = Result<T, E>>>(
        &self,
        read: &impl Fn() -> F,
    ) -> Result<T, E> {
        let collecting = &self.body_budget.collecting;
        {
            let mut reading = pin!(read());
            if let Poll::Ready(found) = futures::poll!(&mut reading) {
                return found;
            }
            if let Ok(_permit) = collecting.try_acquire() {
                return reading.await;
            }
        }

        let permit = Box::pin(timeout_at(self.deadline(), collecting.acquire())).await;
        let _permit = permit.map_err(|_| self.no_room(PAGE_BYTES))?;
        read().await
    }

    /// Takes room for a response that was built without any.
    ///
    /// # Errors
    /// `overloaded`.
    pub fn require_room(&self, bytes: usize) -> Result<(), ApiError> {
        let room = take_room().or_else(|| self.body_budget.try_room(bytes));
        let room = room.ok_or_else(|| self.no_room(bytes))?;
        let _ = ROOM.try_with(|current| current.replace(Some(room)));
        Ok(())
    }

    pub(crate) fn no_room(&self, bytes: usize) -> ApiError {
        self.count_rejection(ErrorCode::Overloaded);
        let detail =
            format!("too many large responses are being sent; retry later or read less bytes={bytes}");
        ApiError::new(ErrorCode::Overloaded, detail)
    }
}

//! Lets a read wait for room in the budget before its large response is built.
//!
//! The room belongs to the request's task, so a read can take it at any depth, and the connection finds it when it sends
//! the response. Outside of [`with_room`], nothing waits.

use std::cell::RefCell;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use coracle_api::ErrorCode;
use tokio::time::{Instant, sleep, timeout_at};

use super::{BodyBudget, COPIES, SMALL};
use crate::request::client_memory::{MemoryCharge, Purpose};
use crate::{ApiError, App};

/// How often the first waiting read looks for room, which also appears when memory is measured or a client stalls.
const RETRY_INTERVAL: Duration = Duration::from_millis(5);
/// The size after which a page of a list ends.
const PAGE_BYTES: usize = 8 * 1024 * 1024;

tokio::task_local! {
    static ROOM: RefCell<Option<ResponseRoom>>;
}

/// Runs a request, which may take room for its response. [`take_room`] then returns that.
pub fn with_room<F: Future>(request: F) -> impl Future<Output = F::Output> {
    ROOM.scope(RefCell::new(None), request)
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
        self.budget.lock().rooms -= self.bytes;
    }
}

impl BodyBudget {
    /// Returns room for a response of `bytes`, if there is any. That ignores the reads that wait.
    pub fn try_room(self: &Arc<Self>, bytes: usize) -> Option<ResponseRoom> {
        let mut held = self.lock();
        let charge = bytes.saturating_mul(COPIES);
        self.make_room(&mut held, |held| self.fits_response(held, bytes, charge)).then(|| {
            held.rooms += bytes;
            let charge = self.memory.charge(Purpose::Responses, charge);
            ResponseRoom { budget: self.clone(), bytes, _charge: charge }
        })
    }

    /// Waits for room behind the reads that came earlier. Returns `None` at the deadline.
    pub async fn wait_for_room(self: &Arc<Self>, bytes: usize, deadline: Instant) -> Option<ResponseRoom> {
        let wait = pin!(async {
            let _turn = self.turn.lock().await;
            loop {
                if let Some(room) = self.try_room(bytes) {
                    return room;
                }
                sleep(RETRY_INTERVAL).await;
            }
        });
        timeout_at(deadline, wait).await.ok()
    }
}

impl App {
    /// Replaces the current request's room with one for a response of `bytes`. Returns false, and leaves it none, if
    /// it has to wait for that.
    #[must_use]
    pub fn try_room(&self, bytes: usize) -> bool {
        let replace = |room: &RefCell<Option<ResponseRoom>>| {
            let had_room = room.take().is_some();
            if bytes <= SMALL {
                return true;
            }

            let is_next = had_room || self.body_budget.turn.try_lock().is_ok();
            *room.borrow_mut() = is_next.then(|| self.body_budget.try_room(bytes)).flatten();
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
            let found = self.gather(&read).await?;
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
    /// archive, so it needs room for a whole page.
    async fn gather<T, E: From<ApiError>, F: Future<Output = Result<T, E>>>(
        &self,
        read: &impl Fn() -> F,
    ) -> Result<T, E> {
        {
            let mut reading = pin!(read());
            if let Poll::Ready(found) = futures::poll!(&mut reading) {
                return found;
            }
            if self.try_room(PAGE_BYTES) {
                return reading.await;
            }
        }

        self.await_room(PAGE_BYTES).await?;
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

    fn no_room(&self, bytes: usize) -> ApiError {
        self.count_rejection(ErrorCode::Overloaded);
        let detail =
            format!("too many large responses are being sent; retry later or read less bytes={bytes}");
        ApiError::new(ErrorCode::Overloaded, detail)
    }
}

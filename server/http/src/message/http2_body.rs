//! Buffers the body of an HTTP/2 request by joining its unread DATA frames.
//!
//! The connection moves frames into the buffer as they arrive. The client gets its flow-control window back only when
//! the handler reads the bytes, so the buffers of a connection never hold more than its window.

use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::task::{Context, Poll, Waker};

use bytes::{Bytes, BytesMut};
use h2::RecvStream;

/// The most that one read returns. What a handler has read no longer counts against the window.
const MAX_READ_BYTES: usize = 16 * 1024;

/// The handler's side of a request body.
pub struct Http2Body(Arc<Mutex<BodyState>>);

/// The connection's side: moves frames into the buffer until the body ends or its handler drops it.
pub struct BodyPump(Weak<Mutex<BodyState>>);

struct BodyState {
    stream: RecvStream,
    buffer: BytesMut,
    has_ended: bool,
    error: Option<h2::Error>,
    reader: Option<Waker>,
    pump: Option<Waker>,
}

fn lock(state: &Mutex<BodyState>) -> MutexGuard<'_, BodyState> {
    state.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Http2Body {
    /// Most bodies have arrived completely, and need no pump.
    pub fn new(stream: RecvStream) -> (Self, Option<BodyPump>) {
        let mut state = BodyState {
            stream,
            buffer: BytesMut::new(),
            has_ended: false,
            error: None,
            reader: None,
            pump: None,
        };
        state.fill(&mut Context::from_waker(Waker::noop()));
        let has_ended = state.has_ended;
        let state = Arc::new(Mutex::new(state));
        let pump = (!has_ended).then(|| BodyPump(Arc::downgrade(&state)));
        (Self(state), pump)
    }

    pub fn poll_data(&self, context: &Context<'_>) -> Poll<Option<Result<Bytes, h2::Error>>> {
        let state = &mut *lock(&self.0);
        let piece = match state.buffer.len() {
            0 if state.has_ended => return Poll::Ready(state.error.take().map(Err)),
            0 => {
                state.reader = Some(context.waker().clone());
                return Poll::Pending;
            }
            1..=MAX_READ_BYTES => std::mem::take(&mut state.buffer),
            _ => state.buffer.split_to(MAX_READ_BYTES),
        };
        state.release(piece.len());
        Poll::Ready(Some(Ok(piece.freeze())))
    }

    pub fn is_end_stream(&self) -> bool {
        let state = lock(&self.0);
        state.has_ended && state.buffer.is_empty() && state.error.is_none()
    }
}

impl Future for BodyPump {
    type Output = ();

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        let Some(state) = self.0.upgrade() else { return Poll::Ready(()) };
        let mut state = lock(&state);
        state.fill(context);
        if state.has_ended {
            state.pump = None;
            return Poll::Ready(());
        }
        state.pump.get_or_insert_with(|| context.waker().clone()).clone_from(context.waker());
        Poll::Pending
    }
}

impl BodyState {
    fn fill(&mut self, context: &mut Context<'_>) {
        while !self.has_ended
            && let Poll::Ready(frame) = self.stream.poll_data(context)
        {
            match frame {
                Some(Ok(bytes)) => self.buffer.extend_from_slice(&bytes),
                end => {
                    self.has_ended = true;
                    self.error = end.and_then(Result::err);
                }
            }
        }
        if let Some(reader) = self.reader.take_if(|_| self.has_ended || !self.buffer.is_empty()) {
            reader.wake();
        }
    }

    fn release(&mut self, bytes: usize) {
        // Fails only for more bytes than were received.
        let _ = self.stream.flow_control().release_capacity(bytes);
    }
}

impl Drop for BodyState {
    fn drop(&mut self) {
        // The response may go on for long, and other streams need the connection's window.
        if !self.buffer.is_empty() {
            self.release(self.buffer.len());
        }
        if let Some(pump) = self.pump.take() {
            pump.wake();
        }
    }
}

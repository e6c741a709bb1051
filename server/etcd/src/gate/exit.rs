//! The checks after a method has run: permissions are checked again, streams end when access is revoked, and the
//! audit entry is written.

use std::sync::{Arc, OnceLock};
use std::task::{Poll, ready};

use coracle_api::Code;
use coracle_app::Fault;
use coracle_app::access::{Ending, Vigil, refusal_of};
use futures::{Stream, StreamExt, stream};
use tonic::Status;

use super::Guest;
use crate::call::{Answer, Said};
use crate::errors;

/// The detail of a call's audit entry, in addition to its method. It must not contain secrets.
pub type Note = Arc<OnceLock<String>>;

/// Checks and audits the response of one call. If it is dropped first, it audits the outcome as unknown.
pub struct Exit {
    pub guest: Guest,
    /// Present while an audited call has no audit entry yet.
    pub note: Option<Note>,
}

impl Exit {
    /// Returns the response to send. If the call `reads`, its result or error is returned only to a caller that still
    /// has the permissions that it used.
    pub fn leave<T>(&mut self, answer: Answer<T>, reads: bool) -> Answer<T> {
        let is_refusal = |fault: &Fault| refusal_of(fault.code).is_some();
        let is_refused = answer.as_ref().err().and_then(errors::cause).is_some_and(is_refusal);
        let Self { guest, note } = self;
        let answer =
            if reads && !is_refused { guest.pass.check(&guest.app).said().and(answer) } else { answer };
        let note = note.take();
        if !answer.as_ref().err().and_then(errors::cause).is_some_and(|fault| guest.refused(fault))
            && let Some(note) = note
        {
            let ending = answer.as_ref().map_or_else(
                |status| Ending::Failed(errors::code(status)),
                |_| Ending::Done(guest.app.revision()),
            );
            guest.audit(note.get().map_or("", String::as_str), ending);
        }
        answer
    }
}

impl Drop for Exit {
    fn drop(&mut self) {
        if let Some(note) = &self.note {
            self.guest.audit(note.get().map_or("", String::as_str), Ending::Unknown);
        }
    }
}

/// Yields `items` while the caller keeps its permissions. If it loses them, the last item is that error.
pub fn watched<S: Stream + Unpin>(guest: Guest, items: S) -> impl Stream<Item = Result<S::Item, Fault>> {
    let (mut vigil, mut items) = (Vigil::new(&guest.app, guest.pass.clone()), Some(items));
    stream::poll_fn(move |context| {
        let Some(rest) = &mut items else { return Poll::Ready(None) };
        let fault = match vigil.poll_lapsed(context) {
            Poll::Ready(fault) => fault,
            // A policy change is visible in the state before its watchers are woken, so each item is checked too.
            Poll::Pending => match (ready!(rest.poll_next_unpin(context)), guest.pass.check(&guest.app)) {
                (Some(_), Err(fault)) => fault,
                (item, _) => return Poll::Ready(item.map(Ok)),
            },
        };
        items = None;
        guest.refused(&fault);
        Poll::Ready(Some(Err(fault)))
    })
}

/// The status that ends a stream whose caller has lost access. etcd's client logs in again and resumes only after
/// `Unavailable`.
pub fn lapse(fault: &Fault) -> Status {
    let status = errors::status(fault);
    if fault.code == Code::Unauthenticated { Status::unavailable(status.message()) } else { status }
}

//! ⑦ The way out for an answer: its pass is checked again, a stream is watched over, and the audit log is told.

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

/// What the audit log says of a call beside its method. It has no secret.
pub type Note = Arc<OnceLock<String>>;

/// See the module.
pub struct Exit {
    pub guest: Guest,
    /// Of a call that administers, and has no line yet.
    pub note: Option<Note>,
}

impl Exit {
    /// The answer that leaves. One that `reads` is for who may still have it; that goes for its errors, too.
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

/// The items for as long as the pass is good. Its lapse is the last of them.
pub fn watched<S: Stream + Unpin>(guest: Guest, items: S) -> impl Stream<Item = Result<S::Item, Fault>> {
    let (mut vigil, mut items) = (Vigil::new(&guest.app, guest.pass.clone()), Some(items));
    stream::poll_fn(move |context| {
        let Some(rest) = &mut items else { return Poll::Ready(None) };
        let fault = match vigil.poll_lapsed(context) {
            Poll::Ready(fault) => fault,
            // The state shows a change before anybody is woken by it.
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

/// How a stream ends whose pass has lapsed. Only after `Unavailable` does etcd's client log in again and resume.
pub fn lapse(fault: &Fault) -> Status {
    let status = errors::status(fault);
    if fault.code == Code::Unauthenticated { Status::unavailable(status.message()) } else { status }
}

//! The checks after a method has run: permissions are checked again, streams end when access is revoked, and the
//! audit entry is written.

use std::sync::{Arc, OnceLock};
use std::task::{Poll, ready};

use coracle_api::Code;
use coracle_app::ApiError;
use coracle_app::auth::{AuditOutcome, RevocationWatcher, denial_index};
use futures::{Stream, StreamExt, stream};
use tonic::Status;

use super::EtcdCaller;
use crate::call::{GrpcResult, OrStatus};
use crate::errors;

/// The detail of a call's audit entry, in addition to its method. It must not contain secrets.
pub type AuditDetail = Arc<OnceLock<String>>;

/// Checks and audits the response of one call. If it is dropped first, it audits the outcome as unknown.
pub struct ResponseGuard {
    pub client: EtcdCaller,
    /// Present while an audited call has no audit entry yet.
    pub audit_detail: Option<AuditDetail>,
}

impl ResponseGuard {
    /// Returns the response to send. If the call `reads`, its result or error is returned only to a caller that still
    /// has the permissions that it used.
    pub fn finish<T>(&mut self, response: GrpcResult<T>, reads: bool) -> GrpcResult<T> {
        let is_refusal = |error: &ApiError| denial_index(error.code).is_some();
        let is_refused = response.as_ref().err().and_then(errors::cause).is_some_and(is_refusal);
        let Self { client, audit_detail: note } = self;
        let response = if reads && !is_refused {
            client.auth.recheck(&client.app).or_status().and(response)
        } else {
            response
        };
        let note = note.take();
        if !response.as_ref().err().and_then(errors::cause).is_some_and(|error| client.audit_if_denied(error))
            && let Some(note) = note
        {
            let ending = response.as_ref().map_or_else(
                |status| AuditOutcome::Failed(errors::code(status)),
                |_| AuditOutcome::Succeeded(client.app.revision()),
            );
            client.audit(note.get().map_or("", String::as_str), ending);
        }
        response
    }
}

impl Drop for ResponseGuard {
    fn drop(&mut self) {
        if let Some(note) = &self.audit_detail {
            self.client.audit(note.get().map_or("", String::as_str), AuditOutcome::Unknown);
        }
    }
}

/// Yields `items` while the caller keeps its permissions. If it loses them, the last item is that error.
pub fn while_authorized<S: Stream + Unpin>(
    client: EtcdCaller,
    items: S,
) -> impl Stream<Item = Result<S::Item, ApiError>> {
    let (mut revocation_watcher, mut items) =
        (RevocationWatcher::new(&client.app, client.auth.clone()), Some(items));
    stream::poll_fn(move |context| {
        let Some(rest) = &mut items else { return Poll::Ready(None) };
        let error = match revocation_watcher.poll_revoked(context) {
            Poll::Ready(error) => error,
            // A policy change is visible in the state before its watchers are woken, so each item is checked too.
            Poll::Pending => {
                match (ready!(rest.poll_next_unpin(context)), client.auth.recheck(&client.app)) {
                    (Some(_), Err(error)) => error,
                    (item, _) => return Poll::Ready(item.map(Ok)),
                }
            }
        };
        items = None;
        client.audit_if_denied(&error);
        Poll::Ready(Some(Err(error)))
    })
}

/// The status that ends a stream whose caller has lost access. etcd's client logs in again and resumes only after
/// `Unavailable`.
pub fn revoked_status(error: &ApiError) -> Status {
    let status = errors::status(error);
    if error.code == Code::Unauthenticated { Status::unavailable(status.message()) } else { status }
}

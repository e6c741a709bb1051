//! Authorizes watches. Each watch has its own auth context, so revoking a rule ends only the watches that need it.

use std::collections::VecDeque;

use coracle_api::ErrorCode;
use coracle_app::auth::{AuthContext, UsageKind};
use coracle_app::{ApiError, App, etcd};
use coracle_store::auth::Verb;
use coracle_store::etcd::EtcdKeyRange;
use futures::{FutureExt, StreamExt, stream};
use tonic::Status;

use super::{EtcdWatchStream, NO_WATCH};
use crate::call::{EncodedRequests, EncodedResponses, GrpcResult, MessageEncoding};
use crate::errors;
use crate::request_body::REJECTED_BODY_TIMEOUT;
use crate::wire::Header;
use crate::wire::watch::WatchResponse;

/// The response stream for an unauthenticated caller. As in etcd, its first watch is rejected, which tells clients to
/// log in again.
pub fn reject_unauthenticated(
    app: &App,
    encoding: MessageEncoding,
    mut requests: EncodedRequests,
    status: Status,
) -> EncodedResponses {
    let etcd::ResponderInfo { cluster, member, term } = etcd::responder(app);
    let rejection = encoding.write(&WatchResponse {
        header: Some(Header { cluster_id: cluster, member_id: member, revision: 0, raft_term: term }),
        watch_id: NO_WATCH,
        created: true,
        canceled: true,
        cancel_reason: go_error_text(&status),
        ..WatchResponse::default()
    });

    let responses = async move {
        let is_asked =
            matches!(tokio::time::timeout(REJECTED_BODY_TIMEOUT, requests.next()).await, Ok(Some(Ok(_))));
        stream::iter(is_asked.then_some(Ok(rejection)).into_iter().chain([Err(status)]))
    };
    responses.flatten_stream().boxed()
}

/// Formats a status the way Go prints a gRPC error.
fn go_error_text(status: &Status) -> String {
    format!("rpc error: code = {:?} desc = {}", status.code(), status.message())
}

impl EtcdWatchStream {
    /// Authorizes a new watch and returns its auth context. The first watch is counted with its stream. Each further
    /// one counts as a request and a stream against the caller's limits.
    pub(super) async fn authorize_watch(&mut self, keys: &EtcdKeyRange) -> Result<AuthContext, ApiError> {
        let app = &self.call.app;
        let auth = self.call.auth.fork();
        if !auth.skips_checks() {
            let is_first = std::mem::take(&mut self.is_new);
            auth.count_request(app, || is_first)?;
            auth.authorize(app, Verb::Read.on(keys.names())).await?;
            if !self.options.is_empty() {
                auth.count_usage(app, UsageKind::Stream)?;
            }
        }
        Ok(auth)
    }

    /// The `cancel_reason` for a watch that is rejected or ended. Returns an error if the whole stream must end.
    pub(super) fn cancel_reason(&self, error: &ApiError) -> GrpcResult<String> {
        let status = errors::status(error);
        if error.code != ErrorCode::Unauthenticated && self.call.audit_if_denied(error) {
            Ok(go_error_text(&status))
        } else {
            Err(status)
        }
    }

    /// Whether a watch is still authorized. If not, cancels it and discards its unsent responses.
    pub(super) fn recheck_watch(&mut self, id: i64) -> GrpcResult<bool> {
        let options = self.options.get(&id).filter(|options| !options.auth.is_anonymous());
        let Some(Err(error)) = options.map(|options| options.auth.recheck(&self.call.app)) else {
            return Ok(true);
        };
        let cancel_reason = self.cancel_reason(&error)?;
        self.watches.remove(id);
        self.options.remove(&id);
        self.unsent.retain(|response| response.watch_id != id);
        self.unsent.push_back(WatchResponse { cancel_reason, ..self.canceled_response(id) });
        Ok(false)
    }

    /// Cancels the watches that are no longer authorized after a policy change. `unsent` must be empty.
    pub(super) async fn recheck_all_watches(&mut self) -> GrpcResult<()> {
        self.call.auth.recheck(&self.call.app).map_err(|error| errors::status(&error))?;
        let mut ended = VecDeque::new();
        for id in self.options.keys().copied().collect::<Vec<_>>() {
            self.recheck_watch(id)?;
            ended.append(&mut self.unsent);
            tokio::task::consume_budget().await;
        }
        self.unsent = ended;
        Ok(())
    }
}

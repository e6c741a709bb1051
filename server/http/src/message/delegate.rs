//! Lets another protocol, such as etcd's, share the client connections. Matching requests are delegated to it, and it
//! produces their complete responses.

use std::error::Error;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use coracle_app::App;
use coracle_app::auth::ClientIdentity;
use futures::future::BoxFuture;
use http_body_util::BodyExt;
use http_body_util::combinators::UnsyncBoxBody;

use crate::message::IncomingRequest;
use crate::socket::{ClientPresence, ClientSocket};

pub type DelegatedBody = UnsyncBoxBody<Bytes, Box<dyn Error + Send + Sync>>;

/// Returns `Some` if a request belongs to the other protocol.
pub type ProtocolMatcher = fn(&IncomingRequest) -> Option<DelegatedRequest>;

/// A request that the other protocol handles.
pub struct DelegatedRequest {
    /// The route label for metrics.
    pub route: &'static str,
    /// `Host` and `Origin` are checked unless it is a gRPC call.
    pub is_grpc: bool,
    /// The 421 response with this message, in the error format of the request's API.
    pub reject_host: fn(&IncomingRequest, &str) -> http::Response<DelegatedBody>,
    /// Whether the request may wait. Its time is then counted as wait time, and it is canceled if the client
    /// disconnects.
    pub waits: bool,
    pub kind: DelegatedKind,
    /// Handles the request. If the HTTP status does not reflect the outcome, the response has the effective status as
    /// an extension.
    pub handle: Box<dyn FnOnce(App, Arc<ClientIdentity>, IncomingRequest) -> DelegatedFuture + Send>,
}

/// What a request is for, which matters to a node that is full.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DelegatedKind {
    /// A load balancer may judge the node by it.
    HealthCheck,
    /// It opens a stream that keeps sessions alive.
    Renewals,
    Other,
}

pub(crate) type DelegatedFuture = BoxFuture<'static, http::Response<DelegatedBody>>;

/// Enables TCP keepalive while a streaming body is open. The stream may be silent indefinitely, and without probes a
/// dead client would look the same.
pub fn keepalive_while_streaming(body: &mut DelegatedBody, socket: &Weak<ClientSocket>, app: &App) {
    let presence = ClientPresence::listening(socket.clone(), app.config.idle_timeout.as_duration());
    let keep = move |frame| {
        let _kept = &presence;
        frame
    };
    *body = std::mem::take(body).map_frame(keep).boxed_unsync();
}

//! Lets another protocol, such as etcd's, share the client connections. Matching requests are delegated to it, and it
//! produces their complete responses.

use std::error::Error;
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use coracle_app::App;
use coracle_app::auth::ClientIdentity;
use coracle_app::request::body_budget::{PendingResponse, SMALL};
use futures::future::BoxFuture;
use http_body::{Body as _, Frame};
use http_body_util::BodyExt;
use http_body_util::combinators::UnsyncBoxBody;

use crate::listener::activity::InFlightRequest;
use crate::listener::socket::{ClientPresence, ClientSocket};
use crate::message::Request;
use crate::state::HttpState;

pub type DelegatedBody = UnsyncBoxBody<Bytes, Box<dyn Error + Send + Sync>>;

/// Returns `Some` if a request belongs to the other protocol.
pub type ProtocolMatcher = fn(&Request) -> Option<DelegatedRequest>;

/// A request that the other protocol handles.
pub struct DelegatedRequest {
    /// The route label for metrics.
    pub route: &'static str,
    /// `Host` and `SettingOrigin` are checked unless it is a gRPC call.
    pub is_grpc: bool,
    /// The 421 response with this message, in the error format of the request's API.
    pub reject_host: fn(&Request, &str) -> http::Response<DelegatedBody>,
    /// Whether the request may wait. Its time is then counted as wait time, and it is canceled if the client
    /// disconnects.
    pub waits: bool,
    /// Handles the request. If the HTTP status does not reflect the outcome, the response has the effective status as
    /// an extension.
    pub handle: Box<dyn FnOnce(App, Arc<ClientIdentity>, Request) -> DelegatedFuture + Send>,
}

type DelegatedFuture = BoxFuture<'static, http::Response<DelegatedBody>>;

/// Enables TCP keepalive while a streaming body is open. The stream may be silent indefinitely, and without probes a
/// dead client would look the same.
pub fn keepalive_while_streaming(body: &mut DelegatedBody, link: &Weak<ClientSocket>, state: &HttpState) {
    if body.size_hint().exact().is_none() {
        let presence = ClientPresence::listening(link.clone(), state.config.idle_timeout.as_duration());
        let keep = move |frame| {
            let _kept = &presence;
            frame
        };
        *body = std::mem::take(body).map_frame(keep).boxed_unsync();
    }
}

/// The body of a delegated response, including trailers. Large frames are held in [`coracle_app::request::body_budget`] until the
/// client reads them.
pub struct RelayedBody {
    pub body: DelegatedBody,
    pub rest: Option<PendingResponse>,
    pub state: HttpState,
    pub _open: InFlightRequest,
}

impl http_body::Body for RelayedBody {
    type Data = Bytes;
    type Error = Box<dyn Error + Send + Sync>;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
        loop {
            if let Some(piece) = self.rest.as_mut().and_then(PendingResponse::next_chunk) {
                return Poll::Ready(Some(piece.map(Frame::data).map_err(Into::into)));
            }
            self.rest = None;
            let frame = ready!(Pin::new(&mut self.body).poll_frame(context));
            match frame.as_ref().and_then(|frame| frame.as_ref().ok()?.data_ref()) {
                Some(bytes) if bytes.len() > SMALL => {
                    self.rest = Some(self.state.body_budget.keep(bytes.clone(), 0));
                }
                _ => return Poll::Ready(frame),
            }
        }
    }
}

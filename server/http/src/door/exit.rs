//! Applies access control to responses: re-checks permissions, ends waits and streams when access is revoked, and
//! writes the audit log.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use axum::body::BodyDataStream;
use bytes::Bytes;
use coracle_app::Fault;
use coracle_app::access::{Counted, Deed, Ending, Pass, Vigil, refusal_of};
use coracle_store::{Principal, Revision};
use futures::{Stream, StreamExt};
use http::header;
use http::uri::PathAndQuery;

use crate::ask::call::Peer;
use crate::door::edge::Edge;
use crate::door::event_source::EVENT_STREAM;
use crate::door::message::{Body, Response};
use crate::routes::router::Way;
use crate::say::frame::Frames;
use crate::say::problem::{Carried, Refused};
use crate::say::respond::{self, REVISION};

/// A response extension that requests an audit log entry with this detail and, if set, on behalf of this principal.
#[derive(Clone)]
pub struct Noted(pub String, pub Option<Principal>);

/// What the auth middleware keeps of an authorized request in order to check its response.
pub struct Entered {
    pub way: &'static Way,
    pub pass: Pass,
    pub target: Option<PathAndQuery>,
}

impl Entered {
    /// Checks the response. Most responses need no [`HttpResponseGuard`] and are returned unchanged.
    pub fn leave(self, edge: &Edge, peer: &Arc<Peer>, response: Response) -> Response {
        let is_plain = !matches!(response.body(), Body::Streamed(_))
            && response.extensions().is_empty()
            && self.pass.expires_soon().is_none()
            && (!self.way.reads() || self.pass.check(edge).is_ok());
        if is_plain { response } else { Exit::new(edge, peer, self).leave(response) }
    }
}

/// Follows one request until its response is complete, to re-check its permissions and to audit it.
pub struct Exit {
    edge: Edge,
    peer: Arc<Peer>,
    pub pass: Pass,
    way: &'static Way,
    target: Option<PathAndQuery>,
    /// Whether the request must be audited and has no audit log entry yet.
    owes_a_line: bool,
}

impl Exit {
    pub fn new(edge: &Edge, peer: &Arc<Peer>, Entered { way, pass, target }: Entered) -> Self {
        Self { edge: edge.clone(), peer: peer.clone(), pass, way, target, owes_a_line: way.is_audited(edge) }
    }

    pub fn leave(mut self, mut response: Response) -> Response {
        if let Some(wait) = respond::pending(&mut response) {
            self.stay();
            return respond::later(async move {
                let mut vigil = Vigil::new(&self.edge, self.pass.clone());
                let waited = match self.pass.count(&self.edge, Counted::Wait) {
                    Ok(()) => vigil.during(wait).await,
                    Err(fault) => Err(fault),
                };
                let answer = waited.map_err(|fault| self.midway(fault)).flatten();
                Ok(self.leave(answer.unwrap_or_else(Refused::into_response)))
            });
        }
        let is_stream = matches!(response.body(), Body::Streamed(_));
        let is_refused = response.extensions().get().is_some_and(|Carried(it)| refusal_of(it.code).is_some());
        let checked = if self.way.reads() && !is_refused { self.pass.check(&self.edge) } else { Ok(()) };
        let counted = || if is_stream { self.pass.count(&self.edge, Counted::Stream) } else { Ok(()) };
        if let Err(fault) = checked.and_then(|()| counted()) {
            return self.told(self.midway(fault).into_response());
        }
        let mut response = self.told(response);
        if is_stream && let Body::Streamed(body) = std::mem::take(response.body_mut()) {
            self.stay();
            let kind = response.headers().get(header::CONTENT_TYPE).map(http::HeaderValue::as_bytes);
            let sse = kind
                .filter(|it| *it != coracle_api::OCTET_STREAM.as_bytes())
                .map(|it| it == EVENT_STREAM.as_bytes());
            let vigil = Vigil::new(&self.edge, self.pass.clone());
            let watched =
                Watched { pieces: Some(body.into_data_stream()), vigil, exit: self, sse, is_within: false };
            *response.body_mut() = Body::Streamed(axum::body::Body::from_stream(watched));
        }
        response
    }

    /// Copies the target before a long wait, because it is a slice of the connection's read buffer.
    fn stay(&mut self) {
        self.target = self.target.take().and_then(|target| target.as_str().parse().ok());
    }

    /// Converts an error that interrupted the request. A write may already have been applied, so its effect is unknown.
    fn midway(&self, fault: Fault) -> Refused {
        if self.way.reads() { fault } else { fault.after_entry() }.into()
    }

    /// Adds the token expiry header, and writes an audit log entry if the response calls for one.
    fn told(&mut self, mut response: Response) -> Response {
        let expires = self.pass.expires_soon().map(|end| coracle_api::Instant::from_unix_ms(end.0));
        if let Some(value) = expires.and_then(|end| end.to_string().try_into().ok()) {
            response.headers_mut().insert(coracle_api::auth::TOKEN_EXPIRES, value);
        }
        let noted = response.extensions_mut().remove::<Noted>();
        let problem = response.extensions().get().map(|Carried(problem)| problem);
        let refusal = problem.filter(|it| refusal_of(it.code).is_some());
        if std::mem::take(&mut self.owes_a_line) || noted.is_some() || refusal.is_some() {
            let revision = response.headers().get(REVISION).and_then(|it| it.to_str().ok()?.parse().ok());
            let done = Ending::Done(revision.map_or_else(|| self.edge.revision(), Revision));
            let Noted(detail, who) = noted.unwrap_or(Noted(String::new(), None));
            let detail = refusal.map_or(&detail, |it| &it.detail);
            self.write(who.as_ref(), detail, problem.map_or(done, |it| Ending::Failed(it.code)));
        }
        response
    }

    fn write(&self, who: Option<&Principal>, detail: &str, ending: Ending) {
        // Log only known parameters, because a client may have put a secret in the query by mistake.
        let target = self.target.as_ref().map_or(self.way.route, PathAndQuery::path);
        let query = self.target.as_ref().and_then(PathAndQuery::query).unwrap_or_default();
        let is_shown = |pair: &&str| SHOWN.contains(&pair.split('=').next().unwrap_or_default());
        let query = query.split('&').filter(is_shown).collect::<Vec<_>>().join("&");
        let what = format!("{} {target}{}{query}", self.way.method, if query.is_empty() { "" } else { "?" });
        let who = &who.unwrap_or(&self.pass.principal).0;
        self.edge.audit(Deed { visitor: &self.peer.visitor, who, what: &what, detail }, ending);
    }
}

/// The query parameters that identify a request's subject and are written to the audit log.
const SHOWN: &[&str] = &[
    "key",
    "prefix",
    "start",
    "end",
    "all",
    "family",
    "reason",
    "revision",
    "keep",
    "in_flight",
    "items",
    "to",
    "replace",
];

impl Drop for Exit {
    fn drop(&mut self) {
        if self.owes_a_line {
            self.write(None, "", Ending::Unknown);
        }
    }
}

/// A response stream that ends with an error when the client loses its permissions.
struct Watched {
    pieces: Option<BodyDataStream>,
    vigil: Vigil,
    exit: Exit,
    /// Whether the frames are server-sent events. `None` for a file download, which has no frames.
    sse: Option<bool>,
    /// Whether the last piece ended in the middle of a frame.
    is_within: bool,
}

impl Stream for Watched {
    type Item = Result<Bytes, axum::Error>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let Self { pieces: Some(pieces), vigil, .. } = &mut *self else { return Poll::Ready(None) };
        let fault = match vigil.poll_lapsed(context) {
            Poll::Ready(fault) => fault,
            Poll::Pending => match pieces.poll_next_unpin(context) {
                // A revocation is visible in the state before its watchers are woken, so check each piece.
                Poll::Ready(Some(Ok(piece))) => match vigil.pass.check(&vigil.app) {
                    Ok(()) => {
                        self.is_within = !piece.ends_with(b"\n");
                        return Poll::Ready(Some(Ok(piece)));
                    }
                    Err(fault) => fault,
                },
                other => return other,
            },
        };
        self.pieces = None;
        self.exit.write(None, &fault.detail, Ending::Failed(fault.code));
        let Refused(problem) = self.exit.midway(fault);
        Poll::Ready(Some(match self.sse.filter(|_| !self.is_within) {
            Some(sse) => {
                let mut frames = Frames::new(sse);
                frames.error(&problem);
                Ok(frames.take())
            }
            None => Err(axum::Error::new(problem.detail)),
        }))
    }
}

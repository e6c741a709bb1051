//! ① ⑦ Another protocol on the same connections. It is given its requests, and says all of its answers itself.

use std::error::Error;
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use coracle_app::App;
use coracle_app::access::Visitor;
use coracle_app::unsent::{Rest, SMALL};
use futures::future::BoxFuture;
use http_body::{Body as _, Frame};
use http_body_util::BodyExt;
use http_body_util::combinators::UnsyncBoxBody;

use crate::door::activity::Open;
use crate::door::edge::Edge;
use crate::door::link::{Link, Presence};
use crate::door::message::Request;

pub type GuestBody = UnsyncBoxBody<Bytes, Box<dyn Error + Send + Sync>>;

/// Says whether a request is one of its own.
pub type Guest = fn(&Request) -> Option<Visit>;

/// A request that a guest takes.
pub struct Visit {
    /// What it is counted under.
    pub route: &'static str,
    /// `Host` and `Origin` are checked unless it is a gRPC call.
    pub is_grpc: bool,
    /// The 421 response with this message, in the error format of the request's API.
    pub reject_host: fn(&Request, &str) -> http::Response<GuestBody>,
    /// Its time is counted as that of a wait, which ends when its caller is gone.
    pub waits: bool,
    /// An answer whose status does not say how it has ended has another one among its extensions.
    pub answer: Box<dyn FnOnce(App, Arc<Visitor>, Request) -> Answering + Send>,
}

type Answering = BoxFuture<'static, http::Response<GuestBody>>;

/// Have the connection probed while a stream is open: it may be silent for ever, and so would be a machine that is lost.
pub fn probe_meanwhile(body: &mut GuestBody, link: &Weak<Link>, edge: &Edge) {
    if body.size_hint().exact().is_none() {
        let presence = Presence::listening(link.clone(), edge.config.idle_timeout.as_duration());
        let keep = move |frame| {
            let _kept = &presence;
            frame
        };
        *body = std::mem::take(body).map_frame(keep).boxed_unsync();
    }
}

/// The body of a guest's answer, with its trailers. What is large of it waits in [`coracle_app::unsent`] for its reader.
pub struct Relayed {
    pub body: GuestBody,
    pub rest: Option<Rest>,
    pub edge: Edge,
    pub _open: Open,
}

impl http_body::Body for Relayed {
    type Data = Bytes;
    type Error = Box<dyn Error + Send + Sync>;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
        loop {
            if let Some(piece) = self.rest.as_mut().and_then(Rest::piece) {
                return Poll::Ready(Some(piece.map(Frame::data).map_err(Into::into)));
            }
            self.rest = None;
            let frame = ready!(Pin::new(&mut self.body).poll_frame(context));
            match frame.as_ref().and_then(|frame| frame.as_ref().ok()?.data_ref()) {
                Some(bytes) if bytes.len() > SMALL => {
                    self.rest = Some(self.edge.unsent.keep(bytes.clone(), 0));
                }
                _ => return Poll::Ready(frame),
            }
        }
    }
}

//! ① The body of a request as it comes in: counted while it is large, and heard out if nobody wants the rest.
//!
//! HTTP/2 forgets a stream that was answered before its request had ended. What comes for it then counts as an error, and
//! so many of those end the connection, with all other calls on it.

use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use coracle_api::Code;
use coracle_app::unsent::{SMALL, TakenIn};
use coracle_app::{App, Fault};
use http::Version;
use http_body::{Body, Frame};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use tonic::Status;

use crate::errors;

/// What has come of the message at hand. It counts against `--max-unsent` for as long as a clone of this lives.
#[derive(Clone, Default)]
pub struct Load(Arc<Mutex<(usize, Option<TakenIn>)>>);

impl Load {
    /// A message of a stream is whole: the next one is counted by itself.
    pub fn clear(&self) {
        *self.lock() = (0, None);
    }

    /// A message that came compressed counts as what it has become.
    pub fn unpacked(&self, app: &App, message: Bytes) -> Result<Bytes, Status> {
        let more = message.len().saturating_sub(self.lock().0);
        if more == 0 || self.add(app, more) { Ok(message) } else { Err(overloaded()) }
    }

    /// False if there is no room for large bodies.
    fn add(&self, app: &App, more: usize) -> bool {
        let (bytes, taken_in) = &mut *self.lock();
        *bytes += more;
        *bytes <= SMALL || taken_in.get_or_insert_with(|| TakenIn::nothing(app.unsent.clone())).take_in(more)
    }

    fn lock(&self) -> MutexGuard<'_, (usize, Option<TakenIn>)> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn overloaded() -> Status {
    errors::status(&Fault::new(Code::Overloaded, ""))
}

/// See the module.
pub struct Intake {
    /// `None` behind its end.
    body: Option<Incoming>,
    is_multiplexed: bool,
    app: App,
    pub load: Load,
}

impl Intake {
    pub fn of(app: &App, request: http::Request<Incoming>) -> http::Request<Self> {
        let is_multiplexed = request.version() == Version::HTTP_2;
        request.map(|body| Self { body: Some(body), is_multiplexed, app: app.clone(), load: Load::default() })
    }
}

impl Body for Intake {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let Some(body) = &mut self.body else { return Poll::Ready(None) };
        Poll::Ready(match ready!(Pin::new(body).poll_frame(context)) {
            Some(Ok(frame)) if self.load.add(&self.app, frame.data_ref().map_or(0, Bytes::len)) => {
                Some(Ok(frame))
            }
            Some(Ok(_)) => Some(Err(overloaded())),
            end => {
                self.body = None;
                end.map(|broken| broken.map_err(|error| Status::from_error(error.into())))
            }
        })
    }

    fn is_end_stream(&self) -> bool {
        self.body.as_ref().is_none_or(Incoming::is_end_stream)
    }
}

impl Drop for Intake {
    fn drop(&mut self) {
        if let Some(mut body) = self.body.take_if(|body| self.is_multiplexed && !body.is_end_stream())
            && let Ok(runtime) = tokio::runtime::Handle::try_current()
        {
            let app = self.app.clone();
            runtime.spawn(tokio::time::timeout(app.config.body_timeout.as_duration(), async move {
                tokio::select! {
                    biased;
                    () = async { while let Some(Ok(_)) = body.frame().await {} } => {}
                    () = app.drained() => {}
                }
            }));
        }
    }
}

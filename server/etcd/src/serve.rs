//! Runs one v3 call for gRPC or the JSON gateway: admission, authentication, the handler, and the final checks.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use coracle_api::Code;
use coracle_app::access::{Counted, Proof, Vigil, Visitor};
use coracle_app::{App, Fault, etcd};
use futures::{StreamExt, TryFutureExt, TryStreamExt};
use http::{HeaderMap, HeaderValue, header};
use tokio::time::Instant;
use tonic::Status;

use crate::call::{Answer, Call, Dialect, Said};
use crate::gate::exit::{Exit, Note, lapse, watched};
use crate::gate::{Access, Guest};
use crate::intake::Load;
use crate::methods::{Answers, Method, Requests, Run};
use crate::{deadline, errors, watch};

/// How long to wait for the body of a rejected request. An HTTP/1 connection cannot be reused after an unread body.
pub const HEARING: Duration = Duration::from_secs(1);

/// A call whose headers have been parsed and whose body has not been read.
pub struct Arrival {
    guest: Guest,
    method: &'static Method,
    dialect: Dialect,
    proof: Proof,
    needs_leader: bool,
    deadline: Option<Instant>,
}

/// The body of a call.
pub trait Input {
    /// Reads the only message of a call that does not stream requests.
    async fn one(self) -> Answer<Bytes>;
    fn all(self) -> Requests;
    fn load(&self) -> &Load;
}

pub enum Served {
    One(Vec<u8>),
    Stream(Answers),
}

impl Arrival {
    pub fn new(
        app: App,
        visitor: Arc<Visitor>,
        method: &'static Method,
        dialect: Dialect,
        headers: &HeaderMap,
    ) -> Self {
        let (what, token, leader) = match dialect {
            Dialect::Protobuf => (method.grpc, "token", "hasleader"),
            Dialect::Json => (method.json, "grpc-metadata-token", "grpc-metadata-hasleader"),
        };
        let token = headers.get(token).filter(|it| !it.is_empty());
        let proof =
            Proof::of(token.or_else(|| headers.get(header::AUTHORIZATION)).map(HeaderValue::as_bytes));
        let needs_leader = headers.get(leader).is_some_and(|value| value == "true");
        Self {
            guest: Guest::new(app, visitor, what),
            method,
            dialect,
            proof,
            needs_leader,
            deadline: deadline::of(headers),
        }
    }

    /// Serves the call within its deadline, and words its errors so that clients retry what they would not see from
    /// etcd.
    pub async fn serve(self, input: impl Input) -> Answer<Served> {
        let Self { method, needs_leader, deadline, .. } = self;
        let app = self.guest.app.clone();
        let reword = move |status| {
            let status = if method.is_repeatable() { errors::retry_overload(status) } else { status };
            let resumes = method.carries_streams() && !(needs_leader && etcd::has_lost_leader(&app));
            if resumes { errors::retry_no_leader(status) } else { status }
        };
        match deadline::call(deadline, std::pin::pin!(self.admit(input))).await {
            Ok(Served::Stream(answers)) => {
                Ok(Served::Stream(deadline::stream(deadline, answers.map_err(reword).boxed())))
            }
            other => other.map_err(reword),
        }
    }

    async fn admit(self, input: impl Input) -> Answer<Served> {
        let Self { mut guest, method, dialect, proof, needs_leader, .. } = self;
        if needs_leader && guest.app.leader().is_none() {
            input.load().enqueue(&guest.app).said()?;
            let found = Box::pin(etcd::await_leader(&guest.app, method.carries_streams())).await;
            found.inspect_err(|fault| guest.app.rejections.count(fault.code)).said()?;
        }
        let place = guest.app.admit(|| method.is_always_taken());
        if place.is_none() {
            input.load().enqueue(&guest.app).said()?;
        }
        if let Err(fault) = guest.enter(method.access, &proof, || !method.is_counted()).await {
            drop(place);
            guest.refused(&fault);
            let status = named(errors::status(&fault), matches!(proof, Proof::Nothing));
            if method.is_watch() && fault.code == Code::Unauthenticated {
                return Ok(Served::Stream(watch::turn_away(&guest.app, dialect, input.all(), status)));
            }
            let _ = Box::pin(tokio::time::timeout(HEARING, input.one())).await;
            return Err(status);
        }
        let mut exit = Exit { guest: guest.clone(), note: method.access.is_audited().then(Note::default) };
        // Anonymous clients that send headers and no body must not use up the slots that authenticated clients need.
        let is_anybody =
            matches!(method.access, Access::Unasked | Access::Anybody) && guest.pass.is_stranger();
        let needs_place = !(is_anybody && guest.app.is_closed());
        let (is_queued, place) = (needs_place && place.is_none(), place.filter(|_| needs_place));
        let call = Call { guest, dialect, needs_leader, note: exit.note.clone(), place };
        let served = run(method, call, &exit.guest, input, is_queued).await;
        let is_nameless = exit.guest.pass.is_stranger() && method.access != Access::Unasked;
        match exit.leave(served, method.access.reads()).map_err(|status| named(status, is_nameless))? {
            Served::Stream(answers) => {
                let said = |answer: Result<_, Fault>| answer.unwrap_or_else(|fault| Err(lapse(&fault)));
                Ok(Served::Stream(watched(exit.guest.clone(), answers).map(said).boxed()))
            }
            one @ Served::One(_) => Ok(one),
        }
    }
}

async fn run(
    method: &Method,
    mut call: Call,
    guest: &Guest,
    input: impl Input,
    is_queued: bool,
) -> Answer<Served> {
    let count = |counted| {
        guest.pass.count(&guest.app, if method.frees() { Counted::Renewals } else { counted }).said()
    };
    match method.run {
        Run::Once(run) => {
            let request = receive(&mut call, input, is_queued).await?;
            let answer = run(call, request);
            if !method.waits() {
                return answer.map_ok(Served::One).await;
            }
            count(Counted::Wait)?;
            let mut vigil = Vigil::new(&guest.app, guest.pass.clone());
            vigil.during(answer).await.said()?.map(Served::One)
        }
        Run::Answers(run) => {
            let request = receive(&mut call, input, is_queued).await?;
            count(Counted::Stream)?;
            run(call, request).await.map(Served::Stream)
        }
        Run::Both(run) => count(Counted::Stream).and_then(|()| run(call, input.all())).map(Served::Stream),
    }
}

/// Reads the only message of a call. A queued call waits for its slot afterwards, because an unread message would use
/// up the connection's flow-control window, which the calls ahead of it need.
async fn receive(call: &mut Call, input: impl Input, is_queued: bool) -> Answer<Bytes> {
    let request = input.one().await?;
    if is_queued {
        call.place = Some(Box::pin(call.app.admit_queued()).await.said()?);
    }
    Ok(request)
}

/// etcd returns `user name is empty` instead of `invalid auth token` if the client sent no token.
fn named(status: Status, is_nameless: bool) -> Status {
    if is_nameless && status.code() == tonic::Code::Unauthenticated { errors::nameless() } else { status }
}

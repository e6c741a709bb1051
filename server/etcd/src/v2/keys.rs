//! The handler of `/v2/keys`: parses the request, makes one application call, and builds the response.

use std::cell::LazyCell;

use bytes::Bytes;
use coracle_app::access::Counted;
use coracle_app::cluster;
use coracle_app::look::aside;
use coracle_app::v2::{self, Found, Waiter};
use coracle_recipes::v2::{Action, Verb};
use coracle_store::access::{self, Need};
use futures::{Stream, StreamExt, future, stream};
use http::request::Parts;
use http::{StatusCode, header};
use tokio::time::Instant;

use super::KEYS;
use super::ask::{Asked, asked};
use super::error::{Code, Error};
use super::form::Form;
use super::say::{self, JSON, Said};
use super::veil::{self, Veil};
use crate::gate::Guest;
use crate::gate::exit::watched;
use crate::intake::Intake;
use crate::message::{Response, read_body, streamed};

const FORM: &str = "application/x-www-form-urlencoded";

pub async fn answer(guest: &Guest, head: &Parts, body: Intake) -> Result<Response, Error> {
    let app = &guest.app;
    let form = options(head, &read_body(app, body).await?)?;
    let caller = guest.pass.caller(Instant::now(), app.deadline());
    let (mut response, index) = match asked(&head.method, &head.uri.path()[KEYS.len()..], &form)? {
        Asked::Change(operation, is_terse) => {
            let creates = matches!(operation.verb, Verb::Set(_) | Verb::Create(_) | Verb::Append(_));
            guest.demand(|| Need { verb: access::Verb::Write, ..veil::reading(&operation.path) }).await?;
            let veil = Veil::of(guest, &operation.path);
            let event = v2::change(app, caller, operation).await.map_err(|no| veil.refusal(no, creates))?;
            let is_new = matches!(event.action, Action::Set | Action::Create) && event.previous.is_none();
            let status = if is_new { StatusCode::CREATED } else { StatusCode::OK };
            (say::json(status, &Said::event(&event, is_terse)), event.index)
        }
        Asked::Read(read) => {
            guest.demand(|| veil::reading(&read.path)).await?;
            let veil = Veil::of(guest, &read.path);
            let Found { tree, index, is_crowd } =
                v2::read(app, &caller, read).await.map_err(|no| veil.refusal(no, false))?;
            let app = app.clone();
            let say = move || {
                let now = LazyCell::new(|| v2::now(&app));
                say::large_json(&app, &Said::tree(&tree, &|| *now))
            };
            (if is_crowd { aside(say).await } else { say() }, index)
        }
        Asked::Wait(wait) => {
            let (most, counted) =
                if wait.is_stream { (usize::MAX, Counted::Stream) } else { (1, Counted::Wait) };
            guest.demand(|| veil::reading(&wait.path)).await?;
            guest.pass.count(app, counted)?;
            let veil = Veil::of(guest, &wait.path);
            let waiter = v2::wait(app, &caller, wait).await?;
            let index = waiter.index;
            (streamed(JSON, lines(guest, waiter, veil).take(most)), index)
        }
    };
    let (status, headers) = (cluster::status(app), response.headers_mut());
    headers.insert(say::INDEX, index.into());
    headers.insert("x-raft-index", status.committed.into());
    headers.insert("x-raft-term", status.term.into());
    Ok(response)
}

fn options(head: &Parts, body: &[u8]) -> Result<Form, Error> {
    let (mut form, query) = (Form::default(), head.uri.query().unwrap_or_default());
    let content_type = head.headers.get(header::CONTENT_TYPE).and_then(|it| it.to_str().ok());
    let media_type = content_type.and_then(|it| it.split(';').next()).unwrap_or_default().trim();
    if head.method.is_safe() || body.is_empty() {
        // There is no form.
    } else if media_type.eq_ignore_ascii_case(FORM) {
        form.read(body)?;
    } else if query.is_empty() {
        return Err(Error::new(Code::InvalidForm, format!("the body is not {FORM}")));
    }
    form.read(query.as_bytes())?;
    Ok(form)
}

/// Streams events, one per line. If the caller loses access, the stream ends without an error, as it does when the node
/// stops. The client's next request gets the reason.
fn lines(guest: &Guest, waiter: Waiter, veil: Veil) -> impl Stream<Item = Bytes> + use<> {
    let events = stream::unfold(waiter, |mut waiter| async { Some((waiter.next().await?, waiter)) });
    let line = move |event| say::line(&Said::event(&veil.event(event), false)).into();
    watched(guest.clone(), Box::pin(events)).filter_map(|event| future::ready(event.ok())).map(line)
}

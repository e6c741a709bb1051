//! ① ⑦ `/v2/keys`: read what is asked, one call, say the answer.

use std::cell::LazyCell;

use bytes::Bytes;
use coracle_app::look::aside;
use coracle_app::v2::{self, Found, Waiter};
use coracle_app::{App, Caller, Fault, cluster};
use coracle_recipes::v2::Action;
use coracle_store::Principal;
use futures::{Stream, StreamExt, stream};
use http::request::Parts;
use http::{Method, StatusCode, header};
use tokio::time::Instant;

use super::KEYS;
use super::ask::{Asked, asked};
use super::error::{Code, Error};
use super::form::Form;
use super::say::{self, JSON, Said};
use crate::message::{Request, Response, read_body, streamed};

const FORM: &str = "application/x-www-form-urlencoded";

pub async fn answer(app: &App, principal: Principal, request: Request) -> Result<Response, Error> {
    let (head, body) = request.into_parts();
    let overloaded = || Fault::new(coracle_api::Code::Overloaded, "this node has too many requests");
    // It is given back with the head of the answer: who waits has a place of another kind.
    let _place = app.admit(|| head.method == Method::DELETE).ok_or_else(overloaded)?;
    let form = options(&head, &read_body(app, body).await?)?;
    let caller = Caller::new(principal, Instant::now(), app.deadline());
    let (mut response, index) = match asked(&head.method, &head.uri.path()[KEYS.len()..], &form)? {
        Asked::Change(operation, is_terse) => {
            let event = v2::change(app, caller, operation).await?;
            let is_new = matches!(event.action, Action::Set | Action::Create) && event.previous.is_none();
            let status = if is_new { StatusCode::CREATED } else { StatusCode::OK };
            (say::json(status, &Said::event(&event, is_terse)), event.index)
        }
        Asked::Read(read) => {
            let Found { tree, index, is_crowd } = v2::read(app, &caller, read).await?;
            let app = app.clone();
            let say = move || {
                let now = LazyCell::new(|| v2::now(&app));
                say::json(StatusCode::OK, &Said::tree(&tree, &|| *now))
            };
            (if is_crowd { aside(say).await } else { say() }, index)
        }
        Asked::Wait(wait) => {
            let most = if wait.is_stream { usize::MAX } else { 1 };
            let waiter = v2::wait(app, &caller, wait).await?;
            let index = waiter.index;
            (streamed(JSON, lines(waiter).take(most)), index)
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

fn lines(waiter: Waiter) -> impl Stream<Item = Bytes> {
    stream::unfold(waiter, |mut waiter| async {
        let event = waiter.next().await?;
        Some((say::line(&Said::event(&event, false)).into(), waiter))
    })
}

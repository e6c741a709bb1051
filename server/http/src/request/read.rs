//! Parses the parameters that all reads share (consistency, long polling and response format), and waits as they
//! specify.

use coracle_api::{ErrorCode, Span};
use coracle_app::request::read::{Freshness, LongPoll};
use coracle_store::{Revision, Selection};
use http::header;

use crate::endpoint::operation::{Content, Operation};
use crate::request::call::Context;
use crate::request::field::{FromParams, Input, Parsed, QueryField, params};
use crate::request::headers::preferred_wait;
use crate::request::param::{Kind, Param, duration, one_of};
use crate::response::problem::{HandlerResult, bad_query};
use crate::response::reply::{ApiResult, Reply, UntypedReply};
use crate::response::respond;
use crate::state::HttpState;

/// The longest `wait` that a request may specify.
pub const WAIT_MAX: Span = Span::from_millis_saturating(600_000);

pub const WAIT: Param = duration(Span::ZERO, WAIT_MAX)
    .description("How long to wait for a change or a grant before responding.")
    .header("Prefer", "wait=2");

pub const JSON: Param = formats(&["json"]);
pub const JSON_OR_RAW: Param = formats(&["json", "raw"]);
pub const STREAM_FORMAT: Param = formats(&["ndjson", "sse"]);

pub const fn formats(words: &'static [&'static str]) -> Param {
    one_of(words).named("format")
}

/// The word that `format=` selects, or else the `Accept` header. It is empty if neither selects an offered one.
#[derive(Clone, Copy)]
pub struct Format(pub &'static str);

impl Format {
    pub fn is_raw(self) -> bool {
        self.0 == "raw"
    }

    pub fn is_sse(self) -> bool {
        self.0 == "sse"
    }
}

impl QueryField for Format {
    const KIND: Kind = Kind::Word(&[]);

    fn parse(param: &Param, input: &mut Input<'_>) -> Parsed<Self> {
        if let Some(word) = QueryField::parse(param, input)? {
            return Ok(Some(Self(word)));
        }
        let Some(accept) = input.headers.get(header::ACCEPT).and_then(|it| it.to_str().ok()) else {
            return Ok(None);
        };
        let word = match accept.split([',', ';']).next().unwrap_or_default().trim() {
            "text/event-stream" => "sse",
            // Many libraries list JSON first but accept anything. They do not mean to request the JSON envelope.
            "application/json" if !accept.contains("*/*") => "json",
            _ => return Ok(None),
        };
        Ok(matches!(param.kind, Kind::Word(words) if words.contains(&word)).then_some(Self(word)))
    }

    fn absent() -> Option<Self> {
        Some(Self(""))
    }
}

params! {
    struct ConsistencyParams {
        /// `stale` reads this node's local state without contacting the leader.
        consistency: Option<&'static str> = one_of(&["linearizable", "stale"]),
        /// Maximum age of a stale read. If the node's state is older, the read is linearizable instead.
        max_stale: Option<Span> = param().requires("consistency=stale"),
        /// Wait until this node has applied this revision.
        min_revision: Option<Revision>,
    }

    struct ReadParams {
        freshness: Freshness,
        wait: Option<Span> = WAIT.problems(&[ErrorCode::TooManyWaiters]),
        /// The last revision seen. The response is sent as soon as there is a newer change, or is 304 on timeout.
        after: Option<Revision> = param().requires("wait=0"),
        _format: Option<&'static str> = JSON,
    }
}

impl FromParams for Freshness {
    type Params = ConsistencyParams;

    fn from_params(params: ConsistencyParams, _: &Input<'_>) -> HandlerResult<Self> {
        let ConsistencyParams { consistency, max_stale, min_revision } = params;
        let stale = consistency == Some("stale");
        if max_stale.is_some() && !stale {
            return Err(bad_query("max_stale", "requires consistency=stale"));
        }
        Ok(Self { stale, max_stale, min_revision })
    }
}

/// The options of a JSON read that can be a long poll.
pub struct ReadOptions {
    pub freshness: Freshness,
    pub poll: Option<LongPoll>,
}

impl FromParams for ReadOptions {
    type Params = ReadParams;

    fn from_params(params: ReadParams, input: &Input<'_>) -> HandlerResult<Self> {
        let ReadParams { freshness, wait, after, .. } = params;
        if wait.is_none() && after.is_some() && preferred_wait(input.headers).is_none() {
            return Err(bad_query("after", "requires wait or watch=true"));
        }
        Ok(Self { freshness, poll: wait.map(|wait| LongPoll { wait, after }) })
    }

    fn describe(operation: &mut Operation) {
        operation.other_responses.push((304, Content::None));
    }
}

impl Context {
    /// Waits until this node's state is fresh enough to read `what`.
    pub async fn await_freshness(&self, what: &Selection, freshness: Freshness) -> HandlerResult<()> {
        Ok(self.state.prepare_read(&self.plain_caller(), what, freshness).await?)
    }

    /// Waits for freshness or for a long poll. Returns the 304 response if a long poll saw no change.
    pub async fn prepare_read(
        &mut self,
        selection: Selection,
        read: ReadOptions,
    ) -> HandlerResult<Option<UntypedReply>> {
        match read.poll {
            None => self.await_freshness(&selection, read.freshness).await.map(|()| None),
            Some(poll) => Box::pin(self.wait_for_change(poll, selection, read.freshness)).await,
        }
    }

    async fn wait_for_change(
        &mut self,
        poll: LongPoll,
        selection: Selection,
        freshness: Freshness,
    ) -> HandlerResult<Option<UntypedReply>> {
        let Some(quiet) =
            self.state.start_long_poll(&self.plain_caller(), poll, selection, freshness).await?
        else {
            return Ok(None);
        };
        self.park();
        let (changed, revision) = self.auth.wait_as(&self.state, quiet.usage_kind(), quiet.wait()).await??;
        self.deadline = self.fresh_deadline();
        Ok((!changed).then(|| respond::not_modified(revision)))
    }

    /// Runs a long poll as a deferred response, so that only the response closure stays in
    /// memory. The closure gets `Some(revision)` if nothing changed up to that revision.
    pub async fn respond_on_change<T: 'static>(
        &self,
        poll: LongPoll,
        selection: Selection,
        freshness: Freshness,
        answer: impl FnOnce(&HttpState, Option<Revision>) -> ApiResult<T> + Send + 'static,
    ) -> ApiResult<T> {
        let Some(quiet) =
            self.state.start_long_poll(&self.plain_caller(), poll, selection, freshness).await?
        else {
            return answer(&self.state, None);
        };
        let state = self.state.clone();
        Ok(Reply::later(async move {
            let (changed, revision) = quiet.wait().await?;
            answer(&state, (!changed).then_some(revision))
        }))
    }
}

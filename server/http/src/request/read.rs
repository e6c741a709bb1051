//! Parses the parameters that all reads share (consistency, long polling and response format), and waits as they
//! specify.

use coracle_api::Span;
use coracle_app::request::read::{Freshness, LongPoll};
use coracle_store::{Revision, Selection};
use http::header;

use crate::request::call::HttpCall;
use crate::response::problem::{HandlerResult, bad_query};
use crate::response::respond;
use crate::state::HttpState;

/// The format of a response or stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ResponseFormat {
    Raw,
    Json,
    Ndjson,
    Sse,
}

impl HttpCall {
    /// Parses `consistency`, `max_stale` and `min_revision`.
    pub fn freshness(&mut self) -> HandlerResult<Freshness> {
        let stale =
            self.query.one_of("consistency", &[("linearizable", false), ("stale", true)])?.unwrap_or(false);
        let max_stale = self.query.span("max_stale", Span::ZERO..=Span::MAX)?;
        let min_revision = self.query.number("min_revision", 0..=u64::MAX)?.map(Revision);
        if max_stale.is_some() && !stale {
            return Err(bad_query("max_stale", "requires consistency=stale"));
        }
        Ok(Freshness { stale, max_stale, min_revision })
    }

    /// Parses `wait` and `after`. Returns `None` if the request is not a long poll.
    pub fn long_poll(&mut self) -> HandlerResult<Option<LongPoll>> {
        let wait = self.wait()?;
        let after = self.query.number("after", 0..=u64::MAX)?.map(Revision);
        match (wait, after) {
            (Some(wait), after) => Ok(Some(LongPoll { wait, after })),
            (None, Some(_)) if self.preferred_wait().is_none() => {
                Err(bad_query("after", "requires wait or watch=true"))
            }
            (None, _) => Ok(None),
        }
    }

    /// Parses `format=`, or else the `Accept` header. Returns `None` if neither selects one of `words`.
    pub fn format(&mut self, words: &[(&str, ResponseFormat)]) -> HandlerResult<Option<ResponseFormat>> {
        if let Some(format) = self.query.one_of("format", words)? {
            return Ok(Some(format));
        }
        let Some(accept) = self.headers.get(header::ACCEPT).and_then(|v| v.to_str().ok()) else {
            return Ok(None);
        };
        let requested = match accept.split([',', ';']).next().unwrap_or_default().trim() {
            "text/event-stream" => ResponseFormat::Sse,
            "application/x-ndjson" => ResponseFormat::Ndjson,
            // Many libraries list JSON first but accept anything. They do not mean to request the JSON envelope.
            "application/json" if !accept.contains("*/*") => ResponseFormat::Json,
            _ => return Ok(None),
        };
        Ok(words.iter().any(|(_, format)| *format == requested).then_some(requested))
    }

    /// Waits until this node's state is fresh enough to read `what`.
    pub async fn await_freshness(&self, what: &Selection, freshness: Freshness) -> HandlerResult<()> {
        Ok(self.state.prepare_read(&self.plain_caller(), what, freshness).await?)
    }

    /// Parses `merge=true`, which keeps the settings that the body omits. If it is set, also waits until this node can
    /// read the current settings.
    pub async fn prepare_merge(&mut self, what: &Selection) -> HandlerResult<bool> {
        let merges = self.query.flag("merge")?.unwrap_or(false);
        if merges {
            self.await_freshness(what, Freshness::default()).await?;
        }
        Ok(merges)
    }

    /// Parses the remaining parameters of a JSON read, and waits for freshness or for a long poll.
    ///
    /// Returns `Some(revision)` if a long poll saw no change up to that revision. The handler then responds with 304.
    pub async fn prepare_read(&mut self, selection: Selection) -> HandlerResult<Option<Revision>> {
        let freshness = self.freshness()?;
        let poll = self.long_poll()?;
        self.format(&[("json", ResponseFormat::Json)])?;
        self.query.finish()?;
        let Some(poll) = poll else {
            self.await_freshness(&selection, freshness).await?;
            return Ok(None);
        };
        let (changed, revision) = Box::pin(self.wait_for_change(poll, selection, freshness)).await?;
        Ok((!changed).then_some(revision))
    }

    /// Waits until the selection changes after the poll's revision. Returns whether it changed in time, and a revision.
    /// If it did not change, that holds up to and including the returned revision.
    pub async fn wait_for_change(
        &mut self,
        poll: LongPoll,
        selection: Selection,
        freshness: Freshness,
    ) -> HandlerResult<(bool, Revision)> {
        let Some(quiet) =
            self.state.start_long_poll(&self.plain_caller(), poll, selection, freshness).await?
        else {
            return Ok((true, self.state.revision()));
        };
        self.park();
        let found = self.auth.wait(&self.state, quiet.wait()).await??;
        self.deadline = self.fresh_deadline();
        Ok(found)
    }

    /// Like [`Self::wait_for_change`], but drops the request before waiting, so that only the response closure stays in
    /// memory. The closure gets `Some(revision)` if nothing changed up to that revision.
    pub async fn respond_on_change(
        self,
        poll: LongPoll,
        selection: Selection,
        freshness: Freshness,
        answer: impl FnOnce(&HttpState, Option<Revision>) -> HandlerResult + Send + 'static,
    ) -> HandlerResult {
        let Some(quiet) =
            self.state.start_long_poll(&self.plain_caller(), poll, selection, freshness).await?
        else {
            return answer(&self.state, None);
        };
        let state = self.state.clone();
        Ok(respond::defer(async move {
            let (changed, revision) = quiet.wait().await?;
            answer(&state, (!changed).then_some(revision))
        }))
    }
}

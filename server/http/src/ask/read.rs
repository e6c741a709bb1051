//! Parses the parameters that all reads share (consistency, long polling and response format), and waits as they
//! specify.

use coracle_api::Span;
use coracle_app::access::{Counted, Vigil};
use coracle_app::read::{Freshness, LongPoll};
use coracle_store::{Revision, Selection};
use http::header;

use crate::ask::call::Call;
use crate::door::edge::Edge;
use crate::say::problem::{Answer, bad_query};
use crate::say::respond;

/// The format of a response or stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Format {
    Raw,
    Json,
    Ndjson,
    Sse,
}

impl Call {
    /// Parses `consistency`, `max_stale` and `min_revision`.
    pub fn reading(&mut self) -> Answer<Freshness> {
        let stale =
            self.query.word("consistency", &[("linearizable", false), ("stale", true)])?.unwrap_or(false);
        let max_stale = self.query.span("max_stale", Span::ZERO..=Span::MAX)?;
        let min_revision = self.query.number("min_revision", 0..=u64::MAX)?.map(Revision);
        if max_stale.is_some() && !stale {
            return Err(bad_query("max_stale", "requires consistency=stale"));
        }
        Ok(Freshness { stale, max_stale, min_revision })
    }

    /// Parses `wait` and `after`. Returns `None` if the request is not a long poll.
    pub fn long_poll(&mut self) -> Answer<Option<LongPoll>> {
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
    pub fn format(&mut self, words: &[(&str, Format)]) -> Answer<Option<Format>> {
        if let Some(format) = self.query.word("format", words)? {
            return Ok(Some(format));
        }
        let Some(accept) = self.headers.get(header::ACCEPT).and_then(|v| v.to_str().ok()) else {
            return Ok(None);
        };
        let asked = match accept.split([',', ';']).next().unwrap_or_default().trim() {
            "text/event-stream" => Format::Sse,
            "application/x-ndjson" => Format::Ndjson,
            // Many libraries list JSON first but accept anything. They do not mean to request the JSON envelope.
            "application/json" if !accept.contains("*/*") => Format::Json,
            _ => return Ok(None),
        };
        Ok(words.iter().any(|(_, format)| *format == asked).then_some(asked))
    }

    /// Waits until this node's state is fresh enough to read `what`.
    pub async fn settle(&self, what: &Selection, freshness: Freshness) -> Answer<()> {
        Ok(self.edge.settle(&self.plain(), what, freshness).await?)
    }

    /// Parses `merge=true`, which keeps the settings that the body omits. If it is set, also waits until this node can
    /// read the current settings.
    pub async fn merges(&mut self, what: &Selection) -> Answer<bool> {
        let merges = self.query.flag("merge")?.unwrap_or(false);
        if merges {
            self.settle(what, Freshness::default()).await?;
        }
        Ok(merges)
    }

    /// Parses the remaining parameters of a JSON read, and waits for freshness or for a long poll.
    ///
    /// Returns `Some(revision)` if a long poll saw no change up to that revision. The handler then responds with 304.
    pub async fn ready(&mut self, selection: Selection) -> Answer<Option<Revision>> {
        let reading = self.reading()?;
        let poll = self.long_poll()?;
        self.format(&[("json", Format::Json)])?;
        self.query.done()?;
        let Some(poll) = poll else {
            self.settle(&selection, reading).await?;
            return Ok(None);
        };
        let (changed, revision) = Box::pin(self.until_changed(poll, selection, reading)).await?;
        Ok((!changed).then_some(revision))
    }

    /// Waits until the selection changes after the poll's revision. Returns whether it changed in time, and a revision.
    /// If it did not change, that holds up to and including the returned revision.
    pub async fn until_changed(
        &mut self,
        poll: LongPoll,
        selection: Selection,
        freshness: Freshness,
    ) -> Answer<(bool, Revision)> {
        let Some(quiet) = self.edge.quiet(&self.plain(), poll, selection, freshness).await? else {
            return Ok((true, self.edge.revision()));
        };
        self.park();
        self.pass.count(&self.edge, Counted::Wait)?;
        let found = Vigil::new(&self.edge, self.pass.clone()).during(quiet.wait()).await??;
        self.deadline = self.fresh_deadline();
        Ok(found)
    }

    /// Like [`Self::wait_for_change`], but drops the request before waiting, so that only the response closure stays in
    /// memory. The closure gets `Some(revision)` if nothing changed up to that revision.
    pub async fn answer_when_changed(
        self,
        poll: LongPoll,
        selection: Selection,
        freshness: Freshness,
        answer: impl FnOnce(&Edge, Option<Revision>) -> Answer + Send + 'static,
    ) -> Answer {
        let Some(quiet) = self.edge.quiet(&self.plain(), poll, selection, freshness).await? else {
            return answer(&self.edge, None);
        };
        let edge = self.edge.clone();
        Ok(respond::later(async move {
            let (changed, revision) = quiet.wait().await?;
            answer(&edge, (!changed).then_some(revision))
        }))
    }
}

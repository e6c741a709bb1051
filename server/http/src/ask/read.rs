//! ① How a read is meant: how fresh, as of when, and whether to wait for something newer.

use coracle_api::Span;
use coracle_app::access::{Counted, Vigil};
use coracle_app::read::{Freshness, LongPoll};
use coracle_store::{Revision, Selection};
use http::header;

use crate::ask::call::Call;
use crate::door::edge::Edge;
use crate::say::problem::{Answer, bad_query};
use crate::say::respond;

/// Form of an answer or stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Format {
    Raw,
    Json,
    Ndjson,
    Sse,
}

impl Call {
    /// `consistency`, `max_stale`, `min_revision`.
    pub fn reading(&mut self) -> Answer<Freshness> {
        let stale =
            self.query.word("consistency", &[("linearizable", false), ("stale", true)])?.unwrap_or(false);
        let max_stale = self.query.span("max_stale", Span::ZERO..=Span::MAX)?;
        let min_revision = self.query.number("min_revision", 0..=u64::MAX)?.map(Revision);
        if max_stale.is_some() && !stale {
            return Err(bad_query("max_stale", "only with consistency=stale"));
        }
        Ok(Freshness { stale, max_stale, min_revision })
    }

    /// `wait` with `after`.
    pub fn long_poll(&mut self) -> Answer<Option<LongPoll>> {
        let wait = self.wait()?;
        let after = self.query.number("after", 0..=u64::MAX)?.map(Revision);
        match (wait, after) {
            (Some(wait), after) => Ok(Some(LongPoll { wait, after })),
            (None, Some(_)) if self.preferred_wait().is_none() => {
                Err(bad_query("after", "only with wait or watch=true"))
            }
            (None, _) => Ok(None),
        }
    }

    /// `format=`, or what the `Accept` header asks for; `None` if neither says anything.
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
            // Libraries that name JSON first but take anything are not asking for an envelope.
            "application/json" if !accept.contains("*/*") => Format::Json,
            _ => return Ok(None),
        };
        Ok(words.iter().any(|(_, format)| *format == asked).then_some(asked))
    }

    /// Bring this node to where it may look at what is to be read.
    pub async fn settle(&self, what: &Selection, freshness: Freshness) -> Answer<()> {
        Ok(self.edge.settle(&self.plain(), what, freshness).await?)
    }

    /// Whether settings that the body leaves out shall stay: `merge=true`. Then this node is made ready to read them.
    pub async fn merges(&mut self, what: &Selection) -> Answer<bool> {
        let merges = self.query.flag("merge")?.unwrap_or(false);
        if merges {
            self.settle(what, Freshness::default()).await?;
        }
        Ok(merges)
    }

    /// The rest of a JSON read's parameters, and the wait they ask for. `Some`: nothing in the selection has changed up
    /// to that revision, answer 304.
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

    /// Wait until something in the selection has changed after the poll's revision. True: it has. False: nothing did
    /// in time, up to and including the revision answered.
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

    /// The same for a read that needs nothing of the call any more: what waits is only the answer. It is given the
    /// revision up to which nothing has changed, if nothing has.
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

//! Messages that are followed: what a topic keeps, then what comes.
//!
//! The topic's own keys are read, not the history: what a topic keeps is told whatever has been compacted. What retention
//! took before it was read is told as a gap. If that happens to a stream that had caught up, while it still has a backlog,
//! its reader is too slow for what comes.

use coracle_recipes::topic::{self, Ahead, Position, Reach};
use coracle_store::{Level, Revision, Store};

use super::messages::{Begin, LOOKS, position};
use crate::follow::{Frame, Next, Source, Stream};
use crate::read::Freshness;
use crate::{App, Caller, Fault};

/// Messages, and bytes of their bodies and headers, looked for in one go.
const BATCH: usize = 256;
const BATCH_BYTES: usize = 64 * 1024;

/// The messages that a subject covers.
pub struct Messages {
    subject: String,
    is_pattern: bool,
    /// Everything up to here was told, or is not for this stream.
    at: Position,
    /// To be told first.
    gap: Option<(u64, u64)>,
    /// The position up to which losses were told last, and the number of the newest loss then.
    told: u64,
    heard: u64,
    /// The last look found more than it took.
    backlog: bool,
}

/// Follow the messages that a subject covers. Answers the revision that the stream begins with.
///
/// # Errors
/// This node does not get to where it may look, or has no place for another stream.
pub async fn follow(
    app: &App,
    caller: &Caller,
    subject: String,
    begin: Option<Begin>,
    freshness: Freshness,
) -> Result<(Revision, Stream<Messages>), Fault> {
    let place = app.open_stream()?;
    let what = topic::messages(&subject);
    let watch = app.node.watch(what.clone());
    app.settle(caller, &what, freshness).await?;
    let (heard, bounds, revision) = app.node.read(|store| {
        let view = store.view();
        (heard(store), topic::bounds(view, &subject), view.revision())
    });
    // A table of current values is read from its beginning, unless somebody knows better.
    let is_table = bounds.is_some_and(|bounds| bounds.max_per_key.is_some());
    let begin = begin.unwrap_or(if is_table { Begin::First } else { Begin::New });
    let (at, gap) = begin.find(app, caller, &subject).await?;
    // Where losses have no numbers, their position sets apart those from before the stream.
    let before = || app.node.read(|store| topic::lost(store.view(), &subject, None, at, 0));
    let told = (heard == 0 && !begin.may_miss()).then(before).flatten().map_or(0, |(_, to)| to);
    let messages = Messages {
        at,
        gap,
        is_pattern: topic::is_pattern(&subject),
        subject,
        told,
        heard: if begin.may_miss() { 0 } else { heard },
        backlog: false,
    };
    Ok((revision, Stream::new(app, messages, watch, place, freshness)))
}

/// The number of the newest loss. Level 1 does not number them, so there a stream has heard of none, and always looks.
fn heard(store: &Store) -> u64 {
    if store.level() < Level::TWO { 0 } else { topic::heard(store.view()) }
}

impl Source for Messages {
    /// There is no snapshot: what is kept are messages, too.
    type Items = std::convert::Infallible;
    /// All messages of one or several revisions.
    type Changes = Vec<topic::Found>;

    async fn look(&mut self, app: &App, is_live: bool) -> Next<Self::Items, Self::Changes> {
        if let Some((from, to)) = self.gap.take() {
            return Next::Frame(Frame::Gap { from, to });
        }
        let (subject, at) = (&*self.subject, self.at);
        let reach = Reach { messages: BATCH, bytes: BATCH_BYTES, looks: LOOKS, whole: true };
        let (heard, lost, ahead, revision) = app.node.read(|store| {
            let view = store.view();
            let is_new = topic::heard(view) > self.heard;
            let lost = is_new.then(|| topic::lost(view, subject, None, at, self.heard)).flatten();
            let lost = lost.filter(|(_, to)| self.heard > 0 || *to > self.told);
            (heard(store), lost, topic::ahead(view, subject, at, reach), view.revision())
        });
        self.heard = heard;
        if let Some((from, to)) = lost {
            if is_live && self.backlog {
                return Next::Lost(self.after());
            }
            let from = if self.is_pattern { from } else { from.max(self.told) };
            self.told = to;
            return Next::Frame(Frame::Gap { from, to });
        }
        let Ahead { found, upto, end, .. } = ahead;
        self.backlog = !end;
        self.at = match (self.is_pattern, end) {
            (true, true) => Position::after(revision),
            (true, false) => Position::after(upto.revision),
            (false, _) => upto,
        };
        match end {
            _ if !found.is_empty() => Next::Frame(Frame::Changes(found)),
            true => Next::End(revision),
            false => Next::More,
        }
    }

    fn pass(&mut self, revision: Revision) {
        if self.is_pattern {
            self.at = Position::after(revision.max(self.at.revision));
        }
    }

    fn after(&self) -> u64 {
        position(&self.subject, self.at)
    }
}

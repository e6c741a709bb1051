//! The watch source for topics: first the retained messages, then new ones.
//!
//! It reads the topic's own keys instead of the history, so compaction does not affect it. Messages that retention
//! removed before they were read are reported as a gap. If that happens to a stream that had caught up and now has a
//! backlog, its client is too slow, and the stream ends.

use coracle_recipes::topic::{self, Ahead, Position, Reach};
use coracle_store::{Level, Revision, Store};

use super::messages::{Begin, LOOKS, position};
use crate::follow::{Frame, Next, Source, Stream};
use crate::read::Freshness;
use crate::{App, Caller, Fault};

/// The maximum number of messages per read, and the maximum size of their bodies and headers.
const BATCH: usize = 256;
const BATCH_BYTES: usize = 64 * 1024;

/// A [`WatchSource`] that reads the messages of a topic or pattern.
pub struct Messages {
    subject: String,
    is_pattern: bool,
    /// Every message up to here was sent or does not match this stream.
    at: Position,
    /// A gap to report before anything else.
    gap: Option<(u64, u64)>,
    /// The position up to which losses have been reported and, below, the number of the newest loss at that time.
    told: u64,
    heard: u64,
    /// The last read did not reach the end.
    backlog: bool,
}

/// Opens a watch stream on a topic or pattern. Also returns the revision at which it starts.
///
/// # Errors
/// This node cannot reach the required freshness in time, or has too many streams.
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
    // A topic with `max_per_key` is a table of current values, so by default it is read from the start.
    let is_table = bounds.is_some_and(|bounds| bounds.max_per_key.is_some());
    let begin = begin.unwrap_or(if is_table { Begin::First } else { Begin::New });
    let (at, gap) = begin.find(app, caller, &subject).await?;
    // If losses are not numbered, their position distinguishes those that predate the stream.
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

/// The number of the newest loss. Feature level 1 does not number losses, so there it is 0 and the stream checks on
/// every read.
fn heard(store: &Store) -> u64 {
    if store.level() < Level::TWO { 0 } else { topic::heard(store.view()) }
}

impl Source for Messages {
    /// There is no snapshot, because retained messages are sent as changes too.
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

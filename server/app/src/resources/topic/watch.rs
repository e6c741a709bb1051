//! The watch source for topics: first the retained messages, then new ones.
//!
//! It reads the topic's own keys instead of the history, so compaction does not affect it. Messages that retention
//! removed before they were read are reported as a gap. If that happens to a stream that had caught up and now has a
//! backlog, its client is too slow, and the stream ends.

use coracle_recipes::topic::{self, MessagePosition, ScanLimits, TopicScan};
use coracle_store::Revision;

use super::messages::{SCAN_LIMIT, TopicStart, position};
use crate::request::read::Freshness;
use crate::stream::watch::{SourceStep, WatchFrame, WatchSource, WatchStream};
use crate::{ApiError, App, Caller};

/// The maximum number of messages per read, and the maximum size of their bodies and headers.
const BATCH: usize = 256;
const BATCH_BYTES: usize = 64 * 1024;

/// A [`WatchSource`] that reads the messages of a topic or pattern.
pub struct TopicSource {
    subject: String,
    is_pattern: bool,
    /// Every message up to here was sent or does not match this stream.
    at: MessagePosition,
    /// A gap to report before anything else.
    gap: Option<(u64, u64)>,
    /// The position up to which losses have been reported and, below, the number of the newest loss at that time.
    reported_loss: u64,
    last_loss_number: u64,
    /// The last read did not reach the end.
    backlog: bool,
}

/// Opens a watch stream on a topic or pattern. Also returns the revision at which it starts.
///
/// # Errors
/// This node cannot reach the required freshness in time, or has too many streams.
pub async fn watch_messages(
    app: &App,
    caller: &Caller,
    subject: String,
    begin: Option<TopicStart>,
    freshness: Freshness,
) -> Result<(Revision, WatchStream<TopicSource>), ApiError> {
    let slot = app.admit_stream()?;
    let what = topic::message_selection(&subject);
    let watch = app.node.watch_pattern(topic::message_pattern(&subject, None));
    app.prepare_read(caller, &what, freshness).await?;

    let (last_loss_seen, bounds, revision) = app.node.read(|store| {
        let view = store.view();
        (topic::latest_loss_number(view), topic::bounds(view, &subject), view.revision())
    });
    // A topic with `max_per_key` is a table of current values, so by default it is read from the start.
    let is_table = bounds.is_some_and(|bounds| bounds.max_per_key.is_some());
    let begin = begin.unwrap_or(if is_table { TopicStart::First } else { TopicStart::New });
    let (at, gap) = begin.resolve(app, caller, &subject).await?;

    // If losses are not numbered, their position distinguishes those that predate the stream.
    let before = || app.node.read(|store| topic::find_gap(store.view(), &subject, None, at, 0));
    let reported_upto =
        (last_loss_seen == 0 && !begin.may_miss()).then(before).flatten().map_or(0, |(_, to)| to);
    let messages = TopicSource {
        at,
        gap,
        is_pattern: topic::is_pattern(&subject),
        subject,
        reported_loss: reported_upto,
        last_loss_number: if begin.may_miss() { 0 } else { last_loss_seen },
        backlog: false,
    };
    Ok((revision, WatchStream::new(app, messages, watch, slot, freshness)))
}

impl WatchSource for TopicSource {
    /// There is no snapshot, because retained messages are sent as changes too.
    type Items = std::convert::Infallible;
    /// All messages of one or several revisions.
    type Changes = Vec<topic::LocatedMessage>;

    async fn read_next(&mut self, app: &App, is_live: bool) -> SourceStep<Self::Items, Self::Changes> {
        if let Some((from, to)) = self.gap.take() {
            return SourceStep::Frame(WatchFrame::Gap { from, to });
        }

        let subject = &*self.subject;
        let at = self.at;
        let reach =
            ScanLimits { messages: BATCH, bytes: BATCH_BYTES, scanned: SCAN_LIMIT, whole_revisions: true };
        let (last_loss_seen, lost, ahead, revision) = app.node.read(|store| {
            let view = store.view();
            let is_new = topic::latest_loss_number(view) > self.last_loss_number;
            let lost =
                is_new.then(|| topic::find_gap(view, subject, None, at, self.last_loss_number)).flatten();
            let lost = lost.filter(|(_, to)| self.last_loss_number > 0 || *to > self.reported_loss);
            (
                topic::latest_loss_number(view),
                lost,
                topic::read_after(view, subject, at, reach),
                view.revision(),
            )
        });

        let bytes = ahead.found.iter().map(|found| found.message.bytes()).sum();
        if !app.try_room(bytes) {
            drop(ahead);
            // A stream does not fail for lack of room.
            let _ = Box::pin(app.await_room(bytes)).await;
            return SourceStep::More;
        }

        self.last_loss_number = last_loss_seen;
        if let Some((from, to)) = lost {
            if is_live && self.backlog {
                return SourceStep::Lost(self.resume_position());
            }
            let from = if self.is_pattern { from } else { from.max(self.reported_loss) };
            self.reported_loss = to;
            return SourceStep::Frame(WatchFrame::Gap { from, to });
        }

        let TopicScan { found, upto, end, .. } = ahead;
        self.backlog = !end;
        self.at = match (self.is_pattern, end) {
            (true, true) => MessagePosition::after(revision),
            (true, false) => MessagePosition::after(upto.revision),
            (false, _) => upto,
        };
        match end {
            _ if !found.is_empty() => SourceStep::Frame(WatchFrame::Changes(found)),
            true => SourceStep::End(revision),
            false => SourceStep::More,
        }
    }

    fn skip_to(&mut self, revision: Revision) {
        if self.is_pattern {
            self.at = MessagePosition::after(revision.max(self.at.revision));
        }
    }

    fn resume_position(&self) -> u64 {
        position(&self.subject, self.at)
    }
}

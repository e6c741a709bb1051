//! Reads pages of a topic's messages from a start position, immediately or after waiting for the first one.

use coracle_api::{Code, Span};
use coracle_recipes::topic::{self, Found, Position, Reach};
use coracle_store::{Revision, Store, Timestamp, View};
use tokio::time::Instant;

use crate::read::Freshness;
use crate::rest::Woken;
use crate::soon::Soon;
use crate::{App, Caller, Fault};

/// The maximum size of the message bodies in one page.
const PAGE_BYTES: usize = 1024 * 1024;
/// The number of messages and publishes scanned per acquisition of the state lock. Each costs up to three rows.
pub(super) const LOOKS: usize = 640;

/// Where a reader starts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Begin {
    /// After a position that the reader has seen. Messages lost since then are reported as a gap.
    After(u64),
    New,
    First,
    Last,
    /// At the message with this seq.
    Seq(u64),
    Time(Timestamp),
}

/// How far beyond the newest message a reader may ask to begin.
const AHEAD: u64 = 1_000;

impl Begin {
    /// Rejects a seq far beyond the newest message. It was probably meant as a time, and the reader would wait
    /// silently.
    pub(super) async fn check(
        self,
        app: &App,
        caller: &Caller,
        subject: &str,
        argument: &'static str,
    ) -> Result<(), Fault> {
        let newest = |store: &Store| topic::newest(store.view(), subject).seq;
        if let Self::Seq(seq) = self
            && app.is_foreign(caller, seq.saturating_sub(AHEAD), newest).await?
        {
            let detail = format!(
                "a number is read as a seq, and this one is far beyond the topic's last; write a time as 2026-11-22T05:40:11Z seq={seq} last_seq={}",
                app.node.read(newest)
            );
            return Err(Fault::argument(argument, detail));
        }
        Ok(())
    }

    /// Returns the position just before the start, and a gap if the cluster never had the requested position. The
    /// reader then starts after the last message that a restore kept, or else at the first message.
    pub(super) async fn find(
        self,
        app: &App,
        caller: &Caller,
        subject: &str,
    ) -> Result<(Position, Option<(u64, u64)>), Fault> {
        self.check(app, caller, subject, "from").await?;
        let newest = |store: &Store| position(subject, topic::newest(store.view(), subject));
        if let Self::After(after) = self
            && let Some(kept) = app.node.read(|store| kept_before(store, subject, after))
        {
            return Ok((Self::After(kept).place(app, subject).await, Some((after, kept))));
        }
        if let Self::After(after) = self
            && app.is_foreign(caller, after, newest).await?
        {
            let first = Self::First.place(app, subject).await;
            return Ok((first, Some((after, position(subject, first)))));
        }
        Ok((self.place(app, subject).await, None))
    }

    /// The position just before the start.
    pub(super) async fn place(self, app: &App, subject: &str) -> Position {
        let read =
            |place: fn(View<'_>, &str) -> Position| app.node.read(|store| place(store.view(), subject));
        match self {
            Self::After(position) if topic::is_pattern(subject) => Position::after(Revision(position)),
            Self::After(position) => Position::after_seq(position),
            Self::New => read(topic::newest),
            Self::First => read(topic::oldest),
            Self::Last => last(app, subject).await,
            Self::Seq(seq) => Position::after_seq(seq - 1),
            Self::Time(time) => app.node.read(|store| topic::before_time(store.view(), subject, time)),
        }
    }

    /// Whether the reader can miss messages, which requires that it resumes from a known position.
    pub(super) fn may_miss(self) -> bool {
        matches!(self, Self::After(_))
    }
}

/// If a restore lost `position`, the last position before it that the restore kept.
fn kept_before(store: &Store, subject: &str, position: u64) -> Option<u64> {
    if topic::is_pattern(subject) {
        return store.kept_before(Revision(position)).map(|kept| kept.0);
    }
    topic::kept_before(store.view(), subject, position)
}

/// The position just before the newest message. Any number of publishes to other topics may have followed it.
async fn last(app: &App, subject: &str) -> Position {
    let mut before = None;
    loop {
        let look = |store: &Store| topic::before_last(store.view(), subject, before, LOOKS);
        match app.node.read(look) {
            Ok(place) => return place,
            Err(further) => before = Some(further),
        }
        tokio::task::yield_now().await;
    }
}

/// A position as clients see it: a seq for a topic, or a revision for a pattern.
#[must_use]
pub fn position(subject: &str, place: Position) -> u64 {
    if topic::is_pattern(subject) { place.revision.0 } else { place.seq }
}

/// The parameters of [`read`].
#[derive(Debug, Clone)]
pub struct Wanted {
    /// A topic or a pattern.
    pub subject: String,
    /// The default is the first message, or new messages only if `wait` is set.
    pub begin: Option<Begin>,
    pub limit: usize,
    /// How long to wait for the first message.
    pub wait: Option<Span>,
}

/// One page of messages.
#[derive(Debug)]
pub struct Page {
    pub found: Vec<Found>,
    /// The first and last position of the messages that were lost before this page.
    pub gap: Option<(u64, u64)>,
    /// The position after this page.
    pub upto: Position,
    pub more: bool,
    pub revision: Revision,
}

/// Reads a page. It can be empty even after a wait.
///
/// # Errors
/// This node cannot reach the required freshness in time, or has too many waiters.
pub async fn read(
    app: &App,
    caller: &Caller,
    wanted: Wanted,
    freshness: Freshness,
) -> Result<Soon<Page>, Fault> {
    let Wanted { subject, begin, limit, wait } = wanted;
    let begin = begin.unwrap_or(if wait.is_some() { Begin::New } else { Begin::First });
    let what = topic::messages(&subject);
    let mut watch = app.node.watch(what.clone());
    app.settle(caller, &what, freshness).await?;
    let (after, gap) = begin.find(app, caller, &subject).await?;
    let mut page = Page::read(app, &subject, after, limit, begin.may_miss()).await;
    if gap.is_some() && page.gap.is_some() {
        // A page reports one gap, so the next page reports the other.
        page = Page { found: Vec::new(), upto: after, more: true, ..page };
    }
    page.gap = gap.or(page.gap);
    let Some(wait) = wait.filter(|wait| page.is_empty() && !wait.is_zero()) else {
        return Ok(Soon::Now(page));
    };
    let (place, app, end) = (app.park()?, app.clone(), Instant::now() + wait.as_duration());
    Ok(Soon::Later(Box::pin(async move {
        let _place = place;
        while page.is_empty() {
            match app.rest(watch.changed(), Some(end)).await {
                Woken::Changed(_) => {
                    // Boxed, so that this rare step does not make every waiter's future larger.
                    page = Box::pin(Page::read(&app, &subject, page.upto, limit, begin.may_miss())).await;
                }
                Woken::Time => break,
                Woken::Leave(why) => return Err(why.into()),
            }
        }
        Ok(page)
    })))
}

impl Page {
    /// Reads until the page is full or there are no more messages. A page of a pattern ends at a revision boundary.
    async fn read(app: &App, subject: &str, after: Position, limit: usize, may_miss: bool) -> Self {
        let mut page = Self { found: Vec::new(), gap: None, upto: after, more: false, revision: Revision(0) };
        let (mut bytes, mut first) = (0, true);
        loop {
            let reach = Reach {
                messages: limit.saturating_sub(page.found.len()),
                bytes: PAGE_BYTES.saturating_sub(bytes),
                looks: LOOKS,
                whole: topic::is_pattern(subject),
            };
            let (ahead, gap, revision) = app.node.read(|store| {
                let view = store.view();
                let gap =
                    if first && may_miss { topic::lost(view, subject, None, page.upto, 0) } else { None };
                (topic::ahead(view, subject, page.upto, reach), gap, view.revision())
            });
            bytes += ahead.found.iter().map(|found| found.message.bytes()).sum::<usize>();
            page.gap = page.gap.or(gap);
            page.found.extend(ahead.found);
            page.upto = ahead.upto;
            page.revision = revision;
            first = false;
            if ahead.end {
                // Nothing else matches up to this revision, so the next read can skip it.
                if topic::is_pattern(subject) {
                    page.upto = Position::after(revision);
                }
                break;
            }
            if page.found.len() >= limit || bytes >= PAGE_BYTES {
                page.more = true;
                break;
            }
            tokio::task::yield_now().await;
        }
        page
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.found.is_empty() && self.gap.is_none()
    }
}

/// Reads one message from this node's state. Also returns the revision that was read.
///
/// # Errors
/// The message does not exist, or is no longer retained.
pub fn message(app: &App, name: &str, seq: u64) -> Result<(Found, Revision), Fault> {
    let (found, revision) =
        app.node.read(|store| (topic::message(store.view(), name, seq), store.revision()));
    let missing = || {
        let detail = format!("the message does not exist, or is no longer retained topic={name} seq={seq}");
        Fault::new(Code::MessageNotFound, detail).with("topic", name).with("seq", seq).at_revision(revision)
    };
    Ok((found.ok_or_else(missing)?, revision))
}

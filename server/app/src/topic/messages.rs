//! Reading messages: where to begin, a page from there on, at once or when there is something.

use coracle_api::{Code, Span};
use coracle_recipes::topic::{self, Found, Position, Reach};
use coracle_store::{Revision, Store, Timestamp, View};
use tokio::time::Instant;

use crate::read::Freshness;
use crate::rest::Woken;
use crate::soon::Soon;
use crate::{App, Caller, Fault};

/// Bodies of one page.
const PAGE_BYTES: usize = 1024 * 1024;
/// Messages and publishes looked at under one hold of the state's lock. Each costs up to three rows.
pub(super) const LOOKS: usize = 640;

/// Where a reader begins.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Begin {
    /// Behind a position that it knows: it is told what was lost since.
    After(u64),
    New,
    First,
    Last,
    /// With this message.
    Seq(u64),
    Time(Timestamp),
}

/// How far beyond the newest message a reader may ask to begin.
const AHEAD: u64 = 1_000;

impl Begin {
    /// Refuse a seq far beyond the newest: it was meant as a time, and the reader would wait in silence.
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
                "a number is a seq, and the topic is far from this one; a time is written as 2026-11-22T05:40:11Z \
                 seq={seq} last_seq={}",
                app.node.read(newest)
            );
            return Err(Fault::argument(argument, detail));
        }
        Ok(())
    }

    /// The place just before, and a gap if the reader names a position that the cluster never had: then it begins
    /// behind what a restore has kept, or else with the first message.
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

    /// The place just before.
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

    /// Whether something can be lost for the reader: only behind what it knows.
    pub(super) fn may_miss(self) -> bool {
        matches!(self, Self::After(_))
    }
}

/// If a position is one that a restore has lost: the last one before it that it has kept.
fn kept_before(store: &Store, subject: &str, position: u64) -> Option<u64> {
    if topic::is_pattern(subject) {
        return store.kept_before(Revision(position)).map(|kept| kept.0);
    }
    topic::kept_before(store.view(), subject, position)
}

/// Just before the newest message, which may be behind any number of publishes to other topics.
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

/// A place as readers know it: a seq of a topic, a revision of a pattern.
#[must_use]
pub fn position(subject: &str, place: Position) -> u64 {
    if topic::is_pattern(subject) { place.revision.0 } else { place.seq }
}

/// Which messages are asked for.
#[derive(Debug, Clone)]
pub struct Wanted {
    /// A topic or a pattern.
    pub subject: String,
    /// Without it, the first; the new ones if there is a wait.
    pub begin: Option<Begin>,
    pub limit: usize,
    /// How long to wait for the first one.
    pub wait: Option<Span>,
}

/// Messages from a place on.
#[derive(Debug)]
pub struct Page {
    pub found: Vec<Found>,
    /// What was lost before them, as first and last position.
    pub gap: Option<(u64, u64)>,
    /// The place behind them.
    pub upto: Position,
    pub more: bool,
    pub revision: Revision,
}

/// Read a page. After a wait it may be empty.
///
/// # Errors
/// This node does not get to where it may look, or has no place for one more that waits.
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
        // A page tells one gap: the next page has the other.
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
                    // Boxed: what happens once in a while shall not make every wait larger.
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
    /// Read on until there are enough messages or no more. Pages of a pattern end with a revision.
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
                // Nothing happened up to now: the next look need not pass over it again.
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

/// One message as this node has it, and the revision at which it has.
///
/// # Errors
/// It is not there, or not any more.
pub fn message(app: &App, name: &str, seq: u64) -> Result<(Found, Revision), Fault> {
    let (found, revision) =
        app.node.read(|store| (topic::message(store.view(), name, seq), store.revision()));
    let missing = || {
        let detail = format!("not there, or not any more topic={name} seq={seq}");
        Fault::new(Code::MessageNotFound, detail).with("topic", name).with("seq", seq).at_revision(revision)
    };
    Ok((found.ok_or_else(missing)?, revision))
}

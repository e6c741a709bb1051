//! Reads pages of a topic's messages from a start position, immediately or after waiting for the first one.

use coracle_api::{ErrorCode, Span};
use coracle_recipes::topic::{self, LocatedMessage, MessagePosition, ScanLimits};
use coracle_store::{Revision, Store, Timestamp, View};
use tokio::time::Instant;

use crate::request::read::Freshness;
use crate::wait::deferred::Deferred;
use crate::wait::wakeup::WakeReason;
use crate::{ApiError, App, Caller};

/// The maximum size of the message bodies in one page.
const PAGE_BYTES: usize = 1024 * 1024;
/// The number of messages and publishes scanned per acquisition of the state lock. Each costs up to three rows.
pub(super) const SCAN_LIMIT: usize = 640;

/// Where a reader starts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TopicStart {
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
const MAX_SEQS_AHEAD: u64 = 1_000;

impl TopicStart {
    /// Rejects a seq far beyond the newest message. It was probably meant as a time, and the reader would wait
    /// silently.
    pub(super) async fn check(
        self,
        app: &App,
        caller: &Caller,
        subject: &str,
        argument: &'static str,
    ) -> Result<(), ApiError> {
        let newest = |store: &Store| topic::newest(store.view(), subject).seq;
        if let Self::Seq(seq) = self
            && app.is_beyond_cluster(caller, seq.saturating_sub(MAX_SEQS_AHEAD), newest).await?
        {
            let detail = format!(
                "a number is read as a seq, and this one is far beyond the topic's last; write a time as 2026-11-22T05:40:11Z seq={seq} last_seq={}",
                app.node.read(newest)
            );
            return Err(ApiError::invalid_argument(argument, detail));
        }
        Ok(())
    }

    /// Returns the position just before the start, and a gap if the cluster never had the requested position. The
    /// reader then starts after the last message that a restore kept, or else at the first message.
    pub(super) async fn resolve(
        self,
        app: &App,
        caller: &Caller,
        subject: &str,
    ) -> Result<(MessagePosition, Option<(u64, u64)>), ApiError> {
        self.check(app, caller, subject, "from").await?;
        let newest = |store: &Store| position(subject, topic::newest(store.view(), subject));
        if let Self::After(after) = self
            && let Some(kept) = app.node.read(|store| kept_before(store, subject, after))
        {
            return Ok((Self::After(kept).position_before(app, subject).await, Some((after, kept))));
        }

        if let Self::After(after) = self
            && app.is_beyond_cluster(caller, after, newest).await?
        {
            let first = Self::First.position_before(app, subject).await;
            return Ok((first, Some((after, position(subject, first)))));
        }
        Ok((self.position_before(app, subject).await, None))
    }

    /// The position just before the start.
    pub(super) async fn position_before(self, app: &App, subject: &str) -> MessagePosition {
        let read = |place: fn(View<'_>, &str) -> MessagePosition| {
            app.node.read(|store| place(store.view(), subject))
        };
        match self {
            Self::After(position) if topic::is_pattern(subject) => MessagePosition::after(Revision(position)),
            Self::After(position) => MessagePosition::after_seq(position),
            Self::New => read(topic::newest),
            Self::First => read(topic::oldest),
            Self::Last => last(app, subject).await,
            Self::Seq(seq) => MessagePosition::after_seq(seq - 1),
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
async fn last(app: &App, subject: &str) -> MessagePosition {
    let mut before = None;
    loop {
        let read_fn = |store: &Store| topic::before_last(store.view(), subject, before, SCAN_LIMIT);
        match app.node.read(read_fn) {
            Ok(place) => return place,
            Err(further) => before = Some(further),
        }
        tokio::task::yield_now().await;
    }
}

/// A position as clients see it: a seq for a topic, or a revision for a pattern.
#[must_use]
pub fn position(subject: &str, place: MessagePosition) -> u64 {
    if topic::is_pattern(subject) { place.revision.0 } else { place.seq }
}

/// The parameters of [`read`].
#[derive(Debug, Clone)]
pub struct TopicReadRequest {
    /// A topic or a pattern.
    pub subject: String,
    /// The default is the first message, or new messages only if `wait` is set.
    pub begin: Option<TopicStart>,
    pub limit: usize,
    /// How long to wait for the first message.
    pub wait: Option<Span>,
}

/// One page of messages.
#[derive(Debug)]
pub struct TopicMessagePage {
    pub found: Vec<LocatedMessage>,
    /// The first and last position of the messages that were lost before this page.
    pub gap: Option<(u64, u64)>,
    /// The position after this page.
    pub upto: MessagePosition,
    pub more: bool,
    pub revision: Revision,
}

/// Reads a page. It can be empty even after a wait.
///
/// # Errors
/// This node cannot reach the required freshness in time, or has too many waiters or large responses.
pub async fn read(
    app: &App,
    caller: &Caller,
    request: TopicReadRequest,
    freshness: Freshness,
) -> Result<Deferred<TopicMessagePage>, ApiError> {
    let TopicReadRequest { subject, begin, limit, wait } = request;
    let begin = begin.unwrap_or(if wait.is_some() { TopicStart::New } else { TopicStart::First });
    let what = topic::message_selection(&subject);
    let mut watch = app.node.watch(what.clone());
    app.prepare_read(caller, &what, freshness).await?;

    let (after, gap) = begin.resolve(app, caller, &subject).await?;
    let mut page = TopicMessagePage::read(app, &subject, after, limit, begin.may_miss()).await?;
    if gap.is_some() && page.gap.is_some() {
        // A page reports one gap, so the next page reports the other.
        page = TopicMessagePage { found: Vec::new(), upto: after, more: true, ..page };
    }
    page.gap = gap.or(page.gap);

    let Some(wait) = wait.filter(|wait| page.is_empty() && !wait.is_zero()) else {
        return Ok(Deferred::Ready(page));
    };

    let place = app.admit_waiter()?;
    let app = app.clone();
    let end = Instant::now() + wait.as_duration();
    Ok(Deferred::Pending(Box::pin(async move {
        let _place = place;
        while page.is_empty() {
            match app.wait_for_wakeup(watch.changed(), Some(end)).await {
                WakeReason::Changed(_) => {
                    // Boxed, so that this rare step does not make every waiter's future larger.
                    page =
                        Box::pin(TopicMessagePage::read(&app, &subject, page.upto, limit, begin.may_miss()))
                            .await?;
                }
                WakeReason::Timeout => break,
                WakeReason::Evicted(why) => return Err(why.into()),
            }
        }
        Ok(page)
    })))
}

impl TopicMessagePage {
    async fn read(
        app: &App,
        subject: &str,
        after: MessagePosition,
        limit: usize,
        may_miss: bool,
    ) -> Result<Self, ApiError> {
        /// A message's position, time and other fields in a response.
        const FIELD_BYTES: usize = 128;
        let read = || async move { Ok(Self::scan(app, subject, after, limit, may_miss).await) };
        let size = |page: &Self| page.found.iter().map(|found| found.message.bytes() + FIELD_BYTES).sum();
        app.read_with_room(read, size).await
    }

    /// Reads until the page is full or there are no more messages. A page of a pattern ends at a revision boundary.
    async fn scan(app: &App, subject: &str, after: MessagePosition, limit: usize, may_miss: bool) -> Self {
        let mut page = Self { found: Vec::new(), gap: None, upto: after, more: false, revision: Revision(0) };
        let mut bytes = 0;
        let mut first = true;

        loop {
            let reach = ScanLimits {
                messages: limit.saturating_sub(page.found.len()),
                bytes: PAGE_BYTES.saturating_sub(bytes),
                scanned: SCAN_LIMIT,
                whole_revisions: topic::is_pattern(subject),
            };
            let (ahead, gap, revision) = app.node.read(|store| {
                let view = store.view();
                let gap =
                    if first && may_miss { topic::find_gap(view, subject, None, page.upto, 0) } else { None };
                (topic::read_after(view, subject, page.upto, reach), gap, view.revision())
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
                    page.upto = MessagePosition::after(revision);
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
pub fn message(app: &App, name: &str, seq: u64) -> Result<(LocatedMessage, Revision), ApiError> {
    let (found, revision) =
        app.node.read(|store| (topic::message(store.view(), name, seq), store.revision()));
    let missing = || {
        let detail = format!("the message does not exist, or is no longer retained topic={name} seq={seq}");
        ApiError::new(ErrorCode::MessageNotFound, detail)
            .with("topic", name)
            .with("seq", seq)
            .at_revision(revision)
    };
    Ok((found.ok_or_else(missing)?, revision))
}

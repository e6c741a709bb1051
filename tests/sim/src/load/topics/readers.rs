//! Topic readers that track their own offset. They follow streams, read pages, disconnect for a while and resume on any
//! node.

use std::time::Duration;

use coracle_api::Span;
use coracle_app::request::read::Freshness;
use coracle_app::resources::topic::{self as app, TopicReadRequest, TopicStart};
use coracle_app::stream::watch::WatchFrame;
use coracle_app::{ApiError, App, Caller};
use coracle_recipes::topic::LocatedMessage;
use coracle_store::{Revision, Value};
use tokio::time::{Instant, sleep, timeout_at};

use super::model::{Model, Published};
use super::{NAME, SUBJECTS};
use crate::client::{Client, ResponseSender, awaited};
use crate::load::messaging::{CALL_TIMEOUT, attempt};
use crate::load_context::LoadContext;
use crate::trace::{self, Time};
use crate::verdict::{Verdict, ensure};

/// A page, or a frame of a stream.
#[derive(Debug, Clone, Default)]
struct ReadBatch {
    gap: Option<(u64, u64)>,
    messages: Vec<(u64, Value)>,
    /// The position to resume from.
    after: u64,
    /// Nothing more was published up to this revision.
    complete: Option<Revision>,
}

/// A reader and everything that it has received.
pub struct Reader {
    name: String,
    subject: &'static str,
    news: Vec<(Time, ReadBatch)>,
    /// The intervals in which the reader waited for messages.
    listened: Vec<(Time, Time)>,
}

impl Reader {
    pub async fn run(load_context: &LoadContext, client: &Client) -> Self {
        let rng = &client.rng;
        let subject = client.rng.pick(&SUBJECTS);
        let mut reader = Self { name: client.name.clone(), subject, news: Vec::new(), listened: Vec::new() };

        while load_context.is_running() {
            let after = reader.news.last().map_or(0, |(_, news)| news.after);
            let freshness = Freshness { stale: rng.chance(0.3), ..Freshness::default() };
            let what = format!("{subject} after={after} stale={}", freshness.stale);

            if rng.chance(0.5) {
                let slowness = Duration::from_millis(rng.pick(&[0, 0, 700]));
                let began = trace::now();
                let request = async move |app, caller, out| {
                    follow(&app, &caller, (subject, after), freshness, slowness, out).await
                };

                let mut stream = client.stream(NAME, format!("follow {what}"), request);
                let end = Instant::now() + rng.millis(5..=4000);
                while let Ok(Some(Ok(news))) = timeout_at(end, stream.next()).await {
                    reader.news.push((trace::now(), news));
                }
                reader.listened.extend(slowness.is_zero().then_some((began, trace::now())));
            } else {
                let wait = Span::from_millis_saturating(rng.pick(&[0, 1500]));
                let wanted = TopicReadRequest {
                    subject: subject.into(),
                    begin: Some(TopicStart::After(after)),
                    limit: rng.pick(&[2, 100]),
                    wait: Some(wait),
                };
                let request = async move |app, caller| {
                    let page = awaited(app::read(&app, &caller, wanted.clone(), freshness).await?).await?;
                    let after = app::position(subject, page.upto);
                    let complete = (!page.more).then_some(page.revision);
                    Ok(ReadBatch { gap: page.gap, messages: numbered(page.found), after, complete })
                };

                let call = attempt(client, NAME, format!("read {what} wait={wait}"), wait, request).await;
                reader.news.extend(call.success().map(|news| (call.answered_at, news.clone())));
                reader.listened.push((call.sent_at, call.answered_at));
            }
            rng.sleep_millis(0..=rng.pick(&[50, 50, 2000])).await;
        }
        reader
    }

    /// Checks that the reader got each message once and in order, or was notified of its loss before moving past it.
    pub fn check(&self, load_context: &LoadContext, model: &Model) -> Verdict {
        let Self { name, subject, .. } = self;
        let all = model.of(subject);
        let mut ahead = &all[..];
        let mut gaps = Vec::new();

        for (at, news) in &self.news {
            if let Some(gap) = news.gap {
                // A gap does not advance the reader's position, so the next request may report it again.
                let is_true = ahead.iter().any(|it| it.is_loss && it.is_in(subject, gap));
                ensure!(
                    is_true,
                    "P3",
                    NAME,
                    "at {at:?} {name} was notified of the gap {gap:?}, but missed no message in it"
                );
                gaps.push(gap);
                load_context.count("topics: gaps reported to readers");
            }

            let mut passed = Vec::<&Published>::new();
            for (seq, body) in &news.messages {
                let skipped = ahead.iter().take_while(|it| (it.seq, &it.body) != (*seq, body)).count();
                ensure!(
                    skipped < ahead.len(),
                    "P1",
                    NAME,
                    "at {at:?} {name} received {body:?} as {seq}, which is not after its position"
                );
                passed.extend(&ahead[..skipped]);
                self.was_woken(load_context, ahead[skipped].revision, *at)?;
                ahead = &ahead[skipped + 1..];
                load_context.count("topics: messages read");
            }

            passed.extend(
                ahead.iter().copied().take_while(|it| {
                    it.position(subject) <= news.after || Some(it.revision) <= news.complete
                }),
            );
            for it in passed {
                let is_excused =
                    it.gone.is_some() && (!it.is_loss || gaps.iter().any(|gap| it.is_in(subject, *gap)));
                ensure!(
                    is_excused,
                    "P2",
                    NAME,
                    "at {at:?} {name} moved past {:?} without receiving the message or a gap",
                    it.body
                );
            }
        }
        Ok(())
    }

    /// Checks that in a healthy cluster a waiting reader receives new messages immediately.
    fn was_woken(&self, load_context: &LoadContext, revision: Revision, arrived: Time) -> Verdict {
        let published = load_context.ledger().entry_of_revision(revision).map_or(arrived, |entry| entry.at);
        let due = published + CALL_TIMEOUT / 2;
        let listened = self
            .listened
            .iter()
            .any(|(from, to)| *from <= published && due < *to && load_context.was_quiet(*from, due));
        ensure!(
            arrived <= due || !listened,
            "P3",
            NAME,
            "{} was waiting, but a message published at {published:?} arrived only at {arrived:?}",
            self.name
        );
        Ok(())
    }
}

/// The node's end of a stream whose reader takes `slowness` for each frame.
async fn follow(
    app: &App,
    caller: &Caller,
    (subject, after): (&str, u64),
    freshness: Freshness,
    slowness: Duration,
    out: ResponseSender<ReadBatch>,
) -> Result<(), ApiError> {
    let (_, mut stream) =
        app::watch_messages(app, caller, subject.into(), Some(TopicStart::After(after)), freshness).await?;
    while let Some(frame) = stream.next(Instant::now() + CALL_TIMEOUT).await {
        let mut news = ReadBatch { after: stream.resume_position(), ..ReadBatch::default() };
        match frame {
            WatchFrame::Changes(found) => news.messages = numbered(found),
            WatchFrame::Gap { from, to } => news.gap = Some((from, to)),
            WatchFrame::Synced { revision, .. } | WatchFrame::Progress { revision, .. } => {
                news.complete = Some(revision);
            }
            WatchFrame::Lagged { .. } | WatchFrame::Bye { .. } => {}
        }
        out.respond(news);
        sleep(slowness).await;
    }
    Ok(())
}

fn numbered(found: Vec<LocatedMessage>) -> Vec<(u64, Value)> {
    found.into_iter().map(|it| (it.position.seq, it.message.body)).collect()
}

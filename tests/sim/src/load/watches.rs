//! The watch workload. Streams and long polls resume on other nodes while keys change and history is compacted (W1 to
//! W11).

mod position;

use std::time::Duration;

use coracle_api::ErrorCode;
use coracle_app::App;
use coracle_app::request::read::{Freshness, LongPoll};
use coracle_app::stream::watch::{OnGap, WatchScope, WatchSnapshotKind, WatchStart};
use coracle_store::{Revision, Selection};
use futures::future::try_join4;
use tokio::time::{Instant, sleep, timeout};

use super::keys::{self, Folder};
use super::requests::random_timeout;
use crate::client::{Client, ResponseSender};
use crate::load_context::LoadContext;
use crate::rng::SeededRng;
use crate::trace;
use crate::verdict::{Verdict, ensure};

pub use position::Position;
use position::{Frame, PROMPT};

const FOLDER: Folder = Folder("watched/");

pub async fn run(load_context: LoadContext) -> Verdict {
    let position = |client: &Client| {
        let rng = &client.rng;
        let keys = rng.pick(&[Selection::Key(FOLDER.any_key(rng)), FOLDER.some_keys(rng).selection()]);
        Position::new(&load_context, client, FOLDER.0, keys)
    };
    let watchers = load_context
        .checking_callers("watcher", 1..=4, async |client| watch(&client, position(&client)).await);
    let pollers =
        load_context.checking_callers("poller", 1..=2, async |client| poll(&client, position(&client)).await);
    try_join4(keys::write(&load_context, FOLDER), keys::compact(&load_context, FOLDER.0), watchers, pollers)
        .await?;
    Ok(())
}

/// Watches keys through a series of streams. Sometimes the watcher starts over, or starts at a future revision.
pub async fn watch(client: &Client, mut position: Position<'_>) -> Verdict {
    let rng = &client.rng;
    while position.scene.is_running() {
        let on_gap = if rng.chance(0.2) { OnGap::Fail } else { OnGap::Report };
        let mut begin = WatchStart { after: None, snapshot: true, on_gap, ahead: true };
        let newest = position.scene.ledger().revision();
        match rng.draw(0..12) {
            0 => position.after = Revision(newest.0 + rng.draw(1..=10)),
            1 => position.after = Revision(newest.0.saturating_sub(rng.draw(0..=50))),
            2 => position.after = Revision(0),
            3 | 4 => position.after = position.scene.ledger().any_revision(rng),
            _ => begin.ahead = position.after > newest,
        }
        begin.after = Some(position.after).filter(|after| after.0 > 0);
        position.awaits_snapshot = begin.after.is_none();
        listen(client, &mut position, begin).await?;
        rng.sleep_millis(0..=rng.pick(&[100, 100, 1500])).await;
    }
    Ok(())
}

fn freshness(rng: &SeededRng) -> Freshness {
    Freshness { stale: rng.chance(0.3), ..Freshness::default() }
}

/// Reads one stream until it ends or the watcher disconnects.
async fn listen(client: &Client, position: &mut Position<'_>, begin: WatchStart) -> Verdict {
    let load_context = position.scene;
    let subject = position.subject;
    let rng = &client.rng;
    let scope = WatchScope { selection: position.keys.clone(), snapshot: WatchSnapshotKind::Records };
    let freshness = freshness(rng);
    let heartbeat = Duration::from_millis(rng.pick(&[200, 5000]));
    let slowness = rng.chance(0.2).then(|| rng.millis(100..=1500));

    let request = async move |app: App, caller, out: ResponseSender<Frame>| {
        let (_, mut stream) = app.watch_keys(&caller, scope, begin, freshness).await?;
        while let Some(frame) = stream.next(Instant::now() + heartbeat).await {
            out.respond(frame);
            sleep(slowness.unwrap_or_default()).await;
        }
        Ok(())
    };

    let mut stream = client.stream(subject, format_args!("watch {begin:?}"), request);
    let opened = trace::now();
    let mut last_received = trace::now();
    let end = opened + rng.millis(0..=8000);
    while trace::now() < end && load_context.is_running() {
        let next = timeout(PROMPT / 4, stream.next()).await;
        if slowness.is_none() {
            position.is_not_behind(opened)?;
            let is_mute = trace::now() > last_received + heartbeat + PROMPT
                && load_context.was_quiet(last_received, trace::now());
            ensure!(
                !is_mute,
                "W11",
                subject,
                "{} has received no frame since {last_received:?}",
                client.name
            );
        }

        match next {
            Ok(Some(Ok(frame))) => {
                last_received = trace::now();
                position.take(&frame)?;
            }
            Ok(Some(Err(fault))) if fault.code == ErrorCode::Compacted => return position.is_compacted(),
            Ok(_) => break,
            Err(_) => {}
        }
    }
    Ok(())
}

/// Runs long polls. A poll may report a change spuriously, but must never miss one.
async fn poll(client: &Client, mut position: Position<'_>) -> Verdict {
    let load_context = position.scene;
    let rng = &client.rng;
    while load_context.is_running() {
        let wait = rng.millis(10..=rng.pick(&[300, 3000]));
        let keys = position.keys.clone();
        let freshness = freshness(rng);
        let poll = LongPoll { wait: wait.into(), after: Some(position.after) };
        let request =
            async move |app: App, caller| match app.start_long_poll(&caller, poll, keys, freshness).await? {
                Some(quiet) => quiet.wait().await,
                None => Ok((true, app.revision())),
            };

        let what = format!("poll for changes after {}", position.after);
        let call = client.call(position.subject, what, wait + random_timeout(rng), request).await;
        position.is_not_behind(call.sent_at)?;

        if let Some(&(has_changed, revision)) = call.success() {
            let revision = revision.max(position.after);
            if has_changed {
                position.after = revision;
                load_context.count("watches: polls with a change");
            } else {
                position.pass("W4", revision)?;
                load_context.count("watches: polls without a change");
            }
        }
        rng.sleep_millis(0..=300).await;
    }
    Ok(())
}

//! The watch workload. Streams and long polls resume on other nodes while keys change and history is compacted (W1 to
//! W11).

mod position;

use std::time::Duration;

use coracle_api::Code;
use coracle_app::App;
use coracle_app::follow::{Begin, OnGap, Scope, Snapshot};
use coracle_app::read::{Freshness, LongPoll};
use coracle_store::{Revision, Selection};
use futures::future::try_join4;
use tokio::time::{Instant, sleep, timeout};

use super::asking::patience;
use super::keys::{self, Folder};
use crate::client::{Client, Out};
use crate::dice::Dice;
use crate::scene::Scene;
use crate::story;
use crate::verdict::{Verdict, ensure};

pub use position::Position;
use position::{Frame, PROMPT};

const FOLDER: Folder = Folder("watched/");

pub async fn run(scene: Scene) -> Verdict {
    let position = |client: &Client| {
        let dice = &client.dice;
        let keys = dice.pick(&[Selection::Key(FOLDER.any_key(dice)), FOLDER.some_keys(dice).selection()]);
        Position::new(&scene, client, FOLDER.0, keys)
    };
    let watchers = scene.judges("watcher", 1..=4, async |client| watch(&client, position(&client)).await);
    let pollers = scene.judges("poller", 1..=2, async |client| poll(&client, position(&client)).await);
    try_join4(keys::write(&scene, FOLDER), keys::compact(&scene, FOLDER.0), watchers, pollers).await?;
    Ok(())
}

/// Watches keys through a series of streams. Sometimes the watcher starts over, or starts at a future revision.
pub async fn watch(client: &Client, mut position: Position<'_>) -> Verdict {
    let dice = &client.dice;
    while position.scene.goes_on() {
        let on_gap = if dice.chance(0.2) { OnGap::Refuse } else { OnGap::Tell };
        let mut begin = Begin { after: None, snapshot: true, on_gap, ahead: true };
        let newest = position.scene.ledger().revision();
        match dice.draw(0..12) {
            0 => position.after = Revision(newest.0 + dice.draw(1..=10)),
            1 => position.after = Revision(newest.0.saturating_sub(dice.draw(0..=50))),
            2 => position.after = Revision(0),
            _ => begin.ahead = position.after > newest,
        }
        begin.after = Some(position.after).filter(|after| after.0 > 0);
        position.awaits_snapshot = begin.after.is_none();
        listen(client, &mut position, begin).await?;
        dice.rest(0..=dice.pick(&[100, 100, 1500])).await;
    }
    Ok(())
}

fn freshness(dice: &Dice) -> Freshness {
    Freshness { stale: dice.chance(0.3), ..Freshness::default() }
}

/// One stream, until it ends or its watcher hangs up.
async fn listen(client: &Client, position: &mut Position<'_>, begin: Begin) -> Verdict {
    let (scene, subject, dice) = (position.scene, position.subject, &client.dice);
    let scope = Scope { selection: position.keys.clone(), snapshot: Snapshot::Records };
    let (freshness, heartbeat) = (freshness(dice), Duration::from_millis(dice.pick(&[200, 5000])));
    let slowness = dice.chance(0.2).then(|| dice.millis(100..=1500));
    let request = async move |app: App, caller, out: Out<Frame>| {
        let (_, mut stream) = app.follow(&caller, scope, begin, freshness).await?;
        while let Some(frame) = stream.next(Instant::now() + heartbeat).await {
            out.say(frame);
            sleep(slowness.unwrap_or_default()).await;
        }
        Ok(())
    };
    let mut stream = client.stream(subject, format_args!("watch {begin:?}"), request);
    let (opened, mut heard) = (story::now(), story::now());
    let end = opened + dice.millis(0..=8000);
    while story::now() < end && scene.goes_on() {
        let next = timeout(PROMPT / 4, stream.next()).await;
        if slowness.is_none() {
            position.is_not_behind(opened)?;
            let is_mute = story::now() > heard + heartbeat + PROMPT && scene.was_quiet(heard, story::now());
            ensure!(!is_mute, "W11", subject, "{} has heard of no progress since {heard:?}", client.name);
        }
        match next {
            Ok(Some(Ok(frame))) => {
                heard = story::now();
                position.take(&frame)?;
            }
            Ok(Some(Err(fault))) if fault.code == Code::Compacted => return position.is_compacted(),
            Ok(_) => break,
            Err(_) => {}
        }
    }
    Ok(())
}

/// Runs long polls. A poll may report a change spuriously, but must never miss one.
async fn poll(client: &Client, mut position: Position<'_>) -> Verdict {
    let (scene, dice) = (position.scene, &client.dice);
    while scene.goes_on() {
        let (wait, keys, freshness) =
            (dice.millis(10..=dice.pick(&[300, 3000])), position.keys.clone(), freshness(dice));
        let poll = LongPoll { wait: wait.into(), after: Some(position.after) };
        let request = async move |app: App, caller| match app.quiet(&caller, poll, keys, freshness).await? {
            Some(quiet) => quiet.wait().await,
            None => Ok((true, app.revision())),
        };
        let what = format!("has anything changed after {}?", position.after);
        let call = client.call(position.subject, what, wait + patience(dice), request).await;
        position.is_not_behind(call.asked)?;
        if let Some(&(has_changed, revision)) = call.yes() {
            let revision = revision.max(position.after);
            if has_changed {
                position.after = revision;
                scene.count("watches: a poll told of a change");
            } else {
                position.pass("W4", revision)?;
                scene.count("watches: a poll told of none");
            }
        }
        dice.rest(0..=300).await;
    }
    Ok(())
}

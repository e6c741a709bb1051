//! The session workload (S1 to S4). Owners renew sessions, sometimes at the last moment, hold them through streams,
//! attach keys, close them and disappear.

mod lease;
mod model;

use std::time::Duration;

use coracle_api::Code;
use coracle_app::hold::Frame;
use coracle_app::renewals::NOT_RENEWED;
use coracle_app::{App, Caller, draw_session, kv, session};
use coracle_store::command::{OnExpire, OpenSession, Precondition, Put, UpdateSession};
use coracle_store::{Attach, Condition, ContentType, Epoch, Millis, Revision, Selection};
use futures::future::try_join;
use tokio::time::{sleep, timeout};

use super::asking::{in_time, patience};
use super::keys::Folder;
use crate::client::{Client, Out};
use crate::scene::Scene;
use crate::story::{self, Time};
use crate::verdict::{Verdict, Violation, ensure};

pub use lease::{Lease, Rules};

/// Owners share these keys, and so take them from each other.
const FOLDER: Folder = Folder("attached/");
const RULES: Rules = Rules { early: "S1", late: "S2", over: "S4" };

pub async fn run(scene: Scene) -> Verdict {
    let owners = scene.judges("owner", 1..=4, async |client| own(&scene, &client).await);
    let visitors = scene.judges("visitor", 2..=5, async |client| visit(&scene, &client).await);
    let (owned, visited) = try_join(owners, visitors).await?;
    for lease in owned.iter().chain(&visited).flatten() {
        lease.ends_in_time().await?;
    }
    model::check(&scene)
}

/// Opens and uses one session after another.
async fn own<'a>(scene: &'a Scene, client: &Client) -> Result<Vec<Lease<'a>>, Violation> {
    let (dice, mut leases) = (&client.dice, Vec::new());
    while scene.goes_on() {
        dice.rest(0..=300).await;
        let Some(mut lease) = open(scene, client).await else { continue };
        while scene.goes_on() && !lease.is_over {
            dice.rest(0..=300).await;
            match dice.draw(0..20) {
                0..=2 => break,
                3 => close(client, &mut lease).await?,
                4 | 5 => hold(client, &mut lease).await?,
                6..=8 => attach(client, &mut lease).await?,
                9 | 10 => {
                    sleep(lease.last_moment(dice)).await;
                    renew(client, &mut lease, patience(dice)).await?;
                }
                _ => renew(client, &mut lease, patience(dice)).await?,
            }
        }
        if lease.is_over {
            attach(client, &mut lease).await?;
            renew(client, &mut lease, patience(dice)).await?;
        }
        leases.push(lease);
    }
    Ok(leases)
}

/// Renews new sessions on one node after another, waiting long enough for a node that missed their creation.
async fn visit<'a>(scene: &'a Scene, client: &Client) -> Result<Vec<Lease<'a>>, Violation> {
    let mut leases = Vec::new();
    while scene.goes_on() {
        client.dice.rest(0..=2000).await;
        let Some(mut lease) = open(scene, client).await else { continue };
        for _ in 0..3 {
            client.dice.rest(0..=50).await;
            client.move_on();
            renew(client, &mut lease, Duration::from_secs(4)).await?;
        }
        leases.push(lease);
    }
    Ok(leases)
}

async fn open<'a>(scene: &'a Scene, client: &Client) -> Option<Lease<'a>> {
    let ttl = Millis(client.dice.pick(&[1000, 1000, 1500, 2500]));
    let on_expire = client.dice.pick(&[OnExpire::Delete, OnExpire::Delete, OnExpire::Release]);
    let name: Box<str> = client.name.as_str().into();
    let request = async move |app, caller| {
        let open = OpenSession {
            name: name.clone(),
            on_expire,
            ..OpenSession::new(draw_session(Epoch::FIRST), ttl)
        };
        session::open(&app, caller, open).await
    };
    let call =
        client.insist(&client.name, format!("open for {}ms", ttl.0), patience(&client.dice), request).await;
    let (id, valid_for) = call.yes()?.outcome;
    Some(Lease::new(scene, RULES, &client.name, id, ttl, call.asked + valid_for.as_duration()))
}

/// Renews a session. A renewal that reports progress goes through the log; with a guard it does that first.
async fn renew(client: &Client, lease: &mut Lease<'_>, patience: Duration) -> Verdict {
    let (dice, id) = (&client.dice, lease.session);
    let progress = dice.chance(0.2).then(|| dice.draw(0..100));
    let guards = Vec::from_iter(dice.chance(0.3).then_some(Condition::Alive(id)));
    let what = format!("renew {id} progress={progress:?} guards={}", guards.len());
    let name = client.name.clone();
    let request = async move |app, caller| {
        let update = UpdateSession { id, progress, note: None, meta: None };
        let renew = async |caller| session::renew(&app, caller, update, Revision(0)).await;
        Ok(in_time(&name, Caller { guards, ..caller }, renew).await?.valid_for)
    };
    let call = client.call(&client.name, what, patience, request).await;
    if call.yes().is_some() {
        lease.scene.count(if call.asked < lease.until {
            "sessions: renewed"
        } else {
            "sessions: renewed when overdue"
        });
    }
    lease.renewed(&call)
}

async fn attach(client: &Client, lease: &mut Lease<'_>) -> Verdict {
    let (key, id) = (FOLDER.any_key(&client.dice), lease.session);
    let put = Put {
        key: key.clone(),
        value: client.name.as_bytes().into(),
        content_type: ContentType::Text,
        attach: Attach::Session(id),
        precondition: Precondition::None,
        return_previous: false,
    };
    let request = async move |app, caller| Ok(kv::put(&app, caller, put).await?.revision);
    let call =
        client.call(&client.name, format!("attach {key:?} to {id}"), patience(&client.dice), request).await;
    if let Some(at) = call.yes() {
        let found = lease.scene.ledger().records(&Selection::Key(key), *at);
        ensure!(
            found.iter().any(|(_, it)| it.session == Some(id)),
            "S3",
            client.name,
            "{found:?} is not attached to {id}"
        );
    }
    lease.answered(&call)
}

async fn close(client: &Client, lease: &mut Lease<'_>) -> Verdict {
    let id = lease.session;
    lease.may_be_ended = true;
    let request = async move |app, caller| Ok(session::close(&app, caller, id).await?.revision);
    let call = client.insist(&client.name, format!("close {id}"), patience(&client.dice), request).await;
    lease.answered(&call)?;
    if call.yes().is_some() { lease.told_over() } else { Ok(()) }
}

/// A stream's report on the state of its session.
#[derive(Debug)]
enum Held {
    Until(Time),
    Lost(String),
}

/// Lets a node renew the session for a while, then disconnects.
async fn hold(client: &Client, lease: &mut Lease<'_>) -> Verdict {
    let (id, closes, asked) = (lease.session, client.dice.chance(0.2), story::now());
    let request = async move |app: App, caller, out: Out<Held>| {
        let mut stream = session::hold(&app, caller, id, None, closes, app.open_stream()?).await?.outcome;
        while let Some(frames) = stream.next().await {
            for frame in frames {
                match frame {
                    Frame::Opened { valid_for, .. } | Frame::Held { valid_for } if !valid_for.is_zero() => {
                        out.say(Held::Until(story::now() + valid_for.as_duration()));
                    }
                    Frame::Lost { reason, .. } => out.say(Held::Lost(reason)),
                    _ => {}
                }
            }
        }
        Ok(())
    };
    let mut stream = client.stream(&client.name, format_args!("hold {id} closes={closes}"), request);
    let end = asked + client.dice.millis(0..=4000);
    while let Ok(Some(told)) = timeout(end.saturating_sub(story::now()), stream.next()).await {
        match told {
            Ok(Held::Until(until)) => {
                lease.told_alive(asked)?;
                lease.until = lease.until.max(until);
                lease.scene.count("sessions: renewed by a stream");
            }
            Ok(Held::Lost(reason)) => {
                let has_cause = lease.may_be_ended || !lease.scene.was_quiet(asked, story::now());
                ensure!(has_cause, "S1", client.name, "a stream loses {id} in a whole cluster: {reason}");
                if reason != NOT_RENEWED {
                    lease.told_over()?;
                }
            }
            Err(fault) if fault.code == Code::SessionExpired => lease.told_over()?,
            Err(_) => {}
        }
    }
    lease.may_be_ended |= closes;
    lease.tried = story::now();
    Ok(())
}

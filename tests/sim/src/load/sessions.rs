//! The session workload (S1 to S4). Owners renew sessions, sometimes at the last moment, hold them through streams,
//! attach keys, close them and disappear.

mod lease;
mod model;

use std::time::Duration;

use coracle_api::ErrorCode;
use coracle_app::resources::{kv, session};
use coracle_app::stream::hold::HoldStreamFrame;
use coracle_app::wait::renewals::NOT_RENEWED;
use coracle_app::{App, Caller, generate_session_id};
use coracle_store::command::{OnExpire, OpenSession, Precondition, Put, UpdateSession};
use coracle_store::{Attach, Condition, ContentType, Epoch, Millis, Revision, Selection};
use futures::future::try_join;
use tokio::time::{sleep, timeout};

use super::keys::Folder;
use super::requests::{in_time, random_timeout};
use crate::client::{Client, ResponseSender};
use crate::load_context::LoadContext;
use crate::trace::{self, Time};
use crate::validity;
use crate::verdict::{Verdict, Violation, ensure};

pub use lease::{ExpiryRules, Lease};

/// Owners share these keys, and so take them from each other.
const FOLDER: Folder = Folder("attached/");
const RULES: ExpiryRules = ExpiryRules { early: "S1", late: "S2", over: "S4" };

pub async fn run(load_context: LoadContext) -> Verdict {
    let owners =
        load_context.checking_callers("owner", 1..=4, async |client| own(&load_context, &client).await);
    let callers =
        load_context.checking_callers("visitor", 2..=5, async |client| visit(&load_context, &client).await);
    let (owned, visited) = try_join(owners, callers).await?;
    for lease in owned.iter().chain(&visited).flatten() {
        lease.ends_in_time().await?;
    }
    model::check(&load_context)
}

/// Opens and uses one session after another.
async fn own<'a>(load_context: &'a LoadContext, client: &Client) -> Result<Vec<Lease<'a>>, Violation> {
    let rng = &client.rng;
    let mut leases = Vec::new();
    while load_context.is_running() {
        rng.sleep_millis(0..=300).await;
        let Some(mut lease) = open(load_context, client).await else { continue };

        while load_context.is_running() && !lease.is_over {
            rng.sleep_millis(0..=300).await;
            match rng.draw(0..20) {
                0..=2 => break,
                3 => close(client, &mut lease).await?,
                4 | 5 => hold(client, &mut lease).await?,
                6..=8 => attach(client, &mut lease).await?,
                9 | 10 => {
                    sleep(lease.last_moment(rng)).await;
                    renew(client, &mut lease, random_timeout(rng)).await?;
                }
                _ => renew(client, &mut lease, random_timeout(rng)).await?,
            }
        }

        if lease.is_over {
            attach(client, &mut lease).await?;
            renew(client, &mut lease, random_timeout(rng)).await?;
        }
        leases.push(lease);
    }
    Ok(leases)
}

/// Renews new sessions on one node after another, waiting long enough for a node that missed their creation.
async fn visit<'a>(load_context: &'a LoadContext, client: &Client) -> Result<Vec<Lease<'a>>, Violation> {
    let mut leases = Vec::new();
    while load_context.is_running() {
        client.rng.sleep_millis(0..=2000).await;
        let Some(mut lease) = open(load_context, client).await else { continue };
        for _ in 0..3 {
            client.rng.sleep_millis(0..=50).await;
            client.switch_node();
            renew(client, &mut lease, Duration::from_secs(4)).await?;
        }
        leases.push(lease);
    }
    Ok(leases)
}

async fn open<'a>(load_context: &'a LoadContext, client: &Client) -> Option<Lease<'a>> {
    let ttl = Millis(client.rng.pick(&[1000, 1000, 1500, 2500]));
    let on_expire = client.rng.pick(&[OnExpire::Delete, OnExpire::Delete, OnExpire::Release]);
    let name: Box<str> = client.name.as_str().into();
    let request = async move |app, caller: Caller| {
        let received = caller.received;
        let open = OpenSession {
            name: name.clone(),
            on_expire,
            ..OpenSession::new(generate_session_id(Epoch::FIRST), ttl)
        };
        let opened = session::open(&app, caller, open).await?;
        let (id, valid_for) = opened.outcome;
        validity::record("opening", id, received, valid_for.as_duration());
        Ok(opened)
    };
    let call = client
        .call_until_decided(
            &client.name,
            format!("open for {}ms", ttl.0),
            random_timeout(&client.rng),
            request,
        )
        .await;
    let (id, valid_for) = call.success()?.outcome;
    Some(Lease::new(load_context, RULES, &client.name, id, ttl, call.sent_at + valid_for.as_duration()))
}

/// Renews a session. A renewal that reports progress goes through the log; with a guard it does that first.
async fn renew(client: &Client, lease: &mut Lease<'_>, time_limit: Duration) -> Verdict {
    let rng = &client.rng;
    let id = lease.session;
    let progress = rng.chance(0.2).then(|| rng.draw(0..100));
    let guards = Vec::from_iter(rng.chance(0.3).then_some(Condition::Alive(id)));
    let what = format!("renew {id} progress={progress:?} guards={}", guards.len());
    let name = client.name.clone();
    let request = async move |app, caller: Caller| {
        let received = caller.received;
        let update = UpdateSession { id, progress, note: None, meta: None };
        let renew = async |caller| session::renew(&app, caller, update, Revision(0)).await;
        let valid_for = in_time(&name, Caller { guards, ..caller }, renew).await?.valid_for;
        validity::record("a renewal", id, received, valid_for);
        Ok(valid_for)
    };
    let call = client.call(&client.name, what, time_limit, request).await;
    if call.success().is_some() {
        lease.scene.count(if call.sent_at < lease.until {
            "sessions: renewed"
        } else {
            "sessions: renewed when overdue"
        });
    }
    lease.renewed(&call)
}

async fn attach(client: &Client, lease: &mut Lease<'_>) -> Verdict {
    let key = FOLDER.any_key(&client.rng);
    let id = lease.session;
    let put = Put {
        key: key.clone(),
        value: client.name.as_bytes().into(),
        content_type: ContentType::Text,
        attach: Attach::Session(id),
        precondition: Precondition::None,
        return_previous: false,
        deadline: None,
        keeps_value: None,
    };

    let request = async move |app, caller| Ok(kv::put(&app, caller, put).await?.revision);
    let call = client
        .call(&client.name, format!("attach {key:?} to {id}"), random_timeout(&client.rng), request)
        .await;

    if let Some(at) = call.success() {
        let found = lease.scene.ledger().records(&Selection::Key(key), *at);
        ensure!(
            found.iter().any(|(_, it)| it.session() == Some(id)),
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
    let call = client
        .call_until_decided(&client.name, format!("close {id}"), random_timeout(&client.rng), request)
        .await;
    lease.answered(&call)?;
    if call.success().is_some() { lease.told_over() } else { Ok(()) }
}

/// A stream's report on the state of its session.
#[derive(Debug)]
enum Held {
    Until(Time),
    Lost(String),
}

/// Lets a node renew the session for a while, then disconnects.
async fn hold(client: &Client, lease: &mut Lease<'_>) -> Verdict {
    let id = lease.session;
    let closes = client.rng.chance(0.2);
    let sent_at = trace::now();
    let request = async move |app: App, caller, out: ResponseSender<Held>| {
        let mut stream = session::hold(&app, caller, id, None, closes, app.admit_stream()?).await?.outcome;
        while let Some(frames) = stream.next().await {
            for frame in frames {
                validity::record_frame(id, &frame);
                match frame {
                    HoldStreamFrame::Opened { valid_for, .. } | HoldStreamFrame::Held { valid_for }
                        if !valid_for.is_zero() =>
                    {
                        out.respond(Held::Until(trace::now() + valid_for.as_duration()));
                    }
                    HoldStreamFrame::Lost { reason, .. } => out.respond(Held::Lost(reason)),
                    _ => {}
                }
            }
        }
        Ok(())
    };

    let mut stream = client.stream(&client.name, format_args!("hold {id} closes={closes}"), request);
    let end = sent_at + client.rng.millis(0..=4000);
    while let Ok(Some(update)) = timeout(end.saturating_sub(trace::now()), stream.next()).await {
        match update {
            Ok(Held::Until(until)) => {
                lease.told_alive(sent_at)?;
                lease.until = lease.until.max(until);
                lease.scene.count("sessions: renewed by a stream");
            }
            Ok(Held::Lost(reason)) => {
                let has_cause = lease.may_be_ended || !lease.scene.was_quiet(sent_at, trace::now());
                ensure!(
                    has_cause,
                    "S1",
                    client.name,
                    "a stream lost session {id} in a healthy cluster: {reason}"
                );
                if reason != NOT_RENEWED {
                    lease.told_over()?;
                }
            }
            Err(fault) if fault.code == ErrorCode::SessionExpired => lease.told_over()?,
            Err(_) => {}
        }
    }

    lease.may_be_ended |= closes;
    lease.tried = trace::now();
    Ok(())
}

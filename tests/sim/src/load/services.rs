//! The service discovery workload. Instances register, renew, replace each other, leave and die while clients look them
//! up (D1 to D3).

mod model;
mod reads;

use coracle_api::Span;
use coracle_app::resources::service;
use coracle_app::{Caller, generate_session_id};
use coracle_recipes::service::{
    InstanceDescription, InstanceRef, InstanceUpdate, Register, Settings, Status, prefix,
};
use coracle_store::command::OpenSession;
use coracle_store::{Attach, Epoch, Millis, Selection};
use futures::future::try_join4;
use tokio::time::sleep;

use super::keys::compact;
use super::requests::{Reader, random_timeout};
use super::sessions::{ExpiryRules, Lease};
use super::watches::{Position, watch};
use crate::client::Client;
use crate::load_context::LoadContext;
use crate::validity;
use crate::verdict::{Verdict, Violation};

const NAME: &str = "web";
const IDS: [&str; 6] = ["a", "b", "c", "d", "e", "f"];
const ZONES: [&str; 2] = ["east", "west"];
const STATUSES: [Status; 4] = [Status::Passing, Status::Passing, Status::Warning, Status::Critical];
const NOTES: [Option<&str>; 3] = [None, Some("connection refused"), Some("HTTP 503")];
const RULES: ExpiryRules = ExpiryRules { early: "D1", late: "D2", over: "D3" };

fn keys() -> Selection {
    Selection::Prefix(prefix(NAME))
}

pub async fn run(load_context: LoadContext) -> Verdict {
    let balancer = load_context.client("balancer");
    let settings =
        Settings { deregister_after: Millis(load_context.rng.pick(&[0, 700])), ..Settings::default() };
    let configure = async move |app, caller| service::configure(&app, caller, NAME, settings.clone()).await;
    balancer.call_until_decided(NAME, "configure", random_timeout(&balancer.rng), configure).await;

    let servers =
        load_context.checking_callers("server", 2..=4, async |client| serve(&load_context, &client).await);
    let seekers = load_context.checking_callers("seeker", 1..=3, async |client| {
        reads::seek(Reader::new(&load_context, client, NAME)).await
    });
    let watcher = watch(&balancer, Position::new(&load_context, &balancer, NAME, keys()));
    let (leases, ..) = try_join4(servers, seekers, watcher, compact(&load_context, NAME)).await?;
    for lease in leases.iter().flatten() {
        lease.ends_in_time().await?;
    }
    model::check(&load_context)
}

/// Registers repeatedly, with IDs that other clients also use.
async fn serve<'a>(load_context: &'a LoadContext, client: &Client) -> Result<Vec<Lease<'a>>, Violation> {
    let rng = &client.rng;
    let mut leases = Vec::new();
    while load_context.is_running() {
        rng.sleep_millis(0..=500).await;
        let Some((named, mut lease)) = register(load_context, client).await else { continue };
        while load_context.is_running() && !lease.is_over && rng.chance(0.9) {
            sleep(if rng.chance(0.1) { lease.last_moment(rng) } else { rng.millis(0..=500) }).await;
            renew(client, named.clone(), &mut lease).await?;
        }
        if rng.chance(0.5) {
            let what = format!("deregister {named:?}");
            let request =
                async move |app, caller| service::deregister(&app, caller, named.clone(), None).await;
            if client.call_until_decided(NAME, what, random_timeout(rng), request).await.success().is_some() {
                lease.told_over()?;
            }
        }
        leases.push(lease);
    }
    Ok(leases)
}

async fn register<'a>(load_context: &'a LoadContext, client: &Client) -> Option<(InstanceRef, Lease<'a>)> {
    let rng = &client.rng;
    let id = rng.pick(&IDS);
    let ttl = Millis(rng.pick(&[1000, 2500]));
    let status = rng.pick(&STATUSES);
    let named = move |generation| InstanceRef { service: NAME.into(), id: id.into(), generation };
    let address = client.name.as_str().into();
    let zone = rng.pick(&ZONES).into();
    let description =
        InstanceDescription { address, zone, weight: rng.draw(1..=3), ..InstanceDescription::default() };
    let note = rng.pick(&NOTES);
    let unverified = rng.chance(0.5).then_some(true);

    let request = async move |app, caller: Caller| {
        let received = caller.received;
        let note = note.map(Into::into);
        let attach = Attach::Private(OpenSession::new(generate_session_id(Epoch::FIRST), ttl));
        let register = Register {
            named: named(None),
            description: description.clone(),
            status,
            attach,
            note,
            unverified,
        };
        let (done, mut undo_guard) = service::register(&app, caller, register).await?;
        undo_guard.disarm();
        let snapshot = done.outcome.snapshot;
        let (session, valid_for) =
            snapshot.instance.session().zip(snapshot.valid_for).expect("the instance has a ttl");
        validity::record("a registration", session, received, valid_for.as_duration());
        Ok((snapshot.instance.generation, session, valid_for.as_duration()))
    };

    let call = client
        .call_until_decided(NAME, format!("register {id} for {}ms", ttl.0), random_timeout(rng), request)
        .await;
    let (generation, session, valid_for) = *call.success()?;

    let mut lease = Lease::new(load_context, RULES, NAME, session, ttl, call.sent_at + valid_for);
    // The model checks whether it was really replaced.
    lease.may_be_ended = true;
    Some((named(Some(generation)), lease))
}

async fn renew(client: &Client, named: InstanceRef, lease: &mut Lease<'_>) -> Verdict {
    let status = client.rng.chance(0.3).then(|| client.rng.pick(&STATUSES));
    let note = status.and_then(|_| client.rng.pick(&NOTES));
    let what = format!("renew {named:?} status={status:?} note={note:?}");
    let request = async move |app, caller: Caller| {
        let received = caller.received;
        let update = InstanceUpdate { status, note: note.map(Into::into), ..InstanceUpdate::default() };
        let done = service::renew(&app, caller, &named, update).await?;
        let valid_for = done.outcome.valid_for.unwrap_or(Span::ZERO).as_duration();
        if let Some(session) = done.outcome.instance.session() {
            validity::record("a heartbeat", session, received, valid_for);
        }
        Ok(valid_for)
    };
    let call = client.call(NAME, what, random_timeout(&client.rng), request).await;
    if call.success().is_some() {
        lease.scene.count("services: renewed");
    }
    lease.renewed(&call)
}

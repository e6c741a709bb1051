//! The service discovery workload. Instances register, renew, replace each other, leave and die while clients look them
//! up (D1 to D3).

mod model;
mod reads;

use coracle_api::Span;
use coracle_app::{draw_session, service};
use coracle_recipes::service::{Description, Named, News, Register, Settings, Status, prefix};
use coracle_store::command::OpenSession;
use coracle_store::{Attach, Epoch, Millis, Selection};
use futures::future::try_join4;
use tokio::time::sleep;

use super::asking::{Reader, patience};
use super::keys::compact;
use super::sessions::{Lease, Rules};
use super::watches::{Position, watch};
use crate::client::Client;
use crate::scene::Scene;
use crate::verdict::{Verdict, Violation};

const NAME: &str = "web";
const IDS: [&str; 6] = ["a", "b", "c", "d", "e", "f"];
const ZONES: [&str; 2] = ["east", "west"];
const STATUSES: [Status; 4] = [Status::Passing, Status::Passing, Status::Warning, Status::Critical];
const RULES: Rules = Rules { early: "D1", late: "D2", over: "D3" };

fn keys() -> Selection {
    Selection::Prefix(prefix(NAME))
}

pub async fn run(scene: Scene) -> Verdict {
    let balancer = scene.client("balancer");
    let settings = Settings { deregister_after: Millis(scene.dice.pick(&[0, 700])), ..Settings::default() };
    let configure = async move |app, caller| service::configure(&app, caller, NAME, settings.clone()).await;
    balancer.insist(NAME, "configure", patience(&balancer.dice), configure).await;

    let servers = scene.judges("server", 2..=4, async |client| serve(&scene, &client).await);
    let seekers =
        scene.judges("seeker", 1..=3, async |client| reads::seek(Reader::new(&scene, client, NAME)).await);
    let watcher = watch(&balancer, Position::new(&scene, &balancer, NAME, keys()));
    let (leases, ..) = try_join4(servers, seekers, watcher, compact(&scene, NAME)).await?;
    for lease in leases.iter().flatten() {
        lease.ends_in_time().await?;
    }
    model::check(&scene)
}

/// Registers repeatedly, with IDs that other clients also use.
async fn serve<'a>(scene: &'a Scene, client: &Client) -> Result<Vec<Lease<'a>>, Violation> {
    let (dice, mut leases) = (&client.dice, Vec::new());
    while scene.goes_on() {
        dice.rest(0..=500).await;
        let Some((named, mut lease)) = register(scene, client).await else { continue };
        while scene.goes_on() && !lease.is_over && dice.chance(0.9) {
            sleep(if dice.chance(0.1) { lease.last_moment(dice) } else { dice.millis(0..=500) }).await;
            renew(client, named.clone(), &mut lease).await?;
        }
        if dice.chance(0.5) {
            let what = format!("deregister {named:?}");
            let request =
                async move |app, caller| service::deregister(&app, caller, named.clone(), None).await;
            if client.insist(NAME, what, patience(dice), request).await.yes().is_some() {
                lease.told_over()?;
            }
        }
        leases.push(lease);
    }
    Ok(leases)
}

async fn register<'a>(scene: &'a Scene, client: &Client) -> Option<(Named, Lease<'a>)> {
    let dice = &client.dice;
    let (id, ttl, status) = (dice.pick(&IDS), Millis(dice.pick(&[1000, 2500])), dice.pick(&STATUSES));
    let named = move |generation| Named { service: NAME.into(), id: id.into(), generation };
    let (address, zone) = (client.name.as_str().into(), dice.pick(&ZONES).into());
    let description = Description { address, zone, weight: dice.draw(1..=3), ..Description::default() };
    let request = async move |app, caller| {
        let attach = Attach::Private(OpenSession::new(draw_session(Epoch::FIRST), ttl));
        let register = Register { named: named(None), description: description.clone(), status, attach };
        let (done, mut untold) = service::register(&app, caller, register).await?;
        untold.settle();
        let shown = done.outcome.shown;
        let (session, valid_for) = shown.instance.session().zip(shown.valid_for).expect("it has a ttl");
        Ok((shown.instance.generation, session, valid_for.as_duration()))
    };
    let call = client.insist(NAME, format!("register {id} for {}ms", ttl.0), patience(dice), request).await;
    let (generation, session, valid_for) = *call.yes()?;
    let mut lease = Lease::new(scene, RULES, NAME, session, ttl, call.asked + valid_for);
    // The model checks whether it was really replaced.
    lease.may_be_ended = true;
    Some((named(Some(generation)), lease))
}

async fn renew(client: &Client, named: Named, lease: &mut Lease<'_>) -> Verdict {
    let status = client.dice.chance(0.3).then(|| client.dice.pick(&STATUSES));
    let what = format!("renew {named:?} status={status:?}");
    let request = async move |app, caller| {
        let done = service::renew(&app, caller, &named, News { status, ..News::default() }).await?;
        Ok(done.outcome.valid_for.unwrap_or(Span::ZERO).as_duration())
    };
    let call = client.call(NAME, what, patience(&client.dice), request).await;
    if call.yes().is_some() {
        lease.scene.count("services: renewed");
    }
    lease.renewed(&call)
}

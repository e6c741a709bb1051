//! Clients that make claims, shared by the lock, semaphore, election, barrier and group workloads.
//!
//! A [`ClaimAttempt`] is one claim as its client saw it: requested, perhaps granted, and then released or abandoned. A
//! [`LoggedClaim`] is what the log recorded. `guarantees` compares the two. Each workload checks the grant order
//! itself.

mod promises;
mod request;
mod stay;
mod visit;

use std::fmt::{self, Debug};
use std::time::Duration;

use coracle_app::{App, Fault, draw_session, session};
use coracle_store::command::{OpenSession, UpdateSession};
use coracle_store::{ClaimId, Epoch, Millis, Revision, SessionId};
use futures::future::join_all;
use tokio::time::sleep;

pub use promises::{Rules, are_kept};
pub use request::Serving;
pub use stay::{Stay, stays};
pub use visit::Visit;

use crate::client::Client;
use crate::scene::Scene;
use crate::story;
use crate::verdict::{Violation, ensure};

/// The timeout of a call that does not wait.
pub const PATIENCE: Duration = Duration::from_millis(700);
/// In a healthy cluster, a waiter is notified within this time.
pub const PROMPT: Duration = Duration::from_secs(1);
/// The longest ttl, in milliseconds.
const TTL: u64 = 3000;

/// A kind of resource that can be claimed.
pub trait Kind {
    /// The request's parameters other than names, such as the lock mode.
    type Terms: Clone + Debug + 'static;

    /// Whether a claim can wait.
    const HAS_LINE: bool = true;

    fn rules(&self) -> &Rules;

    fn wish(&self, client: &Client) -> Wish<Self::Terms>;

    /// Serve one request, inside a node.
    async fn serve(wish: Wish<Self::Terms>, serving: Serving) -> Result<(), Fault>;

    /// What the caller does with its grant.
    async fn work(&self, client: &Client, _: &Wish<Self::Terms>, _: Proof) {
        client.dice.rest(0..=500).await;
    }

    /// Retries the release of the claim, granted or not, until the outcome is known.
    async fn give_back(&self, client: &Client, wish: &Wish<Self::Terms>, proof: Proof);
}

/// What a client wants to claim.
#[derive(Debug, Clone)]
pub struct Wish<T> {
    /// The resource names. There are several for locks that are acquired together.
    pub names: &'static [&'static str],
    /// The participant ID, for a barrier or a group.
    pub id: Option<String>,
    pub terms: T,
}

/// Identifies a claim in a client's later calls.
#[derive(Clone, Copy)]
pub struct Proof {
    pub session: SessionId,
    pub claim: ClaimId,
    /// `None` if it knows of no grant.
    pub token: Option<Revision>,
}

impl fmt::Display for Proof {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "session={}", self.session)?;
        if self.claim != ClaimId::UNNAMED {
            write!(f, " claim={:x}", self.claim.0)?;
        }
        self.token.map_or(Ok(()), |token| write!(f, " token={token}"))
    }
}

/// Runs the clients and waits until their abandoned claims are gone.
pub async fn visits<K: Kind>(scene: &Scene, kind: &K) -> Result<Vec<Visit<K::Terms>>, Violation> {
    let Rules { subject, prompt, .. } = kind.rules();
    let caller = async |client| {
        let mut visits = Vec::new();
        while scene.goes_on() {
            visits.extend(program(scene, kind, &client).await);
        }
        visits
    };
    let visits = scene.callers(subject, 3..=5, caller).await;
    let deadline = story::now() + Duration::from_millis(TTL + 3000);
    loop {
        let left = stays(&scene.ledger(), subject).iter().find(|it| it.ended.is_none()).map(Stay::to_string);
        let Some(stay) = left else { return Ok(visits.into_iter().flatten().collect()) };
        ensure!(story::now() < deadline, prompt, subject, "{stay} outlives its caller by the ttl and 3 s");
        sleep(Duration::from_millis(500)).await;
    }
}

/// Runs a client once: one attempt without a session, or several in a session that it keeps renewing.
async fn program<K: Kind>(scene: &Scene, kind: &K, client: &Client) -> Vec<Visit<K::Terms>> {
    let (dice, subject) = (&client.dice, kind.rules().subject);
    if dice.chance(0.75) {
        return vec![Visit::pay(scene, kind, client, None).await];
    }
    let ttl = dice.draw(1000..=TTL);
    let open = async move |app: App, caller| {
        // Each request generates an ID, as over HTTP. The node uses it to determine whether the ttl started with this
        // request.
        let done =
            session::open(&app, caller, OpenSession::new(draw_session(Epoch::FIRST), Millis(ttl))).await?;
        Ok((done.outcome.0, app.knows_claims()))
    };
    let opened = client.insist(subject, format!("open a session for {ttl}ms"), PATIENCE, open).await;
    let Some(&(id, knows_claims)) = opened.yes() else { return Vec::new() };
    // Two tasks can share a session only if their claims are named.
    let has_names = knows_claims && dice.chance(0.6);
    // A release without a name or a token that arrives late would end the next hold of its session.
    let strays = client.strays.get();
    let task = async |_| {
        let mut visits = Vec::new();
        while scene.goes_on() && visits.len() < 3 && (has_names || client.strays.get() == strays) {
            let claim = if has_names { ClaimId(dice.any()) } else { ClaimId::UNNAMED };
            visits.push(Visit::pay(scene, kind, client, Some((id, claim))).await);
        }
        visits
    };
    let visits = tokio::select! {
        biased;
        visits = join_all((0..=u8::from(has_names)).map(task)) => visits,
        never = renew(client, subject, id, ttl) => never,
    };
    if dice.chance(0.6) {
        let close = async move |app, caller| session::close(&app, caller, id).await.map(drop);
        client.call(subject, format!("close {id}"), PATIENCE, close).await;
    }
    visits.into_iter().flatten().collect()
}

async fn renew(client: &Client, subject: &str, id: SessionId, ttl: u64) -> ! {
    let renew = async move |app: App, caller| {
        let update = UpdateSession { id, progress: None, note: None, meta: None };
        session::renew(&app, caller, update, app.revision()).await.map(|it| it.valid_for)
    };
    loop {
        sleep(Duration::from_millis(ttl / 3)).await;
        client.call(subject, format!("renew {id}"), PATIENCE, renew).await;
    }
}

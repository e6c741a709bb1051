//! Clients that make claims, shared by the lock, semaphore, election, barrier and group workloads.
//!
//! A [`ClaimAttempt`] is one claim as its client saw it: requested, perhaps granted, and then released or abandoned. A
//! [`LoggedClaim`] is what the log recorded. `guarantees` compares the two. Each workload checks the grant order
//! itself.

mod attempt;
mod guarantees;
mod logged;
mod request;

use std::fmt::{self, Debug};
use std::time::Duration;

use coracle_app::resources::session;
use coracle_app::{ApiError, App, Caller, generate_session_id};
use coracle_store::command::{OpenSession, UpdateSession};
use coracle_store::{ClaimId, Epoch, Millis, Revision, SessionId};
use futures::future::join_all;
use tokio::time::sleep;

pub use attempt::ClaimAttempt;
pub use guarantees::{ClaimRules, check_guarantees};
pub use logged::{LoggedClaim, logged_claims};
pub use request::ServedRequest;

use crate::client::Client;
use crate::load_context::LoadContext;
use crate::trace;
use crate::validity;
use crate::verdict::{Violation, ensure};

/// The timeout of a call that does not wait.
pub const CALL_TIMEOUT: Duration = Duration::from_millis(700);
/// In a healthy cluster, a waiter is notified within this time.
pub const PROMPT: Duration = Duration::from_secs(1);
/// The longest ttl, in milliseconds.
const TTL: u64 = 3000;

/// A kind of resource that can be claimed.
pub trait ClaimKind {
    /// The request's parameters other than names, such as the lock mode.
    type Terms: Clone + Debug + 'static;

    /// Whether a claim can wait.
    const HAS_WAIT_QUEUE: bool = true;

    fn rules(&self) -> &ClaimRules;

    fn wish(&self, client: &Client) -> ClaimSpec<Self::Terms>;

    /// Serves one request on a node.
    async fn serve(spec: ClaimSpec<Self::Terms>, serving: ServedRequest) -> Result<(), ApiError>;

    /// Runs the client's work while it holds the grant.
    async fn work(&self, client: &Client, _: &ClaimSpec<Self::Terms>, _: ClaimReference) {
        client.rng.sleep_millis(0..=500).await;
    }

    /// Retries the release of the claim, granted or not, until the outcome is known.
    async fn give_back(&self, client: &Client, spec: &ClaimSpec<Self::Terms>, proof: ClaimReference);
}

/// What a client wants to claim.
#[derive(Debug, Clone)]
pub struct ClaimSpec<T> {
    /// The resource names. There are several for locks that are acquired together.
    pub names: &'static [&'static str],
    /// The participant ID, for a barrier or a group.
    pub id: Option<String>,
    pub terms: T,
}

/// Identifies a claim in a client's later calls.
#[derive(Clone, Copy)]
pub struct ClaimReference {
    pub session: SessionId,
    pub claim: ClaimId,
    /// The fencing token, or `None` if the client has not received a grant.
    pub token: Option<Revision>,
}

impl fmt::Display for ClaimReference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "session={}", self.session)?;
        if self.claim != ClaimId::UNNAMED {
            write!(f, " claim={:x}", self.claim.0)?;
        }
        self.token.map_or(Ok(()), |token| write!(f, " token={token}"))
    }
}

/// Runs the clients and waits until their abandoned claims are gone.
pub async fn visits<K: ClaimKind>(
    load_context: &LoadContext,
    kind: &K,
) -> Result<Vec<ClaimAttempt<K::Terms>>, Violation> {
    let ClaimRules { subject, prompt, .. } = kind.rules();
    let caller = async |client| {
        let mut claim_attempts = Vec::new();
        while load_context.is_running() {
            claim_attempts.extend(program(load_context, kind, &client).await);
        }
        claim_attempts
    };
    let claim_attempts = load_context.callers(subject, 3..=5, caller).await;

    let deadline = trace::now() + Duration::from_millis(TTL + 3000);
    loop {
        let left = logged_claims(&load_context.ledger(), subject)
            .iter()
            .find(|it| it.ended.is_none())
            .map(LoggedClaim::to_string);
        let Some(logged_claim) = left else { return Ok(claim_attempts.into_iter().flatten().collect()) };
        ensure!(
            trace::now() < deadline,
            prompt,
            subject,
            "{logged_claim} outlived its client by the ttl plus 3 s"
        );
        sleep(Duration::from_millis(500)).await;
    }
}

/// Runs a client once: one attempt without a session, or several in a session that it keeps renewing.
async fn program<K: ClaimKind>(
    load_context: &LoadContext,
    kind: &K,
    client: &Client,
) -> Vec<ClaimAttempt<K::Terms>> {
    let rng = &client.rng;
    let subject = kind.rules().subject;
    if rng.chance(0.75) {
        return vec![ClaimAttempt::perform(load_context, kind, client, None).await];
    }

    let ttl = rng.draw(1000..=TTL);
    let open = async move |app: App, caller: Caller| {
        // Each request generates an ID, as over HTTP. The node uses it to determine whether the ttl started with this
        // request.
        let received = caller.received;
        let open = OpenSession::new(generate_session_id(Epoch::FIRST), Millis(ttl));
        let (id, valid_for) = session::open(&app, caller, open).await?.outcome;
        validity::record("opening", id, received, valid_for.as_duration());
        Ok(id)
    };
    let opened =
        client.call_until_decided(subject, format!("open a session for {ttl}ms"), CALL_TIMEOUT, open).await;
    let Some(&id) = opened.success() else { return Vec::new() };

    // Two tasks can share a session only if their claims are named.
    let has_names = rng.chance(0.6);
    // A release without a name or a token that arrives late would end the next hold of its session.
    let strays = client.stray_requests.get();
    let task = async |_| {
        let mut claim_attempts = Vec::new();
        while load_context.is_running()
            && claim_attempts.len() < 3
            && (has_names || client.stray_requests.get() == strays)
        {
            let claim = if has_names { ClaimId(rng.any()) } else { ClaimId::UNNAMED };
            claim_attempts.push(ClaimAttempt::perform(load_context, kind, client, Some((id, claim))).await);
        }
        claim_attempts
    };

    let claim_attempts = tokio::select! {
        biased;
        claim_attempts = join_all((0..=u8::from(has_names)).map(task)) => claim_attempts,
        never = renew(client, subject, id, ttl) => never,
    };

    if rng.chance(0.6) {
        let close = async move |app, caller| session::close(&app, caller, id).await.map(drop);
        client.call(subject, format!("close {id}"), CALL_TIMEOUT, close).await;
    }
    claim_attempts.into_iter().flatten().collect()
}

async fn renew(client: &Client, subject: &str, id: SessionId, ttl: u64) -> ! {
    let renew = async move |app: App, caller: Caller| {
        let received = caller.received;
        let update = UpdateSession { id, progress: None, note: None, meta: None };
        let valid_for = session::renew(&app, caller, update, app.revision()).await?.valid_for;
        validity::record("a renewal", id, received, valid_for);
        Ok(valid_for)
    };
    loop {
        sleep(Duration::from_millis(ttl / 3)).await;
        client.call(subject, format!("renew {id}"), CALL_TIMEOUT, renew).await;
    }
}

//! The clients and the model shared by the lock, semaphore and election workloads: a wait queue for a fixed number of
//! units.
//!
//! Holders write with current and stale tokens, pass a fence, transfer their claims, and have them broken.

mod calls;
mod model;

use std::cell::RefCell;

use coracle_app::{ApiError, Caller};
use coracle_recipes::lock::Mode;
use coracle_store::{ClaimId, Revision};

use super::claims::{self, CALL_TIMEOUT, ClaimKind, ClaimReference, ClaimRules, ClaimSpec, ServedRequest};
use crate::client::Client;
use crate::load_context::LoadContext;
use crate::trace::Time;
use crate::verdict::{Verdict, ensure};
use calls::HolderAction;

/// The limit of the semaphore.
pub const PERMITS: u64 = 3;

/// The terms of a request for a lock, a semaphore or an election.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Terms {
    Lock(Mode),
    Permits(u64),
    Priority(u8),
}

struct WaitQueueLoad {
    rules: ClaimRules,
    /// The sets of names that clients choose from.
    names: &'static [&'static [&'static str]],
    terms: &'static [Terms],
    /// The grants that clients have received.
    known: RefCell<Vec<ClaimReference>>,
    /// The renewed claims, with the time of each renewal request.
    renewed: RefCell<Vec<(&'static str, ClaimReference, Time)>>,
}

/// Runs clients that each request one of the sets of names with one of the terms.
pub async fn run(
    load_context: &LoadContext,
    rules: ClaimRules,
    names: &'static [&'static [&'static str]],
    terms: &'static [Terms],
) -> Verdict {
    let line = WaitQueueLoad { rules, names, terms, known: RefCell::default(), renewed: RefCell::default() };
    let claim_attempts = claims::visits(load_context, &line).await?;
    let ledger = load_context.ledger();
    let rules = &line.rules;
    let mut logged_claims = claims::logged_claims(&ledger, rules.subject);
    for logged_claim in &mut logged_claims {
        logged_claim.is_transferred = model::giver(logged_claim.came).is_some();
    }
    model::check(load_context, rules, &logged_claims, &claim_attempts)?;
    for (name, proof, sent_at) in line.renewed.take() {
        let mut holds = logged_claims.iter().filter(|it| it.name == name && it.session == proof.session);
        let was_held = holds
            .any(|logged_claim| Some(logged_claim.token) == proof.token && sent_at <= logged_claim.end());
        ensure!(was_held, "L6", rules.subject, "{proof} was renewed at {sent_at:?} without holding {name}");
    }
    claims::check_guarantees(load_context, rules, &claim_attempts, &logged_claims)
}

impl WaitQueueLoad {
    /// A recent grant to any client with a lower token. It may still be held.
    fn older(&self, client: &Client, than: Option<Revision>) -> Option<ClaimReference> {
        self.known.borrow().iter().rev().filter(|it| it.token < than).nth(client.rng.draw(0..3)).copied()
    }

    async fn insist(
        &self,
        client: &Client,
        holder_action: HolderAction,
        name: &'static str,
        proof: ClaimReference,
    ) {
        let terms = self.terms[0];
        let request = async move |app, caller| {
            holder_action.serve(&app, Caller { claim: proof.claim, ..caller }, terms, name, proof).await
        };
        let what = format!("{holder_action:?} {name} with {proof}");
        let call = client.call_until_decided(self.rules.subject, what, CALL_TIMEOUT, request).await;
        if matches!(holder_action, HolderAction::Renew) && call.success().is_some() {
            self.renewed.borrow_mut().push((name, proof, call.sent_at));
        }
    }
}

impl ClaimKind for WaitQueueLoad {
    type Terms = Terms;

    fn rules(&self) -> &ClaimRules {
        &self.rules
    }

    fn wish(&self, client: &Client) -> ClaimSpec<Terms> {
        ClaimSpec { names: client.rng.pick(self.names), id: None, terms: client.rng.pick(self.terms) }
    }

    async fn serve(spec: ClaimSpec<Terms>, serving: ServedRequest) -> Result<(), ApiError> {
        calls::acquire(spec, serving).await
    }

    async fn work(&self, client: &Client, spec: &ClaimSpec<Terms>, proof: ClaimReference) {
        let rng = &client.rng;
        let name = spec.names[0];
        self.known.borrow_mut().push(proof);
        // Occasionally the holder stalls, possibly beyond its ttl.
        rng.sleep_millis(0..=if rng.chance(0.05) { 2500 } else { 200 }).await;
        let holder_action = rng.pick(&[
            HolderAction::Write,
            HolderAction::Write,
            HolderAction::PassFence,
            HolderAction::Renew,
            HolderAction::Proclaim,
        ]);
        let (holder_action, proof) = match (rng.draw(0..20), self.older(client, proof.token)) {
            (0, _) => (HolderAction::Break, proof),
            (1..=2, Some(ClaimReference { token, .. })) => {
                (HolderAction::Release, ClaimReference { token, claim: ClaimId::UNNAMED, ..proof })
            }
            (3..=7, Some(older)) => (holder_action, older),
            _ => (holder_action, proof),
        };
        self.insist(client, holder_action, name, proof).await;
    }

    async fn give_back(&self, client: &Client, spec: &ClaimSpec<Terms>, mut proof: ClaimReference) {
        for name in spec.names {
            // A transfer takes the hold from all claims of the session.
            let hands_on = proof.claim == ClaimId::UNNAMED && client.rng.chance(0.1);
            if let Some(heir) = self.older(client, proof.token).filter(|_| hands_on) {
                self.insist(client, HolderAction::Transfer(heir.session), name, proof).await;
            }
            self.insist(client, HolderAction::Release, name, proof).await;
            proof.token = None;
        }
    }
}

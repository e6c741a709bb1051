//! The clients and the model shared by the lock, semaphore and election workloads: a wait queue for a fixed number of
//! units.
//!
//! Holders write with current and stale tokens, pass a fence, transfer their claims, and have them broken.

mod calls;
mod model;

use std::cell::RefCell;

use coracle_app::{Caller, Fault};
use coracle_recipes::lock::Mode;
use coracle_store::{ClaimId, Revision};

use super::claims::{self, Kind, PATIENCE, Proof, Rules, Serving, Wish};
use crate::client::Client;
use crate::scene::Scene;
use crate::story::Time;
use crate::verdict::{Verdict, ensure};
use calls::Deed;

/// The limit of the semaphore.
pub const PERMITS: u64 = 3;

/// What is asked of a lock, a semaphore or an election.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Terms {
    Lock(Mode),
    Permits(u64),
    Priority(u8),
}

struct Line {
    rules: Rules,
    /// The sets of names that clients choose from.
    names: &'static [&'static [&'static str]],
    terms: &'static [Terms],
    /// The grants that clients have received.
    known: RefCell<Vec<Proof>>,
    /// The renewed claims, with the time of each renewal request.
    renewed: RefCell<Vec<(&'static str, Proof, Time)>>,
}

/// Runs clients that each request one of the sets of names with one of the terms.
pub async fn run(
    scene: &Scene,
    rules: Rules,
    names: &'static [&'static [&'static str]],
    terms: &'static [Terms],
) -> Verdict {
    let line = Line { rules, names, terms, known: RefCell::default(), renewed: RefCell::default() };
    let visits = claims::visits(scene, &line).await?;
    let (ledger, rules) = (scene.ledger(), &line.rules);
    let mut stays = claims::stays(&ledger, rules.subject);
    for stay in &mut stays {
        stay.is_gift = model::giver(stay.came).is_some();
    }
    model::check(scene, rules, &stays, &visits)?;
    for (name, proof, asked) in line.renewed.take() {
        let mut holds = stays.iter().filter(|it| it.name == name && it.session == proof.session);
        let was_held = holds.any(|stay| Some(stay.token) == proof.token && asked <= stay.end());
        ensure!(was_held, "L6", rules.subject, "{proof} does not hold {name} at {asked:?}, and is renewed");
    }
    claims::are_kept(scene, rules, &visits, &stays)
}

impl Line {
    /// A recent grant to any client with a lower token. It may still be held.
    fn older(&self, client: &Client, than: Option<Revision>) -> Option<Proof> {
        self.known.borrow().iter().rev().filter(|it| it.token < than).nth(client.dice.draw(0..3)).copied()
    }

    async fn insist(&self, client: &Client, deed: Deed, name: &'static str, proof: Proof) {
        let terms = self.terms[0];
        let request = async move |app, caller| {
            deed.serve(&app, Caller { claim: proof.claim, ..caller }, terms, name, proof).await
        };
        let what = format!("{deed:?} {name} with {proof}");
        let call = client.insist(self.rules.subject, what, PATIENCE, request).await;
        if matches!(deed, Deed::Renew) && call.yes().is_some() {
            self.renewed.borrow_mut().push((name, proof, call.asked));
        }
    }
}

impl Kind for Line {
    type Terms = Terms;

    fn rules(&self) -> &Rules {
        &self.rules
    }

    fn wish(&self, client: &Client) -> Wish<Terms> {
        Wish { names: client.dice.pick(self.names), id: None, terms: client.dice.pick(self.terms) }
    }

    async fn serve(wish: Wish<Terms>, serving: Serving) -> Result<(), Fault> {
        calls::acquire(wish, serving).await
    }

    async fn work(&self, client: &Client, wish: &Wish<Terms>, proof: Proof) {
        let (dice, name) = (&client.dice, wish.names[0]);
        self.known.borrow_mut().push(proof);
        // Now and then the holder stalls, perhaps beyond its ttl.
        dice.rest(0..=if dice.chance(0.05) { 2500 } else { 200 }).await;
        let deed = dice.pick(&[Deed::Write, Deed::Write, Deed::PassFence, Deed::Renew, Deed::Proclaim]);
        let (deed, proof) = match (dice.draw(0..20), self.older(client, proof.token)) {
            (0, _) => (Deed::Break, proof),
            (1..=2, Some(Proof { token, .. })) => {
                (Deed::Release, Proof { token, claim: ClaimId::UNNAMED, ..proof })
            }
            (3..=7, Some(older)) => (deed, older),
            _ => (deed, proof),
        };
        self.insist(client, deed, name, proof).await;
    }

    async fn give_back(&self, client: &Client, wish: &Wish<Terms>, mut proof: Proof) {
        for name in wish.names {
            // A transfer takes the hold from all claims of the session.
            let hands_on = proof.claim == ClaimId::UNNAMED && client.dice.chance(0.1);
            if let Some(heir) = self.older(client, proof.token).filter(|_| hands_on) {
                self.insist(client, Deed::Transfer(heir.session), name, proof).await;
            }
            self.insist(client, Deed::Release, name, proof).await;
            proof.token = None;
        }
    }
}

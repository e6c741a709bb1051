//! Who asks: in whose name, under which guards and key, since when, and until when an answer is owed.

use std::sync::Arc;

use coracle_store::access::{Basis, Rights};
use coracle_store::command::Condition;
use coracle_store::{Action, ClaimId, Command, Idempotency, Principal};
use tokio::time::Instant;

use crate::access::dry_run::Trial;

/// See the module.
#[derive(Debug, Clone)]
pub struct Caller {
    pub principal: Principal,
    /// The token or password by which it is known.
    pub basis: Option<Basis>,
    /// Its rights, if it may write something that it may not read.
    pub blind: Option<Arc<Rights>>,
    /// The request's state in the dry run of authentication.
    pub trial: Option<Arc<Trial>>,
    /// What must be held for the change to be made.
    pub guards: Vec<Condition>,
    /// The client's name for this call, by which a retry finds what the first one did.
    pub idempotency: Option<Idempotency>,
    /// A retry may wait for another time than the first request. Below level 3 it may not: this is the fingerprint with
    /// the wait, if there is one.
    pub former_fingerprint: Option<u64>,
    /// Which of its session's claims it speaks of.
    pub claim: ClaimId,
    /// When the request came: a session that it opens is certainly good from then on.
    pub received: Instant,
    pub deadline: Instant,
}

impl Caller {
    /// One without conditions and names.
    #[must_use]
    pub fn new(principal: Principal, received: Instant, deadline: Instant) -> Self {
        let (guards, claim) = (Vec::new(), ClaimId::UNNAMED);
        Self {
            principal,
            basis: None,
            blind: None,
            trial: None,
            guards,
            idempotency: None,
            former_fingerprint: None,
            claim,
            received,
            deadline,
        }
    }

    /// What goes into the log.
    #[must_use]
    pub fn command(self, action: Action) -> Command {
        let action = match self.basis {
            Some(basis) if !matches!(action, Action::TakeBack(_)) => Action::Proven(basis, Box::new(action)),
            _ => action,
        };
        Command { principal: self.principal, idempotency: self.idempotency, guards: self.guards, action }
    }

    /// The same caller without conditions, for what takes something back.
    #[must_use]
    pub fn unconditional(&self) -> Self {
        let (basis, blind) = (self.basis, self.blind.clone());
        Self { basis, blind, ..Self::new(self.principal.clone(), self.received, self.deadline) }
    }

    /// The n-th part of a change that takes several entries: the first carries the client's key, the others keys
    /// derived from it.
    #[must_use]
    pub fn part(&self, n: u64) -> Self {
        let mut part = self.clone();
        if n > 0
            && let Some(idempotency) = &mut part.idempotency
        {
            let hash = xxhash_rust::xxh3::xxh3_128(idempotency.key.as_bytes());
            idempotency.key = format!("{hash:032x}#{n}").into();
        }
        part
    }

    /// The part of a call that takes it back. Its key, once used, tells a retry so.
    #[must_use]
    pub fn taking_back(&self) -> Self {
        Self { guards: Vec::new(), ..self.part(u64::MAX) }
    }

    /// The same caller, owed an answer by another moment.
    #[must_use]
    pub fn until(self, deadline: Instant) -> Self {
        Self { deadline, ..self }
    }
}

//! Defines [`Caller`], the protocol-independent context of a request.

use std::sync::Arc;

use coracle_store::auth::{CredentialId, Rights};
use coracle_store::command::Condition;
use coracle_store::{Action, ClaimId, Command, IdempotencyKey, Principal};
use tokio::time::Instant;

use crate::auth::dry_run::DryRunRequest;
use crate::request::grant_validity::PiggybackedRenewal;
use crate::request::shared_entry::SharedEntry;

/// The principal, guards, idempotency key and deadline of a request.
#[derive(Debug, Clone)]
pub struct Caller {
    pub principal: Principal,
    /// The token or password with which the principal authenticated.
    pub basis: Option<CredentialId>,
    /// The principal's rights, if it may write something that it may not read. Replies are then redacted.
    pub write_only_rights: Option<Arc<Rights>>,
    /// The request's state in the dry run of authentication.
    pub dry_run: Option<Arc<DryRunRequest>>,
    /// Conditions that must hold for the write to be applied.
    pub guards: Vec<Condition>,
    /// Stored with the key versions that the write records.
    pub comment: Option<Box<str>>,
    /// The client's idempotency key, by which a retry gets the result of the first attempt.
    pub idempotency: Option<IdempotencyKey>,
    /// Which of its session's claims the request refers to.
    pub claim: ClaimId,
    /// The renewal that its writes carry. See [`Self::renewing`].
    pub renewal: Option<PiggybackedRenewal>,
    /// The entry that its write tries to share with other calls.
    pub shared_entry: Option<SharedEntry>,
    /// When the request arrived. The TTL of a session that it opens can safely be counted from this time.
    pub received: Instant,
    pub deadline: Instant,
}

impl Caller {
    /// A caller without guards, idempotency key or claim name.
    #[must_use]
    pub fn new(principal: Principal, received: Instant, deadline: Instant) -> Self {
        let guards = Vec::new();
        let claim = ClaimId::UNNAMED;
        Self {
            principal,
            basis: None,
            write_only_rights: None,
            dry_run: None,
            guards,
            comment: None,
            idempotency: None,
            claim,
            renewal: None,
            shared_entry: None,
            received,
            deadline,
        }
    }

    /// Builds the command to propose for `action`.
    #[must_use]
    pub fn command(self, action: Action) -> Command {
        let action = match self.comment {
            Some(comment) if !matches!(action, Action::Cleanup(_)) => {
                Action::WithComment(comment, Box::new(action))
            }
            _ => action,
        };
        let action = match self.basis {
            Some(basis) if !matches!(action, Action::Cleanup(_)) => {
                Action::WithCredential(basis, Box::new(action))
            }
            _ => action,
        };
        Command { principal: self.principal, idempotency: self.idempotency, guards: self.guards, action }
    }

    /// The same principal without guards, idempotency key or claim name, for undoing an operation.
    #[must_use]
    pub fn unconditional(&self) -> Self {
        let basis = self.basis;
        let write_only_rights = self.write_only_rights.clone();
        Self { basis, write_only_rights, ..Self::new(self.principal.clone(), self.received, self.deadline) }
    }

    /// The caller for part `n` of a write that needs several log entries. Part 0 uses the client's idempotency key, and
    /// later parts use keys derived from it.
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

    /// The caller for the part that undoes this request. Once its derived key is used, a retry can tell that the
    /// request was undone.
    #[must_use]
    pub fn for_undo(&self) -> Self {
        Self { guards: Vec::new(), renewal: None, ..self.part(u64::MAX) }
    }

    /// The same caller with a different deadline.
    #[must_use]
    pub fn with_deadline(self, deadline: Instant) -> Self {
        Self { deadline, ..self }
    }
}

//! The client's view of a session: how long it is valid, what it holds and what it has lost.

use std::collections::VecDeque;

use coracle_api::{Hold, Lost, SessionRenewed};
use tokio::runtime::Handle;
use tokio::sync::mpsc::UnboundedSender;
use tokio::sync::watch;

use crate::LossReason;
use crate::claim_target::ClaimTarget;
use crate::clock::BootInstant;

/// How many losses are kept for later subscribers. An older loss of a claim is still detected by its absence from the
/// holds.
const MAX_RECENT_LOSSES: usize = 1024;

/// The state of a session according to the local clock.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SessionState {
    /// Renewals are succeeding.
    Active,
    /// The last renewal failed or was [rejected](crate::Session::refused). The session remains valid for
    /// [`Session::valid_for`](crate::Session::valid_for).
    Suspended,
    /// The session has ended permanently.
    Lost(LossReason),
}

/// Observes whether a session is alive, without keeping it open.
#[derive(Debug, Clone)]
pub(crate) struct SessionLiveness {
    pub status: watch::Receiver<LocalSessionStatus>,
    /// The runtime that opened the session.
    pub runtime: Handle,
}

impl SessionLiveness {
    pub fn is_alive(&self) -> bool {
        self.status.borrow().loss(None).is_none()
    }
}

#[derive(Debug)]
pub(crate) struct LocalSessionStatus {
    pub state: SessionState,
    pub valid_until: BootInstant,
    /// Why renewals are rejected. Unless a later one is accepted, the session ends with its validity.
    pub rejection: Option<LossReason>,
    /// The most recent losses, in the order in which renewals reported them.
    revoked: VecDeque<Lost>,
    /// The subscribers to losses.
    subscribers: Vec<UnboundedSender<Lost>>,
    /// The revision up to which losses have been reported. `None` before the first renewal.
    pub losses_revision: Option<u64>,
    /// Whether the last renewal reported the session as stalled.
    pub stalled: bool,
    /// The revision at which the responding node read the session's holds, and those holds.
    held: Option<(u64, Vec<Hold>)>,
}

/// A claim's fencing token, and a revision at which the claim was held.
#[derive(Debug, Clone, Copy)]
pub(crate) struct GrantToken {
    pub token: u64,
    pub revision: u64,
}

impl LocalSessionStatus {
    pub fn new(valid_until: BootInstant) -> Self {
        Self {
            state: SessionState::Active,
            valid_until,
            rejection: None,
            revoked: VecDeque::new(),
            subscribers: Vec::new(),
            losses_revision: None,
            stalled: false,
            held: None,
        }
    }

    pub fn is_lost(&self) -> bool {
        matches!(self.state, SessionState::Lost(_))
    }

    /// Sets the state unless the session is already lost. Returns whether it changed.
    pub fn set_state(&mut self, state: SessionState) -> bool {
        if self.is_lost() || self.state == state {
            return false;
        }
        self.state = state;
        if self.is_lost() {
            self.subscribers.clear();
        }
        true
    }

    pub fn add_subscriber(&mut self, reader: UnboundedSender<Lost>) {
        for lost in &self.revoked {
            let _ = reader.send(lost.clone());
        }
        self.subscribers.retain(|reader| !reader.is_closed());
        if !self.is_lost() {
            self.subscribers.push(reader);
        }
    }

    /// Applies the response to a renewal that was sent at `sent`.
    pub fn apply_renewal(&mut self, sent: BootInstant, renewed: SessionRenewed) {
        // The loss may already have been reported, so it must not be undone.
        if self.loss(None).is_some() {
            return;
        }

        self.state = SessionState::Active;
        self.rejection = None;
        // A renewal never shortens the validity.
        self.valid_until = self.valid_until.max(sent + renewed.valid_for.as_duration());
        self.stalled = renewed.stalled;
        // A lagging node must not move the position backwards.
        self.losses_revision = self.losses_revision.max(Some(renewed.revision));

        for lost in renewed.lost {
            self.subscribers.retain(|reader| reader.send(lost.clone()).is_ok());
            if self.revoked.len() == MAX_RECENT_LOSSES {
                self.revoked.pop_front();
            }
            self.revoked.push_back(lost);
        }

        // Ignore the holds from a node that is behind an earlier response.
        let seen = self.held.as_ref().map_or(0, |(revision, _)| *revision);
        if renewed.revision >= seen {
            self.held = Some((renewed.revision, renewed.holds));
        }
    }

    /// Returns why `claim`, or with `None` the session, was lost. Returns `None` if it is still valid.
    pub fn loss(&self, claim: Option<(&ClaimTarget, GrantToken)>) -> Option<LossReason> {
        if let SessionState::Lost(reason) = self.state {
            return Some(reason);
        }
        if self.valid_until.has_passed() {
            return Some(self.rejection.unwrap_or(LossReason::OutOfTime));
        }

        let (claim, GrantToken { token, revision: granted }) = claim?;
        // A lock and a semaphore with the same name can have the same token, so compare the resource type too.
        let is = |family: &str, name: &str| {
            family == claim.routes.name && coracle_api::name::answers(&claim.name, name)
        };
        let reported =
            self.revoked.iter().any(|lost| is(&lost.family, &lost.name) && lost.token == Some(token));
        // A missing hold counts only if the node read the session at or after the grant's revision.
        let missing = self.held.as_ref().is_some_and(|(revision, holds)| {
            *revision >= granted
                && !holds.iter().any(|hold| is(&hold.family, &hold.name) && hold.token == token)
        });
        (reported || missing).then_some(LossReason::Revoked)
    }
}

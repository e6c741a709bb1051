//! What is known of a session: until when it is ours, what it holds, what was taken from it.

use std::collections::VecDeque;

use coracle_api::{Hold, Lost, SessionRenewed};
use tokio::sync::mpsc::UnboundedSender;

use crate::clock::Moment;
use crate::lock::Claim;
use crate::{LossReason, SessionState};

/// Losses that are kept for whoever asks later. A claim that was lost before them is still missing among the holds.
const REMEMBERED: usize = 1024;

#[derive(Debug)]
pub(super) struct Status {
    pub state: SessionState,
    pub valid_until: Moment,
    /// Why renewals are rejected. Unless a later one is accepted, the session ends with its validity.
    pub refusal: Option<LossReason>,
    /// What was taken away last, by renewals' own account, in the order in which it was told.
    revoked: VecDeque<Lost>,
    /// Who is told each loss.
    readers: Vec<UnboundedSender<Lost>>,
    /// Up to which revision losses are told; `None` before the first renewal.
    pub seen: Option<u64>,
    /// Our work does not move, by the last renewal's account.
    pub stalled: bool,
    /// What the session held, and at which revision the answering node looked.
    held: Option<(u64, Vec<Hold>)>,
}

/// What a claim got: its token, and a revision at which it had it.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Grant {
    pub token: u64,
    pub revision: u64,
}

impl Status {
    pub fn new(valid_until: Moment) -> Self {
        Self {
            state: SessionState::Active,
            valid_until,
            refusal: None,
            revoked: VecDeque::new(),
            readers: Vec::new(),
            seen: None,
            stalled: false,
            held: None,
        }
    }

    pub fn is_over(&self) -> bool {
        matches!(self.state, SessionState::Lost(_))
    }

    /// Whether that is a change.
    pub fn set_state(&mut self, state: SessionState) -> bool {
        if self.is_over() || self.state == state {
            return false;
        }
        self.state = state;
        if self.is_over() {
            self.readers.clear();
        }
        true
    }

    pub fn add_reader(&mut self, reader: UnboundedSender<Lost>) {
        for lost in &self.revoked {
            let _ = reader.send(lost.clone());
        }
        self.readers.retain(|reader| !reader.is_closed());
        if !self.is_over() {
            self.readers.push(reader);
        }
    }

    /// Take in the answer to a renewal that was sent at `sent`.
    pub fn renewed(&mut self, sent: Moment, revision: Option<u64>, renewed: SessionRenewed) {
        // Somebody may have been told of the loss already.
        if self.loss(None).is_some() {
            return;
        }
        (self.state, self.refusal) = (SessionState::Active, None);
        // An earlier promise stays a promise.
        self.valid_until = self.valid_until.max(sent + renewed.valid_for.as_duration());
        self.stalled = renewed.stalled;
        // A node that lags behind has nothing to say of what comes after it.
        self.seen = self.seen.max(Some(renewed.revision));
        for lost in renewed.lost {
            self.readers.retain(|reader| reader.send(lost.clone()).is_ok());
            if self.revoked.len() == REMEMBERED {
                self.revoked.pop_front();
            }
            self.revoked.push_back(lost);
        }
        // A node that lags behind what another one told has nothing new to say.
        let seen = self.held.as_ref().map_or(0, |(revision, _)| *revision);
        if let Some(revision) = revision.filter(|revision| *revision >= seen) {
            self.held = Some((revision, renewed.holds));
        }
    }

    /// Why a claim, or with `None` the session, is lost, if it is.
    pub fn loss(&self, claim: Option<(&Claim, Grant)>) -> Option<LossReason> {
        if let SessionState::Lost(reason) = self.state {
            return Some(reason);
        }
        if self.valid_until.has_come() {
            return Some(self.refusal.unwrap_or(LossReason::OutOfTime));
        }
        let (claim, Grant { token, revision: granted }) = claim?;
        // A lock and permits of one name may have one token.
        let is = |family: &str, name: &str| {
            family == claim.family.name && coracle_api::name::answers(&claim.name, name)
        };
        let told = self.revoked.iter().any(|lost| is(&lost.family, &lost.name) && lost.token == Some(token));
        // A node that looked before the grant cannot know of it: absence counts only from there on.
        let missing = self.held.as_ref().is_some_and(|(revision, holds)| {
            *revision >= granted
                && !holds.iter().any(|hold| is(&hold.family, &hold.name) && hold.token == token)
        });
        (told || missing).then_some(LossReason::Revoked)
    }
}

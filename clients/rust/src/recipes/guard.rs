//! The guard of a granted lock, semaphore or election claim.

use std::future::Future;
use std::time::Duration;

use coracle_api::{ErrorCode, Mode, SessionId};

use crate::claim_target::ClaimTarget;
use crate::fencing_token::Fence;
use crate::recipes::claim_handle::ClaimHandle;
use crate::recipes::nesting::EnclosingSessions;
use crate::session_status::GrantToken;
use crate::{Error, LossReason, Session};

/// A held lock, semaphore permits or leadership. Dropping the guard releases the claim in the background.
/// [`ClaimGuard::release`] waits for the release, and reports whether the claim was held until then.
///
/// The claim lasts only as long as its session, and a process that was paused may wrongly believe that it still holds
/// it. Attach the [`Fence`] to every write that depends on the claim.
#[derive(Debug)]
#[doc(alias = "LockGuard")]
pub struct ClaimGuard {
    handle: ClaimHandle,
    claim: ClaimTarget,
    grant: GrantToken,
    mode: Mode,
    session: Session,
    /// Whether the session was opened for this claim and is closed with it.
    own_session: bool,
    /// The locks that were declared to enclose this one.
    enclosing: EnclosingSessions,
}

impl ClaimGuard {
    pub(crate) fn new(
        handle: ClaimHandle,
        claim: ClaimTarget,
        grant: GrantToken,
        mode: Mode,
        session: Session,
        own_session: bool,
    ) -> Self {
        Self { handle, claim, grant, mode, session, own_session, enclosing: EnclosingSessions::default() }
    }

    pub(crate) fn nested_in(self, enclosing: EnclosingSessions) -> Self {
        Self { enclosing, ..self }
    }

    pub(crate) fn enclosing(&self) -> &EnclosingSessions {
        &self.enclosing
    }

    /// Returns the fencing token, which is greater than that of every earlier holder.
    #[must_use]
    pub fn token(&self) -> u64 {
        self.grant.token
    }

    /// Returns the lock mode. It is always exclusive for semaphores and elections.
    #[must_use]
    pub fn mode(&self) -> Mode {
        self.mode
    }

    #[must_use]
    pub fn name(&self) -> &str {
        &self.claim.name
    }

    #[must_use]
    pub fn fence(&self) -> Fence {
        Fence::new(self.claim.to_string(), self.grant.token)
    }

    /// Returns the claim's session. You can attach more to a dedicated one, so its release then also closes it, which
    /// takes one more request.
    #[must_use]
    pub fn session(&self) -> &Session {
        self.session.expose();
        &self.session
    }

    /// Returns the ID of the claim's session, for example for a log. To attach anything to it, use [`Self::session`].
    #[must_use]
    pub fn session_id(&self) -> SessionId {
        self.session.id()
    }

    /// Returns how long the claim remains valid without another renewal, or zero if it is lost.
    #[must_use]
    pub fn valid_for(&self) -> Duration {
        if self.check().is_err() { Duration::ZERO } else { self.session.valid_for() }
    }

    /// Checks that the claim is still held according to the local clock, without contacting the cluster.
    ///
    /// # Errors
    /// [`Error::ClaimLost`].
    pub fn check(&self) -> Result<(), Error> {
        match self.session.claim_loss(&self.claim, self.grant) {
            None => Ok(()),
            Some(reason) => Err(self.loss_error(reason)),
        }
    }

    /// Waits until the claim is lost. A break or transfer is detected within about a second, regardless of the TTL.
    pub async fn lost(&self) -> LossReason {
        let _listener = self.session.listen_for_loss();
        self.session.wait_for_loss(Some((&self.claim, self.grant))).await
    }

    /// Runs `block` while the claim is held. If the claim is lost, the block is cancelled at its current await point.
    /// [`crate::Coracle::close`] cancels it too, and releases the claim only after the block has been dropped.
    ///
    /// # Errors
    /// [`Error::ClaimLost`], even if the loss is detected only after the block has finished. Otherwise the block's
    /// error.
    pub async fn run<T, E, F>(&self, block: impl FnOnce(Fence) -> F) -> Result<T, E>
    where
        F: Future<Output = Result<T, E>>,
        E: From<Error>,
    {
        // This precedes the check, so that a concurrent close either waits for the block or prevents its start.
        let _running = self.session.enter_block();
        self.check()?;
        // A session that was passed in may also hold the locks of independent tasks.
        let own = (self.own_session && self.claim.is_lock()).then(|| self.session.id());
        let enclosing = EnclosingSessions::current().with(self.enclosing.ids()).with(own);
        let done = tokio::select! {
            biased;
            reason = self.lost() => return Err(self.loss_error(reason).into()),
            done = enclosing.scope(block(self.fence())) => done,
        };
        self.check()?;
        done
    }

    /// Releases the claim and waits for confirmation.
    ///
    /// # Errors
    /// [`Error::ClaimLost`] if the claim was no longer held. See [`Error`] for other failures.
    #[doc(alias = "unlock")]
    pub async fn release(self) -> Result<(), Error> {
        let held = self.check();
        // Closing a dedicated session would also release the claim, but would not report whether the token was current.
        let released = self.handle.end().await;
        let loss = released.as_ref().err().and_then(|error| reported_loss(error, &self.session));

        let has_ended = released.is_ok() && self.session.ends_with_claim();
        if self.own_session && !has_ended {
            if held.is_ok() && loss.is_some() {
                // Only the result tells the caller of this loss, so a stalled close must not delay it.
                self.session.close_later();
            } else {
                self.session.close_after(released.as_ref().err()).await;
            }
        }

        held?;
        loss.map_or(released, |reason| Err(Error::ClaimLost { name: self.claim.name, reason }))
    }

    /// Like [`Self::release`], for a program that is about to exit. An attempt gets only 2 s, so that an unanswered one
    /// is repeated soon.
    ///
    /// # Errors
    /// As for [`Self::release`].
    pub async fn release_quickly(self) -> Result<(), Error> {
        let _stopping = self.handle.client().transport.hurry.start();
        self.release().await
    }

    fn loss_error(&self, reason: LossReason) -> Error {
        Error::ClaimLost { name: self.claim.name.clone(), reason }
    }
}

/// Returns how a claim had ended, if that is why its release has failed.
fn reported_loss(error: &Error, session: &Session) -> Option<LossReason> {
    match error.error_code()? {
        ErrorCode::NotHolder | ErrorCode::NotLeader | ErrorCode::ClaimEnded => Some(LossReason::Revoked),
        ErrorCode::SessionExpired | ErrorCode::SessionNotFound => Some(session.reason_if_gone()),
        ErrorCode::EpochChanged => Some(LossReason::Expired),
        _ => None,
    }
}

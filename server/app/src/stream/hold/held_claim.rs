//! Holds a [`Claim`] on a stream: reports its position in the wait queue, then its grant and its loss.

use std::time::Duration;

use coracle_api::Span;
use coracle_recipes::ClaimState;
use coracle_store::Key;
use tokio::time::Instant;

use super::{HoldOptions, HoldSession, HoldState, HoldStream, HoldStreamFrame, HoldTarget};
use crate::claim::{Claim, ClaimWatch, SubmittedClaim, WaitOptions, WaitPosition, claim_end_reason};
use crate::request::write::AppReply;
use crate::{AdmissionSlot, ApiError, App, Caller};

/// The [`HoldTarget`] for a claim with a wait queue.
pub struct HeldClaim<C: Claim> {
    claim_watch: ClaimWatch<C>,
    /// The keys of the claim before it changed.
    keys: Vec<Key>,
    changed: bool,
    position: PositionCache,
    /// The client has been notified that the hold is overdue.
    overdue: bool,
}

/// The minimum interval between recomputations of a position, multiplied by that position. Computing it costs the
/// distance to the nearer end of the queue, so waiters further back do it less often, and the total cost is independent
/// of the queue's length. In between, the previous position is repeated.
const RECOUNT_INTERVAL: Duration = Duration::from_millis(5);

/// The position that was last reported, and when it was computed.
#[derive(Default)]
pub struct PositionCache(Option<(WaitPosition, Instant)>);

impl PositionCache {
    /// The cached position, if it is too early to recompute it.
    #[must_use]
    pub fn cached(&self) -> Option<WaitPosition> {
        let (wait_position, found) = self.0.as_ref()?;
        let early =
            found.elapsed() < RECOUNT_INTERVAL * u32::try_from(wait_position.position).unwrap_or(u32::MAX);
        early.then(|| wait_position.clone())
    }

    pub fn store(&mut self, wait_position: WaitPosition) -> WaitPosition {
        self.0 = Some((wait_position.clone(), Instant::now()));
        wait_position
    }
}

impl App {
    /// Submits a claim that is held as long as the client stays connected, on a stream in an admitted slot.
    ///
    /// # Errors
    /// The claim is rejected, or the write fails.
    pub async fn hold<C: Claim>(
        &self,
        caller: Caller,
        hold: HoldOptions,
        options: &WaitOptions,
        place: AdmissionSlot,
        claim: C,
    ) -> Result<AppReply<HoldStream<HeldClaim<C>>>, ApiError> {
        let SubmittedClaim { claim, done, session, mut request } =
            self.submit_claim(caller, options, claim).await?;
        self.catch_up(done.revision).await?;

        let claim_watch = ClaimWatch::new(claim, session);
        let opened = HoldSession { session, replayed: done.replayed, wait: options.wait };
        let in_line = HeldClaim {
            claim_watch,
            keys: Vec::new(),
            changed: true,
            position: PositionCache::default(),
            overdue: false,
        };
        let stream = HoldStream::open(self, &request.caller, hold, opened, place, in_line).await?;
        request.undo_guard.disarm();
        Ok(done.map(|_| stream))
    }
}

impl<C: Claim> HoldTarget for HeldClaim<C> {
    /// The grant and the session's remaining TTL.
    type Update = (C::Grant, Span);

    async fn update(&mut self, holding: &mut HoldState<Self::Update>) -> Result<(), ApiError> {
        if std::mem::take(&mut self.changed) {
            self.claim_watch.refresh(&holding.app);
        } else if let Some(wait_position) = self.position.cached() {
            holding.send(HoldStreamFrame::Waiting(wait_position));
            return Ok(());
        }

        match self.claim_watch.status(&holding.app).await {
            ClaimState::Waiting(place) => {
                let wait_position = self.position.store(self.claim_watch.claim.wait_position(&place));
                holding.send(HoldStreamFrame::Waiting(wait_position));
            }
            ClaimState::Granted(grant) => {
                self.position = PositionCache::default();
                let claim = &self.claim_watch.claim;
                let overdue = claim.overdue_since(&grant);
                let ends = claim.ends_on_grant(&holding.app, &grant);
                if !holding.is_granted() {
                    holding.set_granted(true);
                    holding.send(HoldStreamFrame::Resource((grant, holding.valid_for())));
                }
                if ends {
                    holding.end();
                }
                if let Some(since) = overdue
                    && !std::mem::replace(&mut self.overdue, true)
                {
                    holding.send(HoldStreamFrame::Overdue(since));
                }
            }
            ClaimState::Gone => {
                let (reason, detail) = Box::pin(claim_end_reason(&holding.app, &self.keys)).await;
                holding.lost(reason, detail);
            }
        }
        Ok(())
    }

    async fn changed(&mut self) {
        self.keys = self.claim_watch.keys();
        self.claim_watch.changed().await;
        self.changed = true;
    }
}

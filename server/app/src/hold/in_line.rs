//! Holds a [`Claim`] on a stream: reports its position in the wait queue, then its grant and its loss.

use std::time::Duration;

use coracle_api::Span;
use coracle_recipes::Turn;
use coracle_store::Key;
use tokio::time::Instant;

use super::{Frame, Held, Hold, Holding, Opened, Stream};
use crate::claim::{Claim, Following, Made, Patience, Standing, reason};
use crate::write::Done;
use crate::{Admitted, App, Caller, Fault};

/// The [`HoldTarget`] for a claim with a wait queue.
pub struct InLine<C: Claim> {
    following: Following<C>,
    /// The keys of the claim before it changed.
    keys: Vec<Key>,
    changed: bool,
    told: Told,
    /// The client has been notified that the hold is overdue.
    overdue: bool,
}

/// The minimum interval between recomputations of a position, multiplied by that position. Computing it costs the
/// distance to the nearer end of the queue, so waiters further back do it less often, and the total cost is independent
/// of the queue's length. In between, the previous position is repeated.
const COUNT_EVERY: Duration = Duration::from_millis(5);

/// The position that was last reported, and when it was computed.
#[derive(Default)]
pub struct Told(Option<(Standing, Instant)>);

impl Told {
    /// The cached position, if it is too early to recompute it.
    #[must_use]
    pub fn again(&self) -> Option<Standing> {
        let (standing, found) = self.0.as_ref()?;
        let early = found.elapsed() < COUNT_EVERY * u32::try_from(standing.position).unwrap_or(u32::MAX);
        early.then(|| standing.clone())
    }

    pub fn note(&mut self, standing: Standing) -> Standing {
        self.0 = Some((standing.clone(), Instant::now()));
        standing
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
        hold: Hold,
        patience: &Patience,
        place: Admitted,
        claim: C,
    ) -> Result<Done<Stream<InLine<C>>>, Fault> {
        let Made { claim, done, session, mut request } = self.make(caller, patience, claim).await?;
        self.catch_up(done.revision).await?;
        let following = Following::new(claim, session);
        let opened = Opened { session, replayed: done.replayed, wait: patience.wait };
        let in_line =
            InLine { following, keys: Vec::new(), changed: true, told: Told::default(), overdue: false };
        let stream = Stream::open(self, &request.caller, hold, opened, place, in_line).await?;
        request.withdrawal.settle();
        Ok(done.map(|_| stream))
    }
}

impl<C: Claim> Held for InLine<C> {
    /// The grant and the session's remaining TTL.
    type News = (C::Grant, Span);

    async fn look(&mut self, holding: &mut Holding<Self::News>) -> Result<(), Fault> {
        if std::mem::take(&mut self.changed) {
            self.following.follow(&holding.app);
        } else if let Some(standing) = self.told.again() {
            holding.send(Frame::Waiting(standing));
            return Ok(());
        }
        match self.following.turn(&holding.app) {
            Turn::Waiting(place) => {
                let standing = self.told.note(self.following.claim.standing(&place));
                holding.send(Frame::Waiting(standing));
            }
            Turn::Granted(grant) => {
                self.told = Told::default();
                let claim = &self.following.claim;
                let (overdue, ends) = (claim.overdue(&grant), claim.ends(&holding.app, &grant));
                if !holding.is_granted() {
                    holding.set_granted(true);
                    holding.send(Frame::Own((grant, holding.valid_for())));
                }
                if ends {
                    holding.finish();
                }
                if let Some(since) = overdue
                    && !std::mem::replace(&mut self.overdue, true)
                {
                    holding.send(Frame::Overdue(since));
                }
            }
            Turn::Gone => {
                let (reason, detail) = reason(&holding.app, &self.keys);
                holding.lost(reason, detail);
            }
        }
        Ok(())
    }

    async fn changed(&mut self) {
        self.keys = self.following.keys();
        self.following.changed().await;
        self.changed = true;
    }
}

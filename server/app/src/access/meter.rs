//! What each principal takes of this node: requests a second, streams, waits. Counted only for those that have a limit.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use coracle_store::access::Use;
use coracle_store::{Principal, SessionId};
use tokio::time::Instant;

use super::{Pass, Want, reached};
use crate::{App, Fault};

const SECOND: Duration = Duration::from_secs(1);
/// So many streams of renewals has whoever may have fewer streams.
const RENEWALS: u64 = 16;

/// What stays for a while.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Counted {
    Stream,
    Wait,
    /// A stream that only renews. They are counted apart, so that no watch is in their way.
    Renewals,
}

#[derive(Default)]
struct Meter {
    /// When the requests so far would have been made, at the rate that is allowed.
    paid_until: Option<Instant>,
    open: [u64; 3],
}

#[derive(Default, Clone)]
pub(super) struct Meters(Arc<Mutex<All>>);

#[derive(Default)]
struct All {
    meters: BTreeMap<Principal, Meter>,
    /// With so many, those that say nothing any more are forgotten.
    crowd: usize,
}

impl Meters {
    fn lock(&self) -> MutexGuard<'_, All> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn with<T>(&self, who: &Principal, look: impl FnOnce(&mut Meter) -> T) -> T {
        let mut all = self.lock();
        if let Some(meter) = all.meters.get_mut(who) {
            return look(meter);
        }
        if all.meters.len() >= all.crowd {
            let now = Some(Instant::now());
            all.meters.retain(|_, meter| meter.open != [0; 3] || meter.paid_until > now);
            all.crowd = 2 * all.meters.len() + 64;
        }
        look(all.meters.entry(who.clone()).or_default())
    }
}

/// One of a principal's streams or waits; given back on drop.
pub(super) struct Place(Meters, Principal, Counted);

impl Drop for Place {
    fn drop(&mut self) {
        self.0.with(&self.1, |meter| meter.open[self.2 as usize] -= 1);
    }
}

impl Pass {
    /// Count the request, once. Those of one second may come at once. What `frees` something is always taken, and not counted.
    ///
    /// # Errors
    /// `rate_limited`.
    pub fn count_request(&self, app: &App, frees: impl FnOnce() -> bool) -> Result<(), Fault> {
        let Some(known) = &self.known else { return Ok(()) };
        let mut granted = known.granted();
        let Some(rate) = granted.footing.rights.limits.rate.filter(|_| !granted.is_counted && !frees())
        else {
            return Ok(());
        };
        let (now, each) = (Instant::now(), SECOND / u32::try_from(rate).unwrap_or(u32::MAX).max(1));
        app.gate.meters.with(&self.principal, |meter| {
            let until = meter.paid_until.map_or(now, |until| until.max(now)) + each;
            if until > now + SECOND {
                return Err(reached("rate", rate));
            }
            meter.paid_until = Some(until);
            granted.is_counted = true;
            Ok(())
        })
    }

    /// Count the request to close a session, unless there is one that it may close.
    ///
    /// # Errors
    /// `rate_limited`, or nobody could be asked.
    pub async fn count_closing(&self, app: &App, session: SessionId) -> Result<(), Fault> {
        let frees = || self.another().grant(app, Want::Session(session, Use::Close)).is_none();
        if frees() || self.count_request(app, || false).is_ok() {
            return Ok(());
        }
        // It may have just been opened at another node.
        Box::pin(self.confirm(app)).await?;
        let frees = frees();
        self.count_request(app, || frees)
    }

    /// Count the call as a stream or a wait, once, for as long as this pass lives.
    ///
    /// # Errors
    /// `limit_reached`.
    pub fn count(&self, app: &App, counted: Counted) -> Result<(), Fault> {
        let Some(known) = &self.known else { return Ok(()) };
        let mut granted = known.granted();
        let limits = granted.footing.rights.limits;
        let (word, most) = match counted {
            Counted::Stream => ("streams", limits.streams),
            Counted::Wait => ("waits", limits.waits),
            Counted::Renewals => ("streams", limits.streams.map(|most| most.max(RENEWALS))),
        };
        let Some(most) = most.filter(|_| granted.place.as_ref().is_none_or(|place| place.2 != counted))
        else {
            return Ok(());
        };
        let meters = &app.gate.meters;
        meters.with(&self.principal, |meter| {
            let open = &mut meter.open[counted as usize];
            if *open >= most {
                return Err(reached(word, most));
            }
            *open += 1;
            Ok(())
        })?;
        granted.place = Some(Place(meters.clone(), self.principal.clone(), counted));
        Ok(())
    }
}

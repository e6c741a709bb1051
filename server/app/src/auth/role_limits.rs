//! Enforces role limits on this node: requests per second, open streams and waits. Usage is tracked only for principals
//! that have a limit.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use coracle_store::auth::SessionAccess;
use coracle_store::{Principal, SessionId};
use tokio::time::Instant;

use super::{AuthContext, AuthRequirement, role_limit_error};
use crate::{ApiError, App};

const SECOND: Duration = Duration::from_secs(1);
/// A principal may open this many renewal streams even if its stream limit is lower.
const MIN_RENEWAL_STREAMS: u64 = 16;

/// A kind of long-lived request that counts against a role limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum UsageKind {
    Stream,
    Wait,
    /// A stream that only renews sessions. These are counted separately, so that watches cannot crowd them out.
    Renewals,
    /// A long poll of a session. These are counted separately, so that holders of claims cannot crowd out waiters.
    SessionPoll,
}

#[derive(Default)]
struct PrincipalUsage {
    /// When the requests so far would have been finished if they had arrived at exactly the allowed rate.
    paid_until: Option<Instant>,
    open: [u64; 4],
}

#[derive(Default, Clone)]
pub(super) struct UsageTracker(Arc<Mutex<UsageTable>>);

#[derive(Default)]
struct UsageTable {
    meters: BTreeMap<Principal, PrincipalUsage>,
    /// At this size, the entries of idle principals are removed.
    prune_at: usize,
}

impl UsageTracker {
    fn lock(&self) -> MutexGuard<'_, UsageTable> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn with<T>(&self, who: &Principal, update: impl FnOnce(&mut PrincipalUsage) -> T) -> T {
        let mut all = self.lock();
        if let Some(meter) = all.meters.get_mut(who) {
            return update(meter);
        }
        if all.meters.len() >= all.prune_at {
            let now = Some(Instant::now());
            all.meters.retain(|_, meter| meter.open != [0; 4] || meter.paid_until > now);
            all.prune_at = 2 * all.meters.len() + 64;
        }
        update(all.meters.entry(who.clone()).or_default())
    }
}

/// One of a principal's open streams or waits. It is released on drop.
pub(super) struct UsageGuard(UsageTracker, Principal, UsageKind);

impl Drop for UsageGuard {
    fn drop(&mut self) {
        self.0.with(&self.1, |meter| meter.open[self.2 as usize] -= 1);
    }
}

impl AuthContext {
    /// Counts the request against the rate limit, at most once. A burst of one second's requests is allowed. A request
    /// that `frees` resources is always accepted and is not counted.
    ///
    /// # Errors
    /// `rate_limited`.
    pub fn count_request(&self, app: &App, frees: impl FnOnce() -> bool) -> Result<(), ApiError> {
        let Some(known) = &self.authenticated else { return Ok(()) };
        let mut granted = known.grants();
        let Some(rate) = granted.cached.rights.limits.rate.filter(|_| !granted.is_counted && !frees()) else {
            return Ok(());
        };
        let now = Instant::now();
        let each = SECOND / u32::try_from(rate).unwrap_or(u32::MAX).max(1);
        app.auth.usage.with(&self.principal, |meter| {
            let until = meter.paid_until.map_or(now, |until| until.max(now)) + each;
            if until > now + SECOND {
                return Err(role_limit_error("rate", rate));
            }
            meter.paid_until = Some(until);
            granted.is_counted = true;
            Ok(())
        })
    }

    /// Counts a request to close a session, unless the session exists and the principal may close it.
    ///
    /// # Errors
    /// `rate_limited`, or the leader cannot be reached.
    pub async fn count_session_close(&self, app: &App, session: SessionId) -> Result<(), ApiError> {
        let frees = || {
            self.fork()
                .authorize_cached(app, AuthRequirement::Session(session, SessionAccess::Close))
                .is_none()
        };
        if frees() || self.count_request(app, || false).is_ok() {
            return Ok(());
        }
        // The session may have just been opened through another node.
        Box::pin(self.recheck_linearizable(app)).await?;
        let frees = frees();
        self.count_request(app, || frees)
    }

    /// Counts the request as a stream or a wait, at most once, until this context is dropped.
    ///
    /// # Errors
    /// `limit_reached`.
    pub fn count_usage(&self, app: &App, counted: UsageKind) -> Result<(), ApiError> {
        let Some(known) = &self.authenticated else { return Ok(()) };
        let mut granted = known.grants();
        let limits = granted.cached.rights.limits;

        let (word, most) = match counted {
            UsageKind::Stream => ("streams", limits.streams),
            UsageKind::Wait | UsageKind::SessionPoll => ("waits", limits.waits),
            UsageKind::Renewals => ("streams", limits.streams.map(|most| most.max(MIN_RENEWAL_STREAMS))),
        };
        let Some(most) = most.filter(|_| granted.usage.as_ref().is_none_or(|place| place.2 != counted))
        else {
            return Ok(());
        };

        let meters = &app.auth.usage;
        meters.with(&self.principal, |meter| {
            let open = &mut meter.open[counted as usize];
            if *open >= most {
                return Err(role_limit_error(word, most));
            }
            *open += 1;
            Ok(())
        })?;
        granted.usage = Some(UsageGuard(meters.clone(), self.principal.clone(), counted));
        Ok(())
    }
}

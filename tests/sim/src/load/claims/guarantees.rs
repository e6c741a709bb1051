//! Checks the guarantees of all claims: responses are correct and prompt, and a claim lasts exactly as long as it is
//! wanted.

use std::time::Duration;

use coracle_api::ErrorCode;
use coracle_store::{Action, session};

use super::request::{ClaimReport, Request};
use super::{ClaimAttempt, LoggedClaim, PROMPT};
use crate::load_context::LoadContext;
use crate::trace::Time;
use crate::verdict::{Verdict, Violation, ensure};

/// How long a node waits for the retry of a request with a key or a name before it withdraws the request.
const RETRY_GRACE: Duration = Duration::from_secs(2);

/// The IDs of the rules for one kind of claim.
pub struct ClaimRules {
    /// The prefix of the resource names.
    pub subject: &'static str,
    /// Whether a grant is held afterwards. A cyclic barrier's grant is not.
    pub lasts: bool,
    /// The rule that a reported state is in the log.
    pub told: &'static str,
    /// The rule that the state lasts as long as reported.
    pub sure: &'static str,
    /// The rule that no client waits longer than necessary.
    pub prompt: &'static str,
}

/// Compares what the clients observed with the log.
pub fn check_guarantees<T>(
    scene: &LoadContext,
    rules: &ClaimRules,
    claim_attempts: &[ClaimAttempt<T>],
    logged_claims: &[LoggedClaim],
) -> Verdict {
    let mut wanted = vec![Time::ZERO; logged_claims.len()];
    for visit in claim_attempts {
        let (places, own): (Vec<_>, Vec<_>) =
            logged_claims.iter().enumerate().filter(|(_, it)| visit.means(it)).unzip();
        for request in &visit.requests {
            let case = Case { scene, rules, visit, request, stays: &own };
            request.heard().iter().try_for_each(|word| case.is_true(word))?;
            case.is_prompt()?;
            case.is_rightly_refused()?;

            let until = case.wants_until();
            for &at in places.iter().filter(|at| request.sent <= logged_claims[**at].end()) {
                let until =
                    if is_left_to_run_out(visit, &logged_claims[at], &own) { Time::MAX } else { until };
                wanted[at] = until.max(wanted[at]);
            }
        }
    }

    for (logged_claim, wanted) in
        logged_claims.iter().zip(wanted).filter(|(logged_claim, _)| !logged_claim.is_transferred)
    {
        ensure!(
            logged_claim.end() <= wanted,
            "A1",
            rules.subject,
            "{logged_claim} still existed after {wanted:?}, when no client wanted it"
        );
    }
    Ok(())
}

/// Whether one of several locks was broken and a retry continued in a new private session. The other locks stay until
/// their ttl ends: no node can know that the client missed their grant, and its release names the new session.
fn is_left_to_run_out<T>(
    claim_attempt: &ClaimAttempt<T>,
    logged_claim: &LoggedClaim,
    own: &[&LoggedClaim],
) -> bool {
    let last = claim_attempt
        .requests
        .iter()
        .rev()
        .find_map(|request| request.heard().last().map(|word| word.session));
    logged_claim.granted.is_some()
        && last.is_some_and(|session| session != logged_claim.session)
        && own.iter().any(|other| {
            other.was_taken && other.session == logged_claim.session && other.name != logged_claim.name
        })
}

/// One request and the logged claims that it may correspond to.
struct Case<'a, T> {
    scene: &'a LoadContext,
    rules: &'a ClaimRules,
    visit: &'a ClaimAttempt<T>,
    request: &'a Request,
    stays: &'a [&'a LoggedClaim<'a>],
}

impl<T> Case<'_, T> {
    /// Checks that a report was true at some time after the request was sent, and stayed true while the client relied
    /// on it.
    fn is_true(&self, word: &ClaimReport) -> Verdict {
        let Self { rules: ClaimRules { subject, lasts, told, sure, .. }, visit, request, .. } = self;
        let has_begun = |logged_claim: &LoggedClaim| {
            let since = if word.token.is_some() { logged_claim.granted } else { Some(logged_claim.came) };
            logged_claim.session == word.session && since.is_some_and(|since| since.at <= word.at)
        };

        // Once the node has closed this connection, another connection may be the last one and end the session.
        let sent_away = request.end.get().filter(|_| visit.requests.len() > 1).map_or(Time::MAX, |end| end.0);
        let closed = request.closed.get().min(sent_away);
        let hung_up = if visit.manner.ends_on_disconnect() { closed } else { Time::MAX };
        let relied = word.until.min(visit.let_go).min(hung_up);

        for name in visit.wish.names {
            let mut logged_claims = self
                .stays
                .iter()
                .filter(|logged_claim| logged_claim.name == *name && has_begun(logged_claim));
            let logged_claim = logged_claims
                .clone()
                .rfind(|logged_claim| word.token.is_none_or(|token| token == logged_claim.token));
            // Locks that the session had taken one by one keep their own tokens.
            let logged_claim = if *name == visit.wish.names[0] {
                logged_claim
            } else {
                logged_claim
                    .filter(|logged_claim| request.sent <= logged_claim.end())
                    .or(logged_claims.next_back())
            };
            let logged_claim = logged_claim.ok_or_else(|| {
                Violation::new(told, subject, format!("the report {word:?} is not in the log"))
            })?;

            let Some(end) = logged_claim.ended.filter(|_| *lasts) else { continue };
            ensure!(
                request.sent <= end.at,
                told,
                subject,
                "{word:?} was reported after {logged_claim} had ended"
            );

            // Without requester tracking, closing one connection ends a claim held by another. Without a name, a late
            // request for the session's previous claim may withdraw this one.
            let is_safe = visit.has_requesters || visit.requests.len() == 1;
            let is_its_own = if word.token.is_some() { is_safe } else { visit.manner.is_named() };
            let has_expired = end.command.as_ref().is_some_and(|it| matches!(it.action, Action::Expire(_)));
            if word.at < relied && !logged_claim.was_taken && (is_its_own || has_expired) {
                ensure!(
                    relied <= end.at,
                    sure,
                    subject,
                    "{logged_claim} ended before {relied:?}, while its client relied on {word:?}"
                );
            }
        }

        self.scene.count(match word.token {
            None => "claims: queue position reported",
            Some(_) if request.sent > visit.requests[0].sent => "claims: grant reported to a retry",
            Some(_) => "claims: grant reported",
        });
        Ok(())
    }

    fn is_prompt(&self) -> Verdict {
        let Self { scene, rules: ClaimRules { subject, lasts, prompt, .. }, request, .. } = self;
        let waited = request.reports.borrow().first().map_or(Time::MAX, |it| it.at).min(request.closed.get());
        for logged_claim in self.stays {
            let Some(grant) = logged_claim.granted.filter(|grant| request.sent <= grant.at) else { continue };
            let due = grant.at + PROMPT;
            // A retry without a key or a name that arrives after the barrier has tripped counts as a new arrival.
            let came_anew = self.visit.manner.key.is_none()
                && !self.visit.manner.is_named()
                && self.stays.iter().any(|next| {
                    next.came.at >= grant.at && next.came.at <= due && !std::ptr::eq(*next, *logged_claim)
                });
            let is_its_turn = if *lasts { due < logged_claim.end() } else { !came_anew };
            if scene.was_quiet(request.sent, due) && is_its_turn {
                ensure!(
                    waited <= due,
                    prompt,
                    subject,
                    "the waiter for {logged_claim} was not notified until {waited:?}"
                );
            }
        }
        Ok(())
    }

    /// Checks that a session reported as ended has ended, because its client gives up everything attached to it.
    fn is_rightly_refused(&self) -> Verdict {
        let rejection = self.request.rejection().filter(|(_, fault)| fault.code == ErrorCode::SessionExpired);
        let Some((id, (at, _))) = self.visit.manner.session.zip(rejection) else { return Ok(()) };
        let ledger = self.scene.ledger();
        let key = session::key(id);
        let mut events = ledger.changes().take_while(|(it, _)| it.at <= at).flat_map(|(_, it)| &it.events);
        let has_ended = events.any(|event| event.key == key && event.record.is_none());
        ensure!(has_ended, "S1", self.rules.subject, "live session {id} was reported as expired at {at:?}");
        Ok(())
    }

    /// The time until which this request may keep a claim alive. See "Giving up" in docs/reference/http-api.md.
    fn wants_until(&self) -> Time {
        let Self {
            scene,
            visit: ClaimAttempt { manner, has_requesters: has_askers, let_go, released, .. },
            request,
            ..
        } = self;
        let has_spoken = !request.reports.borrow().is_empty();
        let is_answered = request.reports.borrow().first().is_some_and(|word| word.at <= *let_go);
        let released = released.filter(|_| manner.is_named() || is_answered);
        let refused = request.rejection().map(|(at, _)| at);

        let is_taken_back = match manner.session {
            Some(_) => !manner.keep,
            None => has_spoken && manner.ends_on_disconnect(),
        };
        let may_retry = manner.session.is_some() && (manner.key.is_some() || manner.is_named());
        let due = request.closed.get() + PROMPT + if may_retry { RETRY_GRACE } else { Duration::ZERO };
        let was_dropped = request.end.get().is_none() && scene.was_quiet(request.sent, due);
        let abandoned = (*has_askers && is_taken_back && was_dropped).then_some(due);
        if abandoned.is_some() {
            scene.count("claims: abandoned for the node to withdraw");
        }
        [released, refused, abandoned].into_iter().flatten().min().unwrap_or(Time::MAX)
    }
}

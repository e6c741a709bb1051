//! The workload for cyclic and double barriers. No participant passes early (B1), and then all of them pass (B2).
//!
//! Each attempt uses a unique ID. Its token is the generation number.

use std::cell::RefCell;

use coracle_api::ErrorCode;
use coracle_app::claim::claiming_session;
use coracle_app::resources::barrier;
use coracle_app::{ApiError, Caller, ErrorField};
use coracle_recipes::barrier::{Config, Create, Kind::Cyclic, Kind::Double, Operation::Enter};
use coracle_recipes::{Operation, describe};
use coracle_store::{Millis, Revision};

use super::claims::{
    self, CALL_TIMEOUT, ClaimAttempt, ClaimKind, ClaimReference, ClaimRules, ClaimSpec, LoggedClaim,
    ServedRequest,
};
use crate::client::{Client, awaited};
use crate::ledger::Ledger;
use crate::load_context::LoadContext;
use crate::trace::Time;
use crate::verdict::{Verdict, ensure};

const NAME: &str = "barrier";

struct Barrier {
    rules: ClaimRules,
    /// The times at which a client learned that all participants of a generation had left.
    emptied: RefCell<Vec<(Time, u64)>>,
}

pub async fn run(load_context: LoadContext) -> Verdict {
    let rng = &load_context.rng;
    let host = load_context.client("host");
    let kind = rng.pick(&[Cyclic, Double]);
    let timeout = (kind == Cyclic && rng.chance(0.5)).then(|| Millis(rng.draw(200..=2000)));
    let config = Config { kind, parties: rng.draw(2..=3), exact: kind == Double && rng.chance(0.5), timeout };
    let create = async move |app, caller| {
        let create = Create { barrier: NAME.into(), config, members: Vec::new(), ttl: None };
        barrier::create(&app, caller, create).await.map(drop)
    };
    while host
        .call_until_decided(NAME, format!("create {config:?}"), CALL_TIMEOUT, create)
        .await
        .success()
        .is_none()
    {}

    let rules = ClaimRules { subject: NAME, lasts: kind == Double, told: "B1", sure: "B2", prompt: "B2" };
    let barrier = Barrier { rules, emptied: RefCell::default() };
    let claim_attempts = claims::visits(&load_context, &barrier).await?;
    let ledger = load_context.ledger();
    let mut logged_claims = claims::logged_claims(&ledger, NAME);
    meet(&load_context, &ledger, config, &mut logged_claims)?;
    claim_attempts
        .iter()
        .try_for_each(|claim_attempt| check_arrival_count(claim_attempt, config, &logged_claims))?;
    for (at, generation) in barrier.emptied.take() {
        for logged_claim in logged_claims.iter().filter(|logged_claim| logged_claim.token.0 == generation) {
            ensure!(
                logged_claim.end() <= at,
                "B2",
                NAME,
                "all_left was reported at {at:?}, before {logged_claim} ended"
            );
        }
        load_context.count("barriers: all_left reported");
    }
    claims::check_guarantees(&load_context, &barrier.rules, &claim_attempts, &logged_claims)
}

/// Replays the generations and records the one in which each claim passed.
fn meet<'a>(
    load_context: &LoadContext,
    ledger: &'a Ledger,
    config: Config,
    logged_claims: &mut Vec<LoggedClaim<'a>>,
) -> Verdict {
    let mut generation = Revision(0);
    for (entry, change) in ledger.changes() {
        let described: Vec<_> =
            change.events.iter().filter_map(describe).filter(|it| it.name == NAME).collect();
        if described.is_empty() {
            continue;
        }
        let has = |op| described.iter().any(|it| it.op == op && it.item.is_none());
        let at = entry.revision;
        let before = Revision(entry.revision.0 - 1);
        if has("created") {
            generation = at;
        }
        if has("finished") || has("broken") {
            generation = generation.next();
        }
        if has("tripped") {
            // The last participant to arrive writes no key.
            if let Some(Operation::Barrier(Enter(last))) = entry.operation() {
                let logged_claim = LoggedClaim::new(
                    NAME.into(),
                    Some(last.id.into()),
                    claiming_session(&last.attach),
                    entry,
                );
                logged_claims.push(LoggedClaim { ended: Some(entry), ..logged_claim });
            }
            for logged_claim in logged_claims
                .iter_mut()
                .filter(|logged_claim| logged_claim.ended.is_some_and(|end| end.revision == at))
            {
                logged_claim.granted = Some(entry);
            }
        }
        logged_claims
            .iter_mut()
            .filter(|logged_claim| logged_claim.is_granted_at(at))
            .for_each(|logged_claim| logged_claim.token = generation);

        let count = |is: &dyn Fn(&LoggedClaim) -> bool| {
            logged_claims.iter().filter(|logged_claim| is(logged_claim)).count() as u64
        };
        let pass = count(&|it| it.is_granted_at(at));
        let wait = count(&|it| it.waits(at));
        let inside = count(&|it| it.holds(at));
        let parties = config.parties;
        let when = entry.at;
        let are_late = count(&|it| it.holds(before)) > 0 && !has("finished");
        if pass > 0 {
            ensure!(
                are_late || pass >= parties,
                "B1",
                NAME,
                "at {when:?} only {pass} of {parties} parties passed"
            );
            let takes_more = config.kind == Double && !config.exact;
            ensure!(
                takes_more || (pass == parties && !are_late),
                "B2",
                NAME,
                "at {when:?} too many parties passed"
            );
            load_context.count(if are_late { "barriers: late entries" } else { "barriers: tripped" });
        }
        let may_wait = if inside + pass > 0 { config.exact } else { wait < parties && !has("broken") };
        ensure!(
            wait == 0 || may_wait,
            "B2",
            NAME,
            "at {when:?} {wait} parties are still waiting but should not be"
        );
        if has("tripped") {
            generation = generation.next();
        }
    }
    Ok(())
}

/// Checks that a rejected participant was not counted, and that a retry is not counted twice.
fn check_arrival_count(
    claim_attempt: &ClaimAttempt<()>,
    config: Config,
    logged_claims: &[LoggedClaim],
) -> Verdict {
    let rejections: Vec<_> =
        claim_attempt.requests.iter().filter_map(|request| Some(request.rejection()?.1)).collect();
    let is_known_again = claim_attempt.manner.key.is_some() || claim_attempt.manner.is_named();

    for (n, logged_claim) in logged_claims
        .iter()
        .filter(|logged_claim| logged_claim.granted.is_some() && claim_attempt.means(logged_claim))
        .enumerate()
    {
        let is_broken = |fault: &&ApiError| {
            fault.code == ErrorCode::BarrierBroken
                && fault.fields.contains(&("generation", logged_claim.token.into()))
                && !fault.fields.contains(&("reason", ErrorField::from("forgotten")))
        };
        ensure!(
            !rejections.iter().any(is_broken),
            "B2",
            NAME,
            "{logged_claim} passed, but its generation was reported as broken"
        );

        // A request that arrives after its own client has left finds nothing, and its response is never received.
        let is_refused = claim_attempt.requests.iter().all(|request| {
            request
                .rejection()
                .is_some_and(|(at, it)| it.code == ErrorCode::BarrierWaiting && at <= claim_attempt.let_go)
        });
        ensure!(!is_refused, "B1", NAME, "{logged_claim} passed, but all its requests got barrier_waiting");
        ensure!(
            n == 0 || config.kind == Double || !is_known_again,
            "B1",
            NAME,
            "{logged_claim} was counted again on a retry"
        );
    }
    Ok(())
}

impl ClaimKind for Barrier {
    type Terms = ();

    fn rules(&self) -> &ClaimRules {
        &self.rules
    }

    fn wish(&self, client: &Client) -> ClaimSpec<()> {
        ClaimSpec { names: &[NAME], id: Some(format!("{:x}", client.rng.any())), terms: () }
    }

    async fn serve(spec: ClaimSpec<()>, serving: ServedRequest) -> Result<(), ApiError> {
        let id = spec.id.map(Into::into);
        let attach = serving.patience.attach.clone();
        let entering = barrier::BarrierClaim::new(NAME.into(), id, attach, serving.waits, None)?;
        serving.claim(entering, |entered| Ok((entered.session, Revision(entered.passed?.generation)))).await
    }

    async fn give_back(&self, client: &Client, spec: &ClaimSpec<()>, proof: ClaimReference) {
        let id = spec.id.as_deref().map(Box::from);
        let wait = client.rng.millis(0..=600);
        let leave = async move |app, caller| {
            let generation = proof.token.map(|token| token.0);
            let leaving =
                barrier::leave_claim(NAME.into(), id.clone(), Some(proof.session), generation, false)?;
            let left = barrier::leave(
                &app,
                Caller { claim: proof.claim, ..caller },
                leaving,
                wait.into(),
                Some(false),
            )
            .await?;
            match awaited(left).await {
                // The participant has left, and a retry would get the same error.
                Err(fault) if matches!(fault.code, ErrorCode::SessionExpired | ErrorCode::ClaimEnded) => {
                    Ok(None)
                }
                left => Ok(Some(left?.outcome)),
            }
        };

        let call =
            client.call_until_decided(NAME, format!("leave with {proof}"), wait + CALL_TIMEOUT, leave).await;
        if let Some(generation) = call
            .success()
            .and_then(Option::as_ref)
            .filter(|left| left.all_left)
            .and_then(|left| left.generation)
        {
            self.emptied.borrow_mut().push((call.answered_at, generation));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use coracle_app::claim::WaitOptions;
    use coracle_app::resources::session;
    use coracle_app::{App, generate_session_id};
    use coracle_store::Attach;
    use coracle_store::{Epoch, IdempotencyKey, command::OpenSession};

    use super::*;
    use crate::rng::SeededRng;
    use crate::scripted::script;

    /// Regression: the third attempt kept renewing the ended session of the first, without a pause.
    #[test]
    fn retry_waits_with_the_session_of_the_latest_attempt() {
        let request = async |app: App, mut caller: Caller| {
            let config = Config { kind: Double, parties: 2, exact: false, timeout: None };
            barrier::create(
                &app,
                caller.clone(),
                Create { barrier: NAME.into(), config, members: Vec::new(), ttl: None },
            )
            .await?;
            caller.idempotency = Some(IdempotencyKey { key: "enter".into(), fingerprint: 0 });
            let enter = async || {
                let id = generate_session_id(Epoch::FIRST);
                let second = Duration::from_secs(1).into();
                let attach = Attach::Private(OpenSession::new(id, Millis(1000)));
                let claim =
                    barrier::BarrierClaim::new(NAME.into(), Some("ann".into()), attach.clone(), true, None)?;
                let options =
                    WaitOptions { attach, private: Some((id, second)), wait: Some(second), keep: false };
                let mut caller = caller.clone();
                caller.received = tokio::time::Instant::now();
                awaited(app.claim(caller, options, claim).await?).await.map(drop)
            };
            let first = enter().await;
            let (_, third) =
                futures::join!(tokio::time::timeout(Duration::from_millis(300), enter()), async {
                    tokio::time::sleep(Duration::from_millis(200)).await;
                    enter().await
                });
            Ok([first, third].map(|result| result.err().map(|error| error.code)))
        };
        script(1, async move |cluster| {
            let client = Client::new(cluster, "party", SeededRng::new(0));
            let call = client.call(NAME, "enter", Duration::from_secs(5), request).await;
            ensure!(call.success() == Some(&[Some(ErrorCode::BarrierWaiting); 2]), "B1", NAME, "{call:?}");
            Ok(())
        });
    }

    /// Regression: the client was told that its live session had expired.
    #[test]
    fn reentering_while_waiting_to_leave_keeps_session() {
        let request = async |app: App, caller: Caller| {
            let config = Config { kind: Double, parties: 2, exact: false, timeout: None };
            let create = Create { barrier: NAME.into(), config, members: Vec::new(), ttl: None };
            barrier::create(&app, caller.clone(), create).await?;
            let ids = [generate_session_id(Epoch::FIRST), generate_session_id(Epoch::FIRST)];
            let wait = Duration::from_millis(500).into();
            let enter = async |id| {
                let attach = Attach::Session(id);
                let entering = barrier::BarrierClaim::new(NAME.into(), None, attach.clone(), true, None)?;
                let time_limit = WaitOptions { attach, private: None, wait: Some(wait), keep: true };
                app.claim(caller.clone(), time_limit, entering).await.map(drop)
            };
            for id in ids {
                session::open(&app, caller.clone(), OpenSession::new(id, Millis(9000))).await?;
                enter(id).await?;
            }
            let leaving = barrier::leave_claim(NAME.into(), None, Some(ids[0]), None, false)?;
            let left = barrier::leave(&app, caller.clone(), leaving, wait, Some(false)).await?;
            enter(ids[0]).await?;
            Ok(awaited(left).await.err().map(|fault| fault.code))
        };
        script(1, async move |cluster| {
            let client = Client::new(cluster, "party", SeededRng::new(0));
            let call = client.call(NAME, "leave", Duration::from_secs(5), request).await;
            ensure!(call.success() == Some(&Some(ErrorCode::ClaimEnded)), "B2", NAME, "{call:?}");
            Ok(())
        });
    }

    /// Regression: the client was told that not all participants had arrived, even if they had and it was counted.
    #[test]
    fn session_loss_during_withdrawal_is_reported() {
        let request = async |app: App, caller: Caller| {
            let config = Config { kind: Double, parties: 2, exact: false, timeout: None };
            let create = Create { barrier: NAME.into(), config, members: Vec::new(), ttl: None };
            barrier::create(&app, caller.clone(), create).await?;
            let id = generate_session_id(Epoch::FIRST);
            let wait = Duration::from_millis(100);
            session::open(&app, caller.clone(), OpenSession::new(id, Millis(9000))).await?;
            let attach = Attach::Session(id);
            let entering = barrier::BarrierClaim::new(NAME.into(), None, attach.clone(), true, None)?;
            let time_limit = WaitOptions { attach, private: None, wait: Some(wait.into()), keep: false };
            let waiting = app.claim(caller.clone(), time_limit, entering).await?;
            tokio::time::sleep(wait).await;
            // The wait still sees its queue position, and its withdrawal follows the session close in the log.
            let (closed, waited) = futures::join!(session::close(&app, caller, id), awaited(waiting));
            closed.map(|_| waited.err().map(|fault| fault.code))
        };
        script(1, async move |cluster| {
            let client = Client::new(cluster, "party", SeededRng::new(0));
            let call = client.call(NAME, "enter", Duration::from_secs(5), request).await;
            ensure!(call.success() == Some(&Some(ErrorCode::SessionExpired)), "B1", NAME, "{call:?}");
            Ok(())
        });
    }
}

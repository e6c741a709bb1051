//! Tests semaphores and elections: waits that fail over, the leader's value, and losses.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use coracle_client::api::ErrorCode;
use coracle_client::{ClaimGuard, Coracle, Error, LossReason};
use coracle_test_support::wait::{self, TIMEOUT};

use crate::fake::{Fake, Reply, Request, nobody};
use crate::sessions::{ID, renewed, sessions};

fn client(endpoints: &[&str]) -> Coracle {
    Coracle::builder()
        .endpoints(endpoints.iter().copied())
        .deadline(Duration::from_secs(5))
        .attempt_timeout(Duration::from_millis(300))
        .build()
        .unwrap()
}

fn waiting() -> Reply {
    Reply::json(202, format!(r#"{{"session":"{ID}","position":2,"valid_for":"900ms","blockers":[]}}"#))
}

fn permits() -> Reply {
    Reply::json(200, format!(r#"{{"session":"{ID}","token":811,"valid_for":"900ms","permits":2}}"#))
}

fn elected() -> Reply {
    Reply::json(200, format!(r#"{{"leader":"{ID}","session":"{ID}","token":811,"valid_for":"900ms"}}"#))
}

/// Scripts a server: `renew` answers renewals, `claim` answers the n-th claim, and releases succeed.
fn server(
    renew: impl FnMut() -> Reply + Send + 'static,
    claim: impl Fn(usize) -> Reply + Send + 'static,
) -> impl FnMut(&Request) -> Reply + Send + 'static {
    let mut sessions = sessions(renew);
    let claims = AtomicUsize::new(0);
    move |request| {
        let path = request.target.split('?').next().unwrap_or_default();
        match path.rsplit('/').next() {
            Some("acquire" | "campaign") => claim(claims.fetch_add(1, Ordering::Relaxed)),
            Some("release") => Reply::json(200, r#"{"released_to":[],"revision":9}"#),
            Some("resign") => Reply::json(200, r#"{"leader":null,"revision":9}"#),
            Some("proclaim") => Reply::json(200, r#"{"valid_for":"900ms","token":811}"#),
            _ => sessions(request),
        }
    }
}

fn of(server: &Fake, verb: &str) -> Vec<Request> {
    server.seen().into_iter().filter(|request| request.target.contains(verb)).collect()
}

#[tokio::test]
async fn wait_for_permits_continues_on_another_node() {
    let script = |n| match n {
        0 => Reply::problem(ErrorCode::PermitsExhausted),
        1 => waiting(),
        2 => Reply::Cut,
        3 => Reply::problem(ErrorCode::NoLeader),
        _ => permits(),
    };
    let server = Fake::start(server(renewed, script)).await;
    let dead = nobody();
    let permits = client(&[&dead, &server.url])
        .semaphore("gpu")
        .permits(2)
        .limit(5)
        .wait(Duration::from_secs(25))
        .acquire()
        .await
        .unwrap();
    assert_eq!((permits.token(), permits.fence().to_string().as_str()), (811, "semaphores/gpu; token=811"));
    let requests = of(&server, "/acquire?session");
    let expected = format!("/v1/semaphores/gpu/acquire?session={ID}&wait=10s&keep=true&permits=2&limit=5");
    assert!(requests.len() >= 4, "{requests:?}");
    assert!(requests.iter().all(|request| request.target == expected), "{requests:?}");
    permits.release().await.unwrap();
    assert_eq!(server.last_call(), format!("DELETE /v1/sessions/{ID}"));
}

#[tokio::test]
async fn acquire_without_wait_fails_if_no_permits_are_free() {
    let server = Fake::start(server(renewed, |_| Reply::problem(ErrorCode::PermitsExhausted))).await;
    let error = client(&[&server.url]).semaphore("gpu").limit(1).acquire().await.unwrap_err();
    assert_eq!(error.error_code(), Some(ErrorCode::PermitsExhausted));
    assert_eq!(of(&server, "/acquire").len(), 1, "no is an answer");
}

#[tokio::test]
async fn campaign_is_retried_unchanged_and_its_term_can_proclaim_and_resign() {
    let script = |n| match n {
        0 => waiting(),
        1 => Reply::Cut,
        _ => elected(),
    };
    let server = Fake::start(server(renewed, script)).await;
    let client = client(&[&server.url]);
    let session = client.session().open().await.unwrap();
    let campaign = client.election("cron").campaign("10.0.0.7:80").priority(9);
    let term = campaign.session(&session).wait(Duration::MAX).acquire().await.unwrap();
    let requests = of(&server, "/campaign");
    let expected = format!("/v1/elections/cron/campaign?session={ID}&wait=10s&keep=true&priority=9");
    assert!(requests.len() >= 3);
    assert!(
        requests.iter().all(|request| request.target == expected && request.body == b"10.0.0.7:80"),
        "{requests:?}"
    );

    client.election("cron").proclaim(&term, "10.0.0.7:81").await.unwrap();
    let original_request = of(&server, "/proclaim").pop().unwrap();
    assert_eq!(original_request.target, format!("/v1/elections/cron/proclaim?session={ID}&token=811"));
    assert_eq!(original_request.body, b"10.0.0.7:81");
    term.release().await.unwrap();
    assert_eq!(
        of(&server, "/resign").pop().unwrap().target,
        format!("/v1/elections/cron/resign?session={ID}&token=811")
    );
}

#[tokio::test]
async fn term_taken_by_another_candidate_is_reported_as_lost() {
    let script = server(renewed, |_| elected());
    let mut script = script;
    let server = Fake::start(move |request| {
        if request.target.contains("/resign") {
            Reply::problem(ErrorCode::NotLeader)
        } else {
            script(request)
        }
    })
    .await;
    let client = client(&[&server.url]);
    let session = client.session().open().await.unwrap();
    let term = client.election("cron").campaign("a").session(&session).acquire().await.unwrap();
    let error = term.release().await.unwrap_err();
    assert!(matches!(error, Error::ClaimLost { reason: LossReason::Revoked, .. }), "{error:?}");
}

/// Acquires leadership or permits from a server whose renewals `renew` answers.
async fn held(election: bool, renew: impl FnMut() -> Reply + Send + 'static) -> (Fake, ClaimGuard) {
    let server = Fake::start(server(renew, move |_| if election { elected() } else { permits() })).await;
    let client = client(&[&server.url]);
    let claim = if election { client.election("x").campaign("a") } else { client.semaphore("x").permits(2) };
    let guard = claim.session_name("named").acquire().await.unwrap();
    (server, guard)
}

#[tokio::test]
async fn lost_claim_cancels_its_running_block() {
    for election in [true, false] {
        let family = if election { "elections" } else { "semaphores" };
        let taken = format!(
            r#"{{"valid_for":"900ms","lost":[{{"family":"{family}","name":"x","token":811,"reason":"broken","revision":820}}]}}"#
        );
        let ends: [(Box<dyn FnMut() -> Reply + Send>, LossReason); 3] = [
            (Box::new(move || Reply::json(200, taken.clone())), LossReason::Revoked),
            (Box::new(|| Reply::problem(ErrorCode::SessionExpired)), LossReason::Expired),
            (Box::new(|| Reply::Hang), LossReason::OutOfTime),
        ];
        for (renew, expected) in ends {
            let (_server, guard) = held(election, renew).await;
            let run = guard.run(|_| std::future::pending::<Result<(), Error>>());
            let error = tokio::time::timeout(TIMEOUT, run).await.expect("it is cancelled").unwrap_err();
            assert!(
                matches!(error, Error::ClaimLost { reason, .. } if reason == expected),
                "{family}: {error:?}"
            );
        }
    }
}

#[tokio::test]
async fn lost_lock_does_not_affect_a_semaphore_with_the_same_name_and_token() {
    // An ending session passes on a lock and a semaphore of the same name in one log entry, so they share a token.
    let notifications = Arc::new(AtomicUsize::new(0));
    let count = Arc::clone(&notifications);
    let renew = move || {
        count.fetch_add(1, Ordering::Relaxed);
        let lost = r#"[{"family":"locks","name":"x","token":811,"reason":"broken","revision":820}]"#;
        let holds = r#"[{"family":"semaphores","name":"x","token":811}]"#;
        Reply::json(200, format!(r#"{{"valid_for":"900ms","holds":{holds},"lost":{lost},"revision":900}}"#))
    };
    let (_server, permits) = held(false, renew).await;
    wait::until("two renewals are reported", async || notifications.load(Ordering::Relaxed) >= 2).await;
    permits.check().expect("a lock was broken, not the semaphore");
}

#[tokio::test]
async fn a_hold_that_is_missing_is_lost_although_its_token_is_ahead_of_the_revisions() {
    // Several claims were granted in one log entry, each with its own token.
    let granted = |_| {
        let body = format!(r#"{{"session":"{ID}","token":2000,"valid_for":"900ms","permits":1}}"#);
        Reply::json(200, body).header("coracle-revision", "811")
    };
    let renew = || Reply::json(200, r#"{"valid_for":"900ms","holds":[],"revision":900}"#);
    let server = Fake::start(server(renew, granted)).await;
    let permits = client(&[&server.url]).semaphore("x").acquire().await.unwrap();
    let reason = tokio::time::timeout(TIMEOUT, permits.lost()).await.expect("it is told");
    assert_eq!(reason, LossReason::Revoked);
}

#[tokio::test]
async fn a_party_that_stops_waiting_leaves_as_failed() {
    let fake = Fake::start(|request| match &request.target {
        target if target.contains("/enter") => {
            Reply::json(202, r#"{"id":"w","position":1,"waiting":1,"parties":2,"generation":1}"#)
        }
        _ => Reply::json(200, r#"{"inside":0}"#),
    })
    .await;
    let barrier = client(&[&fake.url]).barrier("b");
    let timed_out = barrier.enter("w").wait(Duration::from_millis(1)).wait_for_all().await;
    assert!(matches!(timed_out, Err(Error::NotAcquired { .. })), "{timed_out:?}");
    let leaves = fake.lines().into_iter().filter(|line| line.contains("/leave"));
    let flags: Vec<_> = leaves.map(|line| line.contains("leave?id=w&failed=true")).collect();
    assert_eq!(flags, [true]);
}

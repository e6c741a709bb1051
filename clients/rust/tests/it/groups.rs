//! Tests group membership: rejoining with the latest value after a loss, and the cases that end it permanently.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use coracle_client::api::ErrorCode;
use coracle_client::{Coracle, Membership};
use coracle_test_support::wait::{self, TIMEOUT};

use crate::fake::{Fake, Reply, Request};

fn client(server: &Fake) -> Coracle {
    Coracle::builder()
        .endpoints([server.url.as_str()])
        .deadline(Duration::from_secs(2))
        .attempt_timeout(Duration::from_millis(300))
        .build()
        .unwrap()
}

/// Controls the server's replies. Each test changes it as it runs.
#[derive(Default)]
struct Says {
    /// The number of sessions opened so far, and how many of the next opens fail.
    opened: u64,
    refusals: u64,
    /// The session that has expired.
    expired: Option<String>,
    /// The JSON fields with which renewals report losses.
    lost: String,
}

fn id(number: u64) -> String {
    format!("7587d8aa{number:08x}")
}

async fn start() -> (Fake, Arc<Mutex<Says>>) {
    let behavior = Arc::new(Mutex::new(Says::default()));
    let script = Arc::clone(&behavior);
    let server = Fake::start(move |request: &Request| {
        let mut behavior = script.lock().unwrap();
        let path = request.target.split('?').next().unwrap_or_default();
        let of_expired =
            behavior.expired.as_ref().is_some_and(|expired| request.target.contains(expired.as_str()));
        match (request.method.as_str(), path) {
            ("POST", "/v1/sessions") if behavior.refusals > 0 => {
                behavior.refusals -= 1;
                Reply::problem(ErrorCode::QuotaExceeded)
            }
            ("POST", "/v1/sessions") => {
                behavior.opened += 1;
                let id = id(behavior.opened);
                Reply::json(201, format!(r#"{{"id":"{id}","ttl":"900ms","valid_for":"900ms","revision":1}}"#))
            }
            _ if of_expired => Reply::problem(ErrorCode::SessionExpired),
            ("POST", _) => Reply::json(200, format!(r#"{{"valid_for":"900ms"{}}}"#, behavior.lost)),
            ("PUT", _) if request.body.len() > 4096 => Reply::problem(ErrorCode::TooLarge),
            ("PUT", _) => {
                let view = behavior.opened;
                let session = id(behavior.opened);
                let member = format!(r#""id":"w/1","session":"{session}","valid_for":"900ms""#);
                Reply::json(201, format!(r#"{{{member},"size":1,"view":{view},"revision":9}}"#))
            }
            _ => Reply::json(200, r#"{"released":[],"revision":9}"#),
        }
    })
    .await;
    (server, behavior)
}

async fn joined(server: &Fake) -> Membership {
    let join = client(server).group("crew").join("w/1").payload("10.0.0.7").ttl(Duration::from_millis(900));
    join.start().await.unwrap()
}

/// Returns the target and body of each join request, in order.
fn puts(server: &Fake) -> Vec<(String, String)> {
    let puts = server.seen().into_iter().filter(|request| request.method == "PUT");
    puts.map(|request| (request.target.clone(), String::from_utf8(request.body).unwrap())).collect()
}

fn at(session: u64, more: &str) -> String {
    format!("/v1/groups/crew/members/w%2F1?session={}{more}", id(session))
}

#[tokio::test]
async fn member_sends_updates_and_leaves_with_its_session() {
    let (server, _) = start().await;
    let member = joined(&server).await;
    assert_eq!(member.joined().map(|joined| joined.view), Some(1));
    member.say("10.0.0.8");
    wait::until("the new payload is told", async || puts(&server).len() == 2).await;
    member.report(40);
    wait::until("the progress is told", async || puts(&server).len() == 3).await;
    member.leave().await.unwrap();
    assert_eq!(
        puts(&server),
        [
            (at(1, ""), "10.0.0.7".to_owned()),
            (at(1, ""), "10.0.0.8".to_owned()),
            (at(1, "&progress=40"), "10.0.0.8".to_owned())
        ]
    );
    assert_eq!(server.last_call(), format!("DELETE /v1/sessions/{}", id(1)));
}

#[tokio::test]
async fn member_rejoins_with_its_latest_value_after_session_loss() {
    let (server, behavior) = start().await;
    let member = joined(&server).await;
    member.report(70);
    wait::until("the progress is told", async || puts(&server).len() == 2).await;
    let mut changes = member.changes();
    {
        let mut behavior = behavior.lock().unwrap();
        behavior.expired = Some(id(1));
        // Rejoining takes several attempts.
        behavior.refusals = 2;
    }
    let out = tokio::time::timeout(TIMEOUT, changes.wait_for(Option::is_none)).await;
    assert!(out.expect("the loss is told").is_ok());
    let back = tokio::time::timeout(TIMEOUT, changes.wait_for(Option::is_some)).await;
    assert!(back.expect("it comes back").is_ok());
    assert_eq!(member.joined().map(|joined| joined.view), Some(2), "with another session");
    assert_eq!(puts(&server).last().unwrap(), &(at(2, "&progress=70"), "10.0.0.7".to_owned()));
    // Later updates use the new session, which is also the one that gets closed.
    member.say("10.0.0.9");
    wait::until("it is told", async || puts(&server).last().unwrap().1 == "10.0.0.9").await;
    member.leave().await.unwrap();
    assert_eq!(server.last_call(), format!("DELETE /v1/sessions/{}", id(2)));
}

#[tokio::test]
async fn removed_member_does_not_rejoin() {
    for reason in ["removed", "taken"] {
        let (server, behavior) = start().await;
        let member = joined(&server).await;
        // The removal of other members does not affect this one, nor does that of an earlier attempt to join.
        let lost = |name: &str, item: &str, revision: u64| {
            format!(
                r#"{{"family":"groups","name":"{name}","item":"{item}","reason":"{reason}","revision":{revision}}}"#
            )
        };
        behavior.lock().unwrap().lost = format!(
            r#","lost":[{},{},{}]"#,
            lost("crew", "w/1", 7),
            lost("others", "w/1", 10),
            lost("crew", "w2", 11)
        );
        let renewals = || server.lines().iter().filter(|line| line.contains("/renew")).count();
        wait::until("it is renewed", async || renewals() >= 2).await;
        assert!(member.joined().is_some());
        behavior.lock().unwrap().lost = format!(r#","lost":[{}]"#, lost("crew", "w/1", 12));
        tokio::time::timeout(TIMEOUT, member.removed()).await.expect("it is told");
        assert_eq!(member.joined(), None);
        member.say("again");
        tokio::time::sleep(Duration::from_millis(300)).await;
        assert_eq!(puts(&server).len(), 1, "{:?}", puts(&server));
    }
}

#[tokio::test]
async fn dropping_a_membership_leaves_the_group() {
    let (server, _) = start().await;
    drop(joined(&server).await);
    let closed = format!("DELETE /v1/sessions/{}", id(1));
    wait::until("its session is closed", async || server.lines().contains(&closed)).await;
}

#[tokio::test]
async fn a_rejected_value_is_discarded() {
    let (server, _) = start().await;
    let member = joined(&server).await;
    member.say("10.0.0.8");
    wait::until("the value is published", async || puts(&server).len() == 2).await;
    member.say("x".repeat(5000));
    member.report(40);
    let is_restored =
        |(target, body): &(String, String)| target.ends_with("progress=40") && body == "10.0.0.8";
    wait::until("the progress is published", async || puts(&server).iter().any(is_restored)).await;
}

#[tokio::test]
async fn a_rejected_value_does_not_block_rejoining() {
    let (server, behavior) = start().await;
    let member = joined(&server).await;
    {
        let mut behavior = behavior.lock().unwrap();
        behavior.expired = Some(id(1));
        behavior.refusals = u64::MAX;
    }
    wait::until("the session is lost", async || member.joined().is_none()).await;
    let oversized = "x".repeat(5000);
    member.say(oversized.clone());
    // An attempt that is already in flight has the previous value, so it must fail too.
    let refusals = behavior.lock().unwrap().refusals;
    wait::until("another attempt fails", async || behavior.lock().unwrap().refusals < refusals).await;
    behavior.lock().unwrap().refusals = 0;
    wait::until("the member rejoins", async || member.joined().is_some()).await;
    assert_eq!(puts(&server)[1..3], [(at(2, ""), oversized), (at(3, ""), "10.0.0.7".to_owned())]);
}

#[tokio::test]
async fn a_rejected_value_that_is_set_while_rejoining_is_discarded() {
    let (server, behavior) = start().await;
    let member = joined(&server).await;
    behavior.lock().unwrap().expired = Some(id(1));
    // This returns while the attempt to rejoin is in flight with the previous value.
    tokio::time::timeout(TIMEOUT, member.changes().wait_for(Option::is_none)).await.unwrap().unwrap();
    let oversized = "x".repeat(5000);
    member.say(oversized.clone());
    wait::until("the member rejoins and sends two updates", async || puts(&server).len() >= 4).await;
    let expected = ["10.0.0.7", &oversized, "10.0.0.7"].map(|body| (at(2, ""), body.to_owned()));
    assert_eq!(puts(&server)[1..], expected);
    assert!(member.joined().is_some());
}

//! Tests that the command line's barriers count a party exactly while it waits or works.

use std::os::unix::process::ExitStatusExt;

use coracle_test_support::wait;
use rustix::process::Signal;
use serde_json::Value;

use super::fixture::{Scene, is_gone};

async fn get(fixture: &Scene, path: &str) -> Value {
    fixture.cluster.nodes[0].http().get(path).send().await.expect("an answer").json()
}

/// Waits until a count of the barrier `b` has this value.
async fn barrier_has(fixture: &Scene, field: &str, expected: u64) {
    wait::until(&format!("{field} is {expected}"), || async {
        let barrier = get(fixture, "/v1/barriers/b").await;
        if barrier[field] == expected { Ok(()) } else { Err(barrier.to_string()) }
    })
    .await;
}

#[tokio::test]
async fn a_party_stays_inside_until_it_leaves() {
    let fixture = Scene::new().await;
    fixture.run("coracle barrier create b --kind double --parties 2").await;
    let mut slow = fixture.start("coracle barrier enter b slow");
    fixture.run("coracle barrier enter b fast").await;
    assert_eq!(slow.code().await, Some(0));
    // No session can expire and remove a party.
    let inside = get(&fixture, "/v1/barriers/b").await;
    let parties = inside["present"].as_array().expect("parties");
    assert_eq!(parties.len(), 2, "{inside}");
    assert!(parties.iter().all(|party| party["session"].is_null()), "{inside}");
    let mut fast = fixture.start("coracle barrier leave b fast");
    barrier_has(&fixture, "leaving", 1).await;
    fixture.run("coracle barrier leave b slow").await;
    assert_eq!(fast.code().await, Some(0));
}

#[tokio::test]
async fn an_explicit_ttl_still_removes_a_party_and_warns() {
    let fixture = Scene::new().await;
    fixture.run("coracle barrier create b --kind double --parties 1").await;
    fixture.run("coracle barrier enter b a --ttl 3s").await;
    assert!(fixture.read("said").contains("nothing renews this participant"));
    barrier_has(&fixture, "inside", 0).await;
}

#[tokio::test]
async fn an_interrupted_party_withdraws_unless_it_is_durable() {
    let fixture = Scene::new().await;
    fixture.script(
        "attached",
        "exec coracle barrier enter b a --session $(coracle session new --ttl 1h -o raw)",
    );
    let enter = "coracle barrier enter b a --ttl 1h";
    for kind in ["cyclic", "double"] {
        fixture.run(&format!("coracle barrier create b --kind {kind} --parties 2")).await;
        for (line, signal) in [
            (enter, Signal::INT),
            (enter, Signal::HUP),
            (&format!("{enter} -- true"), Signal::TERM),
            ("./attached", Signal::INT),
        ] {
            let mut party = fixture.start(line);
            barrier_has(&fixture, "waiting", 1).await;
            party.signal(signal);
            // A shell ends its script only if the command has died of the signal.
            assert_eq!(party.status().await.signal(), Some(signal.as_raw()), "{kind} {line}");
            assert_eq!(
                fixture.start("coracle barrier enter b late --wait 0").code().await,
                Some(4),
                "{line}"
            );
        }
    }
    let mut durable = fixture.start("coracle barrier enter b a --durable");
    barrier_has(&fixture, "waiting", 1).await;
    durable.signal(Signal::INT);
    durable.status().await;
    fixture.run("coracle barrier enter b late --wait 0").await;
}

#[tokio::test]
async fn a_command_works_inside_for_longer_than_its_ttl() {
    let fixture = Scene::new().await;
    fixture.run("coracle barrier create b --kind double --parties 2").await;
    fixture.script("quick", "echo $CORACLE_BARRIER_NAME $CORACLE_BARRIER_ID $CORACLE_BARRIER_INDEX >seen");
    let mut fast = fixture.start("coracle barrier enter b fast --ttl 5s -- ./quick");
    barrier_has(&fixture, "waiting", 1).await;
    let (mut slow, _) = fixture.start_job("coracle barrier enter b slow --ttl 5s -- ./job").await;
    barrier_has(&fixture, "leaving", 1).await;
    assert_eq!(fixture.read("seen"), "b fast 0\n");
    // A later session that nothing renews expires, so the parties' sessions would have too.
    fixture.run("coracle kv put clock 1 --ttl 6s").await;
    wait::until("the key expires", || async {
        if get(&fixture, "/v1/kv").await["items"] == serde_json::json!([]) { Ok(()) } else { Err("not yet") }
    })
    .await;
    assert!(!is_gone(fast.pid()));
    fixture.run("touch go").await;
    assert_eq!((slow.code().await, fast.code().await), (Some(0), Some(0)));
    assert_eq!(get(&fixture, "/v1/sessions").await["items"], serde_json::json!([]));
}

#[tokio::test]
async fn a_command_that_does_not_finish_is_removed() {
    let fixture = Scene::new().await;
    fixture.run("coracle barrier create b --kind double --parties 1").await;
    let enter = "coracle barrier enter b a --ttl 1h --";
    assert_eq!(fixture.start(&format!("{enter} sh -c 'exit 7'")).code().await, Some(7));
    assert_eq!(get(&fixture, "/v1/barriers/b").await["inside"], 0);

    let (mut stopped, step) = fixture.start_job(&format!("{enter} ./job")).await;
    stopped.signal(Signal::TERM);
    assert_eq!(stopped.code().await, Some(143));
    assert!(is_gone(step));
    assert_eq!(get(&fixture, "/v1/barriers/b").await["inside"], 0);

    let (mut deleted, step) = fixture.start_job(&format!("{enter} ./job")).await;
    fixture.run("coracle barrier delete b").await;
    assert_eq!(deleted.code().await, Some(125));
    assert!(is_gone(step));

    fixture.run("coracle barrier create b --parties 1").await;
    assert_eq!(fixture.start(&format!("{enter} sh -c 'exit 7'")).code().await, Some(7));
}

#[tokio::test]
async fn a_command_that_fails_also_fails_the_other_parties() {
    let fixture = Scene::new().await;
    fixture.run("coracle barrier create b --kind double --parties 2").await;
    let mut good = fixture.start("coracle barrier enter b good -- true");
    assert_eq!(fixture.start("coracle barrier enter b bad -- sh -c 'exit 7'").code().await, Some(7));
    assert_ne!(good.code().await, Some(0));

    let mut good = fixture.start("coracle barrier enter b good -- true");
    fixture.run("coracle barrier enter b bad -- true").await;
    assert_eq!(good.code().await, Some(0));
}

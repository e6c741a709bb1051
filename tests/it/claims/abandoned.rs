//! Tests abandoned claims on locks, semaphores, elections, barriers and groups. A client that gives up holds nothing
//! afterwards, and does not affect other clients.

use coracle_client::api::Span;
use coracle_tests::cluster::Cluster;

use super::{begin, open, stay, taken_back, waiting};

/// The acquire, renew and release requests of each kind of claim.
const LINES: [[&str; 3]; 3] = [
    ["/v1/locks/x/acquire?", "/v1/locks/x/renew?", "/v1/locks/x/release?"],
    ["/v1/semaphores/x/acquire?limit=1&", "/v1/semaphores/x/renew?", "/v1/semaphores/x/release?"],
    ["/v1/elections/x/campaign?", "/v1/elections/x/renew?", "/v1/elections/x/resign?"],
];

/// Leaving the wait queue has no effect once the claim is granted, and the session stays alive.
#[tokio::test(flavor = "multi_thread")]
async fn request_abandoned_at_a_paused_node_does_not_keep_the_grant() {
    let mut cluster = Cluster::start(3).await;
    let leader = cluster.leader().await;
    let follower = cluster.follower().await;
    let http = cluster.nodes[leader].http();
    let node = &cluster.nodes[follower];
    let first = open(http).await;
    let gone = open(http).await;
    let mut callers = Vec::new();
    for ([take, ..], key) in LINES.iter().zip(["", "&idempotency_key=k", "&claim=c"]) {
        http.post(&format!("{take}session={first}"), "").expect(200).await;
        callers.push(begin(node, &format!("{take}session={gone}&wait=5m{key}")).await);
    }
    waiting(node, 3).await;
    node.pause();
    drop(callers);
    http.delete(&format!("/v1/sessions/{first}")).expect(200).await;
    node.resume();
    for [take, ..] in LINES {
        let next = stay(&cluster.nodes[leader], &format!("{take}ttl=1m&wait=30s")).await.unwrap();
        assert_eq!(next.status, 200, "{next:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn retry_keeps_its_position_when_the_first_request_disconnects() {
    let cluster = Cluster::start(3).await;
    let one = &cluster.nodes[0];
    let two = &cluster.nodes[1];
    let http = cluster.nodes[2].http();
    let holder = open(http).await;
    let ours = open(http).await;
    http.put("/v1/barriers/x", r#"{"kind":"cyclic","parties":2}"#).expect(201).await;
    let mut calls = vec!["/v1/barriers/x/enter?id=a&idempotency_key=b".to_owned()];
    for ([take, ..], key) in LINES.iter().zip(["&idempotency_key=k", "", "&claim=c"]) {
        http.post(&format!("{take}session={holder}"), "").expect(200).await;
        calls.push(format!("{take}session={ours}{key}"));
    }
    let mut firsts = Vec::new();
    for call in &calls {
        firsts.push(begin(one, &format!("{call}&wait=5m")).await);
    }
    waiting(one, 4).await;
    for [take, ..] in LINES {
        assert_eq!(
            http.post(&format!("{take}ttl=10m&keep=true"), "").expect(202).await.number("position"),
            2
        );
    }
    // The retries wait only for the remaining time.
    let repeated: Vec<_> = calls.iter().map(|call| stay(two, &format!("{call}&wait=50s"))).collect();
    waiting(two, 4).await;
    drop(firsts);
    taken_back(one).await;
    http.delete(&format!("/v1/sessions/{holder}")).expect(200).await;
    http.post("/v1/barriers/x/enter?id=b", "").expect(200).await;
    for answer in repeated {
        let answer = answer.await.unwrap();
        assert_eq!(answer.status, 200, "{answer:?}");
        assert!(!answer.header("coracle-waited").parse::<Span>().expect("a time").is_zero());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_hold_ends_with_the_last_of_its_named_claims() {
    let cluster = Cluster::start(1).await;
    let http = cluster.nodes[0].http();
    let session = open(http).await;
    let call = |path: &str, claim: &str| http.post(&format!("{path}session={session}&claim={claim}"), "");
    for [take, renew, give] in LINES {
        let first = call(take, "a").expect(200).await;
        assert_eq!(first.header("coracle-claim"), "a");
        assert_eq!(call(take, "b").expect(200).await.number("token"), first.number("token"));
        // The release arrives before the acquire request.
        call(give, "late").expect_error(410, "claim_ended").await;
        call(take, "late").expect_error(410, "claim_ended").await;
        call(give, "a").expect(200).await;
        call(renew, "a").expect_error(410, "claim_ended").await;
        call(renew, "b").expect(200).await;
        call(give, "b").expect(200).await;
        http.post(&format!("{take}ttl=1m"), "").expect(200).await;
        http.post(&format!("{take}ttl=1m&claim=c"), "").expect_error(400, "invalid_argument").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn removed_claim_cannot_return_under_the_same_name() {
    let cluster = Cluster::start(1).await;
    let http = cluster.nodes[0].http();
    let session = open(http).await;
    for path in ["/v1/groups/g/members/a", "/v1/services/s/instances/a"] {
        let named = |claim| format!("{path}?session={session}&claim={claim}");
        let register = |claim| http.put(&named(claim), r#"{"address":"10.0.0.7","port":80}"#);
        register("old").expect(201).await;
        http.delete(path).expect(200).await;
        register("old").expect_error(410, "claim_ended").await;
        register("new").expect(201).await;
        http.delete(&named("old")).expect_error(410, "claim_ended").await;
        http.get(path).expect(200).await;
        http.delete(&named("new")).expect(200).await;
        http.get(path).expect(404).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn passed_barrier_entry_is_reported_and_cannot_cancel_the_next() {
    let cluster = Cluster::start(1).await;
    let http = cluster.nodes[0].http();
    let call = |rest: &str| http.post(&format!("/v1/barriers/x/{rest}"), "");
    http.put("/v1/barriers/x", r#"{"kind":"cyclic","parties":2}"#).expect(201).await;
    let generation = call("enter?id=a&claim=old&keep=true").expect(202).await.number("generation");
    call("enter?id=b").expect(200).await;
    call(&format!("enter?id=a&claim=old&keep=true&generation={generation}")).expect(200).await;
    call("enter?id=a&claim=new&keep=true").expect(202).await;
    call("leave?id=a&claim=old").expect_error(410, "claim_ended").await;
    call("enter?id=b").expect(200).await;
    // One process was killed, and its restarted successor gives up.
    call("enter?id=a&claim=killed&keep=true").expect(202).await;
    call("enter?id=a&claim=restarted&keep=true").expect(202).await;
    call("leave?id=a&claim=restarted").expect(200).await;
    call("enter?id=b").expect_error(409, "barrier_waiting").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn stopping_node_allows_time_for_a_retry_and_leaves_no_orphan() {
    let mut cluster = Cluster::start(3).await;
    let leader = cluster.leader().await;
    let follower = cluster.follower().await;
    let http = cluster.nodes[leader].http().clone();
    let session = open(&http).await;
    http.post("/v1/locks/x/acquire?ttl=10m", "").expect(200).await;
    let path = format!("/v1/locks/x/acquire?session={session}&wait=50s&idempotency_key=k");
    let first = stay(&cluster.nodes[follower], &path);
    waiting(&cluster.nodes[follower], 1).await;
    cluster.nodes[follower].terminate().await;
    assert_eq!(first.await.unwrap().string("effect"), "unknown", "the claim kept its queue position");
    let lock = http.get("/v1/locks/x").expect(200).await;
    assert!(!lock.text().contains(&session), "{lock:?}");
}

//! Tests every OpenAPI operation with each kind of principal, on names inside, outside and partly inside a rule.
//!
//! The expected permissions are derived here from operation IDs, independently of the server's own table.

use coracle_test_support::wait;
use serde_json::{Value, json};

use super::{TestPrincipal, start_with_auth};
use crate::openapi::{example, operations};
use crate::support::client::RawResponse;

/// A marker in the names and values that only the administrator may see.
const PLANTED: &str = "PLANTED";

const PUBLIC: &str = "home console_file docs.list docs.get livez readyz version openapi problems.get";
/// Operations that name no object in their path or query, or that have their own tests.
const FOR_THE_KNOWN: &str = "auth.me auth.logout auth.status.get limits members.list members.get txn events locks.create \
    versions.policies changes history attention attention.dismiss sessions.list sessions.create sessions.get sessions.delete \
    sessions.renew sessions.renew_all sessions.hold auth.rotate auth.own-tokens.list auth.own-tokens.put auth.own-tokens.delete";
const BREAK: &str = "locks.delete semaphores.delete queues.break";
const PURGE: &str = "barriers.delete barriers.delete_many counters.delete counters.delete_many fences.delete \
    fences.delete_many latches.delete latches.delete_many queues.delete queues.messages.delete queues.purge topics.delete \
    topics.subscriptions.delete versions.purge rates.delete schedules.delete schedules.delete_many";
const CONFIGURE: &str = "barriers.put latches.put locks.put semaphores.put queues.put queues.open queues.close services.put \
    services.delete topics.put topics.subscriptions.seek versions.set_policy versions.delete_policy \
    queues.flow schedules.pause schedules.resume";
/// Operations for which `write` is enough where it does not imply `read`.
const BLIND: &str = "kv.put kv.put_exact kv.append kv.append_exact kv.delete queues.messages.create queues.send_batch \
    queues.send_combined topics.messages.create topics.publish_batch topics.publish_combined";

fn is_in(list: &str, id: &str) -> bool {
    list.split_whitespace().any(|it| it == id)
}

/// The verbs that an operation needs on its object; `None` if it has none.
fn verbs(method: &str, path: &str, id: &str) -> Option<&'static [&'static str]> {
    let family = path.split('/').nth(2)?;
    if !is_in(
        "kv versions locks semaphores elections queues topics services barriers latches counters groups fences \
         rates schedules",
        family,
    ) || id == "versions.policies"
    {
        return None;
    }
    Some(match id {
        _ if matches!(method, "GET" | "HEAD") || id.ends_with("await") => &["read"],
        // `write` is for its target.
        "schedules.put" => &["configure", "write"],
        _ if is_in(BREAK, id) => &["break"],
        _ if is_in(PURGE, id) => &["purge"],
        _ if is_in(CONFIGURE, id) => &["configure"],
        _ if is_in(BLIND, id) => &["write"],
        _ => &["read", "write"],
    })
}

/// Creates an object of every resource type with this name, and puts the marker word in every field that takes one.
pub async fn furnish(admin: &TestPrincipal, name: &str, word: &str) {
    let session = admin.session(&format!("ttl=1h&name={word}")).await;
    for (line, body) in [
        ("PUT /v1/versions/policies?prefix=NAME", ""),
        ("PUT /v1/kv/NAME?session=ID&comment=WORD", "WORD"),
        ("POST /v1/locks/NAME/acquire?session=ID&owner=WORD&note=WORD", ""),
        ("POST /v1/semaphores/NAME/acquire?session=ID&limit=1&owner=WORD", ""),
        ("POST /v1/elections/NAME/campaign?session=ID&owner=WORD", "WORD"),
        ("POST /v1/queues/NAME/messages", "WORD"),
        ("POST /v1/topics/NAME/messages?key=WORD", "WORD"),
        ("PUT /v1/topics/NAME/subscriptions/WORD", r#"{"from":"first"}"#),
        (
            "PUT /v1/services/NAME/instances/WORD?session=ID",
            r#"{"address":"10.0.0.1","port":1,"tags":["WORD"]}"#,
        ),
        ("PUT /v1/groups/NAME/members/WORD?session=ID", "WORD"),
        ("PUT /v1/barriers/NAME", r#"{"kind":"cyclic","members":["WORD","other"]}"#),
        ("PUT /v1/latches/NAME", r#"{"members":["WORD"]}"#),
        ("POST /v1/counters/NAME/add", ""),
        ("POST /v1/fences/NAME/check?token=1", ""),
        ("POST /v1/rates/NAME/take?rate=1/1h", ""),
        ("PUT /v1/schedules/NAME", r#"{"at":"2200-01-01T00:00:00Z","message":{"value":"WORD"}}"#),
    ] {
        let fill = |text: &str| {
            text.replace("NAME", name).replace("WORD", word).replace("=ID", &format!("={session}"))
        };
        admin.expect_ok(&fill(line), &fill(body)).await;
    }
}

/// Returns the requests for an operation on a name: the plain one, and each wait and stream that it supports.
fn requests(method: &str, path: &str, operation: &Value, name: &str) -> Vec<(String, String)> {
    let id = operation["operationId"].as_str().unwrap();
    let takes =
        |wanted: &str| operation["parameters"].as_array().unwrap().iter().any(|it| it["name"] == wanted);
    let slash = if id.starts_with("kv.append") { "/" } else { "" };
    let mut parts: Vec<_> = path.split('/').map(str::to_owned).collect();
    let mut named = String::new();
    match parts.get_mut(3) {
        _ if id.starts_with("versions.") && takes("prefix") => named = format!("prefix={name}"),
        Some(part) if verbs(method, path, id).is_some() => *part = format!("{name}{slash}"),
        _ if id.ends_with("_exact") => named = format!("key={name}{slash}"),
        _ if takes("prefix") && id != "sessions.list" => named = format!("prefix={name}"),
        _ => {}
    }
    let needs = operation["x-needs"].as_str().filter(|_| !id.starts_with("versions.")).unwrap_or_default();
    let ways = [
        ("", true),
        ("watch=true", takes("watch")),
        ("wait=1ms", takes("wait")),
        ("hold=true&wait=1ms", takes("keep") && takes("hold")),
    ];
    let ways = ways.into_iter().filter(|(_, is_taken)| *is_taken).map(|(way, _)| {
        let request =
            example(&parts.join("/"), operation, None, &format!("{named}&{needs}&{way}"), "7000000000000001");
        let target = request
            .target
            .replace("key=x", &named)
            .replace("key=jobs/", &named)
            .replace("prefix=config/", &named);
        (format!("{method} {target}"), request.body.replace("reports", name))
    });
    ways.collect()
}

/// Returns the response or, for a stream, everything that it sends about past revisions.
async fn ask(who: &TestPrincipal, (line, body): &(String, String)) -> RawResponse {
    let mut client = who.send(line, &[], body).await;
    let mut answer = client.head().await.unwrap();
    if answer.header("transfer-encoding").is_none() || line.starts_with("HEAD") {
        return client.read_body(answer, line.starts_with("HEAD")).await;
    }
    while let Some(chunk) = client.chunk().await {
        answer.body.extend(chunk);
        if !line.starts_with("GET") || answer.text().contains(r#""type":"synced""#) {
            break;
        }
    }
    answer
}

/// Returns a response without the parts that differ between calls.
fn gist(answer: &RawResponse) -> (u16, Value) {
    let mut body: Value = serde_json::from_slice(&answer.body).unwrap_or_default();
    if let Some(members) = body.as_object_mut() {
        members.retain(|name, _| name != "instance" && name != "revision");
    }
    (answer.status, body)
}

fn check_discretion(line: &str, answer: &RawResponse) {
    assert!(!format!("{:?}{}", answer.headers, answer.text()).contains(PLANTED), "{line}: {}", answer.text());
}

#[tokio::test(flavor = "multi_thread")]
async fn anonymous_clients_reach_only_public_endpoints() {
    let (server, admin) = start_with_auth().await;
    furnish(&admin, "b.x", PLANTED).await;
    let revoked = admin.token_with_rules("revoked", &["admin *"]).await;
    admin.expect_ok("DELETE /v1/auth/tokens/revoked", "").await;
    let expired = admin.token("expired", json!({ "roles": ["admin"], "ttl": "1ms" })).await;
    wait::until("it expires", async || expired.call("GET /v1/auth/me", "").await.status == 401).await;
    let unknown = admin.with_bearer(&super::ADMIN.replace('1', "2"));
    for who in [
        TestPrincipal::anonymous(&server),
        unknown,
        revoked,
        expired,
        admin.with_authorization("Negotiate x".to_owned()),
    ] {
        for (method, path, operation) in operations() {
            let id = operation["operationId"].as_str().unwrap();
            for request in requests(&method, path, operation, "b.x")
                .iter()
                .filter(|_| !is_in("auth.login auth.password", id))
            {
                let answer = ask(&who, request).await;
                assert_eq!(answer.status, if is_in(PUBLIC, id) { 200 } else { 401 }, "{}", request.0);
                assert_eq!(answer.header("coracle-revision"), Some("0"), "{}", request.0);
                assert_eq!(answer.header("www-authenticate").is_some(), answer.status == 401);
                check_discretion(&request.0, &answer);
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn denials_do_not_reveal_whether_an_object_exists() {
    let (_full, admin) = start_with_auth().await;
    let (_empty, other) = start_with_auth().await;
    for name in ["b.x", "b.PLANTED", "aPLANTED"] {
        furnish(&admin, name, PLANTED).await;
    }
    let here = admin.token_with_rules("team", &["admin */a.*"]).await;
    let there = other.token_with_rules("team", &["admin */a.*"]).await;
    let before = admin.expect_ok("GET /v1/maintenance/hash", "").await;
    let mut refused = 0;
    for (method, path, operation) in operations() {
        let id = operation["operationId"].as_str().unwrap();
        if is_in(PUBLIC, id) || is_in(FOR_THE_KNOWN, id) || is_in("auth.login auth.password", id) {
            continue;
        }
        // As a prefix the second has names within the rule and beyond it.
        for request in ["b.x", "a"].iter().flat_map(|name| requests(&method, path, operation, name)) {
            let answer = ask(&here, &request).await;
            assert_eq!(answer.status, 403, "{}: {}", request.0, answer.text());
            assert_eq!(gist(&answer), gist(&ask(&there, &request).await), "{}", request.0);
            check_discretion(&request.0, &answer);
            refused += 1;
        }
    }
    assert!(refused > 400, "{refused}");
    assert_eq!(admin.expect_ok("GET /v1/maintenance/hash", "").await, before);
    let scraper = admin.token_with_rules("scraper", &["read cluster", "read queues/b.x"]).await;
    let metrics = scraper.call("GET /metrics", "").await.text();
    assert!(metrics.contains(r#"queue="b.x""#), "{metrics}");
    assert!(!metrics.contains(PLANTED), "{metrics}");
    assert!(metrics.contains(&format!("coracle_access_denied_total {refused}\n")), "{metrics}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow tier: sends every operation with four kinds of credentials"]
async fn permissions_are_the_same_for_every_kind_of_credential() {
    let directory = tempfile::tempdir().unwrap();
    let (_running, addresses) = crate::protocol::tls::behind_proxies(directory.path()).await;
    let [nobody, certified] = addresses.map(|address| TestPrincipal { address, authorization: None });
    let admin = nobody.enable_auth().await;
    furnish(&admin, "b.x", PLANTED).await;
    furnish(&admin, "aPLANTED", PLANTED).await;
    admin.allow("team", &["admin */a.*"]).await;
    admin.expect_ok("PUT /v1/auth/users/ann", r#"{"roles":["team"],"password":"p"}"#).await;
    let login = nobody.expect_ok("POST /v1/auth/login", r#"{"user":"ann","password":"p"}"#).await;
    for (kind, who) in [
        ("certificate", certified),
        ("password", super::identity::basic(&nobody, "ann", "p")),
        ("login", nobody.with_bearer(login["token"].as_str().unwrap())),
        ("token", admin.token("of-ann", json!({ "user": "ann" })).await),
    ] {
        furnish(&admin, &format!("a.{kind}"), "plain").await;
        for (method, path, operation) in operations() {
            let id = operation["operationId"].as_str().unwrap();
            if is_in(PUBLIC, id) || is_in(FOR_THE_KNOWN, id) || is_in("auth.login auth.password", id) {
                continue;
            }
            let has_object = verbs(&method, path, id).is_some();
            for (name, may) in [(&*format!("a.{kind}"), has_object), ("b.x", false), ("a", false)] {
                for request in requests(&method, path, operation, name) {
                    let answer = ask(&who, &request).await;
                    let is_right =
                        if may { !matches!(answer.status, 401 | 403) } else { answer.status == 403 };
                    assert!(is_right, "{kind}: {}: {} {}", request.0, answer.status, answer.text());
                    check_discretion(&request.0, &answer);
                }
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow tier: sends every operation with eight roles"]
async fn within_a_rule_each_operation_needs_its_verb_and_no_other() {
    let (_running, admin) = start_with_auth().await;
    for name in ["b.PLANTED", "aPLANTED"] {
        furnish(&admin, name, PLANTED).await;
    }
    let mut wrong = Vec::new();
    for (n, verbs_of_role) in
        ["", "read", "write", "read,write", "break", "purge", "configure", "admin"].into_iter().enumerate()
    {
        let name = format!("a.x{n}");
        furnish(&admin, &name, "plain").await;
        let rule = format!("{verbs_of_role} */a.*");
        let rules = if verbs_of_role.is_empty() { vec![] } else { vec![&*rule] };
        let who = admin.token_with_rules(&format!("role{n}"), &rules).await;
        // All but a blind `write` bring `read`.
        let has = |verb: &&str| {
            verbs_of_role == "admin"
                || verbs_of_role.contains(verb)
                || (*verb == "read" && !matches!(verbs_of_role, "" | "write"))
        };
        // Reads first, while there is something to show.
        let mut all = operations();
        all.sort_by_key(|(method, ..)| {
            ["GET", "HEAD", "POST", "PUT", "DELETE"].iter().position(|it| it == method)
        });
        for (method, path, operation) in all {
            let id = operation["operationId"].as_str().unwrap();
            let needed = verbs(&method, path, id).filter(|_| !is_in(FOR_THE_KNOWN, id));
            let requests = requests(&method, path, operation, &name);
            for request in requests.iter().filter(|_| needed.is_some() || is_in(FOR_THE_KNOWN, id)) {
                let answer = ask(&who, request).await;
                check_discretion(&request.0, &answer);
                let sets_up = id == "topics.subscriptions.put" && verbs_of_role == "configure";
                if !sets_up
                    && needed
                        .is_some_and(|needed| needed.iter().all(has) == matches!(answer.status, 401 | 403))
                {
                    wrong.push(format!(
                        "{verbs_of_role}: {}: {} {}",
                        request.0,
                        answer.status,
                        answer.text()
                    ));
                }
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

/// Denials cost little, so this half of the test above is in the fast tier.
#[tokio::test(flavor = "multi_thread")]
async fn no_other_verb_replaces_the_one_that_an_operation_needs() {
    let (_running, admin) = start_with_auth().await;
    furnish(&admin, "a.x", "plain").await;
    for (missing, granted) in [
        ("read", "write"),
        ("write", "read,break,purge,configure"),
        ("break", "read,write,purge,configure"),
        ("purge", "read,write,break,configure"),
        ("configure", "read,write,break,purge"),
    ] {
        let who = admin.token_with_rules(&format!("no-{missing}"), &[&format!("{granted} */a.*")]).await;
        let mut denied = 0;
        for (method, path, operation) in operations() {
            let id = operation["operationId"].as_str().unwrap();
            let is_needed = verbs(&method, path, id).is_some_and(|needed| needed.contains(&missing));
            // `configure` is enough to create a subscription.
            if !is_needed || is_in(FOR_THE_KNOWN, id) || id == "topics.subscriptions.put" {
                continue;
            }
            let request = &requests(&method, path, operation, "a.x")[0];
            let response = ask(&who, request).await;
            assert_eq!(response.status, 403, "without {missing}: {}: {}", request.0, response.text());
            denied += 1;
        }
        assert!(denied > 0, "{missing}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn unfiltered_streams_and_list_waits_reveal_no_other_objects() {
    let (_running, admin) = start_with_auth().await;
    let team = admin.token_with_rules("team", &["admin */a.*"]).await;
    let after = team.expect_ok("GET /v1/locks?prefix=a.", "").await["revision"].clone();
    let mut streams =
        vec![team.stream("GET /v1/events").await, team.stream("GET /v1/sessions?watch=true").await];
    furnish(&admin, "b.PLANTED", PLANTED).await;
    admin.token_with_rules(PLANTED, &["read kv/PLANTED"]).await;
    for family in
        ["kv", "locks", "queues", "topics", "services", "groups", "barriers", "latches", "counters", "fences"]
    {
        let answer = team.call(&format!("GET /v1/{family}?prefix=a.&wait=1ms&after={after}"), "").await;
        assert_eq!(answer.status, 304, "{family}");
    }
    let own = team.session("ttl=1h").await;
    for stream in &mut streams {
        let mut seen = String::new();
        while !seen.contains(&own) {
            seen += &stream.line().await.unwrap();
        }
        assert!(!seen.contains(PLANTED), "{seen}");
        assert_eq!(seen.matches(r#""type":"change""#).count(), 1, "{seen}");
    }
    team.expect_denied("read locks/b.*", "GET /v1/events?family=locks&prefix=b.", "").await;
    team.expect_denied("read sessions/*", "GET /v1/sessions?wait=1s", "").await;
    team.expect_denied("read topics/*", "GET /v1/topics/*.x/messages", "").await;
    team.expect_ok("GET /v1/topics/a.%3E/messages", "").await;
}

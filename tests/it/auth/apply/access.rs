//! Tests that `coracle apply` never denies what both the old and the new file allow, nor allows what both deny.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;

use coracle_test_support::{variables, wait};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::{Value, json};

use super::{closed, errors, example, prints, revision, run};
use crate::supervisor::fixture::Scene;

const NAMES: [&str; 3] = ["a", "b", "c"];
const FILES: u64 = 25;

/// The rules and limits of each user and token, as the server stores them.
type Access = BTreeMap<String, BTreeSet<String>>;

fn some<'a>(random: &mut StdRng, all: &[&'a str]) -> Vec<&'a str> {
    all.iter().copied().filter(|_| random.random()).collect()
}

/// Generates a file, which may leave out objects. Role names are among those that exist.
fn random_file(random: &mut StdRng) -> String {
    let mut text = String::new();
    for name in some(random, &NAMES) {
        let rules = some(random, &["read kv/x", "read kv/y", "read,write kv/x", "read,write locks/z"]);
        let limit = ["", "sessions=1", "sessions=2", "bytes=1000000"][random.random_range(0..4)];
        writeln!(text, "roles.{name}={{allow={rules:?}, limits={{{limit}}}}}").unwrap();
    }
    for name in NAMES {
        writeln!(text, "users.{name}.roles={:?}", some(random, &NAMES)).unwrap();
        let roles = some(random, &NAMES);
        let owner = if roles.is_empty() { "user='a'".to_owned() } else { format!("roles={roles:?}") };
        writeln!(text, "tokens.{name}={{{owner}, permanent=true, secret_file='{name}.token'}}").unwrap();
    }
    text
}

/// Reads the access of every principal as of a revision.
async fn access_at(fixture: &Scene, revision: u64) -> Access {
    let admin = format!("Bearer {}", fixture.read("admin.token").trim());
    let list = async |kind: &str| {
        let request = fixture.cluster.nodes[0].http().get(&format!("/v1/auth/{kind}?revision={revision}"));
        let page = request.header("authorization", &admin).expect(200).await.json();
        let items = page["items"].as_array().unwrap().iter();
        items.map(|it| (it["name"].as_str().unwrap().to_owned(), it.clone())).collect::<BTreeMap<_, _>>()
    };
    let roles = list("roles").await;
    let users = list("users").await;
    let tokens = list("tokens").await;
    let of = |principal: &Value| {
        let holder = principal["user"].as_str().map_or(principal, |user| &users[user]);
        let held = holder["roles"].as_array().unwrap().iter().map(|name| &roles[name.as_str().unwrap()]);
        let mut access: BTreeSet<_> =
            held.clone().flat_map(|role| role["allow"].as_array().unwrap()).map(Value::to_string).collect();
        // The highest session limit applies, and the byte limit of every role.
        let sessions = held.clone().filter_map(|role| role["limits"]["sessions"].as_u64()).max();
        access
            .extend((1..=3).filter(|n| sessions.is_none_or(|max| *n <= max)).map(|n| format!("session {n}")));
        access.extend(
            held.clone().all(|role| role["limits"]["bytes"].is_null()).then(|| "any size".to_owned()),
        );
        access
    };
    let of_users = users.iter().map(|(name, it)| (format!("user:{name}"), of(it)));
    of_users.chain(tokens.iter().map(|(name, it)| (format!("token:{name}"), of(it)))).collect()
}

#[tokio::test]
async fn every_state_during_a_run_is_between_the_old_and_the_new_file() {
    let fixture = closed().await;
    run(
        &fixture,
        "for n in a b c; do c token generate >$n.token; admin role set $n --allow 'read kv/x'; done",
    );
    let seed = variables::seed();
    let mut random = StdRng::seed_from_u64(seed);
    let mut states = 0;
    for _ in 0..FILES {
        let file = random_file(&mut random);
        std::fs::write(fixture.path("f"), &file).unwrap();
        let first = revision(&fixture);
        run(&fixture, "admin apply -f f");
        prints(&fixture, &[("admin apply -f f --dry-run -o raw | uniq", "unchanged\n")]);
        let last = revision(&fixture);
        let old = access_at(&fixture, first).await;
        let new = access_at(&fixture, last).await;
        for revision in first + 1..=last {
            states += 1;
            let state = access_at(&fixture, revision).await;
            for (principal, new) in &new {
                let of = |access: &Access| access.get(principal).cloned().unwrap_or_default();
                let context = format!("{principal} seed={seed} revision={revision}\n{file}");
                assert!((&of(&old) & new).is_subset(&of(&state)), "denied: {context}");
                assert!(of(&state).is_subset(&(&of(&old) | new)), "allowed: {context}");
            }
        }
    }
    assert!(states >= FILES, "each file changes something");
}

#[tokio::test(flavor = "multi_thread")]
async fn workers_watches_and_waiters_continue_while_their_rules_move_between_roles() {
    let fixture = example().await;
    let rules = "allow=['read,write queues/a', 'read kv/a', 'write locks/a']";
    let token = "tokens.t={roles=['app', 'mailer'], permanent=true, secret_file='ci.token'}";
    assert_eq!(errors(&fixture, &format!("{token}\n[roles.app]\n{rules}\n[roles.mailer]")), "");
    run(&fixture, "admin kv put a before; admin queue send a before");
    let start = |line: &str| fixture.start(&format!("coracle --token-file {line}"));
    let mut holder = start("admin.token lock a --ttl 1m 2>holder");
    fixture.has("holder", "held").await;
    let _clients = ["kv watch a >watch", "queue work a -- cat >worker", "lock a --ttl 1m 2>waiter"]
        .map(|line| start(&format!("d/ci.token {line}")));
    fixture.has("watch", "before").await;
    fixture.has("worker", "before").await;
    wait::until("it waits", async || run(&fixture, "admin lock show a").matches("\"session\"").count() == 2)
        .await;

    assert_eq!(errors(&fixture, &format!("{token}\n[roles.app]\n[roles.mailer]\n{rules}")), "");
    run(&fixture, "admin kv put a after; admin queue send a after");
    holder.signal(rustix::process::Signal::TERM);
    holder.code().await;
    for (file, text) in [("watch", "after"), ("worker", "after"), ("waiter", "held")] {
        fixture.has(file, text).await;
    }
}

#[tokio::test]
async fn a_rejected_object_prevents_every_change_of_access() {
    let fixture = example().await;
    let before = revision(&fixture);
    let duplicate = "[roles.new]\n[tokens.new]\nroles=['new']\npermanent=true\nsecret_file='../admin.token'";
    assert!(errors(&fixture, duplicate).contains("d/g:2: tokens.new: stopped here"));
    assert!(errors(&fixture, "[roles.new]\n[roles.admin]").contains("last_admin"));
    let request = fixture.cluster.nodes[0].http().post(
        "/v1/auth/txn",
        json!({"roles": {"new": {}}, "tokens": {"new": {"roles": ["new"]}}}).to_string(),
    );
    let admin = format!("Bearer {}", fixture.read("admin.token").trim());
    assert!(request.header("authorization", &admin).expect(400).await.text().contains("tokens.new: token"));
    assert_eq!(revision(&fixture), before);

    // The only administrator can move to another role, although no single change would be accepted first.
    let moved =
        "[roles.admin]\n[roles.root]\nallow=['admin *']\n[tokens.admin]\nroles=['root']\npermanent=true";
    assert_eq!(errors(&fixture, &format!("{moved}\nsecret_file='../admin.token'")), "");
}

#[tokio::test]
async fn best_effort_fails_at_a_rejected_role_if_the_access_does_not_fit_into_one_request() {
    let fixture = example().await;
    let allow: Vec<String> = (0..100).map(|number| format!("read kv/{number:0400}")).collect();
    let roles: Vec<String> = (0..110).map(|number| format!("[roles.r{number}]\nallow={allow:?}\n")).collect();
    std::fs::write(fixture.path("d/g"), format!("[roles.admin]\n{}", roles.concat())).unwrap();
    let before = revision(&fixture);
    let output = run(&fixture, "fails admin apply -f d/g --best-effort");
    assert!(output.contains("one at a time"), "{output}");
    assert!(output.contains("roles.admin: stopped here"), "{output}");
    assert_eq!(revision(&fixture), before);
}

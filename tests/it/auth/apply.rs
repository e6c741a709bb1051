//! Provisioning that can be repeated: `coracle apply`, and the commands that scripts use.

mod access;

use coracle_test_support::wait;

use super::{closed, prints, run};
use crate::supervisor::fixture::Scene;

/// Settings that the server stores in another form than they are written in.
const UNNORMALIZED: &str = r#"
[roles."cafe\u0301"]
allow = ["watch  kv/a", "configure queues/*"]
write_rate = "1KiB"
[tokens.short]
user = "ann"
ttl = "30d"
secret_file = "short.token"
[users.bob]
roles = ["web", "admin", "web"]
[queues.fair]
order = "fair"
group_concurrency = 0
max_in_flight = 1_000
dedup = "while_waiting"
[queues."mail.dead"]
[queues.gather]
kind = "barrier"
barrier = { contains = ["b", "aa"], signals = ["z", "y"], deadline = "90s", finalizer = { value = "done" } }
[topics.table]
max_per_key = 1
max_bytes = 0
[subscriptions."cafe\u0301.>".plain]
from = "first"
mode = "exclusive"
visibility = "90s"
forward_to = ""
[subscriptions.table.plain]
forward_to = "cafe\u0301"
[schedules.once]
at = 2200-01-01 12:00:00+02:00
[services.plain]
"#;

/// A cluster with the manual's example in `d/f`, and the files that it names.
async fn example() -> Scene {
    let fixture = closed().await;
    run(
        &fixture,
        "mkdir d; cd d; echo password >ann.password; c token generate >ci.token; c token generate >short.token",
    );
    let page = include_str!("../../../docs/operations/apply.md");
    let example = page.split("```").nth(1).unwrap().strip_prefix("toml").unwrap();
    std::fs::write(fixture.path("d/f"), [example, UNNORMALIZED].concat()).unwrap();
    fixture
}

/// Applies `text`, and returns the exit code and the messages.
fn errors(fixture: &Scene, text: &str) -> String {
    std::fs::write(fixture.path("d/g"), text).unwrap();
    run(fixture, "fails admin apply -f d/g")
}

fn revision(fixture: &Scene) -> u64 {
    serde_json::from_str::<serde_json::Value>(&run(fixture, "admin hash")).unwrap()["revision"]
        .as_u64()
        .unwrap()
}

#[tokio::test]
async fn a_dry_run_and_a_second_run_change_nothing() {
    let fixture = example().await;
    let results = |flags: &str| run(&fixture, &format!("admin apply -f d/f -o raw {flags} >out; uniq out"));
    let empty = revision(&fixture);
    assert_eq!((&*results("--dry-run"), revision(&fixture)), ("created\n", empty));
    assert_eq!(results(""), "created\n");
    run(&fixture, "admin schedule pause nightly; c --token-file d/ci.token whoami");
    run(&fixture, "c --user ann --password-file d/ann.password queue send mail hello");
    let applied = revision(&fixture);
    assert_eq!([results("--dry-run"), results("")], ["unchanged\n"; 2]);
    let windows = format!("\u{feff}{}", fixture.read("d/f").replace('\n', "\r\n"));
    std::fs::write(
        fixture.path("d/f"),
        windows.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<_>>(),
    )
    .unwrap();
    assert_eq!((&*results(""), revision(&fixture)), ("unchanged\n", applied));
}

#[tokio::test]
async fn changes_reset_omitted_settings_and_keep_pauses_and_other_objects() {
    let fixture = example().await;
    run(&fixture, "admin apply -f d/f; admin queue pause mail; admin schedule pause nightly");
    let bare = "[queues.mail]\n[queues.fair]\n[services.web]\n[roles.'café']\n[users.ann]\n[schedules.nightly]\nevery='1h'";
    std::fs::write(fixture.path("g"), bare).unwrap();
    prints(
        &fixture,
        &[
            (
                "admin apply -f g --dry-run",
                "queues.mail changed (dry run)\n…  - visibility: \"1m\"\n…  + visibility: \"30s\"\n…",
            ),
            ("admin apply -f - -o raw <g | uniq; admin apply -f g -o raw | uniq", "changed\nunchanged\n"),
            (
                "admin queue show mail; admin schedule show nightly",
                "…\"paused\": true…\"every\"…\"paused\": true…",
            ),
            ("admin user show ann; quiet admin user show bob", "…\"has_password\": true…"),
            (
                "quiet admin apply -f d/f; mv d/ci.token old; c token generate >d/ci.token; echo other >d/ann.password",
                "",
            ),
            ("admin apply -f d/f | grep -v unchanged", "users.ann changed\ntokens.ci changed\n"),
            ("quiet c --token-file d/ci.token whoami; fails c --token-file old whoami", "6\n…"),
            (
                "echo '[queues.mail]' >g; fails c --token-file d/ci.token apply -f g",
                "6\n…g:1: queues.mail: stopped here…",
            ),
        ],
    );
}

#[tokio::test]
async fn a_subscription_starts_at_from_once_and_stops_forwarding_when_that_is_omitted() {
    let fixture = closed().await;
    let plain = "[subscriptions.'o.*'.s]\nfrom='first'\n";
    std::fs::write(fixture.path("plain"), plain).unwrap();
    std::fs::write(fixture.path("forwarding"), format!("{plain}forward_to='q'\n[queues.q]")).unwrap();
    prints(
        &fixture,
        &[
            (
                "quiet admin topic pub o.a 1; admin apply -f forwarding",
                "queues.q created\n…subscriptions.\"o.*\".s created\n…  + from: \"first\"\n…",
            ),
            ("admin queue receive q --wait 1m --ack -o raw", "1"),
            ("admin apply -f plain", "subscriptions.\"o.*\".s changed\n  - forward_to: \"q\"\n"),
            ("admin apply -f plain -o ndjson", "…\"result\":\"unchanged\"…\"topic\":\"o.*\"…"),
            ("quiet admin topic pub o.a 2; admin topic subscription receive 'o.*' s -o raw", "2"),
        ],
    );
}

#[tokio::test]
async fn a_mistake_names_its_line_and_prevents_every_change() {
    let fixture = example().await;
    let before = revision(&fixture);
    for (text, line, reason) in [
        ("[queue.a]", 1, "unknown section"),
        ("[[roles]]\nname='a'", 1, "[roles.NAME]"),
        ("[queues.a]\nvisibility=1m", 2, "invalid TOML"),
        ("[queues.a]\nvisibilty='1m'", 2, "unknown field"),
        ("[queues.a]\n\nvisibility='1ms'", 3, "out of range"),
        ("[queues.a.retry]\nmin='1s'\nmax='soon'", 3, "retry.max"),
        ("[queues.a]\npaused=false", 2, "cannot be declared"),
        ("[queues.a]\nkind='barrier'\nbarrier.size=0", 3, "size"),
        ("[queues.a]\nkind='barrier'\norder='fair'", 1, "flow control"),
        ("[subscriptions.a]", 1, "[subscriptions.TOPIC.NAME]"),
        ("[subscriptions.a]\ntopic='t'", 2, "[subscriptions.TOPIC.NAME]"),
        ("[subscriptions.a.b.c]", 1, "needs quotes"),
        ("[subscriptions.a.'*']", 1, "without * and >"),
        ("[subscriptions.a.b]\nvisibility='1ms'", 2, "out of range"),
        ("[subscriptions.a.b]\nfrom='soon'", 2, "from"),
        (
            "[subscriptions.a.b]\nforward_to='b'\n[queues.b]\nkind='barrier'\nbarrier.size=2",
            2,
            "barrier queue",
        ),
        ("[queues.'valid ']", 1, "also declared in line 1"),
        ("[topics.a.b]", 1, "[topics.\"a.b\"]"),
        ("[topics.'a.*']", 1, "without *"),
        ("[schedules.a]\ncron='61 * * * *'", 2, "cron"),
        ("[schedules.a]\ncron='@daily'\nzone='Berlin'", 3, "zone"),
        ("[schedules.a]\nevery='1m'\njitter='1h'", 3, "jitter"),
        ("[schedules.a]\nevery='1m'\nqueue='b'\n[queues.b]\nkind='barrier'", 3, "barrier queue"),
        ("[services.a]\nprotect=nan", 2, "out of range"),
        ("[roles.a]\nlimits=[5]", 2, "expected a table"),
        ("[roles.a]\nallow\u{a0}=[]", 2, "non-ASCII space"),
        ("[versioning.'a/*']", 1, "without *"),
        ("[versioning.a]\nkeep=0", 2, "keep"),
        ("[versioning.a]\n[versioning.ab]", 2, "overlap"),
        ("[roles.a]\nallow=[\n'read kv/a',\n'raed kv/b']", 4, "unknown verb"),
        ("[users.a]\nroles=['admin',\n'x']", 3, "no such role"),
        ("[users.a]\npassword='hunter2'", 2, "use password_file"),
        ("[users.a]\npassword_file='missing'", 2, "No such file"),
        ("[tokens.a]\nroles=['admin']\nsecret_file='ci.token'", 1, "ttl or permanent"),
        ("[tokens.a]\nuser='x'\nttl='1h'\nsecret_file='ci.token'", 2, "no such user"),
        ("[tokens.a]\nsecret_file='ci.token'\n[tokens.b]\nsecret_file='ci.token'", 4, "same secret"),
        ("[tokens.a]\nsecret_file='ann.password'", 2, "does not contain a token"),
    ] {
        let printed = errors(&fixture, &format!("[queues.valid]\n{text}"));
        let is_named = |it: &str| it.contains(&format!("d/g:{}: ", line + 1)) && it.contains(reason);
        assert!(printed.starts_with("2\n"), "{text}: {printed}");
        assert!(printed.lines().any(is_named), "{text}: {printed}");
        assert!(!printed.contains("hunter2"));
    }
    assert!(errors(&fixture, "# nothing").contains("declares no objects"));
    assert_eq!(revision(&fixture), before);
}

#[tokio::test]
async fn limits_that_would_delete_data_are_rejected() {
    let fixture = example().await;
    run(&fixture, "for n in 1 2; do admin queue send a $n; admin topic pub a $n --key k; done");
    run(&fixture, "admin queue send later 1 --delay 2h");
    // The messages must be older than the shortest retention.
    run(&fixture, "admin kv versioning set a --keep 30; sleep 1.1; admin kv put tick 1");
    for text in [
        "queues.later.retention='1h'",
        "queues.a.retention='1s'",
        "queues.a={max_length=1, overflow='drop_oldest'}",
        "topics.a.max_age='1s'",
        "topics.a.max_bytes=300",
        "topics.a.max_messages=1",
        "topics.a.max_per_key=1",
        "[versioning.a]",
        "versioning.a={keep=30, keep_deleted='1d'}",
    ] {
        assert!(errors(&fixture, text).contains("could delete stored data"), "{text}");
    }
    assert_eq!(errors(&fixture, "queues.a={retention='1h', max_length=1}\ntopics.a.max_messages=2"), "");
    prints(&fixture, &[("admin queue show a; admin topic show a", "…\"length\": 2…\"messages\": 2…")]);
}

#[tokio::test]
async fn best_effort_applies_the_other_objects_but_no_part_of_the_access() {
    let fixture = example().await;
    run(&fixture, "admin kv versioning set a --keep 30");
    let results = |text: &str| {
        std::fs::write(fixture.path("d/g"), text).unwrap();
        run(&fixture, "admin apply -f d/g --best-effort -o raw 2>warnings")
    };
    assert_eq!(results("[queues.a]\n[versioning.a]\nkeep=1\n[roles.a]"), "created\nskipped\ncreated\n");
    assert!(
        fixture.read("warnings").contains("skipped d/g:3: versioning.a: "),
        "{}",
        fixture.read("warnings")
    );
    // The command finds the first mistake, and the cluster the second.
    let taken_secret = "tokens.b={roles=['b'], permanent=true, secret_file='../admin.token'}";
    for (queue, mistake) in [("b", "users.b.roles=['missing']"), ("c", taken_secret)] {
        assert_eq!(
            results(&format!(
                "{mistake}
[queues.{queue}]
[roles.b]"
            )),
            "created
skipped
skipped
"
        );
        assert!(fixture.read("warnings").contains("skipped all roles, users and tokens"));
        assert!(run(&fixture, "fails admin role show b").starts_with('3'));
    }
    assert!(run(&fixture, "fails admin apply -f d/g --best-effort --url 127.0.0.1:1").starts_with('5'));
    assert!(
        run(&fixture, "fails admin apply -f d/g --best-effort --url $CORACLE_URL/wrong").starts_with('3')
    );
    run(&fixture, ": >d/g; admin apply -f d/g --best-effort --url 127.0.0.1:1");
}

#[tokio::test]
async fn configuring_a_queue_resumes_it_only_on_request() {
    let fixture = Scene::new().await;
    run(&fixture, "c queue pause q");
    for (body, paused) in
        [("{}", true), (r#"{"rate":"1/1s"}"#, true), (r#"{"paused":false}"#, false), ("{}", false)]
    {
        prints(&fixture, &[(&format!("c queue config q '{body}'"), &format!("…\"paused\": {paused}…"))]);
        let queue = fixture.cluster.nodes[0].http().put("/v1/queues/q", body).expect(200).await;
        assert_eq!(queue.json()["config"]["paused"], paused, "{body}");
    }
}

#[tokio::test]
async fn a_provisioning_script_can_run_twice() {
    let fixture = example().await;
    let script = "admin role set r --allow 'read kv/*'
        admin user add ann --role r --new-password-file d/ann.password --replace
        admin token new ci --role r --secret-file d/ci.token";
    assert!(!run(&fixture, script).contains("cor_"));
    let before = revision(&fixture);
    let secret = fixture.read("d/ci.token");
    run(&fixture, script);
    assert_eq!(revision(&fixture), before);
    prints(
        &fixture,
        &[
            ("fails admin token new ci --role r --secret-file d/short.token", "4\n…"),
            ("fails admin user add ann --no-password", "4\n…"),
            ("admin user add ann --no-password --replace", "…\"has_password\": false…"),
            (
                "for n in 1 2; do quiet c token rotate --token-file d/ci.token --secret-file d/short.token; done",
                "",
            ),
            ("c whoami --token-file d/short.token", "…token:ci…"),
        ],
    );
    assert_eq!(fixture.read("d/ci.token"), secret);
}

#[tokio::test]
async fn a_past_schedule_is_skipped_unless_it_would_replace_another() {
    let fixture = closed().await;
    std::fs::write(fixture.path("past"), "schedules.a.at=2001-01-01T00:00:00Z\n[queues.b]").unwrap();
    std::fs::write(fixture.path("hourly"), "schedules.a.every='1h'").unwrap();
    prints(
        &fixture,
        &[
            (
                "admin apply -f past -o raw 2>err; cat err",
                "created\nskipped\n…past:1: schedules.a: at: the time has passed…",
            ),
            ("quiet admin apply -f hourly; fails admin apply -f past", "2\n…never be due…"),
        ],
    );
}

#[tokio::test]
async fn a_star_in_a_users_name_and_a_token_near_its_expiry_cause_warnings() {
    let fixture = example().await;
    assert!(
        errors(&fixture, "[users.'shop:*']")
            .contains("warning: d/g:1: users.\"shop:*\": * is not a wildcard")
    );
    let token = "tokens.a={roles=['admin'], ttl='24s', secret_file='ci.token'}";
    assert_eq!([errors(&fixture, token), errors(&fixture, token)], ["", ""]);
    let warns =
        || run(&fixture, "sleep 1; fails admin apply -f d/g --dry-run").contains("the token expires at");
    wait::until("the token nears its expiry", async || warns()).await;
}

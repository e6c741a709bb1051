//! Causes problems on a real node, and runs each command that their messages print, as printed.

use std::collections::BTreeSet;

use coracle_test_support::wait;
use coracle_tests::cluster::Cluster;
use serde_json::Value;

use super::versions::prints;
use crate::supervisor::fixture::Scene;

const FAMILIES: [&str; 6] = ["locks", "semaphores", "queues", "topics", "services", "schedules"];
/// The exit code of `timeout`. One remedy streams the dead letters until it is interrupted.
const STILL_RUNNING: i32 = 124;

/// Requests that cause problems, as `METHOD PATH [BODY]`. The names need quotes, escapes or `--` in a shell.
const CAUSES: &[&str] = &[
    "POST queues/-lost/messages?ttl=1s x",
    "POST queues/a%60b/messages?ttl=1s x",
    "POST queues/it's%20paused/messages x",
    "POST queues/it's%20paused/close",
    r#"PUT queues/failing {"max_deliveries":1,"visibility":"1s"}"#,
    "POST queues/failing/messages x",
    "POST queues/failing/receive",
    r#"PUT queues/hung {"visibility":"1s"}"#,
    "POST queues/hung/messages x",
    "POST queues/hung/receive?ttl=1h",
    r#"PUT queues/gather {"kind":"barrier","barrier":{"contains":["a","b","c"]}}"#,
    "POST queues/gather/messages?id=b x",
    r#"PUT topics/orders.eu {"max_age":"1s"}"#,
    "PUT topics/orders.*/subscriptions/-billing {}",
    "POST topics/orders.eu/messages x",
    r#"PUT topics/full {"max_messages":1,"overflow":"reject"}"#,
    "PUT topics/full/subscriptions/unread {}",
    "POST topics/full/messages x",
    r#"PUT topics/poison/subscriptions/s {"max_deliveries":1,"visibility":"1s"}"#,
    "POST topics/poison/messages x",
    "POST topics/poison/subscriptions/s/receive",
    "POST locks/$HOME/acquire?ttl=1h",
    "POST locks/$HOME/acquire?ttl=1h&wait=1ms&keep=true",
    "POST semaphores/pool/acquire?limit=1&ttl=1h",
    "POST semaphores/pool/acquire?limit=1&ttl=1h&wait=1ms&keep=true",
    r#"PUT services/retired {"protect":0.5}"#,
    r#"PUT services/sick/instances/a?ttl=1h {"address":"h","status":"critical"}"#,
    r#"PUT services/crashed {"deregister_after":"0s"}"#,
    r#"PUT services/crashed/instances/a?ttl=1s {"address":"h"}"#,
];

/// The problems as `KIND NAME`, each with whether its commands end it.
const PROBLEMS: &[(&str, bool)] = &[
    ("dropped_messages -lost", true),
    ("dropped_messages a`b", true),
    ("paused it's paused", true),
    ("dead_letters failing", true),
    ("hung_delivery hung", false),
    ("late_generation gather", true),
    ("dropped_messages orders.*", true),
    ("full full", false),
    ("no_consumer full", false),
    ("dead_letters poison", false),
    ("waiters $HOME", true),
    ("waiters pool", false),
    ("no_healthy_instance retired", true),
    ("no_healthy_instance sick", false),
    ("no_healthy_instance crashed", false),
];

/// Returns the problems of all objects, each as `KIND NAME` with its message.
async fn problems(scene: &Scene) -> Vec<(String, String)> {
    let text = |item: &Value, field: &str| item[field].as_str().unwrap().to_owned();
    let mut found = Vec::new();
    for family in FAMILIES {
        let path = format!("/v1/attention?family={family}");
        let listed = scene.cluster.nodes[0].http().get(&path).send().await.unwrap().json();
        for item in listed["items"].as_array().unwrap() {
            found.push((format!("{} {}", text(item, "kind"), text(item, "name")), text(item, "message")));
        }
    }
    found
}

fn run_commands(scene: &Scene, message: &str) {
    let commands: Vec<_> = message.split('`').filter(|part| part.starts_with("coracle ")).collect();
    assert!(!commands.is_empty(), "{message}");

    for command in commands {
        let streams = command.starts_with("coracle topic sub --");
        let mut shell = scene.command(r#"timeout "$LIMIT" bash -c "$REMEDY""#);
        let output =
            shell.env("LIMIT", if streams { "5" } else { "60" }).env("REMEDY", command).output().unwrap();
        assert_eq!(
            output.status.code(),
            Some(if streams { STILL_RUNNING } else { 0 }),
            "{command}: {output:?}"
        );
        assert!(!output.stdout.is_empty(), "{command}: {output:?}");
    }
}

#[tokio::test]
async fn the_commands_in_remedies_work_as_printed() {
    let scene = Scene::on(Cluster::start_with(1, &["--attention-after", "1s"]).await);
    let http = scene.cluster.nodes[0].http();
    for cause in CAUSES {
        let words: Vec<_> = cause.splitn(3, ' ').collect();
        let request = http.call(words[0].parse().unwrap(), &format!("/v1/{}", words[1]));
        let reply = request.body(words.get(2).copied().unwrap_or_default()).send().await.unwrap();
        assert!(reply.status < 300, "{cause}: {reply:?}");
    }

    let expected: BTreeSet<_> = PROBLEMS.iter().map(|(problem, _)| (*problem).to_owned()).collect();
    wait::until("all problems are listed", async || {
        let listed: BTreeSet<_> = problems(&scene).await.into_iter().map(|(problem, _)| problem).collect();
        if listed == expected { Ok(()) } else { Err(format!("{listed:#?}")) }
    })
    .await;
    for (_, message) in problems(&scene).await {
        run_commands(&scene, &message);
    }

    let remaining = problems(&scene).await;
    for (problem, is_ended) in PROBLEMS {
        assert_eq!(remaining.iter().all(|(it, _)| it != problem), *is_ended, "{problem}: {remaining:#?}");
    }

    // Without its settings, the crashed service remains for its expiry alone.
    let (_, message) = remaining.iter().find(|(it, _)| it == "no_healthy_instance crashed").unwrap();
    run_commands(&scene, message);
    prints(&scene, &[("c service ls -o raw", "sick\n")]);
}

#[tokio::test]
async fn a_service_is_a_problem_if_its_command_fails_and_not_if_it_succeeds_or_is_stopped() {
    prints(
        &Scene::new().await,
        &[
            (
                "c service register done --port 1 -- sleep 1; fails service register killed --port 1 -- sh -c 'sleep 1; kill -9 $$'",
                "137\n",
            ),
            ("fails service register stopped --port 1 -- sh -c 'sleep 1; kill $$'", "143\n"),
            ("c service ls --attention -o raw", "killed\n"),
            ("c service dismiss killed -o raw; c service ls -o raw", "1\n"),
        ],
    );
}

#[tokio::test]
async fn an_instance_stays_out_of_rotation_while_its_check_passes() {
    let scene = Scene::new().await;
    let _process = scene.start(
        "coracle service register web --id a --address h --port 1 --ttl 3s --check-interval 100ms \
         --check-command 'test ! -e broken'",
    );
    let shows = |text: &str| {
        format!(
            "timeout 60 sh -c 'until coracle service show web -o table | grep -q \"{text}\"; do sleep 0.1; done'"
        )
    };

    prints(
        &scene,
        &[
            ("c service pick web --wait 1m", "h:1\n"),
            ("quiet service disable web a --note 'new disk'; quiet service weight web a 7", ""),
            (&format!("touch broken; {}", shows("maintenance (otherwise critical)")), ""),
            (
                &format!(
                    "rm broken; {}",
                    shows("maintenance (otherwise passing) .* 7 (otherwise 100) .*new disk")
                ),
                "",
            ),
            ("fails service pick web >/dev/null; grep -c no_healthy_instance err", "1\n"),
            ("quiet service enable web a; c service pick web", "h:1\n"),
            ("c service weight web a --reset -o table | xargs", "status passing weight 100\n"),
            ("fails service disable web absent", "3\n"),
        ],
    );
}

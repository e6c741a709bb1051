//! Tests the commands for schedules, rate limits and flow control against a real node.

use super::versions::prints;
use crate::supervisor::fixture::Scene;

#[tokio::test]
async fn a_schedule_is_defined_triggered_and_run() {
    let set = "c schedule set s --at 2200-01-01T00:00:00Z --message hi --on-overlap queue --catch-up all \
               --catch-up-limit 3 --catch-up-grace 5s --jitter 2s -o table | xargs";
    let shown = "schedule s when at 2200-01-01T00:00:00Z target queue s.runs state scheduled message hi \
                 on overlap queue catch up all catch up limit 3 catch up grace 5s jitter 2s next 2200-01-01T00:00:00Z \
                 totals 0 fired, 0 succeeded, 0 failed, 0 cancelled, 0 skipped, 0 missed\n";
    let run = r#"id=$(c schedule trigger s -o raw); export id
        c schedule run s --once -- sh -c '[ $CORACLE_SCHEDULE_RUN = $id -a -n "$CORACLE_SCHEDULE_TIME" ] && echo $CORACLE_SCHEDULE $(cat)'"#;
    prints(
        &Scene::new().await,
        &[
            ("fails schedule show s; fails schedule run s -- true; fails schedule rm s", "3\n3\n3\n"),
            (set, shown),
            (run, "s hi\n"),
            ("c schedule show s -o table | grep -c '^run .*s@trigger-.* succeeded at '", "1\n"),
            ("quiet schedule pause s; c schedule ls -o table | grep -c ' paused .*succeeded$'", "1\n"),
            ("c schedule resume s -o table | grep ^state | xargs", "state scheduled\n"),
            (r#"quiet queue config s.runs '{"max_deliveries":1}'; quiet schedule trigger s"#, ""),
            ("fails schedule run s --once -- sh -c 'exit 7'; c schedule ls --attention -o raw", "7\ns\n"),
            ("quiet schedule set t --cron @yearly --topic ticks", ""),
            ("fails schedule run t -- true; grep -c 'needs a queue' err", "4\n1\n"),
            ("c schedule rm t -o raw; c schedule rm --prefix s -o raw", "1\n1\n"),
        ],
    );
}

#[tokio::test]
async fn a_run_has_limits_and_shows_its_attempt() {
    let set = "quiet schedule set s --at 2200-01-01T00:00:00Z";
    let failed = r#"c schedule show s -o table | grep -c "failed .*attempts=1 started=2.* worker=.$(uname -n)/.*exit code 7""#;
    let missed = "timeout 60 sh -c 'until coracle schedule show s | grep -q \"no worker started\"; do sleep 0.1; done'";
    prints(
        &Scene::new().await,
        &[
            (&format!("{set} --max-attempts 1; quiet schedule trigger s"), ""),
            ("fails schedule run s --once -- sh -c 'exit 7'", "7\n"),
            (failed, "1\n"),
            (&format!("{set} --starting-deadline 1s; quiet schedule trigger s; {missed}"), ""),
            ("c schedule show s -o table | grep -c '1 failed, .* 1 missed'", "1\n"),
        ],
    );
}

#[tokio::test]
async fn a_run_whose_worker_is_stopped_has_met_its_starting_deadline() {
    let fixture = Scene::new().await;
    for (name, options, attempts) in [("a", "--starting-deadline 1h", "2\n"), ("b", "", "1\n")] {
        let set = format!(
            "quiet schedule set {name} --at 2200-01-01T00:00:00Z {options}; quiet schedule trigger {name}"
        );
        let stop = format!(
            "coracle schedule run {name} -- sh -c 'touch {name}; exec sleep 60' & until [ -e {name} ]; do sleep 0.1; done; kill $!; wait"
        );
        let retry = format!("c schedule run {name} --once -- printenv CORACLE_DELIVERIES");
        prints(&fixture, &[(&set, ""), (&stop, ""), (&retry, attempts)]);
    }
}

#[tokio::test]
async fn a_command_gets_the_group_and_headers_of_its_message() {
    let send = "quiet queue send q m --group 'a b' --header 'trace-id=$x'";
    let work = "export CORACLE_MESSAGE_HEADER_OLD=1 LC_ALL=C; c queue work q --once -- env | sed -n 's/^CORACLE_MESSAGE_\\([GH]\\)/\\1/p' | sort";
    prints(
        &Scene::new().await,
        &[
            (send, ""),
            (work, "GROUP=a b\nHEADERS={\"trace-id\":\"$x\"}\nHEADER_TRACE_ID=$x\n"),
            ("quiet queue send q plain", ""),
            (work, "GROUP=\nHEADERS={}\n"),
        ],
    );
}

#[tokio::test]
async fn schedule_run_leaves_other_messages_in_a_shared_queue() {
    let define = "--at 2200-01-01T00:00:00Z --queue q";
    prints(
        &Scene::new().await,
        &[
            (r#"quiet queue config q '{"max_deliveries":1}'; quiet queue send q plain"#, ""),
            (
                &format!(
                    "for s in other mine; do quiet schedule set $s {define} --message $s; quiet schedule trigger $s; done"
                ),
                "",
            ),
            ("c schedule run mine --once -- cat 2>err; grep -c 'not from this schedule' err", "mine1\n"),
            (
                "for _ in 1 2; do c queue receive q --wait 1m --ack -o raw; echo; done | sort",
                "other\nplain\n",
            ),
        ],
    );
}

#[tokio::test]
async fn schedule_run_follows_the_schedule() {
    let mut scene = Scene::new().await;
    let set = "coracle schedule set s --at 2200-01-01T00:00:00Z";
    let trigger = "coracle schedule trigger s";
    scene.script(
        "report",
        "echo $CORACLE_QUEUE >>started; until [ -e go ]; do sleep 0.02; done; echo $CORACLE_QUEUE >>ended",
    );
    scene.run(&format!("{set} --queue old")).await;
    let mut worker = scene.start("coracle schedule run s -- ./report");

    // At the move, one run is in progress and two wait in the previous queue, which takes turns with the new one.
    scene.run(trigger).await;
    scene.run(trigger).await;
    scene.run(trigger).await;
    scene.has("started", "old\n").await;
    scene.run(set).await;
    scene.has("said", "queue=s.runs previous=old").await;
    scene.run(trigger).await;
    scene.run("touch go").await;
    scene.has("ended", "old\nold\ns.runs\nold\n").await;

    scene.run("coracle schedule rm s").await;
    scene.has("said", "the schedule does not exist").await;
    scene.cluster.nodes[0].kill9();
    scene.cluster.nodes[0].restart().await;
    scene.run(&format!("{set} --queue new")).await;
    scene.run(trigger).await;
    scene.has("ended", "new\n").await;

    scene.run(&format!("{set} --topic ticks")).await;
    assert_eq!(worker.code().await, Some(4));
    let said = scene.read("said");
    assert!(said.contains("needs a queue"), "{said}");
    assert_eq!(said.matches("the schedule does not exist").count(), 1, "{said}");
}

#[tokio::test]
async fn tables_have_no_waiting_for_without_flow_control() {
    let header =
        ("c queue peek q -o table | sed -n 1p | xargs", "ID STATE TRIES SENT GROUP OWNER REASON VALUE\n");
    prints(
        &Scene::new().await,
        &[
            ("for n in 1 2; do quiet queue send q $n --group g; done", ""),
            header,
            (r#"quiet queue config q '{"paused":true}'"#, ""),
            header,
            ("c queue show q -o table | sed -n '/^paused/,$p' | xargs", "paused yes\n"),
        ],
    );
}

#[tokio::test]
async fn a_denied_take_has_its_own_exit_code() {
    prints(
        &Scene::new().await,
        &[
            (
                "fails rate show r; c rate take r --rate 1/1h --burst 3 --tokens 2 -o raw; c rate show r -o raw",
                "3\ntrue\n1\n",
            ),
            ("fails rate take r --rate 1/1h --burst 3 --tokens 2 -o raw", "false\n4\n"),
            ("fails rate take r --rate 1/1h --burst 3 --tokens 2 --wait 1m -o raw", "false\n4\n"),
            ("c rate reset r -o raw; c rate take r --rate 1/1h --burst 3 --tokens 3 -o raw", "1\ntrue\n"),
            ("for _ in 1 2; do c rate take w --rate 1/300ms --wait 1m -o raw; done", "true\ntrue\n"),
        ],
    );
}

#[tokio::test]
async fn flow_control_options_keep_the_other_settings() {
    let flow = "c queue show $q -o table | sed -n '/^order/,$p' | xargs";
    let settings =
        "order fair group concurrency unlimited max in flight 1 rate 5/1h burst 2 dedup while_waiting";
    prints(
        &Scene::new().await,
        &[
            (
                r#"quiet queue config a --order fair; quiet queue config a '{"max_deliveries":9}' --dedup while-waiting"#,
                "",
            ),
            ("quiet queue config a --group-concurrency 0 --max-in-flight 1 --rate 5/1h --burst 2", ""),
            (
                "c queue config a | quiet queue config b -; c queue config b | grep -c 'max_deliveries.: 9'",
                "1\n",
            ),
            (&format!("q=b; {flow}"), &format!("{settings}\n")),
            ("quiet queue send a 1; quiet queue send a 2; quiet queue receive a --visibility 1h", ""),
            (&format!("q=a; {flow}"), &format!("{settings} waiting for max_in_flight\n")),
            ("c queue peek a -o table | grep -c 'max_in_flight  *2$'", "1\n"),
            ("c queue config a --rate unlimited -o raw | grep -vc rate", "1\n"),
        ],
    );
}

//! Tests batches, forwarding subscriptions and cancellations with the command line and the Rust client.

use coracle_client::api::{ErrorCode, SubscriptionSpec};
use coracle_client::{Coracle, Error};
use coracle_test_support::wait::TIMEOUT;
use coracle_tests::cluster::Cluster;

use super::versions::prints;
use crate::supervisor::fixture::Scene;

fn barrier(size: u32, delivery: &str) -> String {
    format!(
        r#"quiet queue config q '{{"kind":"barrier","barrier":{{"size":{size},"delivery":"{delivery}"}}}}'"#
    )
}

const SEND_TWO: &str = "quiet queue send q one; quiet queue send q two";

#[tokio::test]
async fn a_command_gets_all_items_of_a_batch() {
    let send =
        r"printf 'a\nb\n' >1; printf '\377\000' >2; quiet queue send q --id ../x <1; quiet queue send q <2";
    let compare = r"c queue work q --once -- sh -c 'cmp 1 $CORACLE_BATCH_DIR/1 && cmp 2 $CORACLE_BATCH_DIR/2 &&
        echo $CORACLE_BATCH_GENERATION $CORACLE_BATCH_SIZE $(grep -c ../x $CORACLE_BATCH_INDEX)'";
    let large = "for n in 1 2 3 4 5 6 7 8 9 10; do printf %-200000s $((n * n)) | quiet queue send q; done";
    let sum = "c queue work q --once -- awk '{ sum += $1 } END { print sum }'";
    prints(
        &Scene::new().await,
        &[
            (&format!("{}; {SEND_TWO}; c queue work q --once -- cat", barrier(2, "batch")), "one\ntwo\n"),
            (&format!("{send}; mkdir t; export TMPDIR=t; {compare}; ls t"), "2 2 1\n"),
            (&format!("{SEND_TWO}; export TMPDIR=missing; fails queue work q --once -- cat"), "1\n"),
            ("c queue work q --once --curl -- cat | sh || echo $?", "126\n"),
            ("c queue work q --once -- cat", "one\ntwo\n"),
            (&format!("{}; {large}; {sum}", barrier(10, "batch")), "385\n"),
        ],
    );
}

#[tokio::test]
async fn each_output_format_has_all_items() {
    let count = |format: &str| {
        format!("{SEND_TWO}; c queue receive q --ack -o {format} | grep -ow 'one\\|two' | xargs")
    };
    prints(
        &Scene::new().await,
        &[
            (&barrier(2, "batch"), ""),
            (&count("json"), "one two\n"),
            (&count("ndjson"), "one two\n"),
            (&count("table"), "one two\n"),
            (&format!("{SEND_TWO}; c queue receive q --ack -o raw"), "one\ntwo\n"),
        ],
    );

    // The first queue cannot change its delivery mode until a later entry has removed the acknowledged items.
    let broadcast = format!("{}; {SEND_TWO}; c queue receive q -o raw", barrier(2, "broadcast"));
    prints(&Scene::new().await, &[(&broadcast, "one\ntwo\n")]);
}

#[tokio::test]
async fn a_command_continues_the_trace_of_its_sender() {
    let trace = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";
    let send = format!("(export TRACEPARENT={trace}; quiet queue send q a)");
    let work = "c queue work q --once -- printenv TRACEPARENT";
    prints(&Scene::new().await, &[(&send, ""), (work, &format!("{trace}\n"))]);
}

#[tokio::test]
async fn a_subscription_forwards_until_it_is_told_to_stop() {
    let set = "c topic subscription set 'o.*' s -o table";
    let held_back = "timeout 60 sh -c \"until coracle topic subscription ls 'o.*' -o table | grep -q 'q  *queue_full'; \
                     do sleep 0.1; done\"";
    let work =
        "c queue work q --once -- printenv CORACLE_MESSAGE_TOPIC CORACLE_MESSAGE_SEQ CORACLE_MESSAGE_GROUP";
    prints(
        &Scene::new().await,
        &[
            (r#"quiet queue config q '{"max_length":1}'"#, ""),
            (&format!("{set} --forward-to q | grep ^forward | xargs"), "forward to q\n"),
            (
                &format!("{set} --max-deliveries 9 2>&1 | grep -c 'warning.*configure the queue.*queue=q'"),
                "1\n",
            ),
            (
                "printf '[subscriptions.a.b]\\nforward_to=\"q\"\\nmax_deliveries=9' >file; c apply -f file --dry-run 2>&1 | grep -c 'warning.*queue=q'",
                "1\n",
            ),
            (&format!("quiet topic pub o.a 1 --about k; quiet topic pub o.b 2; {held_back}"), ""),
            (&format!("{set} --reset | grep ^held | xargs"), "held back queue_full\n"),
            ("c queue peek q -o table | grep -c 'TOPIC  *VALUE\\|o.a  *1'", "2\n"),
            (work, "o.a\n1\nk\n"),
            ("c queue receive q --wait 1m --ack | grep -c '\"topic\": \"o.b\"'", "1\n"),
            ("fails topic subscription set 'o.*' s --forward-to ''", "2\n"),
            (&format!("{set} --no-forward >/dev/null; quiet topic pub o.a 3"), ""),
            ("c topic subscription receive 'o.*' s -o raw", "3"),
        ],
    );
}

#[tokio::test]
async fn a_cancellation_tells_whether_a_message_may_still_run() {
    prints(
        &Scene::new().await,
        &[
            ("quiet queue send q a --dedup-id x; quiet queue send q b --dedup-id y", ""),
            ("c queue peek q --dedup-id y -o table | sed 1d | awk '{ print $(NF-1), $NF }'", "y b\n"),
            ("quiet queue receive q; fails queue cancel q x -o table | xargs", "deleted 0 remaining 1 3\n"),
            ("fails queue cancel q x --ensure -o raw", "0\n4\n"),
            ("c queue cancel q y -o table | xargs", "deleted 1 remaining 0\n"),
            ("fails queue cancel q y -o raw; c queue cancel q y --ensure -o raw", "0\n3\n0\n"),
        ],
    );
}

#[tokio::test]
async fn a_put_keeps_a_deadline_or_sets_one() {
    let put = "quiet kv put k v --keep-expiry --expires-at";
    let year = "c kv get k -o json | grep -o '2[12]00-01-01'";
    prints(
        &Scene::new().await,
        &[
            (&format!("{put} 2100-01-01T00:00:00Z; {put} 2101-01-01T00:00:00Z; {year}"), "2100-01-01\n"),
            ("fails kv put k v --keep-expiry --ttl 1m", "2\n"),
        ],
    );
}

#[tokio::test]
async fn declaring_keeps_other_settings_and_forwarding_ends_a_worker() {
    let cluster = Cluster::start(1).await;
    let client = Coracle::connect([cluster.nodes[0].url()]).await.unwrap();
    let subscription = client.topic("t").subscription("s");
    let mut filtered = SubscriptionSpec::default();
    filtered.filter = Some("k".to_owned());
    subscription.set_config(&filtered).await.unwrap();

    let mut forwarding = SubscriptionSpec::default();
    forwarding.forward_to = Some("q".to_owned());
    assert_eq!(subscription.declare(&forwarding).await.unwrap().filter, filtered.filter);

    let worker = Box::pin(subscription.worker().run(async |_| Ok::<_, Error>(())));
    let error = tokio::time::timeout(TIMEOUT, worker).await.unwrap().unwrap_err();
    assert_eq!(error.error_code(), Some(ErrorCode::SubscriptionForwards));

    client.topic("t").publish("m").key("k").await.unwrap();
    let jobs = client.queue("q").receive().wait(TIMEOUT).await.unwrap();
    assert_eq!(jobs[0].topic(), Some("t"));
    assert_eq!(jobs[0].seq(), Some(1));
}

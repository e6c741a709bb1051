//! Injects up to three faults at once while keys, locks, sessions, a queue and an election are in use.
//!
//! The checkers need the history from its first revision. A long run is therefore split into rounds of a few minutes,
//! each with a new cluster and checked at its end. `CORACLE_SEED` reproduces the faults of the first round, but not their
//! timing.

mod injection;

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use coracle_test_support::{variables, wait};
use coracle_tests::check;
use coracle_tests::check::queues::SettleKind;
use coracle_tests::load::elections::{ELECTION, ElectionLoad};
use coracle_tests::load::queues::{QUEUE, QueueLoad};
use coracle_tests::load::{Workload, WorkloadConfig};
use coracle_tests::rounds::Rounds;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

use self::injection::{Fault, NODES, Victims};

/// The minimum number of rounds on one cluster.
const FEW: usize = 4;
/// The latest time at which a round may start on one cluster. The workload's ten-minute sessions must not expire.
const STRETCH: Duration = Duration::from_mins(4);
/// A client's maximum delay before each request. It leaves most of the CPU to other tests.
const PACE: Duration = Duration::from_millis(400);

/// Activity counts, summed over all clusters.
type Totals = BTreeMap<String, usize>;

#[tokio::test(flavor = "multi_thread")]
async fn mixed_faults_violate_no_guarantee() {
    let mut seed = variables::seed();
    let mut rounds = Rounds::of(1);
    let mut totals = Totals::new();
    let start = Instant::now();
    while rounds.another() {
        println!("a stretch with CORACLE_SEED={seed}");
        stretch(seed, &mut rounds, &mut totals).await;
        println!("no violation in {} s: {totals:?}", start.elapsed().as_secs());
        seed += 1;
    }
}

async fn stretch(seed: u64, rounds: &mut Rounds, totals: &mut Totals) {
    let mut count = |what: &str, more: usize| *totals.entry(what.to_owned()).or_default() += more;
    let mut random = StdRng::seed_from_u64(seed);
    let mut victims = Victims::start().await;
    let nodes: Vec<_> = victims.cluster.clients().into_iter().map(|http| http.paced(PACE)).collect();
    let queue = QueueLoad::start(nodes.clone()).await;
    let election = ElectionLoad::start(nodes.clone());
    let start = Instant::now();
    let keys = Workload::start(nodes, WorkloadConfig { seed, ..WorkloadConfig::default() });
    let all_go_on =
        async || tokio::join!(keys.wait_for_writes(50), queue.wait_for_acks(5), election.wait_for_terms(1));

    all_go_on().await;
    for (round, first) in Fault::FIRST.iter().cycle().enumerate() {
        if round >= FEW && (start.elapsed() > STRETCH || !rounds.another()) {
            break;
        }
        let leader = victims.cluster.leader().await;
        let further = random.random_range(0..=2);
        for &fault in [first].into_iter().chain(Fault::FURTHER.sample(&mut random, further)) {
            // Pick the leader half of the time.
            let node = (leader + random.random_range(0..=NODES)) % NODES;
            if victims.is_up(node) && !(matches!(fault, Fault::Transfer) && node == leader) {
                println!(
                    "{:>8.1?} round {round}, n{} led: {fault:?} n{}",
                    start.elapsed(),
                    leader + 1,
                    node + 1
                );
                count(&format!("{fault:?}"), victims.suffer(fault, node).await.into());
            }
            tokio::time::sleep(Duration::from_millis(random.random_range(0..4000))).await;
        }
        victims.recover().await;
        all_go_on().await;
    }

    let (keys, queue, election) = tokio::join!(keys.stop(), queue.drain(), election.stop());
    // Wait for the candidates' abandoned sessions, which must not expire between the reads of two nodes' logs.
    let http = victims.cluster.nodes[0].http();
    wait::until("no session is left", || async {
        let sessions = http.get("/v1/sessions").send().await?.json();
        for session in sessions["items"].as_array().into_iter().flatten() {
            http.delete(&format!("/v1/sessions/{}", session["id"].as_str().unwrap())).send().await?;
        }
        anyhow::ensure!(sessions["items"] == serde_json::json!([]), "{sessions}");
        Ok(())
    })
    .await;
    let log = victims.cluster.agreed_event_log().await;
    let wrong = [
        check::violations(&keys, &log),
        queue.violations(),
        queue.log_mismatches(&log, QUEUE),
        election.violations(&log, ELECTION),
    ]
    .concat();
    assert!(wrong.is_empty(), "{} violations with CORACLE_SEED={seed}:\n{}", wrong.len(), wrong.join("\n"));
    check::assert_enough_work(&keys, 5);
    for node in &mut victims.cluster.nodes {
        let output = node.log();
        assert!(node.is_running(), "{output}");
        assert!(!output.contains("panicked"), "{output}");
        count("snapshots", output.matches("snapshot installed").count());
    }
    count("revisions", log.changes.len());
    count("actions", keys.ops.len());
    count("actions in doubt", keys.unknown());
    count("grants", keys.ok("acquire"));
    count("messages", queue.count(SettleKind::Ack, Some(true)));
    count("elected", election.terms.len());
}

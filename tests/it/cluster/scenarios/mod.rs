//! Tests random operator scenarios: a cluster is bootstrapped and grown, and its members are stopped, killed and
//! replaced, while numbered writes continue.
//!
//! Each step is something that an operator could type, and is chosen only if the guarantees let it succeed. After each
//! step, every ready member has every acknowledged write exactly once, and all have the same state.
//!
//! `CORACLE_LONG=50 CORACLE_SEED=7 tests/slow scenarios::` runs fifty times as many scenarios, starting at that seed. A failed scenario
//! prints the command to reproduce it.

mod addresses;
mod disks;
mod invariants;
mod operator;
mod steps;
mod writes;

use coracle_test_support::variables;
use operator::Operator;

/// The default number of scenarios, and the steps in each.
const LIVES: u64 = 2;
const STEPS: usize = 7;

#[tokio::test(flavor = "multi_thread")]
async fn random_operator_scenarios_lose_no_write() {
    let long = variables::long().unwrap_or(1);
    let first = variables::seed();
    for seed in first..first + LIVES * long {
        live(seed).await;
    }
}

async fn live(seed: u64) {
    let mut operator = Operator::of(seed);
    steps::found(&mut operator).await;
    operator.writes.reach(&operator.members);
    let mut taken = Vec::new();
    for _ in 0..STEPS {
        steps::next(&mut operator, &mut taken).take(&mut operator).await;
        operator.writes.reach(&operator.members);
        invariants::at_all(&mut operator).await;
    }
    println!("seed {seed}\n{}", operator.story());
}

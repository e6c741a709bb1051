//! A cluster that lives: somebody founds it, grows it, stops, kills and replaces its members, while numbered writes go on.
//!
//! Each step is what an operator could type. After it every acknowledged write is there once, on each member that says it
//! is ready, and all have one state. A step is taken only where the promises let it succeed.
//!
//! `LONG=50 SEED=7 tests/slow life::` lives fifty times as many lives, from that seed on. A life
//! that ends badly prints what to type.

mod disks;
mod look;
mod operator;
mod places;
mod steps;
mod writes;

use operator::Operator;

/// Lives by itself, and steps in each.
const LIVES: u64 = 2;
const STEPS: usize = 7;

#[tokio::test(flavor = "multi_thread")]
async fn of_a_cluster() {
    let long: u64 = std::env::var("LONG").map_or(1, |text| text.parse().expect("LONG is a number"));
    let first = coracle_tests::seed::of_run();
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
        look::at_all(&mut operator).await;
    }
    println!("seed {seed}\n{}", operator.story());
}

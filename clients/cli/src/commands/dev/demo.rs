//! Simulates an online shop for `dev --demo`, so that every screen of the web console has something to show.
//!
//! Each simulated process is an ordinary client, and starts over after an error. The activity is scripted rather than
//! random, so every run starts the same way. Each queue, topic and set of keys has a fixed bound, so the demo can run
//! for days.

mod claims;
mod keys;
mod queues;
mod rates;
mod schedules;
mod services;
mod topics;

use std::convert::Infallible;
use std::time::{Duration, Instant};

use coracle_client::api::Value;
use coracle_client::{Coracle, Error, Session};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use tokio::time::sleep;

/// The TTL of sessions and service instances, which is long enough to outlast a leader election.
const TTL: Duration = Duration::from_secs(30);
const RETRY_AFTER: Duration = Duration::from_secs(2);
/// The minimum time between two error reports of one process.
const REPORT_EVERY: Duration = Duration::from_mins(5);

/// Runs the simulated processes until the future is dropped.
pub async fn run(client: &Coracle) -> Infallible {
    tokio::join!(
        claims::run(client),
        keys::run(client),
        queues::run(client),
        rates::run(client),
        schedules::run(client),
        services::run(client),
        topics::run(client),
    );
    std::future::pending().await
}

/// Runs processes concurrently, starting them in order. Unlike `join_all`, it polls only those that were woken.
async fn run_all(processes: impl Iterator<Item = impl Future<Output = ()>>) {
    processes.collect::<FuturesUnordered<_>>().collect::<()>().await;
}

/// Repeats `attempt` until it succeeds. `process` names the simulated process in error reports.
async fn retry(process: &str, mut attempt: impl AsyncFnMut() -> Result<(), Error>) {
    let mut reported: Option<Instant> = None;
    while let Err(error) = attempt().await {
        if reported.is_none_or(|time| time.elapsed() >= REPORT_EVERY) {
            report!("coracle: a demo process failed and will start again: {error} process={process}");
            reported = Some(Instant::now());
        }
        sleep(RETRY_AFTER).await;
    }
}

/// Repeats `round` forever, with a `pause` after each success.
async fn repeat(process: &str, pause: Duration, mut round: impl AsyncFnMut() -> Result<(), Error>) {
    retry(process, async || {
        loop {
            round().await?;
            sleep(pause).await;
        }
    })
    .await;
}

async fn open_session(client: &Coracle, process: &str) -> Result<Session, Error> {
    client.session().name(process).ttl(TTL).open().await
}

fn json_value(json: &serde_json::Value) -> Value {
    Value::new(json.to_string(), "application/json")
}

/// Returns the item for the `step`th turn, starting over at the end of the list.
fn cycle<T: Copy>(items: &[T], step: usize) -> T {
    items[step % items.len()]
}

/// Returns a number below `bound` that varies irregularly with `step`, and is the same in every run.
fn vary(step: usize, bound: usize) -> usize {
    (step.wrapping_mul(2_654_435_761) >> 8) % bound
}

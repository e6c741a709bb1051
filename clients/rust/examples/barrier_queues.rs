//! Map and reduce: ten parts are produced in parallel, and one worker combines them.
//!
//! `cargo run -p coracle-client --example barrier_queues`

use std::time::Duration;

use anyhow::{Context as _, ensure};
use coracle_client::Coracle;
use coracle_client::api::queue::{Barrier, Delivery, QueueKind, QueueSpec};

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let squares = Coracle::from_env()?.queue("squares");

    // docs:begin
    // After ten items have arrived, the queue delivers them as one batch message.
    let ten = Barrier { size: Some(10), delivery: Delivery::Batch, ..Barrier::default() };
    let config = QueueSpec { kind: QueueKind::Barrier, barrier: Some(ten), ..QueueSpec::default() };
    let filling = squares.set_config(&config).await?.filling.context("not a barrier queue")?;
    for n in 1..=10_u64 {
        // This usually runs on ten machines. With its ID and generation, a part is safe to resend.
        squares.send((n * n).to_string()).id(format!("part-{n}")).generation(filling.generation).await?;
    }
    let job = squares.receive().wait(Duration::from_mins(1)).await?.pop().context("no batch")?;
    let parts = job.message().items.iter().flatten();
    let sum: u64 = parts.filter_map(|part| part.value.as_str()?.parse::<u64>().ok()).sum();
    job.ack().await?;
    // docs:end

    ensure!(sum == 385, "the sum is wrong: {sum}");
    println!("the sum is {sum}");
    Ok(())
}

//! Map and reduce: ten parts are produced in parallel, and one worker combines them.
//!
//! `cargo run -p coracle-client --example gather`

use std::time::Duration;

use coracle_client::Coracle;
use coracle_client::api::queue::{Barrier, Delivery, QueueConfig, QueueKind};
use futures::future::try_join_all;

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let url = std::env::var("CORACLE_URL").unwrap_or_else(|_| "http://localhost:7070".to_owned());
    let squares = Coracle::connect([url]).await?.queue("squares");

    // After ten items have arrived, the queue delivers them as one batch message.
    let ten = Barrier { size: Some(10), delivery: Delivery::Batch, ..Barrier::default() };
    let config = QueueConfig { kind: QueueKind::Barrier, barrier: Some(ten), ..QueueConfig::default() };
    squares.configure(&config).await?;

    // Map: this usually runs on ten machines. A part that is resent with the same ID counts once.
    try_join_all((1..=10).map(async |n: u64| {
        let part = (n * n).to_string();
        squares.send(part).id(format!("part-{n}")).await
    }))
    .await?;

    // Reduce: nothing is delivered until the tenth part has arrived.
    for job in squares.receive().wait(Duration::from_mins(1)).await? {
        let parts = job.message().items.iter().flatten();
        let sum: u64 = parts.filter_map(|part| part.value.as_str()?.parse::<u64>().ok()).sum();
        println!("the sum is {sum}");
        job.ack().await?;
    }
    Ok(())
}

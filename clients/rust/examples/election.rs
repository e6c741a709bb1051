//! Runs a job on only one of several machines. Start this program on all of them.
//!
//! `cargo run -p coracle-client --example election`

use std::time::Duration;

use coracle_client::{Coracle, Fence};

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let url = std::env::var("CORACLE_URL").unwrap_or_else(|_| "http://localhost:7070".to_owned());
    let coracle = Coracle::connect([url]).await?;
    let me = std::process::id().to_string();

    loop {
        let cron = coracle.election("cron").campaign(me.clone());
        let term = cron.wait(Duration::MAX).acquire().await?;
        println!("{me} leads, token {}", term.token());

        // If leadership is lost, the job is cancelled immediately and this process campaigns again.
        if let Err(error) = term.run(|fence| work(&coracle, fence)).await {
            eprintln!("{me} leads no more: {error}");
        }
    }
}

async fn work(coracle: &Coracle, fence: Fence) -> anyhow::Result<()> {
    loop {
        // Your job goes here. Send the fencing token with each write, so that a former leader's writes are rejected.
        coracle.kv().put("cron/last", "done").fence(fence.clone()).await?;
        tokio::time::sleep(Duration::from_mins(1)).await;
    }
}

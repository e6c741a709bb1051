//! Runs a job on only one of several machines. The others wait, and take over in turn.
//!
//! `cargo run -p coracle-client --example elections`

use std::time::Duration;

use coracle_client::{Coracle, Fence};

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let coracle = Coracle::from_env()?;
    let me = std::process::id().to_string();

    // docs:begin
    let term = coracle.election("cron").campaign(me.clone()).wait(Duration::MAX).acquire().await?;
    println!("{me} leads, token {}", term.token());

    // If leadership is lost, the job is cancelled immediately. Campaign again to continue.
    term.run(|fence| work(&coracle, fence)).await?;
    term.release().await?;
    // docs:end
    Ok(())
}

async fn work(coracle: &Coracle, fence: Fence) -> anyhow::Result<()> {
    // Your job goes here. Send the fencing token with each write, so that a former leader's writes are rejected.
    coracle.kv().put("cron/last", "done").fence(fence).await?;
    Ok(())
}

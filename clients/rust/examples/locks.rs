//! Deploys under a lock, so that one machine deploys at a time while the others wait.
//!
//! `cargo run -p coracle-client --example locks`

use std::time::Duration;

use coracle_client::{Coracle, Fence};

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let coracle = Coracle::from_env()?;

    // docs:begin
    // Wait up to a minute for the lock. It is renewed in the background.
    let lock = coracle.lock("deploy").owner("ci-7").wait(Duration::from_mins(1)).acquire().await?;
    println!("the lock is ours, token {}", lock.token());

    // If the lock is lost, the block is cancelled immediately.
    lock.run(|fence| deploy(&coracle, fence)).await?;
    lock.release().await?;
    // docs:end
    println!("deployed");
    Ok(())
}

async fn deploy(coracle: &Coracle, fence: Fence) -> anyhow::Result<()> {
    // Your work goes here.
    tokio::time::sleep(Duration::from_secs(1)).await;
    // Send the fencing token with each write, so that the write is rejected if the lock has been lost.
    coracle.kv().put("deployed/version", "1.4.2").fence(fence).await?;
    Ok(())
}

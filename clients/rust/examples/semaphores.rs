//! Runs at most four jobs at a time across all machines. The fifth waits.
//!
//! `cargo run -p coracle-client --example semaphores`

use std::time::Duration;

use coracle_client::Coracle;

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let coracle = Coracle::from_env()?;

    // docs:begin
    // The first client creates the semaphore. All clients must pass the same limit.
    let gpu = coracle.semaphore("gpu").limit(4).permits(1);
    let permit = gpu.wait(Duration::from_mins(1)).acquire().await?;
    println!("a permit is ours, token {}", permit.token());

    // If the permit is lost, the block is cancelled immediately.
    permit.run(|_| train()).await?;
    permit.release().await?;
    // docs:end
    println!("done");
    Ok(())
}

async fn train() -> anyhow::Result<()> {
    // Your work goes here.
    tokio::time::sleep(Duration::from_secs(1)).await;
    Ok(())
}

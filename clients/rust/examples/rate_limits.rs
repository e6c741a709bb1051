//! Shares a rate limit among all senders of mail: one take waits for its turn, and another gives up at once.
//!
//! `cargo run -p coracle-client --example rate_limits`

use std::time::Duration;

use coracle_client::Coracle;

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let coracle = Coracle::from_env()?;

    // docs:begin
    let mail = coracle.rate("mail", "100/1m".parse()?).burst(20);

    // Callers that wait are served in order of arrival.
    if mail.take().wait(Duration::from_secs(5)).await?.allowed {
        println!("send one mail");
    }

    // A denial is not an error, and takes nothing.
    let batch = mail.take().tokens(20).await?;
    if !batch.allowed {
        println!("try the batch again in {}", batch.retry_after);
    }
    // docs:end

    mail.reset().await?;
    let full = mail.take().tokens(20).await?;
    anyhow::ensure!(full.allowed && full.remaining == 0, "the bucket was not full: {full:?}");
    Ok(())
}

//! A worker of a job queue. Start several, on any machine, and kill one while it works.
//!
//! `cargo run -p coracle-client --example worker`, then `coracle queue send mail hello`

use std::time::Duration;

use coracle_client::{Coracle, Nack};

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let url = std::env::var("CORACLE_URL").unwrap_or_else(|_| "http://localhost:7070".to_owned());
    let mail = Coracle::connect([url]).await?.queue("mail");

    loop {
        for job in mail.receive().wait(Duration::MAX).await? {
            // The delivery is renewed during the work. If renewal fails for too long, another worker gets it.
            let settled = tokio::select! {
                _ = job.lost() => continue,
                done = deliver(job.bytes()) => match done {
                    Ok(()) => job.ack().await,
                    Err(error) => job.nack(&Nack { reason: Some(error.to_string()), ..Nack::default() }).await,
                },
            };
            if let Err(error) = settled {
                eprintln!("the message may come again: {error}");
            }
        }
    }
}

async fn deliver(message: &[u8]) -> anyhow::Result<()> {
    // Your work goes here.
    println!("deliver {}", std::str::from_utf8(message)?);
    tokio::time::sleep(Duration::from_secs(1)).await;
    Ok(())
}

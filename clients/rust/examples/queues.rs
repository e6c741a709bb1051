//! Sends a message to a job queue, and runs a worker until it has processed the message.
//!
//! `cargo run -p coracle-client --example queues`

use coracle_client::Coracle;
use tokio::sync::Notify;

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let coracle = Coracle::from_env()?;
    // A real worker stops on a signal instead, such as `tokio::signal::ctrl_c()`.
    let delivered = Notify::new();
    let shutdown = delivered.notified();
    let deliver = async |message: &[u8]| {
        // Your work goes here.
        println!("deliver {}", std::str::from_utf8(message)?);
        delivered.notify_one();
        anyhow::Ok(())
    };

    // docs:begin
    let mail = coracle.queue("mail");
    mail.send("hello").await?;

    // Deliveries are renewed during the work. `Ok` acknowledges the message, and `Err` requeues it.
    let worker = mail.worker().concurrency(8);
    worker.run_until(shutdown, async |message| deliver(&message.value.bytes).await).await?;
    // docs:end

    let left = mail.messages(None).await?;
    anyhow::ensure!(left.is_empty(), "messages are left: {left:?}");
    Ok(())
}

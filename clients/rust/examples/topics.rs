//! Reads a topic in two ways: through a subscription that remembers its position, and as a stream.
//!
//! `cargo run -p coracle-client --example topics`

use coracle_client::api::{SubscriptionConfig, TopicMessage};
use coracle_client::{Coracle, MessageUpdate};
use futures::TryStreamExt as _;
use tokio::sync::Notify;

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let coracle = Coracle::from_env()?;
    // A real worker stops on a signal instead, such as `tokio::signal::ctrl_c()`.
    let billed = Notify::new();
    let shutdown = billed.notified();
    let bill = async |order: TopicMessage| {
        // Your work goes here.
        println!("invoice for {:?}", order.value.as_str());
        billed.notify_one();
        anyhow::Ok(())
    };

    // docs:begin
    // The subscription also gets the orders that are published while no worker is running.
    let invoices = coracle.topic("orders.paid").subscription("invoices");
    invoices.configure(&SubscriptionConfig::default()).await?;
    coracle.topic("orders.paid").publish("4711").await?;

    // `Ok` acknowledges the message, and `Err` has it redelivered.
    invoices.worker().run_until(shutdown, |delivery| bill(delivery.message)).await?;
    // docs:end

    // A stream stores nothing on the server. This one starts with the newest message.
    let mut orders = coracle.topic("orders.*").subscribe().from_last();
    while let Some(update) = orders.try_next().await? {
        if let MessageUpdate::Messages { messages, .. } = update {
            anyhow::ensure!(messages[0].value.as_str() == Some("4711"), "the order is wrong: {messages:?}");
            break;
        }
    }
    Ok(())
}

//! Reads a topic in two ways: as a live stream, and through a subscription that remembers its position.
//!
//! `cargo run -p coracle-client --example topic`, then `coracle topic pub orders.paid 4711`

use coracle_client::api::SubscriptionConfig;
use coracle_client::{Coracle, MessageUpdate};
use futures::StreamExt as _;

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let url = std::env::var("CORACLE_URL").unwrap_or_else(|_| "http://localhost:7070".to_owned());
    let coracle = Coracle::connect([url]).await?;
    tokio::try_join!(show(&coracle), bill(&coracle))?;
    Ok(())
}

/// A live display, which misses the messages that are published while it is not running.
async fn show(coracle: &Coracle) -> anyhow::Result<()> {
    let mut orders = coracle.topic("orders.*").subscribe().from_now();
    while let Some(update) = orders.next().await {
        if let MessageUpdate::Messages { messages, .. } = update? {
            for message in messages {
                println!("{} {:?}", message.topic, message.value.as_str());
            }
        }
    }
    Ok(())
}

/// Invoicing, which gets every order, including those published while it was not running.
async fn bill(coracle: &Coracle) -> anyhow::Result<()> {
    let invoices = coracle.topic("orders.paid").subscription("invoices");
    invoices.configure(&SubscriptionConfig::default()).await?;
    let mut orders = invoices.receive().max(10).consume();
    loop {
        let order = orders.next().await?;
        println!("invoice for {:?}", order.message().value.as_str());
        orders.done(order);
    }
}

//! Reads a topic in two ways: through a subscription that forwards into a queue, and as a stream.
//!
//! `cargo run -p coracle-client --example topics`

use coracle_client::api::SubscriptionSpec;
use coracle_client::api::queue::MessageInfo;
use coracle_client::{Coracle, MessageUpdate};
use futures::TryStreamExt as _;
use tokio::sync::Notify;

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let coracle = Coracle::from_env()?;
    // A real worker stops on a signal instead, such as `tokio::signal::ctrl_c()`.
    let billed = Notify::new();
    let shutdown = billed.notified();
    let bill = async |order: MessageInfo| {
        // Your work goes here.
        println!("invoice for {:?} from {:?}", order.message.value.as_str(), order.topic);
        billed.notify_one();
        anyhow::Ok(())
    };

    // docs:begin
    // The queue gets each order exactly once, also while no worker is running.
    let mut config = SubscriptionSpec::default();
    config.forward_to = Some("billing".to_owned());
    coracle.topic("orders.*").subscription("billing").declare(&config).await?;
    coracle.topic("orders.paid").publish("4711").key("ann").await?;

    // `Ok` acknowledges the message, and `Err` has it retried. The orders of one key run one after another.
    coracle.queue("billing").worker().with_info().run_until(shutdown, bill).await?;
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

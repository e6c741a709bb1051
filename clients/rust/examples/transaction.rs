//! Sells an item in one transaction that updates the stock, the order, the shipping queue and a topic.
//!
//! `cargo run -p coracle-client --example transaction`

use coracle_client::Coracle;
use coracle_client::api::Value;

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let url = std::env::var("CORACLE_URL").unwrap_or_else(|_| "http://localhost:7070".to_owned());
    let coracle = Coracle::connect([url]).await?;
    coracle.kv().put("stock/7", "3").await?;
    println!("sold: {}", sell(&coracle, "order/1").await?);
    Ok(())
}

/// Idempotent: calling it again for the same order, even after an error, sells the item only once.
async fn sell(coracle: &Coracle, order: &str) -> anyhow::Result<bool> {
    loop {
        if coracle.kv().get(order).await?.is_some() {
            return Ok(true);
        }
        let Some(stock) = coracle.kv().get("stock/7").await? else { return Ok(false) };
        let pieces: u64 = stock.value.as_ref().and_then(Value::as_str).unwrap_or("0").parse()?;
        if pieces == 0 {
            return Ok(false);
        }
        let sale = coracle.txn().when_exists(order, false).when_revision("stock/7", stock.mod_revision);
        let sale = sale.put("stock/7", (pieces - 1).to_string()).put(order, "paid");
        let sale = sale.send("ship", Value::from(order)).publish("orders.paid", order);
        if sale.await?.succeeded {
            return Ok(true);
        }
        // Another client changed the keys first, so read them again.
    }
}

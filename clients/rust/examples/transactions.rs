//! Sells an item in one transaction that updates the stock, the order, the shipping queue and a topic.
//!
//! `cargo run -p coracle-client --example transactions`

use coracle_client::Coracle;
use coracle_client::api::Value;

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let coracle = Coracle::from_env()?;
    coracle.kv().put("stock/7", "3").await?;
    anyhow::ensure!(sell(&coracle, "order/1").await?, "the item is sold out");
    println!("sold");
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
        // docs:begin
        let sale = coracle.txn().when_exists(order, false);
        let sale = sale.when_revision("stock/7", stock.mod_revision);
        let sale = sale.put("stock/7", (pieces - 1).to_string()).put(order, "paid");
        let sale = sale.send("ship", Value::from(order)).publish("orders.paid", order);
        if sale.await?.succeeded {
            return Ok(true);
        }
        // docs:end
        // Another client changed the keys first, so read them again.
    }
}

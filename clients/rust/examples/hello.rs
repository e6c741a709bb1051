//! Writes a value and reads it back.
//!
//! `cargo run -p coracle-client --example hello`

use coracle_client::Coracle;
use coracle_client::api::Value;

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let url = std::env::var("CORACLE_URL").unwrap_or_else(|_| "http://localhost:7070".to_owned());
    let coracle = Coracle::connect([url]).await?;

    coracle.kv().put("app/color", "blue").await?;
    let color = coracle.kv().get("app/color").await?.and_then(|entry| entry.value);
    println!("{:?}", color.as_ref().and_then(Value::as_str));
    Ok(())
}

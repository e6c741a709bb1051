//! Writes a value and reads it back.
//!
//! `cargo run -p coracle-client --example hello`

use coracle_client::Coracle;
use coracle_client::api::Value;

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let coracle = Coracle::from_env()?;

    coracle.kv().put("app/color", "blue").await?;
    let color = coracle.kv().get("app/color").await?.and_then(|entry| entry.value);
    println!("{:?}", color.as_ref().and_then(Value::as_str));
    Ok(())
}

//! Uses counters to allocate unique IDs and to sell a limited number of seats.
//!
//! `cargo run -p coracle-client --example counters`

use coracle_client::Coracle;
use coracle_client::api::ErrorCode;

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let coracle = Coracle::from_env()?;

    // docs:begin
    // Reserve a hundred IDs with one call.
    for id in coracle.counter("order-ids").reserve(100).await?.take(3) {
        println!("order {id}");
    }

    // At most 40 seats are sold, even with many concurrent sellers.
    match coracle.counter("seats-sold").add(2).max(40).await {
        Ok(sold) => println!("seats {} to {}", sold.previous + 1, sold.value),
        Err(error) if error.error_code() == Some(ErrorCode::OutOfRange) => println!("sold out"),
        Err(error) => return Err(error.into()),
    }
    // docs:end
    Ok(())
}

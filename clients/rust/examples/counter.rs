//! Uses counters to allocate unique IDs and to sell a limited number of seats.
//!
//! `cargo run -p coracle-client --example counter`

use coracle_client::Coracle;
use coracle_client::api::Code;

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let url = std::env::var("CORACLE_URL").unwrap_or_else(|_| "http://localhost:7070".to_owned());
    let coracle = Coracle::connect([url]).await?;

    // Reserve a hundred IDs with one call.
    for id in coracle.counter("order-ids").reserve(100).await?.take(3) {
        println!("order {id}");
    }

    // At most 40 seats are sold, even with many concurrent sellers.
    match coracle.counter("seats-sold").add(2).max(40).await {
        Ok(sold) => println!("seats {} to {}", sold.previous + 1, sold.value),
        Err(error) if error.code() == Some(Code::OutOfRange) => println!("sold out"),
        Err(error) => return Err(error.into()),
    }
    Ok(())
}

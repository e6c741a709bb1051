//! Simulates a process that calls a carrier's API more often than its rate limit allows, so some takes are denied.

use std::time::Duration;

use coracle_client::Coracle;

use super::{cycle, repeat};

pub async fn run(client: &Coracle) {
    let limit = client.rate("carrier-api", "60/1m".parse().expect("a valid rate")).burst(20);
    let mut step = 0;
    repeat("parcel-tracker", Duration::from_secs(2), async || {
        limit.take().tokens(cycle(&[12, 1, 3, 1, 2, 1], step)).await?;
        step += 1;
        Ok(())
    })
    .await;
}

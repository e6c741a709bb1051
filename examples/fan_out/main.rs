//! Fans a topic out to two groups through forwarding subscriptions. One group fails a message and redrives it, which
//! the other never notices. README.md describes the scenario.

mod group;

use std::path::Path;
use std::process::ExitCode;
use std::time::Instant;

use anyhow::{Result, ensure};
use coracle_client::Coracle;
use coracle_examples::{Cluster, check_arguments, flag};

use crate::group::{Events, Group, MAX_DELIVERIES};

const TOPIC: &str = "orders";
const EVENTS: [&str; 3] = ["created", "paid", "shipped"];
const FAILING_ORDER: &str = "order-0";

#[tokio::main]
async fn main() -> ExitCode {
    match Box::pin(drive()).await {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("FAIL: {error:#}");
            ExitCode::FAILURE
        }
    }
}

async fn drive() -> Result<()> {
    check_arguments(&[])?;
    let folder = tempfile::Builder::new().prefix("fan-out-").tempdir()?.keep();
    let orders = if flag("--short") { 20 } else { 200 };
    let result = play(&folder, orders).await;
    match &result {
        Ok(()) => std::fs::remove_dir_all(&folder)?,
        Err(_) => eprintln!("kept for inspection: {}", folder.display()),
    }
    result
}

async fn play(folder: &Path, orders: usize) -> Result<()> {
    let started = Instant::now();
    let mut cluster = Cluster::start(folder, &[]).await?;
    println!("cluster   {}", cluster.urls());
    let client = cluster.client().await?;
    let billing = Group::declare(&client, "billing").await?;
    let audit = Group::declare(&client, "audit").await?;

    let mut expected = publish(&client, &mut cluster, orders).await?;
    let total = orders * EVENTS.len();
    println!("published {total} events of {orders} orders");

    billing.fault.set(Some((FAILING_ORDER, "paid")));
    tokio::try_join!(billing.work_until(total - 1), audit.work_until(total))?;
    let failures = billing.failures.get();
    ensure!(failures == MAX_DELIVERIES, "billing tried the failing message {failures} times");
    println!("billing   failed `paid` of {FAILING_ORDER} {failures} times");

    billing.fault.set(None);
    let redriven = billing.queue.redrive(None).await?.count;
    ensure!(redriven == 1, "billing had {redriven} dead letters");
    billing.work_until(total).await?;
    println!("billing   redrove its dead letter");

    audit.check(&expected).await?;
    println!("audit     handled each event once, in sequence");
    expected.insert(FAILING_ORDER.to_owned(), ["created", "shipped", "paid"].map(str::to_owned).into());
    billing.check(&expected).await?;
    println!("PASS      {:.1?}", started.elapsed());
    Ok(())
}

/// Publishes the events of all orders, and kills the leader halfway through.
async fn publish(client: &Coracle, cluster: &mut Cluster, orders: usize) -> Result<Events> {
    let mut published = Events::new();
    for number in 0..orders {
        if number == orders / 2 {
            let leader = cluster.leader().await;
            leader.kill9();
            println!("killed    the leader, {}", leader.name);
        }

        let order = format!("order-{number}");
        for event in EVENTS {
            client.topic(TOPIC).publish(event).key(&order).await?;
        }
        published.insert(order, EVENTS.map(str::to_owned).into());
    }
    Ok(published)
}
